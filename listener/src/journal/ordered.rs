//! Decodes a journal record of datagrams, and applies it to the listener's state. The live pipeline and a replay of the
//! journal both use this code, so they give the same rows.
//!
//! Some state depends on the order of the records: the senders' sequence numbers and the open window. A record is
//! therefore applied in three phases. [`enter`] updates that state in journal order, [`decode`] builds rows in any
//! order, and [`settle`] adds the values that decoding found to the open window.
//!
//! - `Decoded` collects the output of the phases: rows, counts and metric values. `Scratch` holds the decoders'
//!   settings and buffers, and carries what a decoder learns in the first phase over to the second.
use crate::aggregate::Aggregator;
use crate::journal::begin::{Begin, Context};
use crate::journal::record::{Opened, Record};
use crate::ledger::{Receipts, Totals};
use crate::senders::{Senders, Terms};
use metlog_formats::statsd::Sample;
use metlog_formats::{Decoded, Delta, Entry, InOrder, Revision, Scratch, SeriesId, Total, Verdict, oslo_metrics};
use metlog_model::rows::MessageRows;
use metlog_model::sent::TimerTypes;
use metlog_model::span::SpanRows;
use metlog_model::table::metrics::MetricRows;
use metlog_model::wire::v1::{Header, Heartbeat, Report};

/// The state to which records must be applied in journal order, both live and in a replay.
#[derive(Debug)]
pub(crate) struct Ordered {
    /// The senders and their sequence numbers.
    pub senders: Senders,
    /// The series and the open window.
    pub aggregator: Aggregator,
    /// The decoding settings of the segment.
    pub context: Context,
    /// Set when replaying version 0.1 data: whatever that version accepted is accepted.
    pub is_v1: bool,
}

impl Ordered {
    /// The first record of a segment that a running listener begins now: the settings, counts and open window.
    pub(crate) fn first_record(&self, totals: Totals, receipts: Receipts) -> Begin {
        Begin {
            context: self.context.clone(),
            by_start: false,
            totals,
            open_values: self.aggregator.open_values(),
            window_end: self.aggregator.window_end(),
            window_serial: self.aggregator.window_serial(),
            receipts,
        }
    }

    fn terms(&self, has_heartbeats: bool) -> Terms {
        Terms { replay_window: self.context.replay_window, must_be_plausible: !self.is_v1, has_heartbeats }
    }

    /// Checks a datagram's sequence number against its sender's. A change in the number of datagrams that the sender
    /// has lost is added to the loss counters of its logger.
    fn enter_sender(&mut self, header: &Header<'_>, received_at: i64, terms: Terms) -> Verdict {
        let add_losses = |logger: &str, change| self.aggregator.add_losses(self.context.revision, logger, change);
        self.senders.enter(header, received_at, terms, add_losses)
    }
}

/// The callbacks through which a decoder reads and changes the ordered state. An error is a rejection reason.
impl InOrder for Ordered {
    fn sender(&mut self, header: &Header<'_>, received_at: i64) -> Verdict {
        self.enter_sender(header, received_at, self.terms(true))
    }

    fn sender_without_heartbeats(&mut self, header: &Header<'_>, received_at: i64) -> Verdict {
        self.enter_sender(header, received_at, self.terms(false))
    }

    fn heartbeat(&mut self, header: &Header<'_>, heartbeat: &Heartbeat, received_at: i64) {
        self.report(header, heartbeat, None, received_at);
    }

    /// Records how many datagrams a sender says that it has sent, which may reveal further losses.
    fn report(&mut self, header: &Header<'_>, heartbeat: &Heartbeat, report: Option<Report>, received_at: i64) {
        let terms = self.terms(true);
        let add_losses = |logger: &str, change| self.aggregator.add_losses(self.context.revision, logger, change);
        self.senders.heartbeat(header, (*heartbeat, report), received_at, terms, add_losses);
    }

    fn add(&mut self, sample: &Sample<'_>) -> Result<(), &'static str> {
        self.add_typed(sample, TimerTypes::UNKNOWN)
    }

    /// Adds a value to the open window. `types` is the statsd type (`ms`, `h` or `d`) that a timer was sent as.
    #[inline(always)]
    fn add_typed(&mut self, sample: &Sample<'_>, types: TimerTypes) -> Result<(), &'static str> {
        self.aggregator
            .add_in(self.context.revision, sample, types)
            .map_err(|refused| self.aggregator.note_refusal(refused, sample.name))
    }

    /// Turns a running total into an increase, for a segment of the first revision. `increase` does so for the second
    /// revision, and `advance` for the later ones.
    fn grown(&mut self, series: &[u8], total: Total, received_at: i64) -> Result<Delta, &'static str> {
        self.senders.totals.first_revision_increase(series, total, received_at, self.context.windows.series_max)
    }

    fn increase(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<Delta, &'static str> {
        self.senders.totals.increase(series, total, received_at, self.context.windows.series_max)
    }

    fn advance(&mut self, series: SeriesId<'_>, total: Total, received_at: i64) -> Result<(Delta, bool), &'static str> {
        let constants = self.aggregator.constants_hash();
        self.senders.totals.advance(series, total, received_at, self.context.windows.series_max, constants)
    }

    /// Checks that a series' name and tags are within the size limits. Returns the listener's host name.
    fn check_series(&mut self, name: &str, tags: &[(String, String)]) -> Result<&str, &'static str> {
        self.aggregator.check_size(name, tags).map_err(|refused| refused.reason())?;
        Ok(&self.context.hostname)
    }

    /// Counts a datagram of metric values with this many lines.
    fn packet(&mut self, lines: u64) {
        self.aggregator.packet(lines);
    }

    fn bad_line(&mut self) {
        self.aggregator.bad_line();
    }
}

/// The first phase, which must run in journal order: sets the record's constant fields, and lets the decoder of each
/// datagram update `ordered`. `input` is the number in the record's header that identifies the listener's input, or 0
/// if that is unknown. Calls `observe` after each datagram with the datagram's index and the output so far.
pub(crate) fn enter(
    record: &Record<'_>,
    input: u16,
    ordered: &mut Ordered,
    scratch: &mut Scratch,
    decoded: &mut Decoded,
    mut observe: impl FnMut(usize, &Decoded),
) {
    scratch.begin();
    decoded.rows.begin_record();
    // From here on, `record` has only the received datagrams, without the fields and positions that precede them.
    let Opened { constants, positions, input: record } = record.open();
    // Copy the constant fields only if they differ from those of the previous record.
    let previous_constants = scratch.constants.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    if !previous_constants.eq(constants.iter().copied()) {
        scratch.constants = constants.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect();
    }
    decoded.rows.of::<MessageRows>().set_constants(&scratch.constants);
    decoded.rows.of::<SpanRows>().set_constants(&scratch.constants);
    decoded.rows.of::<SpanRows>().set_charged(scratch.revision >= Revision::Fourth);
    decoded.rows.of::<MetricRows>().set_constants(&scratch.constants);
    ordered.aggregator.set_constants(&constants);
    ordered.aggregator.set_input(input);
    // Messages read from logs have no sender, so only the read positions depend on journal order.
    if let Some(positions) = positions {
        ordered.senders.positions.apply(positions);
        return;
    }
    for (index, datagram) in record.datagrams().enumerate() {
        let entry = Entry { index, received_at: record.received_at };
        metlog_formats::enter(record.code, datagram, entry, scratch, ordered, decoded);
        observe(index, decoded);
    }
}

/// The second phase: decodes the record into rows, in any order. Calls `observe` after each datagram with the
/// datagram's index and the output so far. Returns true if there are metric values for [`settle`].
pub(crate) fn decode(
    record: &Record<'_>,
    scratch: &mut Scratch,
    decoded: &mut Decoded,
    mut observe: impl FnMut(usize, &Decoded),
) -> bool {
    let record = record.open().input;
    for (index, datagram) in record.datagrams().enumerate() {
        let entry = Entry { index, received_at: record.received_at };
        metlog_formats::decode(record.code, datagram, entry, scratch, decoded);
        observe(index, decoded);
    }
    !decoded.samples.is_empty()
}

/// The third phase: adds the values that [`decode`] found to the open window.
pub(crate) fn settle(record: &Record<'_>, ordered: &mut Ordered, decoded: &mut Decoded) {
    let Opened { constants, input, .. } = record.open();
    ordered.aggregator.set_constants(&constants);
    // These values are not attributed to an input: 0 stands for an unknown one.
    ordered.aggregator.set_input(0);
    // oslo.metrics sends durations in seconds, so its timers must not be marked as milliseconds.
    let types = if input.code == oslo_metrics::CODE { TimerTypes::HISTOGRAM } else { TimerTypes::MILLISECONDS };
    decoded.settle_typed(types, ordered, Entry { index: 0, received_at: record.received_at });
}
