//! Keeps each table's Iceberg export equal to what a query would read, and skips the days that have not changed.
use super::context::Context;
use super::garbage::GRACE_MICROS;
use super::lease::Lease;
use super::outlines::Outlines;
use super::report::Report;
use super::settings::Cutoffs;
use crate::error::{Error, Result};
use crate::iceberg::{ManifestFile, RECEIVED_AT, Transaction};
use crate::layout::Day;
use crate::read::Catalog;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeSet;
use std::fmt::Write;
use std::sync::Arc;

/// An export is given up for this pass after this many conflicts with other compactors.
const ATTEMPTS_MAX: usize = 4;

/// The days whose objects an export looks up again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refresh {
    /// Those with hours that retention is about to delete.
    Expiring,
    /// Those that the pass found changed.
    Changed,
    /// All: an erasure changes objects in place, which their sizes need not show.
    All,
}

/// Writes the Iceberg metadata of tables.
pub(super) struct Exporter<'a> {
    pub(super) context: &'a Context,
    pub(super) outlines: &'a Outlines,
    pub(super) lease: &'a mut Lease,
    /// The warehouse's URL, or `None` if tables are not exported.
    pub(super) export_url: Option<&'a str>,
}

impl Exporter<'_> {
    /// Exports a table. After a failure the previous version remains, and the rest of the pass goes on.
    pub(super) async fn export(&mut self, table: Table, cutoffs: &Cutoffs, refresh: Refresh, report: &mut Report) {
        let Some(url) = self.export_url else { return };
        let catalog = self.context.new_catalog();
        for attempt in 1..=ATTEMPTS_MAX {
            match self.try_export(url, &catalog, table, cutoffs, refresh).await {
                Ok(()) => return,
                Err(Error::Conflict | Error::Moved(_)) if attempt < ATTEMPTS_MAX => catalog.invalidate(),
                Err(error) => {
                    return report.errors.push((
                        table,
                        Hour::of(self.context.now()).into(),
                        Error::Export(error.into()),
                    ));
                }
            }
        }
    }

    async fn try_export(
        &mut self,
        url: &str,
        catalog: &Arc<Catalog>,
        table: Table,
        cutoffs: &Cutoffs,
        refresh: Refresh,
    ) -> Result<()> {
        let storage = self.context.storage.clone();
        let mut transaction = Transaction::begin(storage.clone(), url, table).await?;
        let is_expiring = |manifest: &ManifestFile| manifest.hours.is_some_and(|(it, _)| cutoffs.expires_all(Hour(it)));
        let days: BTreeSet<Day> = match refresh {
            Refresh::Expiring if !transaction.manifests().iter().any(is_expiring) => return Ok(()),
            Refresh::Expiring => transaction.manifests().iter().filter_map(ManifestFile::day).collect(),
            // Listed again, because another compactor may have exported a day that this pass has not seen.
            Refresh::Changed | Refresh::All => storage.days(table.name()).await?.into_iter().collect(),
        };
        let mut manifests = Vec::new();
        let mut view = None;
        for day in days {
            let hours: Vec<Hour> = day.hours().filter(|hour| !cutoffs.expires_all(*hour)).collect();
            let digest = self.digest(table, day, &hours).filter(|_| refresh != Refresh::Expiring);
            let is_current = |manifest: &&ManifestFile| match refresh {
                Refresh::Expiring => !is_expiring(manifest),
                Refresh::Changed => digest.is_some() && manifest.digest == digest,
                Refresh::All => false,
            };
            if let Some(manifest) = transaction.manifest(Some(day)).filter(is_current) {
                manifests.push(manifest.clone());
                continue;
            }
            let now = self.context.now();
            self.lease.renew(&storage, now).await?;
            let view = match &mut view {
                Some(view) => view,
                none => none.insert(catalog.table(Arc::clone(&storage.store), table, None, now).await?),
            };
            let objects = view.objects(&hours.into_iter().map(Partition::Hour).collect::<Vec<_>>()).await?;
            manifests.extend(transaction.add_manifest(&objects, digest).await?);
        }
        if !self.context.list_unpartitioned(table).await?.is_empty() {
            let view = match view {
                Some(view) => view,
                None => catalog.table(Arc::clone(&storage.store), table, None, self.context.now()).await?,
            };
            manifests.extend(transaction.add_manifest(&view.objects(&[Partition::Unknown]).await?, None).await?);
        }
        transaction.commit(&manifests, self.context.now(), self.context.now() - GRACE_MICROS).await
    }

    /// Identifies the objects of these hours of a day, as last listed. `None` while work on them is unfinished.
    fn digest(&self, table: Table, day: Day, hours: &[Hour]) -> Option<u32> {
        let outline = self.outlines.days.get(&(table, day))?;
        let mut text = String::new();
        // A manifest without this column's bounds has another digest, and so is written again.
        if table.schema().index_of(RECEIVED_AT).is_ok() {
            text.push_str(RECEIVED_AT);
        }
        for hour in hours {
            let state = outline.head.hour(*hour);
            if state.pending_since.is_some() {
                return None;
            }
            let _ = write!(text, "{:?}", (state.listed, state.checked_rules, outline.hour(*hour).merged_checksum));
        }
        Some(crc32c::crc32c(text.as_bytes()))
    }
}
