//! The `Format` implementation for statsd, which decides where each parsed line goes.
//!
//! - A value is added to the open window.
//! - A counter or gauge with its own timestamp becomes a row of `metrics` directly.
//! - An event or a service check becomes a row of `messages`.
//!
//! The parser reports a datagram's contents to an implementation of `Lines`. This file has three: `MessageCounter` for
//! `count`, `LineSink` for decoding, and `Described` for `describe`.
//!
//! `state` is the part of the listener that is updated in journal order, and holds the window. `entry` holds the
//! datagram's time of receipt. `out` collects the rows, and counts each message as accepted or refused.
use super::{Annotation, GaugeDeltas, Lines, MetricKind, Reason, Sample, Value, canonical, parse, parse_in, redact};
use crate::{Decoded, Entry, Format, InOrder, Redacted, Redactor, Revision, Socket, Transport, decoded, describe};
use metlog_model::rows::MessageRows;
use metlog_model::sent::TimerTypes;
use metlog_model::table::metrics::{MetricRows, Row};
use metlog_wire::limits::PORT_STATSD;
use serde_json::{Value as Json, json};

/// The format of statsd lines, whose grammar is described in the parent module.
#[derive(Debug)]
pub struct Statsd;

/// This format needs no state from one datagram to the next.
#[derive(Debug, Default)]
pub struct Scratch;

impl crate::FormatScratch for Scratch {}

const CODE: u8 = 3;

/// Recognises every datagram, because statsd has no marker. Invalid lines are refused one by one.
impl Format for Statsd {
    const NAME: &'static str = "statsd";
    const CODE: u8 = CODE;
    /// `key` is a socket's key in the configuration. No socket `yields`: if its address is taken, the listener fails.
    const SOCKETS: &'static [Socket] = &[
        Socket { default_port: Some(PORT_STATSD), ..Socket::new("statsd", CODE, Transport::Udp) },
        Socket { name: "statsd", ..Socket::new("statsd_unix", CODE, Transport::UnixDatagram) },
        Socket::new("statsd_tcp", CODE, Transport::TcpLines),
        Socket::new("statsd_unix_stream", CODE, Transport::UnixLines),
    ];

    fn count(datagram: &[u8]) -> u64 {
        let mut lines = MessageCounter(0);
        parse(datagram, &mut lines);
        lines.0.max(1)
    }

    fn redact(datagram: &[u8], rules: &dyn Redactor) -> Redacted {
        redact::redact(datagram, rules)
    }

    /// Does all of the decoding in the ordered phase, because the order of values matters, for example for gauges.
    fn enter(datagram: &[u8], entry: Entry, scratch: &mut crate::Scratch, state: &mut impl InOrder, out: &mut Decoded) {
        let count = parse_in(
            scratch.revision,
            datagram,
            &mut LineSink { state, out, entry, deltas: scratch.options.gauge_deltas, revision: scratch.revision },
        );
        // The listener keeps statistics of datagrams and lines.
        state.packet(count);
        if count == 0 {
            out.reject(entry, "empty", 1, datagram);
        }
    }

    /// Does nothing, because `enter` has done all of the decoding.
    fn decode(_: &[u8], _: Entry, _: &mut crate::Scratch, _: &mut Decoded) {}

    fn describe(datagram: &[u8]) -> Result<Vec<Json>, String> {
        let mut lines = Described::default();
        // Each line is parsed separately, so that a value can be shown with the line that it came from.
        for line in datagram.split(|byte| *byte == b'\n') {
            lines.line = line.strip_suffix(b"\r").unwrap_or(line);
            parse(line, &mut lines);
        }
        if lines.has_readable_line {
            Ok(lines.values)
        } else {
            Err(lines.first_refusal.map_or("empty", Reason::reason).to_owned())
        }
    }
}

/// Counts a datagram's values, events, service checks and refused lines.
struct MessageCounter(u64);

impl Lines for MessageCounter {
    fn sample(&mut self, _: Sample<'_>) {
        self.0 += 1;
    }

    fn message(&mut self, _: &Annotation<'_>) {
        self.0 += 1;
    }

    fn bad(&mut self, _: &[u8], _: Reason) {
        self.0 += 1;
    }
}

/// Sends each parsed line to the window or to the rows, as the module documentation describes.
struct LineSink<'a, S> {
    state: &'a mut S,
    out: &'a mut Decoded,
    entry: Entry,
    /// Decides whether a signed gauge value, such as `+3`, changes the gauge (a *delta*) or sets the gauge.
    deltas: GaugeDeltas,
    revision: Revision,
}

impl<S: InOrder> LineSink<'_, S> {
    /// Appends the row of a counter or gauge with its own time.
    fn push_row(&mut self, sample: &Sample<'_>, number: f64, time: i64) -> Result<(), &'static str> {
        if !decoded::in_range(time) {
            return Err("timestamp_out_of_range");
        }
        let (name, tags) = canonical(sample.name, sample.tags).map_err(Reason::reason)?;
        // The window's limits on names and tags apply to such a row too. The check also returns the row's host name.
        let hostname = self.state.check_series(&name, &tags)?;
        let kind = sample.kind.name();
        let mut row = Row { time, start: time, name: &name, kind, hostname, tags: &tags, ..Row::default() };
        row.samples = Some(1);
        match sample.kind {
            MetricKind::Gauge => row.value = Some(number),
            _ => {
                // A counter that is sampled at a rate of 0.1 stands for ten times its value.
                row.count = Some(number / sample.rate);
                row.sum = row.count;
            }
        }
        self.out.rows.of::<MetricRows>().push_row(&row);
        Ok(())
    }
}

impl<S: InOrder> Lines for LineSink<'_, S> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.typed_sample(sample, TimerTypes::UNKNOWN);
    }

    #[inline(always)]
    fn typed_sample(&mut self, sample: Sample<'_>, types: TimerTypes) {
        self.out.add_typed(&self.deltas.apply(self.revision, sample), types, self.state, self.entry);
    }

    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        // A gauge delta is added to the gauge's current value, which only the open window has. The delta therefore goes
        // into the window, and its timestamp is ignored.
        let (Value::Number(number) | Value::Negative(number)) = self.deltas.apply(self.revision, sample).value else {
            return self.sample(sample);
        };
        match self.push_row(&sample, number, timestamp) {
            Ok(()) => self.out.counts.fact(),
            Err(reason) => {
                self.out.reject(self.entry, reason, 1, sample.name);
                self.state.bad_line();
            }
        }
    }

    fn message(&mut self, annotation: &Annotation<'_>) {
        let mut row = self.out.rows.of::<MessageRows>().begin();
        annotation.write(&mut row);
        if row.timestamp.is_none_or(decoded::in_range) {
            row.commit(self.entry.received_at);
            self.out.counts.fact();
        } else {
            self.out.reject(self.entry, "timestamp_out_of_range", 1, &[]);
        }
    }

    fn bad(&mut self, line: &[u8], reason: Reason) {
        self.out.reject(self.entry, reason.reason(), 1, line);
        self.state.bad_line();
    }
}

/// Describes each value, event and refusal as a separate object, with its source line.
#[derive(Default)]
struct Described<'l> {
    line: &'l [u8],
    values: Vec<Json>,
    /// True if at least one line could be parsed.
    has_readable_line: bool,
    first_refusal: Option<Reason>,
}

impl Described<'_> {
    fn push(&mut self, mut value: Json) {
        value["statsd"] = String::from_utf8_lossy(self.line).into();
        self.values.push(value);
    }

    fn refused(&mut self, reason: Reason) {
        self.first_refusal.get_or_insert(reason);
        self.push(describe::refused(reason.reason(), self.line));
    }
}

impl Lines for Described<'_> {
    fn sample(&mut self, sample: Sample<'_>) {
        self.has_readable_line = true;
        let (name, tags) = match canonical(sample.name, sample.tags) {
            Ok(clean) => clean,
            Err(reason) => return self.refused(reason),
        };
        let value: Json = match sample.value {
            Value::Number(number) | Value::Delta(number) | Value::Negative(number) => number.into(),
            Value::Member(member) => String::from_utf8_lossy(member).into(),
        };
        let tags: serde_json::Map<_, _> = tags.into_iter().map(|(key, value)| (key, value.into())).collect();
        let mut described =
            json!({"name": name, "kind": sample.kind.name(), "value": value, "rate": sample.rate, "tags": tags});
        if matches!(sample.value, Value::Delta(_)) {
            // The value has a sign. Whether it changes or sets the gauge depends on `GaugeDeltas` and on the line's
            // dialect, so both facts are shown.
            described["delta"] = true.into();
            if sample.is_dogstatsd {
                described["dogstatsd"] = true.into();
            }
        }
        self.push(described);
    }

    fn sample_at(&mut self, sample: Sample<'_>, timestamp: i64) {
        self.sample(sample);
        if let Some(described) = self.values.last_mut() {
            described["timestamp"] = timestamp.into();
        }
    }

    fn message(&mut self, annotation: &Annotation<'_>) {
        self.has_readable_line = true;
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        annotation.write(&mut row);
        self.push(describe::message(&row.to_message(0), row.timestamp));
    }

    fn bad(&mut self, _: &[u8], reason: Reason) {
        self.refused(reason);
    }
}
