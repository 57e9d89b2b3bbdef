//! The `probes` table, with individual probes of the mesh: all probes that had a problem, and a sample of the others.
//!
//! These rows have their own table, because sums over `pings` would otherwise count the probes twice.
use super::pings::{Pairs, pair_columns, signed, times};
use super::{Column, ColumnEncoding, Definition, RowBuilder, Table, TableRows, timestamp_type};
use crate::wire::v1::Probe;
use arrow::array::{BooleanBuilder, Int64Builder, RecordBatch, StringBuilder};
use arrow::datatypes::DataType::{Boolean, Int64, Utf8};
use arrow::error::ArrowError;
use std::sync::Arc;

/// See [`super::Table::definition`].
pub(super) fn definition() -> Definition {
    let number = |name, meaning| Column::new(name, Int64, &[ColumnEncoding::Number], meaning);
    let columns = vec![
        Column::new("timestamp", timestamp_type(), &[ColumnEncoding::Time], "when it was sent, by the source's clock"),
        Column::new("received_at", timestamp_type(), &[ColumnEncoding::Time], "when the listener received it"),
    ];
    let measurements = vec![
        number("payload_bytes", "payload size"),
        number("source_port", "its source port; 0 if it has none"),
        Column::new(
            "outcome",
            Utf8,
            &[ColumnEncoding::Label],
            "`received`, `lost_forward`, `lost_reverse`, `lost_unknown`, `refused`, `failed` (an error response), or `black_hole`: an extra row, not counted in `pings`, for a train whose target answers only on other source ports",
        ),
        number("rtt", "round trip, µs; null if it was not measured").or_null(),
        number("syn_retransmits", "SYNs retransmitted by the source's kernel"),
        Column::new(
            "host_late",
            Boolean,
            &[ColumnEncoding::Word],
            "whether it was delayed by either host rather than by the network",
        ),
        number("source_late", "delay caused by the source, µs"),
        number("target_late", "delay caused by the target, µs; 0 if unknown"),
        number("sequence", "the interval that it belongs to: `pings.sequence`"),
        number("number", "its position in the interval, from 0"),
    ];
    Definition::new(
        "One row per recorded probe: all that were lost, refused, late or needed a SYN retransmission, and a \
         sample of the rest. Each is also counted in `pings`.",
        &["kind", "source", "target", "timestamp"],
        [columns, pair_columns(), measurements].concat(),
    )
    .with_time("timestamp")
}

/// Builds a batch for the `probes` table.
#[derive(Debug, Default)]
pub struct Rows {
    timestamp: Vec<i64>,
    received_at: Vec<i64>,
    pairs: Pairs,
    payload_bytes: Int64Builder,
    source_port: Int64Builder,
    outcome: StringBuilder,
    rtt: Int64Builder,
    syn_retransmits: Int64Builder,
    host_late: BooleanBuilder,
    source_late: Int64Builder,
    target_late: Int64Builder,
    sequence: Int64Builder,
    number: Int64Builder,
    outcome_bytes: usize,
}

impl Rows {
    /// Appends a row.
    pub fn push(&mut self, probe: &Probe<'_>, received_at: i64) {
        self.timestamp.push(probe.timestamp);
        self.received_at.push(received_at);
        self.pairs.push(&probe.pair);
        self.payload_bytes.append_value(signed(probe.payload_bytes));
        self.source_port.append_value(signed(probe.source_port));
        self.outcome.append_value(probe.outcome);
        self.outcome_bytes += probe.outcome.len();
        self.rtt.append_option(probe.rtt.map(signed));
        self.syn_retransmits.append_value(signed(probe.syn_retransmits));
        self.host_late.append_value(probe.host_late);
        self.source_late.append_value(signed(probe.source_late));
        self.target_late.append_value(signed(probe.target_late));
        self.sequence.append_value(signed(probe.sequence));
        self.number.append_value(signed(probe.number));
    }
}

impl RowBuilder for Rows {
    fn len(&self) -> usize {
        self.timestamp.len()
    }

    fn text_bytes(&self) -> usize {
        self.pairs.text_bytes() + self.outcome_bytes
    }

    fn finish(&mut self) -> Result<RecordBatch, ArrowError> {
        self.outcome_bytes = 0;
        let mut columns = vec![times(&mut self.timestamp), times(&mut self.received_at)];
        columns.extend(self.pairs.finish());
        columns.push(Arc::new(self.payload_bytes.finish()));
        columns.push(Arc::new(self.source_port.finish()));
        columns.push(Arc::new(self.outcome.finish()));
        columns.push(Arc::new(self.rtt.finish()));
        columns.push(Arc::new(self.syn_retransmits.finish()));
        columns.push(Arc::new(self.host_late.finish()));
        columns.push(Arc::new(self.source_late.finish()));
        columns.push(Arc::new(self.target_late.finish()));
        columns.push(Arc::new(self.sequence.finish()));
        columns.push(Arc::new(self.number.finish()));
        RecordBatch::try_new(Table::Probes.schema(), columns)
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Probes;
}
