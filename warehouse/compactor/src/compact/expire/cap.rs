//! Plans the *size cap*: finds how many of the oldest hours must go for the warehouse to fit `max_bytes`. The pass then
//! deletes these hours as if they had expired.
//!
//! For example, with a cap of 10 GB and four hours of 3 GB each, the oldest hour goes.
//!
//! Only bytes that deleting old hours can free are counted. Otherwise data out of the cap's reach, such as rows dated
//! in the future, would make the cap delete all history.
//!
//! A copy is deleted together with its hour and no sooner. Deleting the copies first would save old hours only briefly.
//! New rows would soon fill the freed space, and in the end no hour would have a copy to make its queries fast.
use super::remaining::{PieceSizes, remaining_rows};
use crate::codec::prune_index;
use crate::compact::context::Context;
use crate::compact::outlines::Outlines;
use crate::compact::report::Report;
use crate::error::{Error, Result};
use crate::layout::{self, Day};
use crate::storage::{CONCURRENT_REQUESTS, Listed};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::table::Table;
use metlog_model::time::{Hour, TIMESTAMP_END};
use metlog_model::trace_index::{IndexPath, UNKNOWN_HOUR};
use object_store::ObjectMeta;
use object_store::path::Path;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

/// What the size cap did in a pass, or would do in a dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CapOutcome {
    /// The rows of all hours before this one were deleted. `None` if the cap deleted nothing.
    pub deleted_before: Option<Hour>,
    /// Why the warehouse is still above the cap, if it is.
    pub obstacle: Option<CapObstacle>,
}

/// A reason why deleting old hours cannot bring the warehouse below the size cap.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CapObstacle {
    /// The current hour alone exceeds the cap.
    CurrentHour,
    /// These tables have rows that are dated after the current hour.
    FutureRows(Vec<Table>),
    /// The object with this key belongs to no hour and cannot be read, so its age is unknown.
    Unreadable(String),
    /// The store refuses to delete.
    CannotDelete,
}

// The text contains no sizes, so it stays the same between passes and a server logs it only once.
impl fmt::Display for CapObstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the size cap `warehouse.max_bytes` cannot be met: ")?;
        match self {
            CapObstacle::CurrentHour => f.write_str("the current hour alone is larger, and is never deleted"),
            CapObstacle::FutureRows(tables) => write!(
                f,
                "it neither counts nor deletes the rows of {} that are dated in the future; correct the sender's \
                 clock, and erase them with `metlog delete`",
                tables.iter().map(|table| table.name()).collect::<Vec<_>>().join(", ")
            ),
            CapObstacle::CannotDelete => f.write_str("the store refuses to delete objects"),
            CapObstacle::Unreadable(key) => write!(f, "{key} cannot be read, so its age is unknown"),
        }
    }
}

/// What a pass must delete to meet the size cap.
#[derive(Debug, Default)]
pub(in crate::compact) struct CapPlan {
    pub(in crate::compact) outcome: CapOutcome,
    /// The number of objects in the hours that the cap deletes, apart from the hours that retention deletes anyway.
    pub(in crate::compact) objects: u64,
    /// The objects outside the hours' directories from which something must be removed. These are objects of the trace
    /// index, and of the unknown partition.
    pub(in crate::compact) to_sweep: BTreeSet<Path>,
}

impl CapPlan {
    pub(in crate::compact) fn blocked_by(obstacle: CapObstacle) -> CapPlan {
        CapPlan { outcome: CapOutcome { deleted_before: None, obstacle: Some(obstacle) }, ..CapPlan::default() }
    }
}

/// The objects and bytes of all tables in one hour.
#[derive(Default)]
struct HourTotals {
    objects: u64,
    bytes: u64,
}

/// What the warehouse holds, without the hours that retention has expired.
#[derive(Default)]
struct Inventory {
    hours: BTreeMap<Hour, HourTotals>,
    /// The objects of the unknown partitions, each with the hours of its rows.
    unpartitioned: Vec<(Listed, BTreeSet<Hour>)>,
    /// The objects of the trace index, each with the hours of its entries.
    index: Vec<(ObjectMeta, BTreeSet<Hour>)>,
    /// The sizes of the objects that cannot be decoded, by key.
    unreadable: BTreeMap<String, u64>,
    /// The tables that have no object in the current hour, each with its last day. If the cap deletes that day, the
    /// table gets an empty object from which other engines can read its columns, and that object's size counts too.
    idle: Vec<(Table, Day)>,
    /// The tables that have rows dated after the current hour.
    with_future_rows: BTreeSet<Table>,
}

/// Measures the warehouse against the size cap.
pub(in crate::compact) struct CapPlanner<'a> {
    pub(in crate::compact) context: &'a Context,
    pub(in crate::compact) outlines: &'a Outlines,
}

impl CapPlanner<'_> {
    /// Finds what must be deleted for `tables` to fit `max_bytes`. The [`Outlines`], the summaries of the days'
    /// manifests, must be up to date, as they are once a pass has worked on all tables.
    pub(in crate::compact) async fn plan(
        &self,
        tables: &[Table],
        max_bytes: u64,
        report: &mut Report,
    ) -> Result<CapPlan> {
        let now = Hour::of(self.context.store_time());
        let inventory = self.inventory(tables, now, report).await;
        let next = Hour(now.0 + 1);
        // The current hour counts towards the size, unless it exceeds the cap by itself. Then no amount of deleting
        // would be enough, and only the past hours are fitted to the cap.
        let has_room = self.size(&inventory, Some(now), next, report).await? <= max_bytes;
        let end = if has_room { next } else { now };

        // Search for the number of past hours that must go. The answer is nearly always one, so the search starts with
        // small steps that double.
        let sparse = inventory.unpartitioned.iter().flat_map(|(_, hours)| hours);
        let past: BTreeSet<Hour> = inventory.hours.keys().chain(sparse).copied().filter(|hour| *hour < now).collect();
        let past: Vec<Hour> = past.into_iter().collect();
        // The *floor* is the first hour that is kept if the `deleted` oldest hours go.
        let floor_after = |deleted: usize| deleted.checked_sub(1).map(|last| Hour(past[last].0 + 1));
        let mut low = 0;
        let mut high = past.len();
        let mut step = 1;
        while low < high {
            let middle = (low + step - 1).min(low.midpoint(high));
            if self.size(&inventory, floor_after(middle), end, report).await? <= max_bytes {
                high = middle;
            } else {
                low = middle + 1;
                step *= 2;
            }
        }
        let floor = floor_after(low);

        let future = Vec::from_iter(inventory.with_future_rows.iter().copied());
        // Future rows and unreadable objects were left out of the size so far. They are reported as an obstacle only if
        // adding their size takes the warehouse above the cap.
        let mut obstacle = match inventory.unreadable.keys().next() {
            _ if !has_room => Some(CapObstacle::CurrentHour),
            _ if !future.is_empty() => Some(CapObstacle::FutureRows(future)),
            key => key.cloned().map(CapObstacle::Unreadable),
        };
        if has_room && obstacle.is_some() {
            let left = self.size(&inventory, floor, Hour::of(TIMESTAMP_END), report).await?;
            obstacle = obstacle.filter(|_| left + inventory.unreadable.values().sum::<u64>() > max_bytes);
        }
        // Find the objects of the unknown partitions and the trace index that refer to a deleted hour. These objects
        // must be rewritten.
        let first = floor.unwrap_or(Hour(0));
        let is_due = |table: Table, hours: &BTreeSet<Hour>| {
            hours.first().is_some_and(|hour| self.context.cutoffs(table, first.start()).rules(*hour).is_some())
        };
        let rows = inventory.unpartitioned.iter().filter(|(object, hours)| is_due(object.path.table, hours));
        let is_stale = |hours: &BTreeSet<Hour>| hours.iter().any(|hour| !inventory.hours.contains_key(hour));
        let index = inventory.index.iter().filter(|(_, hours)| is_due(Table::Spans, hours) || is_stale(hours));
        let to_sweep = rows.map(|(object, _)| &object.meta).chain(index.map(|(meta, _)| meta));
        Ok(CapPlan {
            outcome: CapOutcome { deleted_before: floor, obstacle },
            objects: inventory.hours.range(..first).map(|(_, totals)| totals.objects).sum(),
            to_sweep: to_sweep.map(|meta| meta.location.clone()).collect(),
        })
    }

    async fn inventory(&self, tables: &[Table], now: Hour, report: &mut Report) -> Inventory {
        let mut inventory = Inventory::default();
        for table in tables.iter().copied() {
            let retention = self.context.cutoffs(table, 0);
            let mut last_day = None;
            let mut is_idle = true;
            for ((_, day), outline) in self.outlines.days.iter().filter(|((of, _), _)| *of == table) {
                for hour in day.hours().filter(|hour| outline.head.hour(*hour).listed.objects > 0) {
                    last_day = Some(*day);
                    is_idle = is_idle && hour != now;
                    if retention.expires_all(hour) {
                        continue;
                    }
                    let sums = outline.hour(hour);
                    // Inputs that a merged object is about to replace do not count. They are only kept for running
                    // queries, and will go without the cap's help.
                    let is_due = self.context.is_replace_due(hour);
                    let leaving = sums.replacing_bytes + sums.ready_bytes.filter(|_| is_due).unwrap_or_default();
                    let totals = inventory.hours.entry(hour).or_default();
                    totals.objects += outline.head.hour(hour).listed.objects;
                    totals.bytes += sums.stored_bytes.saturating_sub(leaving);
                    // A tally can cover several hours, and is deleted with the first of these hours.
                    let tallies = outline.head.tallies.iter();
                    let tallies = tallies.filter(|tally| tally.hours.first().is_some_and(|it| it.hour() == hour));
                    totals.bytes += tallies.map(|tally| tally.size).sum::<u64>();
                    inventory.with_future_rows.extend((hour > now).then_some(table));
                }
            }
            inventory.idle.extend(last_day.filter(|_| is_idle).map(|day| (table, day)));

            // Bytes that cannot be measured do not count, so the cap deletes too little rather than too much.
            if let Err(error) = self.add_objects_without_hour(table, now, &mut inventory).await {
                report.note_once(table, now.into(), error);
            }
        }
        inventory
    }

    async fn add_objects_without_hour(&self, table: Table, now: Hour, inventory: &mut Inventory) -> Result<()> {
        let objects = self.context.list_unpartitioned(table).await?;
        let metas: Vec<ObjectMeta> = objects.iter().map(|object| object.meta.clone()).collect();
        let hours = self.hours_of(&metas, table.definition().time, Hour::of, inventory).await?;
        let has_future_rows = hours.iter().any(|hours| hours.last() > Some(&now));
        inventory.with_future_rows.extend(has_future_rows.then_some(table));
        inventory.unpartitioned.extend(objects.into_iter().zip(hours));

        let index = self.context.index_objects(table).await?;
        let hours = self.hours_of(&index, "hour", Hour, inventory).await?;
        inventory.index.extend(index.into_iter().zip(hours));
        Ok(())
    }

    /// Returns, for each object, the hours that occur in `column`. The set is empty if the object is gone or cannot be
    /// decoded.
    async fn hours_of(
        &self,
        objects: &[ObjectMeta],
        column: &str,
        to_hour: fn(i64) -> Hour,
        inventory: &mut Inventory,
    ) -> Result<Vec<BTreeSet<Hour>>> {
        let read = |meta| async move {
            match self.context.storage.distinct(meta, column, to_hour).await {
                Err(Error::Conflict) => Ok(Some(BTreeSet::new())),
                Err(error) if error.is_unreadable() => Ok(None),
                other => other.map(Some),
            }
        };
        let found: Vec<_> = stream::iter(objects).map(read).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        for (meta, _) in objects.iter().zip(&found).filter(|(_, hours)| hours.is_none()) {
            inventory.unreadable.insert(self.context.storage.key(&meta.location).to_owned(), meta.size);
        }
        Ok(found.into_iter().map(Option::unwrap_or_default).collect())
    }

    /// Returns the size that the warehouse would have without the rows before `floor`, and without the rows from `end`
    /// on.
    ///
    /// Objects that would lose only some of their rows are rewritten in memory, just as the pass would store them,
    /// because too high an estimate would delete hours for nothing. An object that has been deleted meanwhile counts as
    /// empty.
    async fn size(&self, inventory: &Inventory, floor: Option<Hour>, end: Hour, report: &mut Report) -> Result<u64> {
        let kept: Range<Hour> = floor.unwrap_or(Hour(0))..end;
        let outside = |table: Table| self.context.cutoffs(table, kept.start.start()).until(end.start());
        let mut bytes: u64 = inventory.hours.range(kept.clone()).map(|(_, totals)| totals.bytes).sum();
        // When a table's last day expires, the pass adds an empty object to the current hour to keep the table's
        // columns.
        for (table, last_day) in inventory.idle.iter().filter(|_| end.start() > self.context.store_time()) {
            if outside(*table).expires_all(Hour(last_day.0 * 24)) {
                bytes += self.context.codec.empty(*table)?.len() as u64;
            }
        }
        // Add what would be left of the unknown partitions. The surviving rows of several objects are rewritten into
        // one piece.
        let mut unpartitioned_spans = BTreeSet::new();
        for objects in inventory.unpartitioned.chunk_by(|(a, _), (b, _)| a.path.table == b.path.table) {
            let table = objects[0].0.path.table;
            let outside = outside(table);
            let mut pieces = PieceSizes::new(self.context, table);
            for (object, hours) in objects {
                let meta = &object.meta;
                if hours.range(kept.clone()).all(|hour| outside.expires_all(*hour)) {
                    pieces.add_source(meta.size, None)?;
                    continue;
                }
                if hours.iter().all(|hour| kept.contains(hour) && outside.rules(*hour).is_none()) {
                    bytes += meta.size;
                } else {
                    let Some(content) = self.context.get_unless_refused(&meta.location).await? else { continue };
                    match remaining_rows(self.context, object, content, &outside, report)? {
                        Some(rest) if rest.rows > 0 => pieces.add_source(meta.size, Some(rest.object))?,
                        Some(_) => {
                            pieces.add_source(meta.size, None)?;
                            continue;
                        }
                        None if report.unreadable.contains(&object.path.key()) => continue,
                        None => bytes += meta.size,
                    }
                }
                if layout::has_traces(table) {
                    unpartitioned_spans.insert((object.path.listener.as_str(), object.path.segment));
                }
            }
            bytes += pieces.finish()?;
        }
        // Add what would be left of the trace index, whose entries go together with their spans.
        let expired = outside(Table::Spans);
        let is_kept =
            |hour: &Hour| kept.contains(hour) && inventory.hours.contains_key(hour) && !expired.expires_all(*hour);
        for (meta, hours) in &inventory.index {
            if !hours.contains(&Hour(UNKNOWN_HOUR)) && !hours.iter().any(is_kept) {
                continue;
            }
            if hours.iter().all(is_kept) {
                bytes += meta.size;
                continue;
            }
            let Some(path) = IndexPath::parse(self.context.storage.key(&meta.location)) else { continue };
            let Some(content) = self.context.get_unless_refused(&meta.location).await? else { continue };
            let pruned = prune_index(&path, content, |entry| match entry.hour {
                UNKNOWN_HOUR => unpartitioned_spans.contains(&(entry.listener, entry.segment)),
                hour => is_kept(&Hour(hour)),
            });
            bytes += match self.context.skip_unreadable(meta, pruned, report)? {
                None | Some(Some((_, 0))) => 0,
                Some(Some((rest, _))) => rest.len() as u64,
                Some(None) => meta.size,
            };
        }
        Ok(bytes)
    }
}
