//! Applies the rules to the messages of a datagram or of a batch of rows, and encodes the messages that remain.
//!
//! The output is usually in the format `streams`.
//!
//! Messages arrive in three forms: a datagram in the clients' wire format (`rewrite_wire`), a datagram of the format
//! `streams` (`rewrite_streams`), and an Arrow batch that was decoded from any other format (`rewrite_rows`). Each
//! message is loaded into one reused `Row`, and `Rules::judge` returns a verdict on that row.
//!
//! The result is a `Rewritten`: `kept` has the datagrams to journal, `rejected` counts the refused messages by reason,
//! and `is_taken` says that the input counts as accepted even if rules have dropped all of it.
use super::actions::Verdict;
use super::rewriter::{Rewriter, Rewritten};
use arrow::array::{Array, AsArray, MapArray, RecordBatch};
use arrow::datatypes::{Int32Type, Int64Type, TimestampMicrosecondType};
use metlog_filter::row::{Pair, Row};
use metlog_formats::edit::{self, Splice};
use metlog_formats::metlog_json::as_json;
use metlog_formats::streams::{self, Reader, Writer};
use metlog_model::streams::{FieldsColumn, memory_bytes};
use metlog_model::wire::Severity;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use metlog_model::wire::message::ENV_VERSION_WIRE;
use metlog_model::wire::v1::{Draft, Encoder, Frame, MessageView};
use std::borrow::Cow;

/// The most bytes that the length of a text takes on the wire.
const LENGTH_BYTES_MAX: usize = 5;
/// The most bytes that all numbers of a message and of a header take on the wire.
const NUMBERS_BYTES_MAX: usize = 128;
/// The reason under which a message is rejected if its rewritten form cannot be encoded.
const TOO_LONG: &str = "too_long_after_rules";

impl<'r> Rewriter<'r> {
    /// An empty row with the batch's time and constant fields.
    fn row<'a>(&self) -> Row<'a>
    where
        'r: 'a,
    {
        Row { received_at: self.at.received_at, constants: self.constants, ..Row::default() }
    }

    /// Applies the rules to a wire v1 datagram, and rewrites only the frames that change. `None` if nothing changes.
    pub(super) fn rewrite_wire(&mut self, code: u8, datagram: &[u8]) -> Option<Rewritten> {
        let rules = self.rules;
        if rules.message_rules.is_empty() {
            return None;
        }
        let mut row = self.row();
        let mut rejected = Vec::new();
        // A datagram is a header followed by frames, one for each message or span. `splice` keeps each frame unless the
        // closure cuts it.
        let edited = edit::splice(datagram, |header, frame, splice| {
            let Frame::Message(view) = frame else { return };
            fill(&mut row, &view, &[]);
            let origin = (header.hostname, i64::from(header.pid));
            let is_from_log = code == streams::CODE;
            let outcome = match rules.evaluate(&mut row, is_from_log, |_| ()) {
                Verdict::Unchanged => return,
                Verdict::Changed => push_replacement(splice, &row, origin, header.opened_at),
                Verdict::Covered(message) => {
                    push_replacement(splice, &Row::from_message(&message), origin, header.opened_at)
                }
                Verdict::Dropped(rule) => {
                    self.count_dropped(rule, 1);
                    Ok(())
                }
                Verdict::Rejected(reason) => Err(reason),
            };
            // Remove the original frame. Any replacement has been added above.
            splice.cut();
            if let Err(reason) = outcome {
                rejected.push((reason, 1));
            }
        })?;
        Some(Rewritten { kept: vec![edited], moved: Vec::new(), rejected, is_taken: true })
    }

    /// Applies the rules to a datagram of the format `streams`. `None` if no rule selects any of its messages.
    pub(super) fn rewrite_streams(&mut self, datagram: &[u8]) -> Option<Rewritten> {
        let reader = Reader::new(datagram).ok()?;
        let mut row = self.row();
        // The messages before the first one that a rule selects are copied without applying the rules again.
        let first_match = reader.messages().position(|message| {
            message.is_ok_and(|(view, stream)| {
                fill(&mut row, &view, &reader.streams[stream]);
                self.rules.message_rules.iter().any(|(filter, _)| filter.matches(&row))
            })
        })?;
        let mut output = Output::new(datagram.len(), reader.wire.header.hostname, reader.streams.len());
        for (index, message) in reader.messages().enumerate() {
            match message {
                Ok((view, stream)) => {
                    fill(&mut row, &view, &reader.streams[stream]);
                    if index < first_match {
                        output.push(&row, Some(stream))
                    } else {
                        let is_from_log = true;
                        self.apply_rules(&mut row, is_from_log, stream, &mut output)
                    }
                }
                Err(refusal) => output.rewritten.rejected.push((refusal.reason(), 1)),
            }
        }
        Some(output.finish())
    }

    /// Applies the rules to a batch of `messages` rows. `None` if the batch is of another table.
    pub(super) fn rewrite_rows(&mut self, batch: &RecordBatch) -> Option<Rewritten> {
        let column = |name| batch.column_by_name(name);
        let texts = |name| column(name)?.as_string_opt::<i32>();
        let types = texts("type")?;
        let loggers = texts("logger")?;
        let hostnames = texts("hostname")?;
        let payloads = texts("payload")?;
        let versions = texts("env_version")?;
        let timestamps = column("timestamp")?.as_primitive_opt::<TimestampMicrosecondType>()?;
        let severities = column("severity")?.as_primitive_opt::<Int32Type>()?;
        let pids = column("pid")?.as_primitive_opt::<Int64Type>()?;
        let lists = column("tokens")?.as_list_opt::<i32>()?;
        let tokens = lists.values().as_string_opt::<i32>()?;
        // A row's fields are its own plus those of its stream, whose index is in `of_rows`. A batch without shared
        // fields gets one empty stream.
        let FieldsColumn { own, shared } = FieldsColumn::of(column("fields")?)?;
        let streams = match shared {
            Some(shared) => (0..shared.streams.len()).map(|at| pairs(shared.streams, at).collect()).collect(),
            None => vec![Vec::new()],
        };
        // The output shares fields as the batch does, and so is about as large.
        let mut output = Output::new(memory_bytes([batch]), "", streams.len());
        let mut row = self.row();
        for at in 0..batch.num_rows() {
            let stream = shared.map_or(0, |shared| shared.of_rows[at] as usize);
            row.timestamp = timestamps.value(at);
            row.r#type = types.value(at);
            row.logger = loggers.value(at);
            row.severity = Severity::new(severities.value(at) as u8).unwrap_or_default();
            row.hostname = hostnames.value(at);
            row.pid = pids.value(at);
            row.payload = payloads.value(at);
            row.env_version = versions.value(at);
            row.tokens.clear();
            let offsets = lists.value_offsets();
            row.tokens.extend((offsets[at]..offsets[at + 1]).map(|token| tokens.value(token as usize)));
            row.own.clear();
            row.own.extend(pairs(own, at));
            row.shared = Cow::Borrowed(&streams[stream]);
            let is_from_log = false;
            self.apply_rules(&mut row, is_from_log, stream, &mut output);
        }
        Some(output.finish())
    }

    /// Applies the rules to one row, and adds the result to `output`. `stream` is the index of the row's shared fields
    /// in the input. `is_from_log` is true if the listener made the row from lines of a log.
    fn apply_rules<'a>(&mut self, row: &mut Row<'a>, is_from_log: bool, stream: usize, output: &mut Output<'_>)
    where
        'r: 'a,
    {
        match self.rules.evaluate(row, is_from_log, |_| ()) {
            Verdict::Unchanged | Verdict::Changed => {
                // A rule that changes the shared fields copies them first.
                let is_stream_unchanged = matches!(row.shared, Cow::Borrowed(_));
                output.push(row, is_stream_unchanged.then_some(stream));
            }
            Verdict::Covered(message) => {
                // The message has all fields as its own. Those that privacy rules have left alone are shared again.
                let mut covered = Row::from_message(&message);
                if covered.own.ends_with(&row.shared) {
                    let own_count = covered.own.len() - row.shared.len();
                    covered.shared = Cow::Owned(covered.own.split_off(own_count));
                }
                output.push(&covered, None);
            }
            Verdict::Dropped(rule) => self.count_dropped(rule, 1),
            Verdict::Rejected(reason) => output.rewritten.rejected.push((reason, 1)),
        }
    }
}

/// Adds a row to a wire datagram, in place of the current frame. `origin` and `opened_at` are from the header.
fn push_replacement(
    splice: &mut Splice,
    row: &Row<'_>,
    origin: (&str, i64),
    opened_at: i64,
) -> Result<(), &'static str> {
    let draft = draft(row, origin);
    let tokens = row.tokens.iter().copied();
    let push = |encoder: &mut Encoder| encoder.push(opened_at, &draft, tokens, row.own.iter().copied());
    splice.replace(size(row), push).map_err(|_| TOO_LONG)
}

/// A writer of at most `bytes`, for a datagram whose header states nothing but the host name.
fn new_writer(bytes: usize, hostname: &str) -> Writer {
    Writer::new(Encoder::new(bytes, 0, 0, hostname, "", None))
}

/// Overwrites `row` with a wire message and its shared fields, reusing the row's buffers.
#[inline]
fn fill<'a>(row: &mut Row<'a>, view: &MessageView<'a>, shared: &'a [Pair<'a>]) {
    row.timestamp = view.timestamp;
    row.r#type = view.r#type;
    row.logger = view.logger;
    row.severity = view.severity;
    row.hostname = view.hostname;
    row.pid = view.pid;
    row.payload = view.payload;
    row.env_version = view.env_version;
    row.tokens.clear();
    row.tokens.extend(view.tokens);
    row.own.clear();
    // The fields are a flat sequence: key, value, key, value.
    let mut texts = view.fields;
    row.own.extend(std::iter::from_fn(|| Some((texts.next()?, texts.next()?))));
    row.shared = Cow::Borrowed(shared);
}

/// The keys and values of the map at index `at`.
fn pairs(maps: &MapArray, at: usize) -> impl Iterator<Item = Pair<'_>> {
    let keys = maps.keys().as_string::<i32>();
    let values = maps.values().as_string::<i32>();
    let offsets = maps.value_offsets();
    (offsets[at] as usize..offsets[at + 1] as usize).map(|entry| (keys.value(entry), values.value(entry)))
}

/// The row as a draft to encode, for a datagram whose header has the host name and process ID in `origin`. The draft
/// leaves out an origin that the header has, and the format's default version.
fn draft<'a>(row: &Row<'a>, origin: (&str, i64)) -> Draft<'a> {
    Draft {
        timestamp: row.timestamp,
        severity: row.severity,
        r#type: row.r#type,
        logger: Some(row.logger),
        origin: if (row.hostname, row.pid) == origin { None } else { Some((row.hostname, row.pid)) },
        env_version: if row.env_version == ENV_VERSION_WIRE { None } else { Some(row.env_version) },
        payload: row.payload,
    }
}

/// The most bytes that a row takes on the wire, without its stream.
fn size(row: &Row<'_>) -> usize {
    let texts = [row.r#type, row.logger, row.hostname, row.env_version, row.payload].into_iter();
    let texts = texts.chain(row.tokens.iter().copied()).chain(row.own.iter().flat_map(|&(key, value)| [key, value]));
    NUMBERS_BYTES_MAX + texts.map(|text| LENGTH_BYTES_MAX + text.len()).sum::<usize>()
}

/// Collects rows in datagrams of the format `streams`.
struct Output<'h> {
    hostname: &'h str,
    /// The capacity of each datagram.
    bytes: usize,
    writer: Writer,
    /// For each stream of the input, its index in the writer, once the stream has been written.
    streams: Vec<Option<usize>>,
    rewritten: Rewritten,
}

impl<'h> Output<'h> {
    /// Creates the output for rows that took about `bytes` bytes, in this many streams.
    fn new(bytes: usize, hostname: &'h str, streams: usize) -> Output<'h> {
        // Leave a quarter more room, for what the rules add.
        let bytes = bytes + bytes / 4 + NUMBERS_BYTES_MAX + hostname.len();
        let writer = new_writer(bytes, hostname);
        let rewritten = Rewritten { is_taken: true, ..Rewritten::default() };
        Output { hostname, bytes, writer, streams: vec![None; streams], rewritten }
    }

    /// Adds a row. `stream` is the index of the row's shared fields in the input, or `None` if those fields have
    /// changed.
    fn push(&mut self, row: &Row<'_>, stream: Option<usize>) {
        if [row.r#type, row.logger, row.hostname, row.env_version].iter().any(|name| name.len() > NAME_BYTES_MAX) {
            // Only the wire format limits the length of these names, so fall back to JSON.
            self.rewritten.kept.push(as_json(&row.to_message(), Some(row.timestamp)));
            return;
        }
        if self.try_push(row, stream) {
            return;
        }
        // The datagram is full, so start another one that has room for this row.
        self.rewritten.kept.extend(self.writer.finish());
        self.streams.fill(None);
        self.writer = new_writer(self.bytes + size(row), self.hostname);
        if !self.try_push(row, stream) {
            self.rewritten.rejected.push((TOO_LONG, 1));
        }
    }

    /// Adds a row to the current datagram; false if the row does not fit.
    fn try_push(&mut self, row: &Row<'_>, stream: Option<usize>) -> bool {
        let mut write_stream = || self.writer.stream(row.shared.iter().copied());
        let stream = match stream {
            Some(stream) => *self.streams[stream].get_or_insert_with(write_stream),
            None => write_stream(),
        };
        // The header of the output has the process ID 0.
        let draft = draft(row, (self.hostname, 0));
        self.writer.push(&draft, row.tokens.iter().copied(), row.own.iter().copied(), stream).is_ok()
    }

    fn finish(mut self) -> Rewritten {
        self.rewritten.kept.extend(self.writer.finish());
        self.rewritten
    }
}
