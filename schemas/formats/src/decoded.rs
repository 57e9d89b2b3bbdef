//! The output of decoding: rows, counts, values for the window, and a sample of refused input.
use crate::sample::{Sample, Value};
use metlog_model::sent::TimerTypes;
use metlog_model::table::Builders;
use metlog_model::window::MetricKind;
use metlog_wire::v1::{Header, Heartbeat};

/// Maximum number of rejected input samples kept between drains.
pub const REJECTS_MAX: usize = 8;
/// Bytes kept per sample.
pub const REJECT_BYTES_MAX: usize = 256;

/// A datagram's position in its record, and its arrival time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// Its zero-based index in the record.
    pub index: usize,
    /// µs since 1970 UTC.
    pub received_at: i64,
}

/// How a datagram fits into its sender's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The next one, or one after a gap.
    New,
    /// One that was counted as lost.
    Late,
    /// Already seen: its messages must not be accepted again.
    Duplicate,
    /// Too old to be distinguished from a replay.
    Stale,
    /// No sender can have sent this many: forged or corrupt.
    Implausible,
}

/// Histogram bucket counts, keyed by sign (true for negative) and index; sorted, with no zero counts.
pub type Buckets = Vec<((bool, i32), u64)>;

/// A series' cumulative total since it started counting.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Total {
    /// Start time, ns since 1970 UTC; 0 if not given.
    pub start: u64,
    /// When the total was observed, ns since 1970 UTC.
    pub time: u64,
    /// How many of the numbers are monotonic, barring a reset.
    pub growing: usize,
    /// Its numbers; NaN for one that the sender did not give.
    pub numbers: Vec<f64>,
    /// The scale of exponential buckets: a bucket at one scale covers two at the next.
    pub scale: i32,
    /// Buckets, if it is a histogram.
    pub buckets: Buckets,
}

/// What identifies a cumulative series: bytes that are equal only if all its parts are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeriesId<'a> {
    /// The whole identity.
    pub bytes: &'a [u8],
    /// The part by which [`super::Revision::First`] kept its total, which a state file may still hold.
    pub first_revision: &'a [u8],
}

/// The increase of a series.
#[derive(Debug, Clone, PartialEq)]
pub struct Delta {
    /// Start of the interval, ns since 1970 UTC.
    pub since: u64,
    /// The increase.
    pub by: Total,
    /// True if it covers everything since the series started.
    pub is_whole: bool,
}

/// Another name for [`Delta`].
pub type Grown = Delta;

/// State that depends on journal order.
pub trait InOrder {
    /// Records a datagram from a sender.
    fn sender(&mut self, header: &Header<'_>, received_at: i64) -> Verdict;

    /// Records how many datagrams a sender has sent.
    fn heartbeat(&mut self, header: &Header<'_>, heartbeat: &Heartbeat, received_at: i64);

    /// Adds a value to the open window.
    ///
    /// # Errors
    /// The refusal reason.
    fn add(&mut self, sample: &Sample<'_>) -> Result<(), &'static str>;

    /// Like [`InOrder::add`], with the type that a timer's value came as.
    ///
    /// # Errors
    /// The refusal reason.
    #[inline(always)]
    fn add_typed(&mut self, sample: &Sample<'_>, _types: TimerTypes) -> Result<(), &'static str> {
        self.add(sample)
    }

    /// Like [`InOrder::increase`], by the rules of [`super::Revision::First`].
    ///
    /// # Errors
    /// The refusal reason: the total is not newer than the previous one, or there are too many series.
    fn grown(&mut self, series: &[u8], total: Total, received_at: i64) -> Result<Delta, &'static str> {
        let _ = series;
        let _ = received_at;
        Ok(Delta { since: total.start, by: total, is_whole: true })
    }

    /// Records the total of one writer of a cumulative series, and returns its increase since that writer's previous
    /// total. Writers are told apart by their start times.
    ///
    /// # Errors
    /// The refusal reason: the total is not newer than the previous one, or there are too many series.
    fn increase(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<Delta, &'static str> {
        self.grown(series.bytes, total, received_at)
    }

    /// Like [`InOrder::increase`], by the rules of [`super::Revision::Third`]. Also returns true if the total is exactly
    /// that of the writer's previous row plus the increase.
    ///
    /// # Errors
    /// Those of [`InOrder::increase`].
    fn advance(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<(Delta, bool), &'static str> {
        Ok((self.increase(series, total, received_at)?, false))
    }

    /// Applies the open window's limits on names and tags to a value that bypasses it, and returns the host name for
    /// the value's row.
    ///
    /// # Errors
    /// The refusal reason.
    fn check_series(&mut self, _name: &str, _tags: &[(String, String)]) -> Result<&str, &'static str> {
        Ok("")
    }

    /// Records a datagram of values and its line count.
    fn packet(&mut self, lines: u64);

    /// A line or a value was refused.
    fn bad_line(&mut self);
}

/// State that accepts everything and remembers nothing, for decoding outside a journal.
#[derive(Debug)]
pub struct AcceptAll;

impl InOrder for AcceptAll {
    fn sender(&mut self, _: &Header<'_>, _: i64) -> Verdict {
        Verdict::New
    }
    fn heartbeat(&mut self, _: &Header<'_>, _: &Heartbeat, _: i64) {}
    fn add(&mut self, _: &Sample<'_>) -> Result<(), &'static str> {
        Ok(())
    }
    fn packet(&mut self, _: u64) {}
    fn bad_line(&mut self) {}
}

/// Counts in messages; each value counts as one.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Everything received, valid or not.
    pub received: u64,
    /// Those that became rows or window values.
    pub facts: u64,
    /// The datagrams that carried them.
    pub datagrams: u64,
    /// Refused, by reason; each reason once.
    pub rejected: Vec<(&'static str, u64)>,
}

impl Counts {
    /// Counts a row or value.
    #[inline(always)]
    pub fn fact(&mut self) {
        self.received += 1;
        self.facts += 1;
    }

    /// Counts rejected messages.
    pub fn reject(&mut self, reason: &'static str, messages: u64) {
        if messages == 0 {
            return;
        }
        self.received += messages;
        match self.rejected.iter_mut().find(|(known, _)| *known == reason) {
            Some((_, count)) => *count += messages,
            None => self.rejected.push((reason, messages)),
        }
    }
}

/// A value that outlives its datagram.
#[derive(Debug, Clone, PartialEq)]
pub struct OwnedSample {
    /// The metric kind.
    pub kind: MetricKind,
    /// Not sanitised yet.
    pub name: String,
    /// As after `|#`: `key:value,key:value`.
    pub tags: String,
    /// Finite.
    pub value: f64,
    /// Finite and above 0.
    pub rate: f64,
}

impl OwnedSample {
    /// The value in the form an aggregator expects.
    pub fn sample(&self) -> Sample<'_> {
        let name = self.name.as_bytes();
        let tags = self.tags.as_bytes();
        let value = Value::Number(self.value);
        Sample { name, tags, kind: self.kind, value, rate: self.rate, is_dogstatsd: false }
    }
}

/// Refused input, to help an operator find its sender.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reject {
    /// The datagram's index in its record.
    pub index: usize,
    /// Why.
    pub reason: &'static str,
    /// Its first [`REJECT_BYTES_MAX`] bytes.
    pub bytes: Vec<u8>,
}

/// Decoded output that has not been taken yet.
#[derive(Debug, Default)]
pub struct Decoded {
    /// Rows of every table.
    pub rows: Builders,
    /// The counts.
    pub counts: Counts,
    /// Values that were found out of order; [`Decoded::settle`] adds them to the window.
    pub samples: Vec<OwnedSample>,
    /// Up to [`REJECTS_MAX`] samples of refused input.
    pub rejects: Vec<Reject>,
}

impl Decoded {
    /// Refuses messages; `bytes` is the offending input.
    #[cold]
    pub fn reject(&mut self, at: Entry, reason: &'static str, messages: u64, bytes: &[u8]) {
        self.counts.reject(reason, messages);
        if messages > 0 && self.rejects.len() < REJECTS_MAX {
            let bytes = bytes[..bytes.len().min(REJECT_BYTES_MAX)].to_vec();
            self.rejects.push(Reject { index: at.index, reason, bytes });
        }
    }

    /// Adds a value to the open window, and counts it.
    #[inline(always)]
    pub fn add(&mut self, sample: &Sample<'_>, state: &mut impl InOrder, at: Entry) {
        self.add_typed(sample, TimerTypes::MILLISECONDS, state, at);
    }

    #[inline(always)]
    pub(crate) fn add_typed(&mut self, sample: &Sample<'_>, types: TimerTypes, state: &mut impl InOrder, at: Entry) {
        match state.add_typed(sample, types) {
            Ok(()) => self.counts.fact(),
            Err(reason) => {
                self.reject(at, reason, 1, sample.name);
                state.bad_line();
            }
        }
    }

    /// Phase three, in journal order again: adds `samples` to the open window. `at` identifies the record.
    pub fn settle(&mut self, state: &mut impl InOrder, at: Entry) {
        self.settle_typed(TimerTypes::MILLISECONDS, state, at);
    }

    /// Like `settle`, for a record whose timers have this type.
    #[doc(hidden)]
    pub fn settle_typed(&mut self, types: TimerTypes, state: &mut impl InOrder, at: Entry) {
        let mut samples = std::mem::take(&mut self.samples);
        for sample in samples.drain(..) {
            self.add_typed(&sample.sample(), types, state, at);
        }
        self.samples = samples;
    }
}

/// True if the timestamp is in the range that partitions support.
pub(super) fn in_range(timestamp: i64) -> bool {
    (metlog_model::time::TIMESTAMP_MIN..metlog_model::time::TIMESTAMP_END).contains(&timestamp)
}
