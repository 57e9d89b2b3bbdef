//! The *outline* of a day's manifest: totals for each hour, in place of the lists of objects.
//!
//! Unless objects are lost, an outline's size does not grow with their number. A compactor therefore keeps only the
//! outline of each day in memory, and a reader uses the outline to decide which hours to load.
use super::contents::HourTotals;
use super::cover::Cover;
use super::daily::DailyKind;
use super::losses::Losses;
use super::manifest::{HourState, Manifest, Merged, State};
use crate::layout::{COPIES, Day, MERGED, Side};
use crate::storage::Storage;
use metlog_model::table::Table;
use metlog_model::time::{Hour, SECOND};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The coarsest resolution with which file systems record modification times.
const FILE_TIME_MICROS: i64 = 2 * SECOND;
/// An outline names at most this many of an hour's objects.
const FILES_MAX: usize = 8;
/// An original of this size or more stays unmerged if it has a search index.
pub const STAYING_BYTES_MIN: u64 = 8 << 20;

/// One version of a day's manifest, with totals in place of its lists of objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Outline {
    /// The manifest without its lists of objects, except for losses. Here, `is_sealed` is true for an hour with any
    /// kind of seal.
    pub head: Manifest,
    hours: Box<[HourOutline; 24]>,
    /// For each listener, the highest segment that is in a merged object or in a sealed hour.
    pub last_segments: BTreeMap<String, u64>,
}

/// The totals that stand for an hour's lists of objects.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct HourOutline {
    totals: Option<HourTotals>,
    /// True if the hour's seal names objects in the table (see [`HourState::is_sealed_in_table`]).
    pub(crate) is_sealed_in_table: bool,
    /// The number of merged objects.
    pub merged: u64,
    /// The number of merged objects that are [`State::Replaced`].
    pub replaced: u64,
    /// Changes when a merged object comes, goes, or arrives in the table.
    pub merged_checksum: u32,
    /// When the newest merged object was written, in µs.
    pub merged_at: i64,
    /// The number of bytes that deleting the hour would free.
    pub stored_bytes: u64,
    /// The size of the originals that are still to be merged.
    pub unmerged_bytes: u64,
    /// The number of originals whose merged object is still a [`State::Copy`].
    pub copied_originals: u64,
    /// The total size of the `copied_originals`.
    pub copied_bytes: u64,
    /// The size of the inputs of the copies that [only need to wait](Merged::is_ready) before replacing them; `None` if
    /// there is no such copy.
    pub ready_bytes: Option<u64>,
    /// The size of the inputs that are being replaced. They are kept only until running queries have finished.
    pub replacing_bytes: u64,
    /// True if [`Losses::merged`] has any entry.
    pub has_lost_merged: bool,
    /// True if nothing is merged, and no listed object has a row.
    pub is_rowless: bool,
    /// The keys and sizes of the objects in the table [whose footers were read](HourState::checked); `None` if there
    /// are more than `FILES_MAX`.
    pub files: Option<Vec<(String, u64)>>,
    /// What the hour contributes to each kind of daily object, in the order in which [`DailyKind`] lists a table's
    /// kinds.
    daily: Vec<DailyShare>,
}

/// What an hour contributes to one kind of daily object.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub struct DailyShare {
    /// The number of the hour's objects that are parts of the stored daily object.
    pub(crate) marked: usize,
    /// The number of the hour's [candidates](HourState::daily_candidates): the merged objects that qualify as parts.
    pub candidates: usize,
    /// The number of candidates that are not parts yet.
    pub new: usize,
    /// The size of all candidates.
    pub bytes: u64,
}

impl Outline {
    /// Computes the outline of a day's manifest.
    pub fn new(table: Table, day: Day, manifest: &Manifest) -> Outline {
        let mut outline = Outline { head: manifest.head(), ..Outline::default() };
        let mut last_segments = BTreeMap::<&str, u64>::new();
        for hour in day.hours() {
            outline.hours[hour.of_day() as usize] = HourOutline::new(table, hour, manifest);
            let state = manifest.hour(hour);
            let staying = state.sealed_objects.iter().filter(|object| object.listener != MERGED);
            let covered = state.merged.iter().flat_map(|merged| merged.cover.listeners());
            for (listener, segment) in covered.chain(staying.map(|it| (it.listener.as_str(), it.segment))) {
                let last = last_segments.entry(listener).or_default();
                *last = segment.max(*last);
            }
        }
        outline.last_segments = last_segments.into_iter().map(|(listener, last)| (listener.to_owned(), last)).collect();
        outline
    }

    /// The outline of an hour, which must be of this outline's day.
    pub fn hour(&self, hour: Hour) -> &HourOutline {
        &self.hours[hour.of_day() as usize]
    }

    /// Returns the totals of an hour, or `None` if the hour is not sealed.
    pub fn totals(&self, hour: Hour) -> Option<HourTotals> {
        self.hour(hour).totals.filter(|_| self.head.hour(hour).is_sealed)
    }

    /// True if the day has a merged object.
    pub(crate) fn has_merged(&self) -> bool {
        self.hours.iter().any(|hour| hour.merged > 0)
    }

    /// True if the day has a merged object that is not in the table yet, and so is read from its copy.
    pub(crate) fn has_copies(&self) -> bool {
        self.hours.iter().any(|hour| hour.merged > hour.replaced)
    }

    /// True if the warehouse is a local directory, and the hour's files may have changed since the hour was listed.
    pub fn is_modified(&self, storage: &Storage, table: Table, hour: Hour) -> bool {
        if storage.directory.is_none() {
            return false;
        }
        let state = self.head.hour(hour);
        let Some(modified_at) = storage.modified_at(table, hour) else { return state.listed.objects > 0 };
        // Assume a change unless the directory's modification time is clearly before the listing. A restore, or a clock
        // that was set back, can give a changed directory an old time. So also assume a change if the time differs from
        // the one that was recorded at the listing.
        if modified_at + FILE_TIME_MICROS >= state.listed_at || state.modified_at.is_some_and(|it| it != modified_at) {
            return true;
        }
        // Cutting a file short does not change its directory's time, so compare the sizes as well.
        match &self.hour(hour).files {
            Some(files) => files.iter().any(|(key, size)| storage.file_size(key) != Some(*size)),
            None => storage.directory_size(table, hour) != Some(state.listed.bytes),
        }
    }
}

impl HourOutline {
    fn new(table: Table, hour: Hour, manifest: &Manifest) -> HourOutline {
        let state = manifest.hour(hour);
        let in_state = |wanted: State| state.merged.iter().filter(move |merged| merged.state == wanted);
        let in_table = || state.checked.iter().filter(|(key, _)| !key.starts_with(COPIES));
        let files = || in_table().map(|(key, checked)| (key.clone(), checked.size)).collect();
        let rowless = in_table().filter(|(_, checked)| checked.rows == 0).count() as u64;
        let ready = state.merged.iter().filter(|merged| merged.is_ready());
        let replacing = in_state(State::Replacing).filter(|merged| !merged.is_held_back());
        HourOutline {
            totals: state.totals(table, hour),
            is_sealed_in_table: state.is_sealed_in_table(),
            merged: state.merged.len() as u64,
            replaced: in_state(State::Replaced).count() as u64,
            merged_checksum: state.merged.iter().fold(0, append_to_checksum),
            merged_at: state.merged.iter().map(|merged| merged.created_at).max().unwrap_or_default(),
            stored_bytes: stored_bytes(state),
            unmerged_bytes: unmerged_bytes(state),
            copied_originals: in_state(State::Copy).map(|merged| merged.inputs.objects).sum(),
            copied_bytes: in_state(State::Copy).map(|merged| merged.inputs.bytes).sum(),
            ready_bytes: ready.map(|merged| merged.inputs.bytes).reduce(|a, b| a + b),
            replacing_bytes: replacing.map(|merged| merged.inputs.bytes).sum(),
            has_lost_merged: !state.losses.merged.is_empty(),
            is_rowless: rowless == state.listed.objects && state.merged.is_empty(),
            files: (in_table().count() <= FILES_MAX).then(files),
            daily: DailyKind::for_table(table).map(|kind| DailyShare::new(manifest, state, kind)).collect(),
        }
    }

    /// Returns what the hour contributes to one kind of daily object.
    pub fn daily(&self, table: Table, kind: DailyKind) -> DailyShare {
        let found = DailyKind::for_table(table).zip(&self.daily).find(|(other, _)| *other == kind);
        found.map(|(_, share)| *share).unwrap_or_default()
    }
}

impl DailyShare {
    fn new(manifest: &Manifest, state: &HourState, kind: DailyKind) -> DailyShare {
        let name = kind.name();
        let stored = manifest.daily.get(&name);
        let is_marked = |merged: &Merged| stored.is_some_and(|daily| daily.mark(&name, merged).is_some());
        let marked = state.merged.iter().filter(|merged| is_marked(merged)).count();
        let mut share = DailyShare { marked, ..DailyShare::default() };
        for merged in state.daily_candidates(kind) {
            share.candidates += 1;
            share.new += usize::from(!is_marked(merged));
            share.bytes += merged.part_size(kind);
            // If a part has its search index in a side object, that index moves into the daily object.
            if kind.0.is_none() {
                share.bytes += merged.side_size(Side::Search);
            }
        }
        share
    }
}

fn append_to_checksum(checksum: u32, merged: &Merged) -> u32 {
    let checksum = crc32c::crc32c_append(checksum, &merged.id.segment().to_le_bytes());
    crc32c::crc32c_append(checksum, &[u8::from(merged.state == State::Replaced)])
}

fn stored_bytes(state: &HourState) -> u64 {
    let copies = state.merged.iter().filter(|merged| merged.state != State::Replaced).map(|merged| merged.size);
    let sides = state.merged.iter().flat_map(|merged| merged.sides.values()).map(|side| side.size);
    state.listed.bytes + state.summary_bytes + copies.chain(sides).sum::<u64>()
}

fn unmerged_bytes(state: &HourState) -> u64 {
    let merged = state.merged.iter().map(|it| if it.state == State::Replaced { it.size } else { it.inputs.bytes });
    let staying = state.checked.values().filter(|it| it.is_indexed && it.size >= STAYING_BYTES_MIN);
    state.listed.bytes.saturating_sub(merged.chain(staying.map(|it| it.size)).sum())
}

impl Manifest {
    /// Returns the manifest without its lists of objects, for [`Outline::head`].
    fn head(&self) -> Manifest {
        Manifest {
            hours: Box::new(self.hours.each_ref().map(HourState::head)),
            daily: self.daily.clone(),
            tallies: self.tallies.clone(),
            moves: Default::default(),
            indexed: Default::default(),
            ..*self
        }
    }
}

impl HourState {
    fn head(&self) -> HourState {
        HourState {
            is_sealed: self.is_sealed || self.is_sealed_in_table(),
            sealed_replacements: Vec::new(),
            sealed_objects: Vec::new(),
            merged: Vec::new(),
            unmerged: Cover::default(),
            checked: BTreeMap::new(),
            losses: Losses { merged: Vec::new(), ..self.losses.clone() },
            released: Cover::default(),
            ..*self
        }
    }
}
