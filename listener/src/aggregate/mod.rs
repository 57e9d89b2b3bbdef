//! Aggregates statsd values into windows, one for each flush interval, and turns each closed window into rows.
//!
//! ```text
//! 10:00:01  hits:1|c
//! 10:00:07  hits:2|c    ->  the window that ends at 10:00:10 has the row: hits, count 3
//! ```
//!
//! The work is split into two halves that run side by side. [`Aggregator`] accepts values, and is cheap enough to run
//! during intake. [`Closer`] does the expensive work of building rows and states. Neither reads a clock; the caller
//! supplies the time.
//!
//! Exactly one window is open at any moment. A *cut* is a snapshot of that window, taken when a journal segment begins.
//! The cut is saved as a [`State`], so a window survives a restart partway through. Each cut freezes the values so far
//! as an immutable portion of the window, and later values go into a new portion.
//!
//! A *series* is a metric's kind, name and tags. The aggregator's index gives each series a position, called `at`. A
//! series *expires* when it has had no value for `idle_after`. Within a portion, each series that has values has a
//! *slot* for its aggregate, and the portion's number is its *epoch*.
mod census;
mod closer;
mod constants;
pub(crate) mod cumulative;
mod explosion;
mod family;
mod gauges;
mod identity;
mod index;
mod losses;
mod portion;
mod resume;
mod room;
mod state;
mod timer;

pub use closer::Closer;
pub(crate) use explosion::Explosions;
pub(crate) use gauges::Gauges;
pub(crate) use identity::Identity;
pub use identity::{NAME_BYTES_MAX, series_hash};
pub use state::State;
pub(crate) use state::v01;
pub(crate) use timer::Weights;

use crate::config::WindowConfig;
use index::{Evicted, Index, is_unset};
use metlog_formats::Revision;
use metlog_formats::statsd::{MetricKind, Reason, Sample, Value};
use metlog_model::sent::TimerTypes;
use metlog_model::window::Window;
use portion::{Data, Portion};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of names whose refused values are counted individually; the rest are counted together under `*`.
const OVERFLOW_NAMES_MAX: usize = 1_000;
/// Maximum length of an individually counted name, in bytes; longer ones are truncated.
const OVERFLOW_NAME_BYTES_MAX: usize = 128;
/// Memory limit for the open window. Values that do not fit are refused and counted.
pub(crate) const WINDOW_BYTES_MAX: usize = 256 << 20;
/// The open window gets 1/n of [`WindowConfig::memory_bytes`], and the series get the rest.
const WINDOW_FRACTION: usize = 4;

/// Why the aggregator refused a value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refused {
    /// The name or a tag cannot be used.
    Name(Reason),
    /// The name or its tags are longer than [`NAME_BYTES_MAX`] or [`identity::TAGS_BYTES_MAX`].
    NameTooLong,
    /// The series is new, and `series_max`, [`census::TEXT_BYTES_MAX`] or the memory for series is used up.
    /// No overflow series can take the value: see [`explosion`].
    TooManySeries,
    /// More than `tags_max` tags.
    TooManyTags,
    /// The open window has used up its memory, at most [`WINDOW_BYTES_MAX`].
    WindowFull,
}

impl Refused {
    /// The label under which this refusal is counted.
    pub const fn reason(self) -> &'static str {
        match self {
            Refused::Name(reason) => reason.reason(),
            Refused::NameTooLong => "name_too_long",
            Refused::TooManySeries => "too_many_series",
            Refused::TooManyTags => "too_many_tags",
            Refused::WindowFull => "window_full",
        }
    }
}

/// Counts for the open window as a whole.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Open {
    /// The end of the window, exclusive, in µs since 1970 UTC.
    end: i64,
    /// In µs. Fixed when the window opens, even if the configuration changes before it ends.
    length: i64,
    hostname: Arc<str>,
    /// The number of values that were accepted.
    values: u64,
    /// The number of lines or values that were refused.
    bad_lines: u64,
    /// The number of datagrams or stream reads.
    packets: u64,
    /// The number of lines in those packets.
    lines: u64,
    /// The window's serial number: two windows can have the same end if the clock was set back.
    serial: u64,
    /// Approximate memory used by the window's earlier portions.
    bytes: usize,
}

/// A finished window, for [`Closer::close`].
#[derive(Debug)]
pub struct Closing {
    open: Open,
    portions: Vec<Arc<Portion>>,
    /// Series whose last window ended at or before this time get no row.
    expired_until: i64,
    /// Set if the clock was set back, so that the next window is not a later one. Each series' last value time is then
    /// clamped to this time.
    set_back: Option<i64>,
    evicted: Evicted,
}

impl Closing {
    /// The number of values in the window.
    pub fn values(&self) -> u64 {
        self.open.values
    }
}

/// A snapshot of the open window and of the counts of refused values, for [`Closer::state`].
#[derive(Debug)]
pub struct Cut {
    open: Open,
    portions: Vec<Arc<Portion>>,
    overflow: BTreeMap<String, u64>,
    gauges: Gauges,
    explosions: Explosions,
    evicted: Evicted,
}

/// Adds values to the open window.
#[derive(Debug)]
pub struct Aggregator {
    config: WindowConfig,
    hostname: Arc<str>,
    /// The length of new windows, in µs.
    length: i64,
    open: Open,
    index: Index,
    /// The current portion, which takes new values.
    portion: Portion,
    /// The current portion's number. A series with a different epoch has no slot in the current portion.
    epoch: u32,
    earlier_portions: Vec<Arc<Portion>>,
    window_bytes_max: usize,
    /// How many values found too many series or had too many tags, by name.
    overflow: BTreeMap<String, u64>,
    /// Why a value was refused for a limit that may no longer be reached when the operator is told: see `room`.
    lack_of_room: Option<String>,
    /// The configured tags that are added to the values of the current input.
    constants: constants::Constants,
    /// The values of the gauges whose series have expired.
    gauges: Gauges,
    explosions: Explosions,
    /// The input that the current journal record came from; 0 if unknown.
    input: u16,
}

impl Aggregator {
    /// A series whose last window ended at or before this time has expired as of the open window.
    fn expired_until(&self) -> i64 {
        self.open.end - self.open.length - self.config.idle_after.as_micros() as i64
    }

    /// End of the open window, exclusive, in µs since 1970 UTC.
    pub fn window_end(&self) -> i64 {
        self.open.end
    }

    /// The open window's serial number, for [`Aggregator::close_into`].
    pub(crate) fn window_serial(&self) -> u64 {
        self.open.serial
    }

    /// The open window's length, in µs.
    pub(crate) fn window_length(&self) -> i64 {
        self.open.length
    }

    /// Values in the open window.
    pub(crate) fn open_values(&self) -> u64 {
        self.open.values
    }

    /// The open window's serial number, if the window holds more than `values` values.
    pub(crate) fn window_if_grown(&self, values: u64) -> Option<u64> {
        (self.open.values > values).then_some(self.open.serial)
    }

    /// True if the open window holds values or counters of losses. Repeated gauges do not count, because every window
    /// may have some.
    pub(crate) fn has_open_data(&self) -> bool {
        let mut slots = self.earlier_portions.iter().flat_map(|portion| &portion.slots).chain(&self.portion.slots);
        self.open.values > 0 || slots.any(|(identity, _)| identity.kind != MetricKind::Gauge)
    }

    /// True if the open window has a value of this series.
    pub(crate) fn is_in_window(&self, series: &Identity) -> bool {
        self.index.find_alive(series).is_some_and(|at| self.index.last_window(at) == self.open.end)
    }

    /// Lets a series expire now, unless it is in the open window. A gauge's value is saved as at any expiry.
    pub(crate) fn forget(&mut self, series: &Identity) {
        if let Some(at) = self.index.find_alive(series).filter(|_| !self.is_in_window(series)) {
            self.save_gauge(at);
            self.index.remove(at);
        }
    }

    /// Number of live series.
    pub fn series(&self) -> usize {
        self.index.alive()
    }

    /// How many values found too many series or had too many tags, by name; `*` stands for all further names.
    pub(crate) fn overflow(&self) -> &BTreeMap<String, u64> {
        &self.overflow
    }

    /// Records a datagram (or stream read) with this many lines.
    pub(crate) fn packet(&mut self, lines: u64) {
        self.open.packets += 1;
        self.open.lines += lines;
    }

    /// Records a refused line or value.
    pub(crate) fn bad_line(&mut self) {
        self.open.bad_lines += 1;
    }

    /// Adds one value to the open window.
    ///
    /// # Errors
    /// [`Refused`], in which case nothing was added. Refusals for too many series or tags are also counted by name.
    #[inline(always)]
    pub fn add(&mut self, sample: &Sample<'_>) -> Result<(), Refused> {
        self.add_in(Revision::default(), sample, TimerTypes::UNKNOWN)
    }

    /// Adds one value to the open window, and sanitises its name by the rules of a revision of the journal's format.
    /// All calls on one aggregator must use the same revision. `types` is the statsd type, such as `ms` or `h`, with
    /// which a timer's sample was sent.
    #[inline(always)]
    pub(crate) fn add_in(&mut self, revision: Revision, sample: &Sample<'_>, types: TimerTypes) -> Result<(), Refused> {
        // Check this first, so that a refused series takes no index entry.
        if self.portion.bytes + self.open.bytes > self.window_bytes_max && !self.has_reserve(sample.kind) {
            return Err(Refused::WindowFull);
        }
        // Find the series: with the input's configured tags if it has any, or else by the cached raw name, or else by
        // sanitising the name.
        let at = if let Some(constants) = self.constants.current {
            self.find_with_constants(constants, revision, sample)?
        } else if let Some(at) = self.index.find(sample.kind, sample.name, sample.tags) {
            at
        } else {
            self.admit(revision, sample.kind, sample.name, sample.tags)?
        };
        if self.index.at(at).epoch != self.epoch {
            self.add_slot(at)?;
        }
        // A gauge that is new or had expired gets back its earlier value, to which a relative change applies.
        if sample.kind == MetricKind::Gauge && is_unset(self.index.at(at).gauge) {
            self.resume_gauge(at, revision, sample);
        }
        let value = match sample.value {
            Value::Delta(_) | Value::Negative(_) if revision >= Revision::Sixth => self.signed(at, sample.value),
            value => value,
        };
        let series = self.index.at(at);
        let (_, data) = &mut self.portion.slots[series.slot as usize];
        // Each arm adds the value to the series' data, and gives the growth in bytes.
        self.portion.bytes += match (value, data) {
            (Value::Number(value), Data::Gauge(gauge)) => {
                *gauge = value;
                series.gauge = value;
                0
            }
            (Value::Delta(delta), Data::Gauge(gauge)) => {
                series.gauge += delta;
                *gauge = series.gauge;
                0
            }
            (Value::Number(value), Data::Timer(samples)) => {
                if revision >= Revision::Third {
                    samples.types.add(types);
                }
                samples.add(value, sample.rate)
            }
            (Value::Number(value), data) => data.number(value, sample.rate),
            (Value::Delta(delta) | Value::Negative(delta), data) => data.number(delta, 1.0),
            (Value::Member(member), data) => data.member(member),
        };
        self.open.values += 1;
        Ok(())
    }

    /// Whether a value of this kind still fits into a full window. Kinds that grow slowly get extra room, so that one
    /// huge set does not shut out all other metrics.
    #[cold]
    fn has_reserve(&self, kind: MetricKind) -> bool {
        // Timers may exceed the window's limit by a quarter, and counters and gauges by half.
        let reserve = match kind {
            MetricKind::Set => 0,
            MetricKind::Timer => self.window_bytes_max / 4,
            MetricKind::Counter | MetricKind::Gauge => self.window_bytes_max / 2,
        };
        // Segments without `memory_bytes` were written without a reserve.
        self.config.memory_bytes.is_some() && self.portion.bytes + self.open.bytes - self.window_bytes_max <= reserve
    }

    /// Applies the limits on a name and its tags to a value that bypasses the window.
    pub(crate) fn check_size(&mut self, name: &str, tags: &[(String, String)]) -> Result<(), Refused> {
        if tags.len() > self.config.tags_max {
            count_overflow(&mut self.overflow, name);
            return Err(Refused::TooManyTags);
        }
        if identity::is_too_long(name, tags) { Err(Refused::NameTooLong) } else { Ok(()) }
    }

    /// Finds or creates the series for a raw name and tags that are not in the index's cache.
    fn admit(&mut self, revision: Revision, kind: MetricKind, name: &[u8], tags: &[u8]) -> Result<u32, Refused> {
        let (clean_name, tag_list) =
            metlog_formats::statsd::canonical_in(revision, name, tags).map_err(Refused::Name)?;
        if tag_list.len() > self.config.tags_max {
            count_overflow(&mut self.overflow, &clean_name);
            return Err(Refused::TooManyTags);
        }
        self.place(revision, Identity::new(kind, &clean_name, tag_list), (name, tags))
    }

    /// Gives a series a slot in the current portion, for its first value there.
    fn add_slot(&mut self, at: u32) -> Result<(), Refused> {
        let end = self.open.end;
        let expired_until = self.expired_until();
        let is_in_window = self.index.at(at).last_value == end;
        let has_room = is_in_window || self.index.revive(at, end, expired_until);
        if !has_room {
            let name = self.index.at(at).identity.name.clone();
            count_overflow(&mut self.overflow, &name);
            return Err(Refused::TooManySeries);
        }
        let series = self.index.at(at);
        series.slot = self.portion.push(series.identity.clone());
        series.epoch = self.epoch;
        Ok(())
    }

    /// Ends the current portion.
    fn end_portion(&mut self) {
        if !self.portion.slots.is_empty() {
            self.open.bytes += self.portion.bytes;
            // Preallocate the next portion with an eighth to spare: growing it would copy all slots while intake waits.
            let slots = Vec::with_capacity(self.portion.slots.len() * 9 / 8);
            self.earlier_portions.push(Arc::new(std::mem::replace(&mut self.portion, Portion { slots, bytes: 0 })));
            self.epoch = self.epoch.wrapping_add(1);
        }
    }

    /// Snapshots everything so far, for [`Closer::state`]; later values go into a new portion. Takes negligible time.
    pub fn cut(&mut self) -> Cut {
        self.end_portion();
        Cut {
            open: self.open.clone(),
            portions: self.earlier_portions.clone(),
            overflow: self.overflow.clone(),
            gauges: self.gauges.clone(),
            explosions: self.explosions.clone(),
            evicted: Arc::clone(&self.index.evicted),
        }
    }

    /// Ends the open window and opens the one containing `now`. Takes negligible time: [`Closer::close`] builds the
    /// rows.
    pub fn close(&mut self, now: i64) -> Closing {
        self.end_portion();
        let expired_until = self.open.end - self.config.idle_after.as_micros() as i64;
        let next = Open { serial: self.open.serial + 1, ..Open::at(now, self.length, &self.hostname) };
        // If the next window is not a later one, the clock was set back. `set_back` is then that window's start.
        let set_back = (next.end <= self.open.end).then_some(next.end - next.length);
        let open = std::mem::replace(&mut self.open, next);
        if let Some(latest) = set_back {
            self.index.clock_was_set_back(latest);
            self.gauges.saved_until = 0;
        }
        let evicted = std::mem::take(&mut self.index.evicted);
        self.expire();
        self.explosions.expire(if set_back.is_some() { i64::MAX } else { expired_until });
        Closing { open, portions: std::mem::take(&mut self.earlier_portions), expired_until, set_back, evicted }
    }

    /// Ends the open window, and opens the window with this end and serial number. For replay, where the journal
    /// specifies them.
    pub(crate) fn close_into(&mut self, end: i64, serial: u64) -> Closing {
        // A window's end is exclusive, so `end - 1` is the last moment in the window.
        let closing = self.close(end - 1);
        self.open.serial = serial;
        closing
    }

    /// Approximate memory used by the open window and all series.
    pub fn memory_bytes(&self) -> usize {
        self.portion.bytes + self.open.bytes + self.index.memory_bytes() + self.gauges.memory_bytes()
    }

    /// Removes the limits on names and memory, as in version 0.1.
    pub(crate) fn without_bounds(&mut self) {
        self.window_bytes_max = usize::MAX;
        self.index.without_bounds();
    }

    /// Overrides the open window's serial number. For replay, where the state may be missing.
    pub(crate) fn set_window_serial(&mut self, serial: u64) {
        self.open.serial = serial;
    }

    /// The percentiles in timer rows.
    pub fn percentiles(&self) -> &[f64] {
        &self.config.percentiles
    }
}

impl Open {
    /// The empty window containing `now`.
    fn at(now: i64, length: i64, hostname: &Arc<str>) -> Open {
        Open { end: (now.div_euclid(length) + 1) * length, length, hostname: hostname.clone(), ..Open::default() }
    }

    fn is_empty(&self) -> bool {
        self.values == 0 && self.bad_lines == 0 && self.packets == 0
    }
}

/// Counts a value that was refused for too many series or tags, under its name.
fn count_overflow(overflow: &mut BTreeMap<String, u64>, name: &str) {
    let name = &name[..name.floor_char_boundary(OVERFLOW_NAME_BYTES_MAX)];
    let name = if overflow.len() < OVERFLOW_NAMES_MAX || overflow.contains_key(name) { name } else { "*" };
    *overflow.entry(name.to_owned()).or_default() += 1;
}

/// Both halves of aggregation, run one after the other, for replay and tests.
#[derive(Debug)]
pub struct Windows {
    /// Accepts values.
    pub aggregator: Aggregator,
    /// Builds rows.
    pub closer: Closer,
}

impl Windows {
    /// Creates both halves from a saved `state`. `now` is in µs since 1970 UTC.
    pub fn new(config: WindowConfig, hostname: Arc<str>, state: State, now: i64) -> Windows {
        let (aggregator, closer) = Aggregator::new(config, hostname, state, now);
        Windows { aggregator, closer }
    }

    /// Ends the open window and opens the one containing `now`; returns the closed window's rows, if any.
    pub fn close(&mut self, now: i64) -> Option<Window> {
        let closing = self.aggregator.close(now);
        self.closer.close(closing, self.aggregator.percentiles())
    }

    /// The full state.
    pub fn state(&mut self) -> State {
        self.closer.state(&self.aggregator.cut())
    }
}

#[cfg(test)]
mod tests;
