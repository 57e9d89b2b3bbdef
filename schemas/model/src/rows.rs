//! Builds rows of `messages` column by column, straight from the input bytes, so that no `Message` is allocated.
//!
//! A caller starts a row with `MessageRows::begin`, fills it in any order, and commits it. The values go into the
//! columns at once. If a row is never committed, its values are removed when the next row begins.
//!
//! Besides its own fields, a row has those of its [stream](crate::streams), and the listener's constant fields.
use crate::column::timestamps;
use crate::packed::{KeySet, Packed, last_end, list, map, take_values};
use crate::streams::{StreamColumn, StreamId, batch_with_types};
use arrow::array::{ArrayRef, Int32Array, Int64Array, RecordBatch};
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use metlog_wire::Severity;
use metlog_wire::message::Message;
use metlog_wire::v1::MessageView;
use std::sync::Arc;

/// A row's scalar string columns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(usize)]
pub enum Text {
    /// `type`
    Type,
    /// `logger`
    Logger,
    /// `hostname`
    Hostname,
    /// `payload`
    Payload,
    /// `env_version`
    EnvVersion,
}

/// The number of variants of [`Text`].
const TEXTS: usize = 5;
/// The index of the column `tokens`.
const TOKENS_AT: usize = 7;
/// A duplicate key gets the first free suffix from `#2` to `#9`. Suffixes from this number on come from a counter.
const FIRST_COUNTED_SUFFIX: usize = 10;

/// Builds a [`RecordBatch`] for the `messages` table.
#[derive(Debug, Default)]
pub struct MessageRows {
    timestamp: Vec<i64>,
    received_at: Vec<i64>,
    severity: Vec<i32>,
    pid: Vec<i64>,
    texts: [Packed; TEXTS],
    tokens: Packed,
    /// For each row, the index in `tokens` after its last token.
    tokens_end: Vec<i32>,
    keys: Packed,
    values: Packed,
    /// For each row, the index in `keys` and `values` after its last field.
    fields_end: Vec<i32>,
    streams: StreamColumn,
    /// True if a row was begun and not committed, so that the columns may hold parts of that row.
    has_open_row: bool,
    /// Set while the rows come from a journal record; see [`Order`].
    order: Option<Order>,
}

/// Keeps the messages of one journal record in their original order when they are sorted by `timestamp, received_at`.
///
/// Many logs have timestamps in whole seconds or milliseconds, and all messages of a record have the same time of
/// receipt. So each message that is not later than the one before adds a microsecond to `received_at`. Between two
/// equal timestamps there is always such a message, or the second is one itself:
///
/// ```text
/// timestamp      5    6    6    4    6    7
/// received_at  100  100  101  102  102  102
/// ```
#[derive(Debug)]
struct Order {
    /// The timestamp of the record's previous message.
    previous: i64,
    /// The microseconds that are added to `received_at`.
    delay_micros: i64,
}

impl MessageRows {
    /// The number of committed rows.
    pub fn len(&self) -> usize {
        self.timestamp.len()
    }

    /// True if no row is committed.
    pub fn is_empty(&self) -> bool {
        self.timestamp.is_empty()
    }

    /// The bytes of text in the rows, as a measure of the batch's size. Shared fields count once for each row that has
    /// them.
    pub fn text_bytes(&self) -> usize {
        let texts: usize = self.texts.iter().map(|column| column.bytes.len()).sum();
        texts + self.tokens.bytes.len() + self.keys.bytes.len() + self.values.bytes.len() + self.streams.text_bytes()
    }

    /// Starts a journal record, whose messages will keep their order when sorted by `timestamp, received_at`.
    pub(crate) fn keep_order_of_record(&mut self) {
        self.order = Some(Order { previous: i64::MIN, delay_micros: 0 });
        self.streams.forget_unused();
    }

    /// Sets fields that are added to all later rows. A row's own field takes precedence over a constant with the same
    /// key. Call this before [`MessageRows::stream`].
    pub fn set_constants(&mut self, fields: &[(String, String)]) {
        self.streams.set_constants(fields);
    }

    /// Finds or creates the [stream](crate::streams) with these fields, for [`Row::share`].
    pub fn stream<'f>(&mut self, fields: impl Iterator<Item = (&'f str, &'f str)> + Clone) -> StreamId {
        self.streams.find_or_add(fields)
    }

    /// Starts a row, discarding any uncommitted one.
    #[inline]
    pub fn begin(&mut self) -> Row<'_> {
        if self.has_open_row {
            self.rollback();
        }
        self.has_open_row = true;
        Row {
            rows: self,
            timestamp: None,
            severity: Severity::default(),
            pid: 0,
            keys: KeySet::default(),
            next_suffix: FIRST_COUNTED_SUFFIX,
            own_fields: 0..0,
            stream: None,
        }
    }

    /// Removes the uncommitted row's values from the columns.
    fn rollback(&mut self) {
        let rows = self.timestamp.len();
        for column in &mut self.texts {
            column.truncate(rows);
        }
        self.tokens.truncate(last_end(&self.tokens_end));
        let fields = last_end(&self.fields_end);
        self.keys.truncate(fields);
        self.values.truncate(fields);
    }

    /// Appends a message from a wire datagram.
    pub fn push_view(&mut self, view: &MessageView<'_>, received_at: i64) {
        self.begin_view(view).commit(received_at);
    }

    /// Starts a row with a message from a wire datagram.
    #[inline(always)]
    pub fn begin_view(&mut self, view: &MessageView<'_>) -> Row<'_> {
        let mut row = self.begin();
        row.timestamp = Some(view.timestamp);
        row.severity = view.severity;
        row.pid = view.pid;
        row.text(Text::Type, view.r#type);
        row.text(Text::Logger, view.logger);
        row.text(Text::Hostname, view.hostname);
        row.text(Text::Payload, view.payload);
        row.text(Text::EnvVersion, view.env_version);
        for token in view.tokens {
            row.token(token);
        }
        let mut fields = view.fields;
        while let (Some(key), Some(value)) = (fields.next(), fields.next()) {
            row.field(key, value);
        }
        row
    }

    /// Appends a message.
    pub fn push_message(&mut self, message: &Message, received_at: i64) {
        let mut row = self.begin();
        row.timestamp = Some(message.timestamp);
        row.severity = message.severity;
        row.pid = message.pid;
        row.text(Text::Type, &message.r#type);
        row.text(Text::Logger, &message.logger);
        row.text(Text::Hostname, &message.hostname);
        row.text(Text::Payload, &message.payload);
        row.text(Text::EnvVersion, &message.env_version);
        for token in &message.tokens {
            row.token(token);
        }
        for (key, value) in &message.fields {
            row.field(key, value);
        }
        row.commit(received_at);
    }

    /// Drains the committed rows into one batch. If rows share fields, the batch is [compact](crate::streams): it holds
    /// each set of shared fields only once.
    pub(crate) fn drain(&mut self, schema: SchemaRef) -> Result<RecordBatch, ArrowError> {
        self.rollback();
        let [r#type, logger, hostname, payload, env_version] = &mut self.texts;
        let columns: Vec<ArrayRef> = vec![
            timestamps(take_values(&mut self.timestamp)),
            timestamps(take_values(&mut self.received_at)),
            Arc::new(r#type.texts()?),
            Arc::new(logger.texts()?),
            Arc::new(Int32Array::from(take_values(&mut self.severity))),
            Arc::new(hostname.texts()?),
            Arc::new(Int64Array::from(take_values(&mut self.pid))),
            list(schema.field(TOKENS_AT).data_type(), &mut self.tokens_end, Arc::new(self.tokens.texts()?))?,
            Arc::new(payload.texts()?),
            self.streams.drain(map(&mut self.fields_end, &mut self.keys, &mut self.values)?)?,
            Arc::new(env_version.texts()?),
        ];
        batch_with_types(schema, columns)
    }
}

/// An uncommitted row, discarded on drop.
#[derive(Debug)]
pub struct Row<'r> {
    rows: &'r mut MessageRows,
    /// The message's time in µs since 1970 UTC. `None` means the time of receipt.
    pub timestamp: Option<i64>,
    /// The message's severity.
    pub severity: Severity,
    /// The process id.
    pub pid: i64,
    keys: KeySet,
    /// The next suffix from `#10` on to try for a duplicate key. Each number is tried only once.
    next_suffix: usize,
    /// The positions, counted from the row's first field, of the fields that came from a JSON message's `fields`
    /// object. A JSON message's unknown top-level keys become fields too, but lie outside this range.
    pub own_fields: std::ops::Range<usize>,
    stream: Option<StreamId>,
}

impl Row<'_> {
    /// Sets a string column; the last write wins. Unset columns are empty.
    #[inline(always)]
    pub fn text(&mut self, column: Text, text: &str) {
        self.rows.texts[column as usize].set(self.rows.timestamp.len(), text.as_bytes());
    }

    /// A string column's current value; empty if unset.
    pub fn get(&self, column: Text) -> &str {
        self.rows.texts[column as usize].text(self.rows.timestamp.len()).unwrap_or_default()
    }

    /// Adds a token.
    #[inline]
    pub fn token(&mut self, token: &str) {
        self.rows.tokens.push(token);
    }

    /// Adds a field. If the row already has the key, the field is stored as `key#2`, `key#3` and so on, so no value is
    /// lost. From `#10` on, the suffix comes from a counter of the row, so that a key that is repeated a thousand times
    /// does not need a long search each time.
    pub fn field(&mut self, key: &str, value: &str) {
        if !self.insert_key(key) {
            self.insert_duplicate(key);
        }
        self.rows.values.push(value);
    }

    /// Gives the row a stream. The stream's fields come after the row's own.
    #[inline]
    pub fn share(&mut self, stream: StreamId) {
        self.stream = Some(stream);
    }

    /// Attaches a stream to the row. If that would repeat a key, copies the stream's fields into the row instead.
    fn add_stream(&mut self, stream: StreamId) {
        let row_fields = self.fields();
        let MessageRows { streams, keys, timestamp, .. } = &mut *self.rows;
        let is_shared = streams.share(stream, timestamp.len(), row_fields.map(|at| keys.get(at)));
        if is_shared {
            return;
        }
        // The streams are moved out for a moment, so that the row can be changed while they are read.
        let streams = std::mem::take(streams);
        // A constant is a field that the listener adds to every row, unless the row already has its key.
        for (key, value, is_constant) in streams.fields(stream) {
            if !is_constant {
                self.field(key, value);
            } else if self.insert_key(key) {
                self.rows.values.push(value);
            }
        }
        self.rows.streams = streams;
    }

    /// Inserts a key that the row already has, with an unused suffix such as `#2`.
    #[cold]
    fn insert_duplicate(&mut self, key: &str) {
        for number in 2..FIRST_COUNTED_SUFFIX {
            if self.insert_key(&format!("{key}#{number}")) {
                return;
            }
        }
        let mut is_inserted = false;
        while !is_inserted {
            is_inserted = self.insert_key(&format!("{key}#{}", self.next_suffix));
            self.next_suffix += 1;
        }
    }

    /// Appends a key, unless the row has that key. Returns true if the key is new.
    #[inline(always)]
    fn insert_key(&mut self, key: &str) -> bool {
        let first = self.fields().start;
        self.keys.insert(&mut self.rows.keys, first, key.as_bytes())
    }

    /// Looks up a field's value, preferring the fields in `own_fields`. Such a field is stored as `key#2` if another
    /// key of the message had already taken its name.
    pub fn field_value(&self, key: &str) -> Option<&str> {
        let all_fields = self.fields();
        let numbered_key = format!("{key}#2");
        let own_range = all_fields.start + self.own_fields.start..all_fields.start + self.own_fields.end;
        let find = |range, key: &str| self.rows.keys.find(range, key.as_bytes());
        let at = find(own_range.clone(), key)
            .or_else(|| find(own_range, &numbered_key))
            .or_else(|| find(all_fields, key))?;
        self.rows.values.text(at)
    }

    /// Keeps only the first `count` fields.
    pub fn truncate_fields(&mut self, count: usize) {
        let first = self.fields().start;
        self.keys.truncate(&mut self.rows.keys, first, count);
        self.rows.values.truncate(first + count);
    }

    /// Key and value bytes so far, for enforcing limits; only the difference between two calls is meaningful.
    pub fn field_bytes(&self) -> usize {
        self.rows.keys.bytes.len() + self.rows.values.bytes.len()
    }

    /// The number of fields in the row so far.
    pub fn field_count(&self) -> usize {
        self.fields().len()
    }

    /// The indexes of this row's fields in the columns of keys and values.
    fn fields(&self) -> std::ops::Range<usize> {
        last_end(&self.rows.fields_end)..self.rows.keys.len()
    }

    /// The row's tokens so far.
    pub fn tokens(&self) -> impl Iterator<Item = &str> {
        let tokens = &self.rows.tokens;
        (last_end(&self.rows.tokens_end)..tokens.len()).map(move |at| tokens.text(at).unwrap_or_default())
    }

    /// The keys and values of the row's fields so far.
    pub fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let MessageRows { keys, values, .. } = &*self.rows;
        self.fields().map(move |at| (keys.text(at).unwrap_or_default(), values.text(at).unwrap_or_default()))
    }

    /// The row as an owned message.
    pub fn to_message(&self, received_at: i64) -> Message {
        let text = |column| self.get(column).to_owned();
        Message {
            timestamp: self.timestamp.unwrap_or(received_at),
            r#type: text(Text::Type),
            logger: text(Text::Logger),
            severity: self.severity,
            hostname: text(Text::Hostname),
            pid: self.pid,
            tokens: self.tokens().map(str::to_owned).collect(),
            payload: text(Text::Payload),
            fields: self.pairs().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            env_version: text(Text::EnvVersion),
        }
    }

    /// Commits the row. `received_at` is in µs since 1970 UTC.
    #[inline(always)]
    pub fn commit(mut self, mut received_at: i64) {
        if let Some(stream) = self.stream.or_else(|| self.rows.streams.constants_stream()) {
            self.add_stream(stream);
        }
        let rows = self.rows;
        // The time of receipt is delayed where needed, so that sorting keeps the order of the record's messages.
        if let Some(Order { previous, delay_micros }) = &mut rows.order {
            let stated = self.timestamp.unwrap_or(received_at);
            if stated <= *previous {
                *delay_micros += 1;
            }
            *previous = stated;
            received_at = received_at.saturating_add(*delay_micros);
        }
        // String columns that the row did not set get an empty value.
        let committed = rows.timestamp.len() + 1;
        for column in &mut rows.texts {
            if column.len() < committed {
                column.push("");
            }
        }
        rows.tokens_end.push(rows.tokens.len() as i32);
        rows.fields_end.push(rows.keys.len() as i32);
        rows.timestamp.push(self.timestamp.unwrap_or(received_at));
        rows.received_at.push(received_at);
        rows.severity.push(i32::from(self.severity.number()));
        rows.pid.push(self.pid);
        rows.has_open_row = false;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::json::ArrayWriter;

    fn json(rows: &mut MessageRows) -> serde_json::Value {
        let mut writer = ArrayWriter::new(Vec::new());
        writer.write(&rows.finish().unwrap()).unwrap();
        writer.finish().unwrap();
        serde_json::from_slice(&writer.into_inner()).unwrap()
    }

    #[test]
    fn messages_of_a_record_with_the_same_time_keep_their_order() {
        let mut rows = MessageRows::default();
        for record in [&[Some(5), Some(6), Some(6), Some(4), Some(6), Some(7)][..], &[None, None]] {
            rows.keep_order_of_record();
            for timestamp in record {
                let mut row = rows.begin();
                row.timestamp = *timestamp;
                row.commit(100);
            }
        }
        assert_eq!(rows.received_at, [100, 100, 101, 102, 102, 102, 100, 101]);
        assert_eq!(rows.timestamp, [5, 6, 6, 4, 6, 7, 100, 101]);
    }

    #[test]
    fn sorting_keeps_the_order_of_equal_times_in_every_short_record() {
        const LENGTH: u32 = 7;
        let choices = [Some(5), Some(6), Some(100), None];
        for record in 0..choices.len().pow(LENGTH) {
            let mut rows = MessageRows::default();
            rows.keep_order_of_record();
            let stated = Vec::from_iter((0..LENGTH).map(|at| choices[record / choices.len().pow(at) % choices.len()]));
            for timestamp in &stated {
                let mut row = rows.begin();
                row.timestamp = *timestamp;
                row.commit(100);
            }
            let sort_key = |at: usize| (rows.timestamp[at], rows.received_at[at]);
            for later in 0..stated.len() {
                for earlier in (0..later).filter(|earlier| stated[*earlier] == stated[later]) {
                    assert!(sort_key(earlier) < sort_key(later), "{stated:?}");
                }
            }
        }
    }

    #[test]
    fn a_dropped_row_leaves_nothing() {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        row.text(Text::Type, "lost");
        row.token("t");
        row.field("k", "v");
        let mut row = rows.begin();
        row.text(Text::Type, "first");
        row.text(Text::Type, "last");
        row.field("k", "v");
        row.field("k", "w");
        assert_eq!(row.get(Text::Type), "last");
        assert_eq!(row.field_value("k#2"), Some("w"));
        assert_eq!(row.to_message(7).fields.len(), 2);
        row.commit(7);
        let found = json(&mut rows);
        assert_eq!(found[0]["type"], "last");
        assert_eq!(found[0]["timestamp"], "1970-01-01T00:00:00.000007Z");
        assert_eq!(found[0]["fields"], serde_json::json!({"k": "v", "k#2": "w"}));
        assert_eq!(found.as_array().map(Vec::len), Some(1));
        assert!(rows.is_empty());
    }

    #[test]
    fn many_fields_of_one_key_are_all_kept() {
        let mut rows = MessageRows::default();
        let mut row = rows.begin();
        (0..3 * KeySet::FEW).for_each(|n| row.field(if n % 2 == 0 { "k" } else { "other" }, &n.to_string()));
        let fields: std::collections::BTreeMap<_, _> = row.to_message(0).fields.into_iter().collect();
        assert_eq!(fields.len(), 3 * KeySet::FEW);
        assert_eq!((fields["k"].as_str(), fields["k#2"].as_str(), fields["other#9"].as_str()), ("0", "2", "17"));
    }

    #[test]
    fn a_message_comes_back_as_it_went() {
        let message = Message {
            timestamp: 5,
            r#type: "t".into(),
            tokens: vec!["a".into(), "".into()],
            fields: vec![("k".into(), "".into())],
            ..Message::default()
        };
        let mut rows = MessageRows::default();
        rows.push_message(&message, 9);
        rows.push_message(&Message::default(), 9);
        let found = json(&mut rows);
        assert_eq!(found[0]["tokens"], serde_json::json!(["a", ""]));
        assert_eq!(found[1]["tokens"], serde_json::json!([]));
    }
}
