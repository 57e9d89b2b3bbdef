//! The `pings` table, with the results of the mesh. A row summarises the probes of one kind that one node sent to
//! another during one interval.
//!
//! A `Ping` is such a row as it arrives in a datagram, and its `Pair` names the two nodes and the kind of probe. `rtt`
//! stands for round-trip time.
use super::{Column, ColumnEncoding, Definition, RowBuilder, Table, TableRows, timestamp_type};
use crate::column::timestamps;
use crate::wire::v1::{Pair, Ping};
use arrow::array::{ArrayRef, BinaryBuilder, Float64Builder, Int64Builder, RecordBatch, StringBuilder};
use arrow::datatypes::DataType::{Binary, Float64, Int64, Utf8};
use arrow::error::ArrowError;
use std::sync::Arc;

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let number = |name, meaning| Column::new(name, Int64, &[ColumnEncoding::Number], meaning);
    let lost = "probes lost on the forward path; for `tcp`, connections that lost a SYN on it, even if they \
                eventually succeeded";
    let columns = vec![
        Column::new(
            "timestamp",
            timestamp_type(),
            &[ColumnEncoding::Time],
            "start of the interval, by the source's clock",
        ),
        Column::new("received_at", timestamp_type(), &[ColumnEncoding::Time], "when the listener received it"),
    ];
    let counts = vec![
        number("payload_bytes", "probe payload size"),
        number("sent", "probes sent"),
        number("received", "probes that got a reply"),
        number("lost_forward", lost),
        number("lost_reverse", "like `lost_forward`, on the return path"),
        number("lost_unknown", "like `lost_forward`, direction unknown"),
        number("timeouts", "probes that timed out, wherever they were lost"),
        number("syn_retransmits", "SYNs retransmitted by the source's kernel"),
        number("host_late", "probes delayed by either host rather than by the network; excluded from `rtt_…`"),
        number("rtt_count", "round trips that were measured: `rtt_sum / rtt_count` is their mean"),
        number("rtt_min", "shortest round trip, µs; null if there is none").or_null(),
        number("rtt_max", "longest round trip, µs; null if there is none").or_null(),
        number("rtt_sum", "sum of the round trips, µs; null if there is none").or_null(),
        Column::new(
            "sketch",
            Binary,
            &[ColumnEncoding::Text],
            "a DDSketch of the round trips in µs: `sketch_quantile(sketch_merge(sketch), 0.99)`. Null if there is none",
        )
        .or_null(),
        Column::new("interval_seconds", Float64, &[ColumnEncoding::Number], "length of the interval"),
        number("source_port", "source port of its probes; 0 if they had several, or none"),
        number("refused", "probes refused: the host is up, but nothing is listening"),
        number("sequence", "interval number for this pair and kind, from 0 when the source starts"),
    ];
    Definition::new(
        "One row per node pair, probe kind and interval.",
        &["kind", "source", "target", "timestamp"],
        [columns, pair_columns(), counts].concat(),
    )
    .with_time("timestamp")
}

/// The columns of a [`Pair`].
pub(super) fn pair_columns() -> Vec<Column> {
    let name = |name, meaning| Column::new(name, Utf8, &[ColumnEncoding::Label], meaning);
    vec![
        name("source", "the node that probes"),
        name("target", "the node that is probed"),
        name("source_zone", "zone of the source; may be empty"),
        name("target_zone", "zone of the target; may be empty"),
        name("source_rack", "rack of the source; may be empty"),
        name("target_rack", "rack of the target; may be empty"),
        name("kind", "`udp`, `tcp`, `http`, `grpc` or `icmp`"),
    ]
}

/// Builders for the pair columns.
#[derive(Debug, Default)]
pub(super) struct Pairs {
    columns: [StringBuilder; 7],
    text_bytes: usize,
}

impl Pairs {
    pub(super) fn push(&mut self, pair: &Pair<'_>) {
        let names = [
            pair.source,
            pair.target,
            pair.source_zone,
            pair.target_zone,
            pair.source_rack,
            pair.target_rack,
            pair.kind,
        ];
        for (column, name) in self.columns.iter_mut().zip(names) {
            column.append_value(name);
            self.text_bytes += name.len();
        }
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.text_bytes
    }

    pub(super) fn finish(&mut self) -> impl Iterator<Item = ArrayRef> {
        self.text_bytes = 0;
        self.columns.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef)
    }
}

/// Drains a column of µs since 1970 UTC into an Arrow array of timestamps.
pub(super) fn times(column: &mut Vec<i64>) -> ArrayRef {
    timestamps(std::mem::take(column))
}

/// Converts an unsigned number from the wire to SQL's signed type, saturating on overflow.
pub(super) fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// Builds a batch for the `pings` table.
#[derive(Debug, Default)]
pub struct Rows {
    timestamp: Vec<i64>,
    received_at: Vec<i64>,
    pairs: Pairs,
    /// The columns from `payload_bytes` to `rtt_count`.
    counts: [Int64Builder; 10],
    /// The columns `rtt_min`, `rtt_max` and `rtt_sum`.
    rtt: [Int64Builder; 3],
    sketch: BinaryBuilder,
    interval: Float64Builder,
    /// The columns `source_port`, `refused` and `sequence`.
    others: [Int64Builder; 3],
    sketch_bytes: usize,
}

impl Rows {
    /// Appends a row.
    pub fn push(&mut self, ping: &Ping<'_>, received_at: i64) {
        self.timestamp.push(ping.timestamp);
        self.received_at.push(received_at);
        self.pairs.push(&ping.pair);
        let counts = [
            ping.payload_bytes,
            ping.sent,
            ping.received,
            ping.lost_forward,
            ping.lost_reverse,
            ping.lost_unknown,
            ping.timeouts,
            ping.syn_retransmits,
            ping.host_late,
            ping.rtt_count,
        ];
        for (column, count) in self.counts.iter_mut().zip(counts) {
            column.append_value(signed(count));
        }
        let is_measured = ping.rtt_count > 0;
        for (column, rtt) in self.rtt.iter_mut().zip([ping.rtt_min, ping.rtt_max, ping.rtt_sum]) {
            column.append_option(is_measured.then_some(signed(rtt)));
        }
        // An empty sketch is stored as null, because it could not be merged.
        self.sketch.append_option((is_measured && !ping.sketch.is_empty()).then_some(ping.sketch));
        self.sketch_bytes += ping.sketch.len();
        self.interval.append_value(ping.interval as f64 / crate::time::SECOND as f64);
        for (column, other) in self.others.iter_mut().zip([ping.source_port, ping.refused, ping.sequence]) {
            column.append_value(signed(other));
        }
    }
}

impl RowBuilder for Rows {
    fn len(&self) -> usize {
        self.timestamp.len()
    }

    fn text_bytes(&self) -> usize {
        self.pairs.text_bytes() + self.sketch_bytes
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        self.sketch_bytes = 0;
        let mut columns = vec![times(&mut self.timestamp), times(&mut self.received_at)];
        columns.extend(self.pairs.finish());
        columns.extend(self.counts.iter_mut().chain(&mut self.rtt).map(|column| Arc::new(column.finish()) as ArrayRef));
        columns.push(Arc::new(self.sketch.finish()));
        columns.push(Arc::new(self.interval.finish()));
        columns.extend(self.others.iter_mut().map(|column| Arc::new(column.finish()) as ArrayRef));
        RecordBatch::try_new(Table::Pings.schema(), columns)
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Pings;
}
