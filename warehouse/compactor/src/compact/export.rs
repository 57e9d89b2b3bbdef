//! Updates each table's *export*: metadata in the table format Apache Iceberg, through which other query engines read
//! the table. The export names the same objects that a metlog query would read. Days that have not changed are skipped.
//!
//! Each version of the export has a snapshot, which lists the table's objects in one *Iceberg manifest* for each day.
//! These files are not the manifests of metlog's own catalog, from which the export is derived.
//!
//! # Invariant
//!
//! The newest snapshot names only objects that exist. So an object that queries may have read is deleted in three
//! steps:
//!
//! 1. Commit the catalog's manifest that tells metlog's readers to ignore the object.
//! 2. [Release](Exporter::release) the object's partition: export a snapshot without the object.
//! 3. Delete the object.
//!
//! There are two exceptions:
//!
//! - While one compactor is deleting an hour, another with a longer retention may decide to keep the hour, and export
//!   it again. The second compactor cannot tell whether the first is dead or only stalled. It keeps the rows, at the
//!   risk that the first resumes and deletes exported objects.
//! - On a full volume, the module `room` deletes objects before the commit, which can break the invariant for a while.
use super::context::Context;
use super::garbage::GRACE_MICROS;
use super::lease::Lease;
use super::outlines::Outlines;
use super::report::Report;
use super::settings::Cutoffs;
use crate::catalog::Cover;
use crate::error::{Error, Result};
use crate::iceberg::{DataFile, ManifestFile, RECEIVED_AT, Transaction, link_directory};
use crate::layout::Day;
use crate::read::{Catalog, FoundObjects, TableView};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// An export is left to the compactor's next run after this many conflicts with other compactors.
const ATTEMPTS_MAX: usize = 4;

/// The partitions from which objects are about to be deleted.
#[derive(Debug, Default)]
pub(super) struct Release {
    pub(super) partitions: BTreeSet<Partition>,
    /// The objects of the unknown partition whose rows have all just been moved to `partitions`.
    pub(super) moved: Cover,
    /// True if objects are deleted without a replacement, as when an hour expires.
    ///
    /// Even if the newest snapshot lacks these objects, another compactor may have listed them and be about to export
    /// them. So a new version is committed even if nothing has changed. The other compactor's commit then fails, and it
    /// looks the objects up again.
    pub(super) is_final: bool,
}

/// Writes the Iceberg metadata of tables.
pub(super) struct Exporter<'a> {
    pub(super) context: &'a Context,
    pub(super) outlines: &'a Outlines,
    pub(super) lease: &'a mut Lease,
}

/// One attempt to commit the next version of a table's export.
struct Attempt<'a> {
    context: &'a Context,
    catalog: &'a Arc<Catalog>,
    table: Table,
    /// True for the hours that are about to be deleted.
    is_leaving: &'a dyn Fn(Hour) -> bool,
    transaction: Transaction,
    /// The table as a query sees it. The view is created on first use, which is after the transaction has read the
    /// previous version of the export. A view from before that read could be older than the previous version, and would
    /// bring back objects that the previous version has dropped.
    view: Option<TableView>,
}

impl Exporter<'_> {
    /// Exports the days that have changed. After a failure the previous version remains, and the pass goes on.
    pub(super) async fn export(&mut self, table: Table, cutoffs: &Cutoffs, report: &mut Report) {
        if let Err(error) = Box::pin(self.run(table, cutoffs, None)).await {
            report.errors.push((table, Hour::of(self.context.now()).into(), Error::Export(error.into())));
        }
    }

    /// Brings some partitions of the newest snapshot up to date. Afterwards, the objects that the catalog hides in
    /// these partitions may be deleted.
    pub(super) async fn release(&mut self, table: Table, release: &Release) -> Result<()> {
        if release.partitions.is_empty() {
            return Ok(());
        }
        match Box::pin(self.run(table, &self.context.cutoffs(table, 0), Some(release))).await {
            Err(Error::Conflict | Error::Moved(_)) => Err(Error::Conflict),
            other => other.map_err(|error| Error::Export(error.into())),
        }
    }

    /// Deletes the unused links, without waiting for running queries. If the export is turned off, all links are
    /// deleted.
    pub(super) async fn delete_unused_links(&self, table: Table) -> Result<()> {
        let storage = &self.context.storage;
        let links = storage.list(&link_directory(table)).await?;
        match self.context.export_url.as_ref().filter(|_| !links.is_empty()) {
            Some(url) => Box::pin(Transaction::begin(storage.clone(), url, table)).await?.delete_unused_links().await,
            None => storage.delete(links.into_iter().map(|meta| meta.location).collect()).await,
        }
    }

    /// Exports the partitions in `release`, or else all days that have changed. Starts again after a conflict.
    async fn run(&mut self, table: Table, cutoffs: &Cutoffs, release: Option<&Release>) -> Result<()> {
        let context = self.context;
        let Some(url) = &context.export_url else { return Ok(()) };
        let catalog = context.new_catalog();
        let withheld = self.outlines.withheld_hours(context, table);
        let is_leaving = &|hour| cutoffs.expires_all(hour) || withheld.contains(&hour);
        let mut attempts = 1;
        loop {
            let transaction = Transaction::begin(context.storage.clone(), url, table).await?;
            if release.is_some() && transaction.is_unexported() {
                return Ok(());
            }
            transaction.announce_if_first().await?;
            // To export only some partitions, the rest must be taken from the newest version's snapshot. If there is no
            // usable snapshot, for example because the warehouse has moved, export the whole table instead. Skipping
            // the export is not safe, because other engines may still be reading that version.
            let release = release.filter(|_| transaction.has_snapshot());
            let attempt = Attempt { context, catalog: &catalog, table, is_leaving, transaction, view: None };
            match self.try_export(attempt, release).await {
                Err(Error::Conflict | Error::Moved(_)) if attempts < ATTEMPTS_MAX => catalog.invalidate(),
                other => return other,
            }
            attempts += 1;
        }
    }

    /// Builds and commits the next version of the export. Fails with a conflict if another compactor commits first.
    async fn try_export(&mut self, mut attempt: Attempt<'_>, release: Option<&Release>) -> Result<()> {
        // The day `None` stands for the unknown partition. Skip looking that partition up if only hours are released
        // and the last version had no file there.
        let old = attempt.transaction.files(None).await?;
        let is_released = release.is_none_or(|release| release.partitions.contains(&Partition::Unknown));
        let is_needed = is_released || old.as_ref().is_none_or(|old| !old.is_empty());
        let unpartitioned = if is_needed { attempt.find_unpartitioned().await? } else { FoundObjects::default() };
        // If rows have left the unknown partition since the last version, they may be in any hour now, so all days must
        // be looked up again.
        let kept: Cover = unpartitioned.objects.iter().map(|object| &object.path).collect();
        let is_explained =
            |path: ObjectPath| kept.contains(&path) || release.is_some_and(|it| it.moved.contains(&path));
        let has_moved =
            old.as_ref().is_none_or(|old| !old.iter().filter_map(|it| ObjectPath::parse(&it.key)).all(is_explained));

        let partial = release.filter(|_| !has_moved);
        let mut manifests = match partial {
            Some(release) => self.export_hours(&mut attempt, release).await?,
            None => self.export_days(&mut attempt, has_moved).await?,
        };
        if partial.is_some() && !is_released {
            manifests.extend(attempt.transaction.manifest(None).cloned());
        } else {
            let old = old.unwrap_or_default();
            manifests.extend(attempt.transaction.add_manifest(None, old, &|_| false, &unpartitioned, None).await?);
        }
        let now = self.context.now();
        attempt.transaction.commit(&manifests, release.is_some_and(|it| it.is_final), now, now - GRACE_MICROS).await
    }

    /// Returns the Iceberg manifests of all days. Only the days whose [digest](Exporter::digest) has changed are looked
    /// up again, unless `doubts_all` is set.
    async fn export_days(&mut self, attempt: &mut Attempt<'_>, doubts_all: bool) -> Result<Vec<ManifestFile>> {
        let mut manifests = Vec::new();
        // The days are listed again, because another compactor may have exported one that this pass has not seen.
        for day in self.context.storage.days(attempt.table.name()).await? {
            let digest = self.digest(attempt.table, day, attempt.is_leaving);
            let is_current = |manifest: &&ManifestFile| !doubts_all && digest.is_some() && manifest.digest == digest;
            if let Some(manifest) = attempt.transaction.manifest(Some(day)).filter(is_current) {
                manifests.push(manifest.clone());
                continue;
            }
            self.lease.renew(&self.context.storage, self.context.now()).await?;
            manifests.extend(attempt.export_day(day, &|_| true, digest).await?);
        }
        Ok(manifests)
    }

    /// Returns the Iceberg manifests of all days. Only the released hours are looked up again.
    async fn export_hours(&mut self, attempt: &mut Attempt<'_>, release: &Release) -> Result<Vec<ManifestFile>> {
        let days: BTreeSet<Day> = release.partitions.iter().filter_map(|it| it.hour()).map(Day::from).collect();
        let mut manifests = attempt.transaction.manifests().to_vec();
        manifests.retain(|manifest| manifest.day().is_some_and(|day| !days.contains(&day)));
        for day in days {
            self.lease.renew(&self.context.storage, self.context.now()).await?;
            let is_released = |hour: Hour| release.partitions.contains(&hour.into());
            manifests.extend(attempt.export_day(day, &is_released, None).await?);
        }
        manifests.sort_by_key(ManifestFile::day);
        Ok(manifests)
    }

    /// Returns a day's *digest*: a checksum of the day's objects as last listed, without the hours that are about to be
    /// deleted. An equal digest means that the day needs no new export. Returns `None` while the day has unfinished
    /// work.
    fn digest(&self, table: Table, day: Day, is_leaving: &dyn Fn(Hour) -> bool) -> Option<u32> {
        let outline = self.outlines.days.get(&(table, day))?;
        let mut text = String::new();
        // Earlier releases of metlog export no minimum and maximum for the column `RECEIVED_AT`. With the column's name
        // in the digest, their manifests count as outdated, and are written again with these bounds.
        if table.schema().index_of(RECEIVED_AT).is_ok() {
            text.push_str(RECEIVED_AT);
        }
        for hour in day.hours().filter(|hour| !is_leaving(*hour)) {
            let state = outline.head.hour(hour);
            if state.pending_since.is_some() || state.is_expired {
                return None;
            }
            let _ = write!(text, "{:?}", (state.listed, state.checked_rules, outline.hour(hour).merged_checksum));
        }
        Some(crc32c::crc32c(text.as_bytes()))
    }
}

impl Attempt<'_> {
    async fn view(&mut self) -> Result<&TableView> {
        let store = Arc::clone(&self.context.storage.store);
        Ok(match &mut self.view {
            Some(view) => view,
            none => none.insert(self.catalog.table(store, self.table, None, self.context.now()).await?),
        })
    }

    async fn find_unpartitioned(&mut self) -> Result<FoundObjects> {
        if self.context.list_unpartitioned(self.table).await?.is_empty() {
            return Ok(FoundObjects::default());
        }
        self.view().await?.find(&[Partition::Unknown]).await
    }

    /// Builds a day's Iceberg manifest. Hours that are not `wanted` keep their old entries, unless the old manifest
    /// cannot be read.
    async fn export_day(
        &mut self,
        day: Day,
        wanted: &dyn Fn(Hour) -> bool,
        digest: Option<u32>,
    ) -> Result<Option<ManifestFile>> {
        let old = self.transaction.files(Some(day)).await?;
        let is_leaving = self.is_leaving;
        let view = self.view().await?;
        let expired = view.expired_hours(day).await?;
        let hours = day.hours().filter(|hour| wanted(*hour) || old.is_none());
        let hours = hours.filter(|hour| !is_leaving(*hour) && !expired.contains(hour));
        let found = view.find(&Vec::from_iter(hours.map(Partition::Hour))).await?;
        let keeps = |file: &DataFile| file.hour.is_some_and(|hour| !wanted(Hour(hour)));
        self.transaction.add_manifest(Some(day), old.unwrap_or_default(), &keeps, &found, digest).await
    }
}
