//! The index in which intake finds the series of each statsd line.
//!
//! A *spelling* is a name and tags exactly as a client sent them. Several spellings can sanitise to the same series,
//! for example `hits|#a:1,b:2` and `hits|#b:2,a:1`. The index keeps each series once, and caches its spellings, so that
//! a known line needs no sanitising.
//!
//! A series is **alive** in a window if it received a value within `idle_after` of the window's start, and has
//! **expired** otherwise. This depends only on the series' last window, so a replay finds the same series alive, no
//! matter when the memory of expired series is freed. `sweep` frees a few at each new window, never all at once.
//!
//! Hashes are stored so that growing the table does not rehash every name while intake waits.
//!
//! A window is identified by its end in µs. A series' [`Identity`] is its kind with its sanitised name and tags, and
//! `at` is always a position in the list of series. A [`Load`] is the number and size of some series, and the
//! [`Census`] adds up the load of the live ones.
use super::Refused;
use super::census::{Census, Load};
use super::family::Member;
use super::identity::{Identity, is_too_long};
use hashbrown::{DefaultHashBuilder, HashSet, HashTable};
use metlog_formats::statsd::MetricKind;
use metlog_model::wire::short::equal;
use std::hash::{BuildHasher, Hasher};
use std::sync::{Arc, LazyLock};

/// The average number of spellings that are cached per series. Beyond that, the whole cache is cleared.
const SPELLINGS_PER_SERIES: usize = 4;
/// This many spellings may be cached however few series there are.
const SPELLINGS_MIN: usize = 4_096;
/// The cached spellings may take twice the text of the live series, plus this many bytes. Sanitising drops characters,
/// so a spelling can be far longer than its sanitised name.
const SPELLING_BYTES_MIN: usize = 4 << 20;
/// Number of series checked for expiry when a new window begins.
const SWEPT_PER_WINDOW: usize = 4_096;
/// Number of series checked for expiry whenever a new series is added.
const SWEPT_PER_NEW: usize = 4;
/// A family that has given way leaves 1/n of the room free. That is more than [`Index::is_nearly_full`] asks for, so
/// other metrics' gauges are still repeated.
const SPARE_FRACTION: usize = 8;
/// The value of a gauge that has none, because the gauge is new or its value has moved to another series. No arithmetic
/// produces this particular NaN.
pub(crate) const UNSET: f64 = f64::from_bits(0x7ff8_0000_0000_0002);

/// True for [`UNSET`].
#[inline(always)]
pub(crate) fn is_unset(value: f64) -> bool {
    value.to_bits() == UNSET.to_bits()
}

/// A placeholder identity for a freed entry, so that the old series' text is released.
static VACANT: LazyLock<Arc<Identity>> =
    LazyLock::new(|| Arc::new(Identity { kind: MetricKind::Counter, name: "".into(), tags: Arc::default() }));

/// The series that were [evicted](super::explosion) during the open window, and have not come back.
pub(super) type Evicted = Arc<HashSet<Arc<Identity>>>;

/// One series, as intake sees it.
#[derive(Debug)]
pub(super) struct Series {
    pub identity: Arc<Identity>,
    /// A time, not a value: the end of the last window that had a value, in µs. 0 marks a series that is still new.
    pub last_value: i64,
    /// A gauge's value, or [`UNSET`]. Meaningless until [`Index::revive`] or [`Index::restore`] has set it.
    pub gauge: f64,
    /// Whether a gauge is [relative](super::gauges), once that has been looked up.
    pub is_relative: Option<bool>,
    /// The position of the series' data in the current [portion](super::portion) of the open window. Valid only if
    /// `epoch` is current.
    pub slot: u32,
    /// The number of the portion in which the series last had a value.
    pub epoch: u32,
    /// Incremented when the entry is freed, which invalidates the cached spellings of the old series.
    generation: u32,
    is_free: bool,
}

/// A cached spelling. It leads to the position `series` as long as that entry has the same `generation`.
#[derive(Debug)]
struct Spelling {
    kind: MetricKind,
    name: Box<[u8]>,
    tags: Box<[u8]>,
    /// The [`spelling_hash`] of the kind, name and tags.
    hash: u32,
    series: u32,
    generation: u32,
}

/// All series, and the cache of their spellings.
#[derive(Debug, Default)]
pub(super) struct Index {
    series: Vec<Series>,
    /// The positions in `series` that can be reused.
    free: Vec<u32>,
    spellings: HashTable<Spelling>,
    /// Finds a series by its sanitised identity. Each entry is the series' position in `series`, and its hash.
    by_identity: HashTable<(u32, u32)>,
    hasher: DefaultHashBuilder,
    /// The total length of the cached spellings.
    pub(super) spelling_bytes: usize,
    /// True if names of any length are accepted: see [`Index::without_bounds`].
    is_unbounded: bool,
    /// Series whose last window ended at or before this time have expired for good, whatever the clock says later.
    swept_until: i64,
    /// The number and size of the live series, which must stay within `limit`.
    alive: Census,
    limit: Load,
    /// The position in `series` that was last checked for expiry.
    sweep_cursor: usize,
    pub(super) evicted: Evicted,
}

impl Index {
    /// An empty index whose live series stay within `limit`.
    pub(super) fn new(limit: Load) -> Index {
        Index { limit, ..Index::default() }
    }

    /// Estimated memory of the series that are alive, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        self.alive.total().memory_bytes
    }

    /// Number of live series.
    pub(crate) fn alive(&self) -> usize {
        self.alive.total().series
    }

    /// The series at a position returned by [`Index::find`] or [`Index::admit`].
    #[inline(always)]
    pub(super) fn at(&mut self, at: u32) -> &mut Series {
        &mut self.series[at as usize]
    }

    /// The position of the series with this spelling, if the spelling is cached and the series is alive.
    #[inline(always)]
    pub(super) fn find(&self, kind: MetricKind, name: &[u8], tags: &[u8]) -> Option<u32> {
        let hash = spelling_hash(&self.hasher, kind, name, tags);
        for known in self.spellings.iter_hash(widened(hash)) {
            if equal(&known.name, name) && known.kind == kind && equal(&known.tags, tags) {
                let series = &self.series[known.series as usize];
                let is_stale = series.generation != known.generation || series.last_value <= self.swept_until;
                return if is_stale { None } else { Some(known.series) };
            }
        }
        None
    }

    /// Finds or creates the series for a sanitised name, and caches its spelling.
    ///
    /// # Errors
    /// If the name or its tags are too long, or there is no room for another series.
    pub(super) fn admit(&mut self, identity: Identity, (raw_name, raw_tags): (&[u8], &[u8])) -> Result<u32, Refused> {
        let kind = identity.kind;
        let at = self.find_or_create(identity)?;
        self.add_spelling(kind, raw_name, raw_tags, at);
        Ok(at)
    }

    /// The position of the series with this identity, which is created if it is new. Caches no spelling, because the
    /// listener's own series have none. Fails if a new series is too long, or there is no room for it.
    pub(crate) fn find_or_create(&mut self, identity: Identity) -> Result<u32, Refused> {
        let hash = self.identity_hash(&identity);
        if let Some(at) = self.position_of(&identity, hash) {
            return Ok(at);
        }
        self.check_new(&identity)?;
        Ok(self.insert(Arc::new(identity), hash))
    }

    /// Restores a series from a saved [`super::State`], even if the series exceeds the current limits.
    pub(super) fn restore(&mut self, identity: Arc<Identity>, last_value: i64, gauge: f64) {
        self.alive.add(last_value, Load::from_identity(&identity));
        let hash = self.identity_hash(&identity);
        let at = self.insert(identity, hash);
        let series = self.at(at);
        series.last_value = last_value;
        series.gauge = gauge;
    }

    fn position_of(&self, identity: &Identity, hash: u32) -> Option<u32> {
        self.by_identity
            .find(widened(hash), |(at, _)| *self.series[*at as usize].identity == *identity)
            .map(|(at, _)| *at)
    }

    fn identity_hash(&self, identity: &Identity) -> u32 {
        self.hasher.hash_one(identity) as u32
    }

    /// Fails if a new series is too long, or there is no room for another series.
    fn check_new(&self, identity: &Identity) -> Result<(), Refused> {
        let load = Load::from_identity(identity);
        if is_too_long(&identity.name, &identity.tags) && !self.is_unbounded {
            return Err(Refused::NameTooLong);
        }
        if self.has_room(load) { Ok(()) } else { Err(Refused::TooManySeries) }
    }

    /// Adds a series, in a freed entry if there is one, and returns its position.
    fn insert(&mut self, identity: Arc<Identity>, hash: u32) -> u32 {
        // Free a few expired series for each new one, so that they cannot pile up however fast series come and go.
        self.free_some_expired(SWEPT_PER_NEW);
        let at = match self.free.pop() {
            Some(at) => {
                let series = &mut self.series[at as usize];
                *series = Series { generation: series.generation, ..Series::new(identity) };
                at
            }
            None => {
                self.series.push(Series::new(identity));
                (self.series.len() - 1) as u32
            }
        };
        self.by_identity.insert_unique(widened(hash), (at, hash), |(_, hash)| widened(*hash));
        at
    }

    /// Caches a spelling of the series at the position `series`. Clears the cache first if the cache is full.
    fn add_spelling(&mut self, kind: MetricKind, name: &[u8], tags: &[u8], series: u32) {
        let has_too_many = self.spellings.len() >= (self.series.len() * SPELLINGS_PER_SERIES).max(SPELLINGS_MIN);
        if has_too_many || self.spelling_bytes > 2 * self.alive.total().text_bytes + SPELLING_BYTES_MIN {
            self.spellings.clear();
            self.spelling_bytes = 0;
        }
        self.spelling_bytes += name.len() + tags.len();
        let hash = spelling_hash(&self.hasher, kind, name, tags);
        // A stale spelling would shadow the new one.
        let same = |known: &Spelling| *known.name == *name && known.kind == kind && *known.tags == *tags;
        if let Ok(stale) = self.spellings.find_entry(widened(hash), same) {
            stale.remove();
        }
        let generation = self.series[series as usize].generation;
        let spelling = Spelling { kind, name: name.into(), tags: tags.into(), hash, series, generation };
        self.spellings.insert_unique(widened(hash), spelling, |known| widened(known.hash));
    }

    /// Records a series' first value in the window that ends at `end`, which makes or keeps the series alive. A series
    /// whose last window ended at or before `expired_until` has expired.
    ///
    /// Returns false, and changes nothing, if the series is new or expired and there is no room.
    pub(crate) fn revive(&mut self, at: u32, end: i64, expired_until: i64) -> bool {
        let series = &mut self.series[at as usize];
        let was_alive = series.last_value > expired_until.max(self.swept_until) && series.last_value > 0;
        let load = Load::from_identity(&series.identity);
        if was_alive {
            self.alive.remove(series.last_value, load);
        } else if self.alive.has_room(load, self.limit) {
            // A new or expired gauge has no value here. The aggregator looks for a saved one.
            series.gauge = UNSET;
            if self.evicted.contains(&series.identity) {
                Arc::make_mut(&mut self.evicted).remove(&series.identity);
            }
        } else {
            return false;
        }
        series.last_value = end;
        self.alive.add(end, load);
        true
    }

    /// Keeps a series alive by making the window that ends at `end` its last one. The series must not have been swept.
    pub(crate) fn prolong(&mut self, at: u32, end: i64) {
        let series = &mut self.series[at as usize];
        let load = Load::from_identity(&series.identity);
        self.alive.remove(series.last_value, load);
        series.last_value = end;
        self.alive.add(end, load);
    }

    /// The position of a series, if it is alive.
    pub(crate) fn find_alive(&self, identity: &Identity) -> Option<u32> {
        let at = self.position_of(identity, self.identity_hash(identity))?;
        let last_window = self.series[at as usize].last_value;
        let is_alive = last_window > 0 && last_window > self.swept_until;
        if is_alive { Some(at) } else { None }
    }

    /// The end of the last window in which a series had a value.
    pub(super) fn last_window(&self, at: u32) -> i64 {
        self.series[at as usize].last_value
    }

    /// Frees a live series, without telling the closer.
    pub(super) fn remove(&mut self, at: u32) {
        let series = &mut self.series[at as usize];
        self.alive.remove(series.last_value, Load::from_identity(&series.identity));
        series.last_value = 0;
        self.free_entry(at);
    }

    /// The gauges that have a value, and whose last window ended after `after` but not after `until`. If there are any,
    /// this scans all series.
    pub(crate) fn gauges_between(&self, after: i64, until: i64) -> Vec<u32> {
        if !self.alive.has_gauges_until(until) {
            return Vec::new();
        }
        let earliest = after.max(self.swept_until) + 1;
        let windows = earliest..=until;
        let is_wanted = |series: &Series| {
            windows.contains(&series.last_value) && series.identity.kind == MetricKind::Gauge && !is_unset(series.gauge)
        };
        (0..).zip(&self.series).filter(|(_, series)| is_wanted(series)).map(|(at, _)| at).collect()
    }

    /// The identities of the live series.
    pub(crate) fn alive_identities(&self) -> impl Iterator<Item = &Arc<Identity>> + Clone {
        self.alive_series().map(|(_, series)| &series.identity)
    }

    fn alive_series(&self) -> impl Iterator<Item = (u32, &Series)> + Clone {
        (0..).zip(&self.series).filter(|(_, series)| !series.is_free && series.last_value > self.swept_until.max(0))
    }

    /// The live series, each with its part of the limit that is reached.
    pub(super) fn members(&self) -> Vec<Member<'_>> {
        let is_by_number = self.is_limited_by_number();
        let members = self.alive_series().map(|(at, Series { identity, last_value, .. })| {
            let size = if is_by_number { 1 } else { Load::from_identity(identity).memory_bytes };
            Member { identity, at, last_value: *last_value, size }
        });
        members.collect()
    }

    /// Frees a live series.
    pub(super) fn evict(&mut self, at: u32) {
        Arc::make_mut(&mut self.evicted).insert(Arc::clone(&self.series[at as usize].identity));
        self.remove(at);
    }

    /// True if series of this size fit.
    pub(super) fn has_room(&self, load: Load) -> bool {
        self.alive.has_room(load, self.limit)
    }

    /// True if series of this size fit, and leave the room that a family must keep free for others.
    pub(super) fn has_spare_room(&self, load: Load) -> bool {
        self.has_room(load.plus(self.limit.fraction(SPARE_FRACTION)))
    }

    /// True if the number of series is nearer to its limit than their size is.
    pub(super) fn is_limited_by_number(&self) -> bool {
        let total = self.alive.total();
        let share = |used: usize, limit: usize| used as f64 / limit as f64;
        let of_size =
            share(total.text_bytes, self.limit.text_bytes).max(share(total.memory_bytes, self.limit.memory_bytes));
        share(total.series, self.limit.series) >= of_size
    }

    /// True if less than a tenth of the room for series is left.
    pub(crate) fn is_nearly_full(&self) -> bool {
        !self.has_room(self.limit.fraction(10))
    }

    /// At the start of a window, stops counting expired series and frees some of them.
    pub(crate) fn sweep(&mut self, expired_until: i64) {
        self.swept_until = self.swept_until.max(expired_until);
        self.alive.expire(self.swept_until);
        self.free_some_expired(SWEPT_PER_WINDOW);
    }

    /// Checks the next `count` entries, in a cycle through all series, and frees those that have expired.
    fn free_some_expired(&mut self, count: usize) {
        for _ in 0..count.min(self.series.len()) {
            self.sweep_cursor = if self.sweep_cursor + 1 < self.series.len() { self.sweep_cursor + 1 } else { 0 };
            let series = &self.series[self.sweep_cursor];
            // A series without a value has only just been admitted.
            if !series.is_free && series.last_value > 0 && series.last_value <= self.swept_until {
                self.free_entry(self.sweep_cursor as u32);
            }
        }
    }

    /// After the wall clock is set back, clamps each series' last value time to `latest`. A series would otherwise stay
    /// alive until the clock caught up. Scans all series.
    pub(crate) fn clock_was_set_back(&mut self, latest: i64) {
        for at in 0..self.series.len() {
            let series = &mut self.series[at];
            if series.is_free || series.last_value == 0 {
                continue;
            }
            if series.last_value <= self.swept_until {
                self.free_entry(at as u32);
            } else {
                series.last_value = series.last_value.min(latest);
            }
        }
        // The expired series are all freed, so count the remaining series anew under their clamped windows.
        self.swept_until = 0;
        self.alive = Census::default();
        for series in self.series.iter().filter(|series| !series.is_free && series.last_value > 0) {
            self.alive.add(series.last_value, Load::from_identity(&series.identity));
        }
    }

    /// Removes the limits on the length of a name and on the total text of all names, which version 0.1 did not have.
    pub(crate) fn without_bounds(&mut self) {
        self.is_unbounded = true;
        self.limit.text_bytes = usize::MAX;
    }

    /// Frees the entry of an expired series for reuse.
    fn free_entry(&mut self, at: u32) {
        let identity = std::mem::replace(&mut self.series[at as usize].identity, Arc::clone(&VACANT));
        let hash = self.identity_hash(&identity);
        if let Ok(entry) = self.by_identity.find_entry(widened(hash), |(known, _)| *known == at) {
            entry.remove();
        }
        let series = &mut self.series[at as usize];
        series.generation = series.generation.wrapping_add(1);
        series.is_free = true;
        self.free.push(at);
    }
}

impl Series {
    fn new(identity: Arc<Identity>) -> Series {
        Series {
            identity,
            last_value: 0,
            gauge: 0.0,
            is_relative: None,
            slot: 0,
            epoch: 0,
            generation: 0,
            is_free: false,
        }
    }
}

/// Hashes a spelling. Cheaper than a tuple's `Hash`, because no lengths are hashed; a name and tags that concatenate to
/// the same bytes may therefore collide.
#[inline(always)]
fn spelling_hash(hasher: &DefaultHashBuilder, kind: MetricKind, name: &[u8], tags: &[u8]) -> u32 {
    let mut state = hasher.build_hasher();
    state.write(name);
    if !tags.is_empty() {
        state.write(tags);
    }
    state.write_u8(kind as u8);
    state.finish() as u32
}

/// Widens a stored 32-bit hash to the 64 bits that the tables need. Hashes are stored because reading every name again
/// when a table grows would stall intake.
#[inline(always)]
fn widened(hash: u32) -> u64 {
    u64::from(hash) << 32 | u64::from(hash)
}
