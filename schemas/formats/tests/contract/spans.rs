//! Tests `SpanRows`, which writes spans to rows of the `spans` table, and `Spans`, which reads the rows back. Spans of
//! any shape must round-trip, and a refused span must leave nothing in the columns.
//!
//! `rows.resource(source)` starts a new resource for the spans that follow; `source` names the input format.
use crate::any_trace;

use any_trace::{flat, traces, write};
use arrow::array::{Array, AsArray};
use arrow::datatypes::{DataType, Int64Type};
use metlog_model::span::proto::TracesData;
use metlog_model::span::read::{Spans, Stored};
use metlog_model::span::{
    Refusal, SHARED_BYTES_MAX, SPAN_BYTES_MAX, SPAN_PARTS_MAX, SpanKind, SpanRow, SpanRows, Status, Value, otlp,
};
use metlog_model::table::Table;
use proptest::prelude::*;

/// The index of the string column `name` in the table `spans`.
const NAME_COLUMN: usize = 6;
/// The time of receipt of the spans that [`commit`] writes, in µs since 1970.
const RECEIVED_AT: i64 = 7;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]
    /// Guarantees: OTLP in and OTLP out are equal, span for span: ids, nanoseconds, types, nested values, repeated
    /// keys, order, states, flags, counts, scopes, resources and schemas. That also holds when `SpanRows` is reused.
    #[test]
    fn otlp_round_trips_through_rows(first in traces(), second in traces()) {
        let mut rows = SpanRows::default();
        for data in [first, second] {
            let refused = write(&data, &mut rows);
            prop_assert!(refused.is_empty(), "{:?}", refused);
            let spans = Spans::new(&rows.finish().unwrap()).unwrap();
            prop_assert_eq!(flat(&otlp::traces(spans.iter())), flat(&data));
        }
    }

    /// Guarantees: a map's keys are unique, as query engines require, and `Spans` also reads `Utf8View` columns.
    #[test]
    fn map_keys_are_unique_and_string_views_are_read(data in traces()) {
        let mut rows = SpanRows::default();
        write(&data, &mut rows);
        let batch = rows.finish().unwrap();
        for name in ["attributes", "resource_attributes", "scope_attributes"] {
            let map = batch.column_by_name(name).unwrap().as_map().clone();
            for row in 0..map.len() {
                let entries = map.value(row);
                let keys: Vec<_> = entries.column(0).as_string::<i32>().iter().collect();
                let distinct: std::collections::HashSet<_> = keys.iter().collect();
                prop_assert_eq!(keys.len(), distinct.len(), "{:?}", keys);
            }
        }
        // Convert one string column to `Utf8View`, and read the spans from the converted batch.
        let view = arrow::compute::cast(batch.column(NAME_COLUMN), &DataType::Utf8View).unwrap();
        let mut fields: Vec<_> = batch.schema().fields().iter().cloned().collect();
        let view_field = fields[NAME_COLUMN].as_ref().clone().with_data_type(DataType::Utf8View);
        fields[NAME_COLUMN] = std::sync::Arc::new(view_field);
        let mut columns = batch.columns().to_vec();
        columns[NAME_COLUMN] = view;
        let viewed = arrow::array::RecordBatch::try_new(
            std::sync::Arc::new(arrow::datatypes::Schema::new(fields)), columns).unwrap();
        let spans = Spans::new(&viewed).unwrap();
        prop_assert_eq!(flat(&otlp::traces(spans.iter())), flat(&data));
    }
}

/// Begins a valid span, lets `edit` change the span, and commits it. The span starts at 1,000 µs and lasts 5 ns.
fn commit(rows: &mut SpanRows, edit: impl FnOnce(&mut SpanRow<'_>)) -> Result<(), Refusal> {
    let mut row = rows.begin();
    row.trace_id([1; 16]).span_id([2; 8]).name("n").start(1_000_000).duration(5);
    edit(&mut row);
    row.commit(RECEIVED_AT)
}

/// Commits the valid span of [`commit`] unchanged.
fn commit_valid(rows: &mut SpanRows) -> Result<(), Refusal> {
    commit(rows, |_| ())
}

#[test]
fn each_part_of_a_span_is_read_back_from_its_column() {
    let mut rows = SpanRows::default();
    rows.resource("otlp").attribute("service.name", Value::Str("checkout"));
    rows.scope().name("lib").version("1");
    commit(&mut rows, |row| {
        row.kind(SpanKind::Server).status(Status::Error, "broken").parent_span_id([0xab; 8]).trace_state("ot=th:8");
        row.attribute("http.route", Value::Str("/")).attribute("http.status", Value::Int(500));
        row.attribute("http.route", Value::Bool(true)).extra("jaeger.flags", "1");
        row.event(5, "e", 1).event_attribute("k", Value::Double(1.5));
    })
    .unwrap();
    rows.resource("zipkin");
    commit(&mut rows, |row| {
        row.service("other").sampling_probability(0.25);
    })
    .unwrap();
    assert_eq!(rows.len(), 2);
    assert!(rows.text_bytes() > 100);
    let batch = rows.finish().unwrap();
    assert_eq!((batch.schema(), batch.num_rows(), rows.len()), (Table::Spans.schema(), 2, 0));
    let spans = Spans::new(&batch).unwrap();
    let span = spans.get(0);
    assert_eq!((span.trace_id(), span.span_id()), ("01".repeat(16).as_str(), "02".repeat(8).as_str()));
    assert_eq!(
        (span.parent_span_id(), span.service(), span.kind()),
        ("abababababababab", "checkout", SpanKind::Server)
    );
    assert_eq!((span.status(), span.status_message(), span.source()), (Status::Error, "broken", "otlp"));
    assert_eq!((span.timestamp(), span.received_at(), span.duration_nanos()), (1_000, RECEIVED_AT, Some(5)));
    assert_eq!((span.scope_name(), span.scope_version(), span.extra("jaeger.flags")), ("lib", "1", Some("1")));
    // The first span's probability comes from its trace state, in which `th:8` means one half.
    assert_eq!((span.sampling_probability(), spans.get(1).sampling_probability()), (Some(0.5), Some(0.25)));
    let attributes: Vec<_> =
        span.attributes().map(|attribute| (attribute.key, attribute.text, attribute.value)).collect();
    let expected = [
        ("http.route", "/", Stored::Str("/")),
        ("http.status", "500", Stored::Int(500)),
        ("http.route", "true", Stored::Bool(true)),
    ];
    assert_eq!(attributes, expected);
    assert_eq!(span.attributes().text("http.route#2"), Some("true"));
    let event = span.events().next().unwrap();
    assert_eq!((event.unix_nanos, event.name, event.dropped_attributes), (5, "e", 1));
    assert_eq!(event.attributes.text("k"), Some("1.5"));
    let other = spans.get(1);
    assert_eq!((other.service(), other.scope_name(), other.source()), ("other", "", "zipkin"));
    assert_eq!((other.resource_attributes().count(), other.attributes().count()), (0, 0));
    let durations = batch.column_by_name("duration_nanos").unwrap().as_primitive::<Int64Type>();
    assert!(durations.is_valid(0));
}

#[test]
fn a_refused_span_has_a_reason_and_leaves_nothing_behind() {
    let mut rows = SpanRows::default();
    rows.resource("otlp");
    let too_long = "x".repeat(SPAN_BYTES_MAX + 1);
    let zero_trace_id = commit(&mut rows, |row| {
        row.trace_id([0; 16]);
    });
    assert_eq!(zero_trace_id, Err(Refusal::NoTraceId));
    let zero_span_id = commit(&mut rows, |row| {
        row.span_id([0; 8]);
    });
    assert_eq!(zero_span_id, Err(Refusal::NoSpanId));
    let long_name = commit(&mut rows, |row| {
        row.name(&too_long);
    });
    assert_eq!(long_name, Err(Refusal::TooLarge));
    let long_attribute = commit(&mut rows, |row| {
        row.attribute("k", Value::Str(&too_long));
    });
    assert_eq!(long_attribute, Err(Refusal::TooLarge));
    let invalid_protobuf = commit(&mut rows, |row| {
        row.attribute("k", Value::Nested(b"\xff"));
    });
    assert_eq!(invalid_protobuf, Err(Refusal::Nested));
    let too_many_attributes = commit(&mut rows, |row| {
        for _ in 0..=SPAN_PARTS_MAX {
            row.attribute("same", Value::Empty);
        }
    });
    assert_eq!(too_many_attributes, Err(Refusal::TooLarge));

    // The latest and the earliest possible start are both valid. An end of 0 means that the span has no end.
    let in_year_2554 = commit(&mut rows, |row| {
        row.start(u64::MAX).end(1);
    });
    assert_eq!(in_year_2554, Ok(()));
    let in_year_1970 = commit(&mut rows, |row| {
        row.start(0).end(0);
    });
    assert_eq!(in_year_1970, Ok(()));

    // A span that is begun but never committed does not become a row.
    rows.begin().trace_id([1; 16]).attribute("k", Value::Int(1));

    // An invalid resource refuses its spans, until the next resource begins.
    rows.resource("otlp").attribute("k", Value::Str(&"x".repeat(SHARED_BYTES_MAX + 1)));
    assert_eq!(commit_valid(&mut rows), Err(Refusal::ResourceTooLarge));
    rows.resource("otlp").attribute("k", Value::Nested(b"\xff"));
    assert_eq!(commit_valid(&mut rows), Err(Refusal::Nested));
    rows.resource("otlp");
    assert_eq!(commit_valid(&mut rows), Ok(()));

    let spans = Spans::new(&rows.finish().unwrap()).unwrap();
    assert_eq!(spans.len(), 3);
    assert_eq!((spans.get(0).start_unix_nanos(), spans.get(0).end_unix_nanos()), (u64::MAX, 1));
    assert_eq!((spans.get(1).duration_nanos(), spans.get(1).end_unix_nanos()), (None, 0));
    assert!(spans.iter().all(|span| span.attributes().count() == 0 && span.name() == "n"));
}

/// A small request must not become gigabytes because each of its spans has a copy of a large resource.
#[test]
fn copies_of_a_large_resource_are_bounded() {
    let mut rows = SpanRows::default();
    let large = "x".repeat(SHARED_BYTES_MAX - 16);
    rows.resource("otlp").attribute("k", Value::Str(&large));
    let mut committed = 0;
    for _ in 0..10_000 {
        if commit_valid(&mut rows).is_ok() {
            committed += 1;
        }
    }
    // The limit of 256 MiB on all copies allows about 4,096 copies of 64 KiB.
    assert!((4_000..4_200).contains(&committed), "{committed} spans were committed");
    assert_eq!(commit_valid(&mut rows), Err(Refusal::ResourceTooLarge));
    // Finishing the batch resets the limit.
    rows.finish().unwrap();
    rows.resource("otlp").attribute("k", Value::Str(&large));
    assert_eq!(commit_valid(&mut rows), Ok(()));
}

#[test]
fn empty_traces_give_no_rows() {
    let mut rows = SpanRows::default();
    assert!(write(&TracesData::default(), &mut rows).is_empty());
    let batch = rows.finish().unwrap();
    assert_eq!(otlp::traces(Spans::new(&batch).unwrap().iter()), TracesData::default());
}
