//! The `probes` table, with individual probes of the *mesh*, metlog's network prober: all probes that had a problem,
//! and a sample of the others.
//!
//! These rows have their own table, because sums over `pings` would otherwise count the probes twice.
use super::pings::{Pairs, pair_columns, signed, times};
use super::{Column, ColumnEncoding, Definition, RowBuilder, Table, TableRows, timestamp_type};
use crate::wire::v1::Probe;
use arrow::array::{ArrayRef, BooleanBuilder, Int64Builder, RecordBatch, StringBuilder};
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
    /// The columns `payload_bytes` and `source_port`.
    leading: [Int64Builder; 2],
    outcome: StringBuilder,
    /// The columns `rtt` and `syn_retransmits`.
    measured: [Int64Builder; 2],
    host_late: BooleanBuilder,
    /// The columns `source_late`, `target_late`, `sequence` and `number`.
    trailing: [Int64Builder; 4],
    outcome_bytes: usize,
}

impl Rows {
    /// Appends a row.
    pub fn push(&mut self, probe: &Probe<'_>, received_at: i64) {
        self.timestamp.push(probe.timestamp);
        self.received_at.push(received_at);
        self.pairs.push(&probe.pair);
        for (column, number) in self.leading.iter_mut().zip([probe.payload_bytes, probe.source_port]) {
            column.append_value(signed(number));
        }
        self.outcome.append_value(probe.outcome);
        self.outcome_bytes += probe.outcome.len();
        let measured = [probe.rtt.map(signed), Some(signed(probe.syn_retransmits))];
        for (column, number) in self.measured.iter_mut().zip(measured) {
            column.append_option(number);
        }
        self.host_late.append_value(probe.host_late);
        let trailing = [probe.source_late, probe.target_late, probe.sequence, probe.number];
        for (column, number) in self.trailing.iter_mut().zip(trailing) {
            column.append_value(signed(number));
        }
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
        let numbers = |column: &mut Int64Builder| Arc::new(column.finish()) as ArrayRef;
        columns.extend(self.leading.iter_mut().map(numbers));
        columns.push(Arc::new(self.outcome.finish()));
        columns.extend(self.measured.iter_mut().map(numbers));
        columns.push(Arc::new(self.host_late.finish()));
        columns.extend(self.trailing.iter_mut().map(numbers));
        RecordBatch::try_new(Table::Probes.schema(), columns)
    }
}

impl TableRows for Rows {
    const TABLE: Table = Table::Probes;
}
