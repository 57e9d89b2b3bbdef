//! The output of decoding, and the [`InOrder`] interface to the listener's state that decoding updates.
//!
//! The output is rows, counts, examples of refused input, and metric values for the open window.
//!
//! Decoding has three phases. [`Format::enter`](crate::Format::enter) runs in journal order, and updates the
//! [`InOrder`] state. [`Format::decode`](crate::Format::decode) runs in any order, and fills a [`Decoded`].
//! [`Decoded::settle`] runs in journal order again, and adds the metric values to the window.
//!
//! A *cumulative series* reports running totals, which the listener turns into increases: the [`Total`]s 10 and 25 give
//! a [`Delta`] of 15. The rules for that depend on the [`Revision`](crate::Revision) that a journal was written with,
//! so `InOrder` has one method for each: `grown` for the first, `increase` for the second, and `advance` for the
//! current one.
use crate::sample::{Sample, Value};
use metlog_model::sent::TimerTypes;
use metlog_model::table::Builders;
use metlog_model::window::MetricKind;
use metlog_wire::v1::{Header, Heartbeat, Report};

/// How many examples of refused input are kept until the listener takes them.
pub(crate) const REJECTS_MAX: usize = 8;
/// Maximum bytes kept of each rejected input.
pub(crate) const REJECT_BYTES_MAX: usize = 256;

/// A datagram's position in its record, and its arrival time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Entry {
    /// The datagram's zero-based index in the journal record.
    pub index: usize,
    /// The time of receipt, in µs since 1970 UTC.
    pub received_at: i64,
}

/// How a datagram fits into its sender's sequence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The next datagram in the sequence, or the first after a gap.
    New,
    /// A datagram that had already been counted as lost.
    Late,
    /// A datagram that was seen before, whose messages must not be accepted again.
    Duplicate,
    /// A datagram too old to be distinguished from a replay.
    Stale,
    /// A sequence number higher than any sender can have reached, so the datagram is forged or corrupt.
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
    /// How many entries at the start of `numbers` never decrease, unless the series is reset.
    pub growing: usize,
    /// The cumulative numbers, such as a count and a sum; NaN for a number that the sender did not give.
    pub numbers: Vec<f64>,
    /// The scale of exponential buckets: a bucket at one scale covers two at the next.
    pub scale: i32,
    /// The bucket counts, if the series is a histogram.
    pub buckets: Buckets,
}

/// The identity of a cumulative series, as bytes that are equal only for the same series.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SeriesId<'a> {
    /// The whole identity.
    pub bytes: &'a [u8],
    /// The shorter identity that [`super::Revision::First`] used for the same series. The listener's saved state may
    /// still hold the series' total under this identity.
    pub first_revision: &'a [u8],
}

/// The increase of a series.
#[derive(Debug, Clone, PartialEq)]
pub struct Delta {
    /// Start of the interval, ns since 1970 UTC.
    pub since: u64,
    /// The increase.
    pub by: Total,
    /// True if the increase covers everything since the series started.
    pub is_whole: bool,
}

/// The listener's state that must be updated in journal order: senders' sequence numbers, the open window, and the
/// totals of cumulative series.
pub trait InOrder {
    /// Records a datagram from a sender.
    fn sender(&mut self, header: &Header<'_>, received_at: i64) -> Verdict;

    /// Records a datagram from a sender that sends no heartbeats, and so may stay unheard for any time.
    fn sender_without_heartbeats(&mut self, header: &Header<'_>, received_at: i64) -> Verdict {
        self.sender(header, received_at)
    }

    /// Records how many datagrams a sender has sent.
    fn heartbeat(&mut self, header: &Header<'_>, heartbeat: &Heartbeat, received_at: i64);

    /// Records a heartbeat that may come with a report.
    fn report(&mut self, header: &Header<'_>, heartbeat: &Heartbeat, _report: Option<Report>, received_at: i64) {
        self.heartbeat(header, heartbeat, received_at);
    }

    /// Adds a value to the open window.
    ///
    /// # Errors
    /// The refusal reason.
    fn add(&mut self, sample: &Sample<'_>) -> Result<(), &'static str>;

    /// Adds a value to the open window, and records the statsd type (`ms`, `h` or `d`) that a timer was sent as.
    ///
    /// # Errors
    /// The refusal reason.
    #[inline(always)]
    fn add_typed(&mut self, sample: &Sample<'_>, _types: TimerTypes) -> Result<(), &'static str> {
        self.add(sample)
    }

    /// Records a series' latest total, and returns the increase since its previous total. This follows the rules of
    /// [`super::Revision::First`], in which a series has a single total, however many processes report it.
    ///
    /// # Errors
    /// The refusal reason: the total is not newer than the previous one, or there are too many series.
    fn grown(&mut self, series: &[u8], total: Total, received_at: i64) -> Result<Delta, &'static str> {
        let _ = series;
        let _ = received_at;
        Ok(Delta { since: total.start, by: total, is_whole: true })
    }

    /// Records the latest total from one writer of a cumulative series, and returns the increase since that writer's
    /// previous total. This follows the rules of [`super::Revision::Second`].
    ///
    /// # Errors
    /// The refusal reason: the total is not newer than the previous one, or there are too many series.
    fn increase(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<Delta, &'static str> {
        self.grown(series.bytes, total, received_at)
    }

    /// Records one writer's latest total, and returns the increase by the rules of [`super::Revision::Third`]. The
    /// returned flag is true if adding the increase to the total of the writer's previous row gives exactly the new
    /// total.
    ///
    /// # Errors
    /// The refusal reason: the total is not newer than the previous one, or there are too many series.
    fn advance(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<(Delta, bool), &'static str> {
        Ok((self.increase(series, total, received_at)?, false))
    }

    /// Checks the name and tags of a value that becomes a row directly, without being aggregated. The limits are the
    /// same as for aggregated values. Returns the host name for the value's row.
    ///
    /// # Errors
    /// The refusal reason.
    fn check_series(&mut self, _name: &str, _tags: &[(String, String)]) -> Result<&str, &'static str> {
        Ok("")
    }

    /// Records that a datagram of metric values arrived with this many lines.
    fn packet(&mut self, lines: u64);

    /// Records that a line or a value was refused.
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

/// How many messages were received, accepted and refused. A metric value counts as one message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// All messages received, valid or not.
    pub received: u64,
    /// The accepted messages, which became rows or window values.
    pub facts: u64,
    /// The datagrams that carried the messages.
    pub datagrams: u64,
    /// The number of refused messages for each reason. No reason occurs twice.
    pub rejected: Vec<(&'static str, u64)>,
}

impl Counts {
    /// Counts one accepted message, which became a row or a value of the window.
    #[inline(always)]
    pub(crate) fn fact(&mut self) {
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

/// A metric value that owns its text, so that it can outlive its datagram.
#[derive(Debug, Clone, PartialEq)]
pub struct OwnedSample {
    /// The metric kind.
    pub kind: MetricKind,
    /// The metric's name, not sanitised yet.
    pub name: String,
    /// The tags as they follow `|#` in a statsd line: `key:value,key:value`.
    pub tags: String,
    /// The value, which is finite.
    pub value: f64,
    /// The sample rate, which is finite and above 0.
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
    /// The refusal reason.
    pub reason: &'static str,
    /// The first [`REJECT_BYTES_MAX`] bytes of the input.
    pub bytes: Vec<u8>,
}

/// Decoded output that has not been taken yet.
#[derive(Debug, Default)]
pub struct Decoded {
    /// Rows of every table.
    pub rows: Builders,
    /// The numbers of accepted and refused messages.
    pub counts: Counts,
    /// The metric values that [`Format::decode`](crate::Format::decode) found. That phase runs in any order, so the
    /// values wait here until [`Decoded::settle`] adds them to the window in journal order.
    pub samples: Vec<OwnedSample>,
    /// Up to [`REJECTS_MAX`] examples of refused input.
    pub rejects: Vec<Reject>,
}

impl Decoded {
    /// Refuses messages; `bytes` is the offending input.
    #[cold]
    pub fn reject(&mut self, entry: Entry, reason: &'static str, messages: u64, bytes: &[u8]) {
        self.counts.reject(reason, messages);
        if messages > 0 && self.rejects.len() < REJECTS_MAX {
            let bytes = bytes[..bytes.len().min(REJECT_BYTES_MAX)].to_vec();
            self.rejects.push(Reject { index: entry.index, reason, bytes });
        }
    }

    /// Adds a value to the open window, and counts it.
    #[inline(always)]
    pub fn add(&mut self, sample: &Sample<'_>, state: &mut impl InOrder, entry: Entry) {
        self.add_typed(sample, TimerTypes::MILLISECONDS, state, entry);
    }

    /// Adds a value to the open window, and counts it as accepted or refused. `types` is a timer's statsd type.
    #[inline(always)]
    pub(crate) fn add_typed(&mut self, sample: &Sample<'_>, types: TimerTypes, state: &mut impl InOrder, entry: Entry) {
        match state.add_typed(sample, types) {
            Ok(()) => self.counts.fact(),
            Err(reason) => {
                self.reject(entry, reason, 1, sample.name);
                state.bad_line();
            }
        }
    }

    /// The third phase of decoding, which runs in journal order again: adds `samples` to the open window. `entry`
    /// identifies the record.
    pub fn settle(&mut self, state: &mut impl InOrder, entry: Entry) {
        self.settle_typed(TimerTypes::MILLISECONDS, state, entry);
    }

    /// Adds `samples` to the open window, for a record whose timers were sent as the statsd type `types`.
    pub fn settle_typed(&mut self, types: TimerTypes, state: &mut impl InOrder, entry: Entry) {
        let mut samples = std::mem::take(&mut self.samples);
        for sample in samples.drain(..) {
            self.add_typed(&sample.sample(), types, state, entry);
        }
        // Keep the empty vector's allocation for the next record.
        self.samples = samples;
    }
}

/// True if the timestamp is in the range that partitions support.
pub(super) fn in_range(timestamp: i64) -> bool {
    (metlog_model::time::TIMESTAMP_MIN..metlog_model::time::TIMESTAMP_END).contains(&timestamp)
}
