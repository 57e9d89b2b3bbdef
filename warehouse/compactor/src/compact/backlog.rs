//! Measures whether merging keeps up with the arriving data, and publishes the result in `catalog/merging.json`.
//!
//! A pass may not end for hours once it has fallen behind. Waiting for the end of the pass would hide the backlog when
//! it matters most. So the backlog is published after each cycle that leaves merge jobs undone.
use super::context::Context;
use super::outlines::Outlines;
use super::report::Report;
use crate::catalog::{Losses, TRUST_MICROS};
use crate::error::Result;
use crate::layout::{self, Kind};
use crate::storage::Storage;
use metlog_model::merge_status::{Backlog, MergeStatus};
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_runtime::boxed;
use metlog_store::Store;
use metlog_store::checksum::{decode_json, encode_json};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

const KEY: &str = "catalog/merging.json";
/// The arrival rate of originals is averaged over this many µs.
const RATE_PERIOD_MICROS: i64 = 10 * 60 * SECOND;

/// The status names at most this many lost objects.
const LOSSES_MAX: usize = 10;

/// A pass postpones renewing seals once it has listed this many objects in a table's sealed hours.
///
/// Readers trust a seal only for a day, so passes renew each seal by listing the hour again.
const RELISTED_MAX: u64 = 400_000;

/// The content of the object at [`KEY`].
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Published {
    #[serde(flatten)]
    status: MergeStatus,
    /// For each table, the warnings about requests that the store refuses. Any server may work on a table, but only one
    /// server writes the warehouse's status, so the others pass on their warnings here.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    refusals: BTreeMap<String, Vec<String>>,
}

/// Counts the work that a pass has done on the current table, to measure the merge rate and to limit optional work.
#[derive(Debug, Default)]
pub(super) struct Pace {
    started_at: i64,
    /// The total size of the originals that have been merged.
    pub(super) merged_bytes: u64,
    /// The number of footers that were read to record row counts and times in the manifests (see `day::describe`).
    pub(super) described: usize,
    /// The number of objects that were listed in sealed hours.
    pub(super) relisted: u64,
    /// True if this pass has published a backlog for the table, which must be removed once the table is finished.
    is_published: bool,
}

impl Pace {
    pub(super) fn starting_at(started_at: i64) -> Pace {
        Pace { started_at, ..Pace::default() }
    }

    /// Returns the age, in µs, at which an hour is listed again to renew its seal: 12 hours, or 18 once this pass has
    /// listed `RELISTED_MAX` objects. The seals of a large history may all fall due at once, and renewing all of them
    /// in one pass would hold up merging.
    pub(super) fn listing_age_max(&self) -> i64 {
        if self.relisted < RELISTED_MAX { TRUST_MICROS / 2 } else { TRUST_MICROS * 3 / 4 }
    }
}

/// Writes the status of merging, `catalog/merging.json`.
pub(super) struct BacklogPublisher<'a> {
    pub(super) context: &'a Context,
    pub(super) outlines: &'a Outlines,
    pub(super) pace: &'a mut Pace,
}

impl BacklogPublisher<'_> {
    /// Publishes how far a table is behind, after a cycle that has left jobs undone. `is_waiting` is true for the hours
    /// that the pass has not finished.
    pub(super) async fn publish_backlog(&mut self, table: Table, is_waiting: impl Fn(Hour) -> bool) -> Result<()> {
        let now = self.context.now();
        let mut arrived = 0;
        // Measure how fast originals arrive. That needs a fresh listing of the newest hours, because the pass listed
        // them before it moved on to older ones.
        for hour in (Hour::of(now - RATE_PERIOD_MICROS).0..=Hour::of(now).0).map(Hour) {
            let listing = self.context.storage.list_objects(&layout::directory(table.name(), hour)).await?;
            let originals = listing.iter().filter(|it| Kind::from(&it.path) == Kind::Original).map(|it| &it.meta);
            let recent = originals.filter(|meta| meta.last_modified.timestamp_micros() > now - RATE_PERIOD_MICROS);
            arrived += recent.map(|meta| meta.size).sum::<u64>();
        }
        let per_second = |bytes: u64, micros: i64| (bytes as f64 * SECOND as f64 / micros.max(1) as f64) as u64;
        let hours = self.outlines.hours(table);
        let waiting = hours.filter(|(hour, day)| day.head.hour(*hour).pending_since.is_some() || is_waiting(*hour));
        let backlog = Backlog::new(
            now,
            waiting.map(|(hour, day)| day.hour(hour).unmerged_bytes).sum(),
            per_second(self.pace.merged_bytes, now - self.pace.started_at),
            per_second(arrived, RATE_PERIOD_MICROS),
        );
        self.pace.is_published = true;
        self.publish(|it| _ = it.status.backlogs.insert(table.name().to_owned(), backlog)).await;
        Ok(())
    }

    /// Removes the published backlog of a table that has nothing left to merge.
    pub(super) async fn withdraw_backlog(&mut self, table: Table) {
        if std::mem::take(&mut self.pace.is_published) {
            self.publish(|it| _ = it.status.backlogs.remove(table.name())).await;
        }
    }

    /// Publishes the status at the end of a pass, which has worked on the `visited` tables and completed the `finished`
    /// ones. Any backlog that a killed compactor had published for a finished table is cleared.
    ///
    /// Returns the refusal warnings that other servers have published for the tables that this pass has not visited.
    pub(super) async fn publish_pass(
        &self,
        tables: &[Table],
        visited: &[Table],
        finished: &[Table],
        report: &Report,
    ) -> Vec<String> {
        let hours = tables.iter().flat_map(|table| self.outlines.hours(*table));
        let duplicate_bytes = hours.map(|(hour, day)| day.hour(hour).copied_bytes).sum();
        let mut refused_elsewhere = Vec::new();
        self.publish(|Published { status, refusals }| {
            status.backlogs.retain(|name, _| finished.iter().all(|table| table.name() != name));
            status.reclaimable_bytes = if self.context.settings.replace_after.is_none() { duplicate_bytes } else { 0 };
            self.describe_losses(status);
            refusals.retain(|name, _| visited.iter().all(|table| table.name() != name));
            refused_elsewhere = refusals.values().flatten().cloned().collect();
            for table in visited {
                refusals.insert(table.name().to_owned(), self.context.refusals.warnings(report, Some(*table)));
            }
            refusals.retain(|_, warnings| !warnings.is_empty());
        })
        .await;
        refused_elsewhere
    }

    /// Publishes the lost objects. The [`Outlines`] of all tables must be up to date.
    pub(super) async fn publish_losses(&self) {
        self.publish(|it| self.describe_losses(&mut it.status)).await;
    }

    fn describe_losses(&self, status: &mut MergeStatus) {
        let hours = Table::ALL.into_iter().flat_map(|table| self.outlines.hours(table));
        let losses = hours.map(|(hour, day)| &day.head.hour(hour).losses).chain(self.outlines.unpartitioned.values());
        status.lost_objects = losses.map(Losses::count).sum();
        status.losses = self.outlines.losses().take(LOSSES_MAX).map(|loss| loss.to_string()).collect();
    }

    /// Reads, changes and rewrites the stored status. The write is unconditional, so one server can overwrite another's
    /// change. The other server corrects the status after its next cycle.
    async fn publish(&self, change: impl FnOnce(&mut Published)) {
        let update = async {
            let before = read(&self.context.storage).await?;
            let mut after = before.clone();
            change(&mut after);
            if after == before { Ok(()) } else { self.context.storage.put(KEY, encode_json(&after)).await }
        };
        if let Err(error) = update.await {
            tracing::warn!("warehouse: cannot update {KEY}: {error}");
        }
    }
}

/// Returns the backlog and the lost objects, as the compactors last published them.
///
/// # Errors
/// If the store fails.
#[boxed]
pub async fn merge_status(store: &Store) -> Result<MergeStatus> {
    Ok(read(&store.clone().into()).await?.status)
}

async fn read(storage: &Storage) -> Result<Published> {
    let content = storage.get(&storage.path(KEY)).await?;
    Ok(content.and_then(|content| decode_json(&content).ok()).unwrap_or_default())
}
