//! What a day's manifest records about *daily objects*.
//!
//! A quiet day has many small merged objects, and opening each would take most of a query's time. A daily object
//! repeats the rows of these objects, its *parts*, in a single file.
//!
//! A daily object is outdated as soon as a part changes. An earlier release, which knows nothing of daily objects, can
//! change a part and leave the daily object behind. So such a change must be detectable afterwards.
//!
//! For each merged object, the manifest lists the [side objects](Side), such as summaries, that were derived from it.
//! Every release clears that list when the object changes. So each part gets a *mark* in that list: an entry of size 0
//! with the daily object's ID. A missing mark then shows that a part has changed:
//!
//! ```text
//! the daily object D is built from A, B and C    3 parts, 3 marks    queries read D
//! rows are erased from B                         3 parts, 2 marks    the commit drops D
//! ```
//!
//! **Invariant.** A daily object stays in the manifest only while every part has its mark. The exception is a daily
//! object that holds the rows of a lost part: that object is kept for a repair, and no query reads it.
use super::{HourState, Manifest, Merged, State, StoredSide, TalliedHour};
use crate::layout::{Day, MergedId, Side};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::iter;

/// The size limit of a part. A daily object saves only the time to open its parts, and a larger object takes longer to
/// read than to open.
const PART_BYTES_MAX: u64 = 1 << 20;
/// An hour with more merged objects contributes no parts, because a day of such hours would not fit in memory.
const HOUR_PARTS_MAX: usize = 64;

/// What a daily object repeats: one kind of side object, or with `None` the merged objects themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DailyKind(pub Option<Side>);

impl DailyKind {
    /// The kinds of daily objects that a table has, with the kind for rows last. Search indexes cannot be combined.
    pub fn for_table(table: Table) -> impl Iterator<Item = DailyKind> {
        Side::of(table).filter(|side| *side != Side::Search).map(Some).chain([None]).map(DailyKind)
    }

    /// The name under which manifests record a daily object of this kind, and the marks of its parts.
    pub fn name(self) -> String {
        format!("daily_{}", self.0.map_or("rows", Side::name))
    }
}

/// A daily object as the manifest records it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StoredDaily {
    /// The ID in the object's file name.
    pub id: MergedId,
    /// When the object was built, in µs.
    pub created_at: i64,
    /// The number of merged objects that the object was built from.
    pub parts: usize,
    /// The object's size in bytes.
    pub size: u64,
    /// The size of the search index that an earlier release stored beside the object, or 0.
    pub index_size: u64,
}

impl StoredDaily {
    /// Returns the key and size of the object, followed by the key and size of any separate index.
    pub fn files(&self, table: Table, day: Day, kind: DailyKind) -> impl Iterator<Item = (String, u64)> + use<> {
        let file = |side, size| (self.id.daily_key(table, day, side), size);
        iter::once(file(kind.0, self.size))
            .chain((self.index_size > 0).then(|| file(Some(Side::Search), self.index_size)))
    }

    /// The size of the object plus any separate index.
    pub fn bytes(&self) -> u64 {
        self.size + self.index_size
    }

    /// Returns the mark of `merged` if that object is a part of this daily object. `name` is [`DailyKind::name`].
    pub fn mark<'m>(&self, name: &str, merged: &'m Merged) -> Option<&'m StoredSide> {
        merged.sides.get(name).filter(|mark| mark.id == self.id)
    }
}

impl Merged {
    pub(super) fn side_size(&self, side: Side) -> u64 {
        self.sides.get(side.name()).map_or(0, |stored| stored.size)
    }

    /// The size of the file that a daily object of this kind would repeat.
    pub(super) fn part_size(&self, kind: DailyKind) -> u64 {
        kind.0.map_or(self.size, |side| self.side_size(side))
    }
}

impl HourState {
    /// The merged objects that qualify as parts of a daily object of this kind, once the hour needs no more work.
    ///
    /// A candidate is small, and is not in the middle of replacing the objects that it was merged from. An hour with
    /// too many merged objects has no candidates.
    pub fn daily_candidates(&self, kind: DailyKind) -> impl Iterator<Item = &Merged> {
        let is_quiet = self.merged.len() <= HOUR_PARTS_MAX;
        self.merged.iter().filter(move |merged| {
            is_quiet && merged.state != State::Replacing && (1..=PART_BYTES_MAX).contains(&merged.part_size(kind))
        })
    }
}

impl Manifest {
    /// Returns the merged objects of `day`, which must be the manifest's day, in the order of their hours.
    pub fn merged_by_hour(&self, day: Day) -> impl Iterator<Item = (Hour, &Merged)> {
        day.hours().flat_map(|hour| self.hour(hour).merged.iter().map(move |merged| (hour, merged)))
    }

    pub(crate) fn daily_objects(&self, table: Table) -> impl Iterator<Item = (DailyKind, &StoredDaily)> {
        DailyKind::for_table(table).filter_map(|kind| Some((kind, self.daily.get(&kind.name())?)))
    }

    /// Returns the keys and sizes of the day's daily objects, separate search indexes and tallies.
    pub fn daily_files(&self, table: Table, day: Day) -> impl Iterator<Item = (String, u64)> {
        let tallies = self.tallies.iter().map(move |tally| (tally.key(day), tally.size));
        self.daily_objects(table).flat_map(move |(kind, daily)| daily.files(table, day, kind)).chain(tallies)
    }

    /// The size of all the day's daily objects and tallies.
    pub fn daily_bytes(&self) -> u64 {
        self.daily.values().map(StoredDaily::bytes).chain(self.tallies.iter().map(|tally| tally.size)).sum()
    }

    /// True if the manifest names all objects of an hour of `messages`, and these are still exactly the objects that a
    /// tally has counted.
    pub fn is_as_tallied(&self, tallied: TalliedHour) -> bool {
        let hour = tallied.hour();
        self.hour(hour).totals(Table::Messages, hour).is_some_and(|totals| totals.digest == tallied.digest)
    }

    /// Forgets each daily object that has a changed or removed part, and each tally that has a changed hour. A daily
    /// object that holds the rows of a lost part is kept for a repair (`is_spare`).
    pub(super) fn drop_stale_daily(&mut self, table: Table) {
        let tallies = std::mem::take(&mut self.tallies).into_iter();
        self.tallies = tallies.filter(|tally| tally.hours.iter().all(|hour| self.is_as_tallied(*hour))).collect();
        self.retain_daily(table, |manifest, kind, daily| {
            let name = kind.name();
            let is_spare = kind.0.is_none() && manifest.lost().any(|merged| daily.mark(&name, merged).is_some());
            is_spare || manifest.merged().filter_map(|merged| daily.mark(&name, merged)).count() == daily.parts
        });
    }

    /// Forgets the daily objects and tallies whose files are missing or have the wrong size. `size_of` returns the size
    /// of the stored object with a key.
    pub fn drop_lost_daily(&mut self, table: Table, day: Day, size_of: impl Fn(&str) -> Option<u64>) {
        self.tallies.retain(|tally| size_of(&tally.key(day)) == Some(tally.size));
        self.retain_daily(table, |_, kind, daily| {
            daily.files(table, day, kind).all(|(key, size)| size_of(&key) == Some(size))
        });
    }

    /// Keeps only the daily objects that `keep` accepts. Kinds that only a newer release knows are dropped too. This
    /// release would take their files for unused and delete them, so the manifest must stop naming them.
    fn retain_daily(&mut self, table: Table, keep: impl Fn(&Manifest, DailyKind, &StoredDaily) -> bool) {
        let kept = self.daily_objects(table).filter(|(kind, daily)| keep(self, *kind, daily));
        self.daily = kept.map(|(kind, daily)| (kind.name(), *daily)).collect();
    }
}
