//! Builds the [tallies](metlog_catalog::tally) of busy hours of messages. Once a day is over, also combines its hourly
//! tallies into one.
//!
//! A tally only repeats what the messages say, so it is never urgent. Tallies are built at the end of a pass, and are
//! committed to the day's manifest separately from merging. If another compactor commits first, the day is left to the
//! next pass.
//!
//! An hour may change while it is being counted. The hour's *digest*, a hash of the hour's objects, then differs from
//! the one that the tally was built for, and the commit leaves the tally out.
use crate::catalog::{self, Manifest, StoredDaily, StoredTally, TalliedHour, Versions};
use crate::codec::{Counter, EncodedTally};
use crate::compact::context::{Context, SkippedObjects, download};
use crate::compact::crashes::{Crashes, Step};
use crate::compact::garbage::GRACE_MICROS;
use crate::compact::outlines::Outlines;
use crate::compact::report::Report;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use crate::layout::{self, Day, MergedId};
use crate::read::Catalog;
use crate::storage::{CONCURRENT_REQUESTS, Storage};
use arrow::array::{Array, ArrayRef, AsArray};
use futures::TryStreamExt;
use futures::future::try_join_all;
use metlog_catalog::search::embedded;
use metlog_catalog::search::tally::Tally;
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use metlog_model::warehouse_status::WarehouseStatus;
use object_store::ObjectMeta;
use parquet::errors::ParquetError;
use std::sync::Arc;

const TABLE: Table = Table::Messages;
/// A background pass stops counting after this many µs, so that it does not hold up merging.
const STAGE_MICROS: i64 = 30 * SECOND;
/// An object of up to this size is downloaded whole, since the request for its footer would fetch all of the object
/// anyway.
const SMALL_BYTES_MAX: u64 = 64 << 10;
/// An hour is counted only if the tally can take this many bytes without exceeding `warehouse.max_bytes`. Nearly all
/// tallies are far smaller.
const RESERVED_BYTES: u64 = 2 << 20;

/// An hour whose counting ran out of time. The next pass continues the count.
pub(in crate::compact) struct UnfinishedTally {
    hour: TalliedHour,
    uncounted: Vec<ObjectMeta>,
    counter: Box<dyn Counter>,
}

/// Builds the tallies that are due, within a time limit and the room that is left under `warehouse.max_bytes`.
pub(in crate::compact) struct TallyBuilder<'a> {
    pub(in crate::compact) context: &'a Context,
    pub(in crate::compact) crashes: &'a Crashes,
    pub(in crate::compact) outlines: &'a mut Outlines,
    pub(in crate::compact) skipped: &'a mut SkippedObjects,
    pub(in crate::compact) unfinished: &'a mut Option<UnfinishedTally>,
}

impl TallyBuilder<'_> {
    /// Builds the tallies that are due, newest day first, and corrects the size in `status`.
    pub(in crate::compact) async fn update(&mut self, mode: Mode, status: &mut WarehouseStatus, report: &mut Report) {
        if self.context.is_low_on_disk() {
            return;
        }
        let deadline = if mode == Mode::Background { self.context.now() + STAGE_MICROS } else { i64::MAX };
        let days = self.outlines.days.keys().filter(|(table, _)| *table == TABLE);
        let mut days = Vec::from_iter(days.map(|(_, day)| *day));
        let begun = self.unfinished.as_ref().map(|it| Day::from(it.hour.hour()));
        days.sort_by_key(|day| (Some(*day) == begun, *day));
        let mut room = self.room(status);
        for day in days.into_iter().rev() {
            let before = self.head(day).daily_bytes();
            match self.update_day(day, mode, deadline, room).await {
                Ok(()) | Err(Error::Conflict | Error::Moved(_)) => (),
                Err(error) => return report.errors.push((TABLE, day, error)),
            }
            let after = self.head(day).daily_bytes();
            room = room.saturating_sub(after.saturating_sub(before));
            if let Some(status) = status.tables.get_mut(TABLE.name()) {
                status.bytes = (status.bytes + after).saturating_sub(before);
            }
            if self.context.now() >= deadline {
                return;
            }
        }
        *self.unfinished = None;
    }

    /// Returns the bytes that the size cap leaves for new tallies. The space of the daily objects counts as free.
    /// Tallies take priority, and the parent module drops the daily objects that no longer fit.
    fn room(&self, status: &WarehouseStatus) -> u64 {
        let Some(max_bytes) = self.context.settings.max_bytes else { return u64::MAX };
        let total: u64 = status.tables.values().map(|table| table.bytes).sum();
        let total = total.saturating_sub(self.outlines.released_bytes());
        let daily = self.outlines.days.values().flat_map(|outline| outline.head.daily.values());
        max_bytes.saturating_sub(total.saturating_sub(daily.map(StoredDaily::bytes).sum()))
    }

    /// Returns a day's manifest as the compactor remembers it, without the lists of objects.
    fn head(&self, day: Day) -> &Manifest {
        &self.outlines.days[&(TABLE, day)].head
    }

    /// True once an hour's objects are unlikely to change again. Most changes come soon after the end of the hour, when
    /// late rows arrive and merged objects replace their inputs.
    fn is_settled(&self, hour: Hour, mode: Mode) -> bool {
        mode != Mode::Background || self.context.now() >= layout::end(hour) + 2 * GRACE_MICROS
    }

    /// Returns the busy hours of a day that need a tally. An hour whose count is unfinished is put last, because
    /// `count_hours` begins at the end of the list.
    fn due_hours(&self, day: Day, mode: Mode) -> Vec<TalliedHour> {
        let outline = &self.outlines.days[&(TABLE, day)];
        let objects_min = self.context.limits.tallied_objects_min;
        let busy = day.hours().filter_map(|hour| outline.totals(hour)).filter(|it| it.objects >= objects_min);
        let mut due = Vec::from_iter(busy.map(|totals| TalliedHour::new(totals.hour, totals.digest)));
        due.retain(|it| {
            self.is_settled(it.hour(), mode)
                && outline.head.tallies.iter().all(|tally| tally.hours != [*it])
                && self.crashes.allows(TABLE, it.hour(), Mode::Background, false)
                && !self.skipped.contains(&attempt(*it))
        });
        due.sort_by_key(|it| self.unfinished.as_ref().is_some_and(|begun| begun.hour == *it));
        due
    }

    /// Counts a day's due hours, adds a tally of the whole day once the day is over, and commits the new tallies. The
    /// tallies may take `room` bytes.
    async fn update_day(&mut self, day: Day, mode: Mode, deadline: i64, mut room: u64) -> Result<()> {
        if self.context.now() < self.head(day).held_until {
            return Ok(());
        }
        let due = self.due_hours(day, mode);
        let with_room = (room / RESERVED_BYTES).min(due.len() as u64) as usize;
        let counted = self.count_hours(&due[due.len() - with_room..], deadline).await?;
        let is_over = self.unfinished.is_none() && day.hours().all(|hour| self.is_settled(hour, mode));
        if counted.is_empty() && (!is_over || parts_to_combine(self.head(day), room).is_empty()) {
            return Ok(());
        }
        let versions = Versions::list(&self.context.storage, TABLE).await?;
        let mut manifest = catalog::load(&self.context.storage, versions.newest(day)).await?;
        for (hour, tally) in counted {
            // Discard the tally if the hour has changed since it was counted. The change may have been an erasure, and
            // the tally would then keep the counts and labels of erased messages.
            if manifest.is_as_tallied(hour) {
                manifest.tallies.retain(|other| other.hours != [hour]);
                room = room.saturating_sub(tally.content.len() as u64);
                self.store(&mut manifest, day, vec![hour], tally).await?;
            }
        }
        if is_over {
            self.combine(&mut manifest, day, room).await?;
        }
        self.context.commit(TABLE, day, &mut manifest).await?;
        self.outlines.remember(TABLE, day, &manifest);
        Ok(())
    }

    /// Counts the `due` hours, starting from the last, until the deadline. Returns the finished tallies.
    async fn count_hours(&mut self, due: &[TalliedHour], deadline: i64) -> Result<Vec<(TalliedHour, EncodedTally)>> {
        if due.is_empty() {
            return Ok(Vec::new());
        }
        let catalog = self.context.new_catalog();
        let mut counted = Vec::new();
        for hour in due.iter().copied().rev() {
            self.crashes.step(Some(Step::new(TABLE, hour.hour())));
            let outcome = self.count_hour(&catalog, hour, deadline).await;
            self.crashes.step(None);
            match outcome {
                Ok(Some(tally)) => counted.push((hour, tally)),
                Ok(None) => break,
                Err(Error::Conflict) => (),
                Err(error) if error.is_unreadable() => {
                    tracing::warn!("warehouse: cannot build {}: {error}", attempt(hour).0);
                    self.skipped.insert(attempt(hour));
                }
                Err(error) => return Err(error),
            }
        }
        Ok(counted)
    }

    /// Counts one hour. If the deadline passes, saves the progress for the next pass and returns `None`.
    async fn count_hour(
        &mut self,
        catalog: &Arc<Catalog>,
        hour: TalliedHour,
        deadline: i64,
    ) -> Result<Option<EncodedTally>> {
        let mut tally = match self.unfinished.take().filter(|begun| begun.hour == hour) {
            Some(begun) => begun,
            None => UnfinishedTally {
                hour,
                uncounted: self.objects(catalog, hour).await?,
                counter: self.context.codec.counter(),
            },
        };
        while !tally.uncounted.is_empty() {
            if self.context.now() >= deadline {
                *self.unfinished = Some(tally);
                return Ok(None);
            }
            let objects = tally.uncounted.split_off(tally.uncounted.len().saturating_sub(CONCURRENT_REQUESTS));
            count_objects(&self.context.storage, objects, tally.counter.as_mut()).await?;
        }
        tally.counter.finish().map(Some)
    }

    /// Returns the objects that a query would read for an hour. Fails with a conflict if the hour has changed, or has
    /// missing or damaged objects.
    async fn objects(&self, catalog: &Arc<Catalog>, hour: TalliedHour) -> Result<Vec<ObjectMeta>> {
        let store = Arc::clone(&self.context.storage.store);
        let view = catalog.table(store, TABLE, None, self.context.now()).await?;
        let found = view.find(&[Partition::Hour(hour.hour())]).await?;
        let totals = view.totals(hour.hour().into()).await?;
        if !found.losses.is_empty() || totals.iter().all(|it| TalliedHour::new(it.hour, it.digest) != hour) {
            return Err(Error::Conflict);
        }
        Ok(found.objects.into_iter().map(|object| object.meta).collect())
    }

    /// Adds a tally of the whole day, if one is due. If an hourly tally is lost or damaged, all of the day's tallies
    /// are dropped, so that the next pass builds them again.
    async fn combine(&self, manifest: &mut Manifest, day: Day, room: u64) -> Result<()> {
        let parts = parts_to_combine(manifest, room);
        if parts.is_empty() {
            return Ok(());
        }
        let storage = &self.context.storage;
        let mut contents = Vec::new();
        for part in &parts {
            let content = match storage.get(&storage.path(&part.key(day))).await {
                Err(Error::Refused { .. }) => return Ok(()),
                other => other?.unwrap_or_default(),
            };
            contents.push(EncodedTally { content, groupings: part.groupings.clone() });
        }
        manifest.tallies.retain(|tally| tally.hours.len() == 1);
        match self.context.codec.combine_tallies(&contents) {
            Ok(tally) => self.store(manifest, day, parts.iter().map(|part| part.hours[0]).collect(), tally).await?,
            Err(Error::Parquet(_)) => manifest.tallies.clear(),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Stores a tally, and records it in `manifest`.
    async fn store(
        &self,
        manifest: &mut Manifest,
        day: Day,
        hours: Vec<TalliedHour>,
        tally: EncodedTally,
    ) -> Result<()> {
        let stored = StoredTally {
            id: MergedId::new(manifest.version + 1, self.context.random()),
            created_at: self.context.now(),
            size: tally.content.len() as u64,
            hours,
            groupings: tally.groupings,
        };
        self.context.storage.put(&stored.key(day), tally.content).await?;
        manifest.tallies.push(stored);
        Ok(())
    }
}

/// Returns the hourly tallies of a day in order, if they should be combined. The result is empty in three cases:
///
/// - One tally covers all of these hours already.
/// - The day is expiring hour by hour, so a combined tally would last only an hour.
/// - The combined tally may not fit in `room` bytes.
fn parts_to_combine(manifest: &Manifest, room: u64) -> Vec<StoredTally> {
    let hourly = manifest.tallies.iter().filter(|tally| tally.hours.len() == 1);
    let count = hourly.clone().count();
    let bytes: u64 = hourly.clone().map(|tally| tally.size).sum();
    if bytes > room || manifest.expired.objects > 0 || manifest.tallies.iter().any(|tally| tally.hours.len() >= count) {
        return Vec::new();
    }
    let mut parts = Vec::from_iter(hourly.cloned());
    parts.sort_by_key(|part| part.hours[0]);
    parts
}

/// Returns the key under which a failed build is remembered among the skipped objects. The key includes the hour's
/// digest, so the build is tried again once the hour has changed.
fn attempt(hour: TalliedHour) -> (String, u64) {
    (format!("the tally of {}", layout::directory(TABLE.name(), hour.hour())), hour.digest)
}

/// Adds the messages of `objects` to `counter`. Where an object's search index has ready counts for each row group,
/// these counts are used. The remaining objects are downloaded whole.
async fn count_objects(storage: &Storage, objects: Vec<ObjectMeta>, counter: &mut dyn Counter) -> Result<()> {
    let indexed = try_join_all(objects.iter().map(|meta| tallies_of_row_groups(storage, meta))).await?;
    let mut others = Vec::new();
    for (meta, tallies) in objects.into_iter().zip(&indexed) {
        if !tallies.as_ref().is_some_and(|tallies| counter.add_row_groups(tallies)) {
            others.push(meta);
        }
    }
    let mut downloads = std::pin::pin!(download(storage, others));
    while let Some((_, content)) = downloads.try_next().await? {
        counter.add_object(content)?;
    }
    Ok(())
}

/// Reads the tallies of an object's row groups from its search index.
///
/// Returns `None` if the object must be downloaded instead: because it is small, a row group has no tally, or a message
/// has values in the column `tokens`. An hour's tally counts the messages for each token, but a row group's tally does
/// not.
async fn tallies_of_row_groups(storage: &Storage, meta: &ObjectMeta) -> Result<Option<Vec<Tally>>> {
    if meta.size <= SMALL_BYTES_MAX {
        return Ok(None);
    }
    let damaged = || ParquetError::General(format!("{} is damaged", storage.key(&meta.location)));
    let footer = storage.footer(meta).await?.ok_or_else(damaged)?;
    let places: Option<Vec<_>> = embedded::places(&footer).into_iter().collect();
    let Some(places) = places else { return Ok(None) };
    let mut has_tokens = false;
    let look_for_tokens = |lists: &ArrayRef| {
        has_tokens |= lists.as_list_opt::<i32>().is_none_or(|lists| !lists.values().is_empty());
        Ok(())
    };
    storage.read_column(meta, "tokens", look_for_tokens).await?;
    if has_tokens {
        return Ok(None);
    }
    let mut tallies = Vec::new();
    for (place, group) in places.iter().zip(footer.row_groups()) {
        let directory = storage.range(meta, place.directory.clone()).await?;
        let section = place.decode(&directory, 0..group.num_rows() as usize).and_then(|mut it| it.sections.pop());
        let Some(section) = section else { return Ok(None) };
        let content = storage.range(meta, section.tally().unwrap_or_default()).await?;
        let Some(tally) = section.decode_tally(&content) else { return Ok(None) };
        tallies.push(tally);
    }
    Ok(Some(tallies))
}
