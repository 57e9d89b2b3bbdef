//! What a manifest says about *daily objects*, each of which repeats many small objects of its day, its *parts*.
//!
//! **Invariant.** A daily object stays in the manifest only while each part has its *mark*. A mark is an empty side
//! object, so whatever drops or outdates the side objects of a merged object, in any release, does the same to it. The one
//! exception has the rows of a lost part: it stays, and no query reads it.
use super::{HourState, Manifest, Merged, State, StoredSide, TalliedHour};
use crate::layout::{Day, MergedId, Side};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use serde::{Deserialize, Serialize};
use std::iter;

/// Reading a larger object takes longer than opening it, so it is not stored twice.
const PART_BYTES_MAX: u64 = 1 << 20;
/// An hour with more merged objects is not quiet, and a day of such hours would not fit in memory.
const HOUR_PARTS_MAX: usize = 64;

/// What the parts of a daily object are: one kind of side object, or with `None` the merged objects themselves.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DailyKind(pub Option<Side>);

impl DailyKind {
    /// The kinds of a table; rows come last. Search indexes cannot be combined.
    pub fn of(table: Table) -> impl Iterator<Item = DailyKind> {
        Side::of(table).filter(|side| *side != Side::Search).map(Some).chain([None]).map(DailyKind)
    }

    /// The name of the object in manifests, and of its marks.
    pub fn name(self) -> String {
        format!("daily_{}", self.0.map_or("rows", Side::name))
    }
}

/// A daily object as the manifest records it.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct StoredDaily {
    /// Names its file.
    pub id: MergedId,
    /// When it was built, in µs.
    pub created_at: i64,
    /// The number of merged objects that it was built from.
    pub parts: usize,
    /// In bytes.
    pub size: u64,
    /// The size of the search index that an earlier release stored beside it, or 0.
    pub index_size: u64,
}

impl StoredDaily {
    /// The keys and sizes of the object, and then of its index.
    pub fn files(&self, table: Table, day: Day, kind: DailyKind) -> impl Iterator<Item = (String, u64)> + use<> {
        let file = |side, size| (self.id.daily_key(table, day, side), size);
        iter::once(file(kind.0, self.size))
            .chain((self.index_size > 0).then(|| file(Some(Side::Search), self.index_size)))
    }

    /// Its size together with that of its index.
    pub fn bytes(&self) -> u64 {
        self.size + self.index_size
    }

    /// The mark of a merged object, if it is a part of this daily object, which has this name.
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
    /// The merged objects that belong in a daily object of this kind, once the hour needs no more work.
    pub fn daily_candidates(&self, kind: DailyKind) -> impl Iterator<Item = &Merged> {
        let is_quiet = self.merged.len() <= HOUR_PARTS_MAX;
        self.merged.iter().filter(move |merged| {
            is_quiet && merged.state != State::Replacing && (1..=PART_BYTES_MAX).contains(&merged.part_size(kind))
        })
    }
}

impl Manifest {
    /// The merged objects of its day, in the order of their hours.
    pub fn merged_by_hour(&self, day: Day) -> impl Iterator<Item = (Hour, &Merged)> {
        day.hours().flat_map(|hour| self.hour(hour).merged.iter().map(move |merged| (hour, merged)))
    }

    pub(crate) fn daily_objects(&self, table: Table) -> impl Iterator<Item = (DailyKind, &StoredDaily)> {
        DailyKind::of(table).filter_map(|kind| Some((kind, self.daily.get(&kind.name())?)))
    }

    /// The keys and sizes of its daily objects, their indexes, and its tallies.
    pub fn daily_files(&self, table: Table, day: Day) -> impl Iterator<Item = (String, u64)> {
        let tallies = self.tallies.iter().map(move |tally| (tally.key(day), tally.size));
        self.daily_objects(table).flat_map(move |(kind, daily)| daily.files(table, day, kind)).chain(tallies)
    }

    /// The size of all the day's daily objects and tallies.
    pub fn daily_bytes(&self) -> u64 {
        self.daily.values().map(StoredDaily::bytes).chain(self.tallies.iter().map(|tally| tally.size)).sum()
    }

    /// True if an hour of messages is sealed with the objects that were counted.
    pub fn is_as_tallied(&self, tallied: TalliedHour) -> bool {
        let hour = tallied.hour();
        self.hour(hour).totals(Table::Messages, hour).is_some_and(|totals| totals.digest == tallied.digest)
    }

    /// Forgets the daily objects that have lost a part, and the tallies of hours that have changed.
    pub(super) fn drop_stale_daily(&mut self, table: Table) {
        let tallies = std::mem::take(&mut self.tallies).into_iter();
        self.tallies = tallies.filter(|tally| tally.hours.iter().all(|hour| self.is_as_tallied(*hour))).collect();
        self.retain_daily(table, |manifest, kind, daily| {
            let name = kind.name();
            let is_spare = kind.0.is_none() && manifest.lost().any(|merged| daily.mark(&name, merged).is_some());
            is_spare || manifest.merged().filter_map(|merged| daily.mark(&name, merged)).count() == daily.parts
        });
    }

    /// Forgets the daily objects and tallies that are not stored. `size_of` gives the size of what a key holds.
    pub fn drop_lost_daily(&mut self, table: Table, day: Day, size_of: impl Fn(&str) -> Option<u64>) {
        self.tallies.retain(|tally| size_of(&tally.key(day)) == Some(tally.size));
        self.retain_daily(table, |_, kind, daily| {
            daily.files(table, day, kind).all(|(key, size)| size_of(&key) == Some(size))
        });
    }

    /// Keeps only the daily objects that `keep` accepts. Kinds that only a newer release knows are dropped too, because
    /// their objects are collected as garbage.
    fn retain_daily(&mut self, table: Table, keep: impl Fn(&Manifest, DailyKind, &StoredDaily) -> bool) {
        let kept = self.daily_objects(table).filter(|(kind, daily)| keep(self, *kind, daily));
        self.daily = kept.map(|(kind, daily)| (kind.name(), *daily)).collect();
    }
}
