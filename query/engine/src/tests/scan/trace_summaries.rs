//! Tests that `trace_summaries` agrees with `spans`, wherever the spans of a trace are and whichever summaries are
//! stored.
use super::*;
use crate::Permissions;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Span, SpanKind, SpanSource, Status, TraceId};
use metlog_model::trace_summary;
use metlog_read::columns::Columns;
use proptest::prelude::*;
use serde_json::json;

const MINUTE: u64 = 60_000_000_000;
const START: u64 = HOUR.0.unsigned_abs() * 60 * MINUTE;

/// Stores `spans`, which must be from one hour, together with a summary that is computed from `summarized`.
async fn store_spans(store: &InMemory, (listener, segment): (&str, u64), spans: &[Span], summarized: &[Span]) {
    let Some(first) = spans.first() else { return };
    let partition = Hour::of((first.start / 1_000).cast_signed()).into();
    let path = ObjectPath { table: Table::Spans, partition, listener: listener.into(), segment };
    put(store, &path.key(), &batch(spans)).await;
    for (_, rows) in trace_summary::summarize(&[batch(summarized)]).unwrap() {
        put(store, &trace_summary::key(&path), &rows).await;
    }
}

/// Generates a span, and a number from 0 to 5 that says where the span is kept.
///
/// There are few ids, so that shared spans, copies, cycles and orphans are common. The service follows from the id and
/// the kind, so it does not matter which of two copies is taken as the parent.
fn placed() -> impl Strategy<Value = (u64, Span)> {
    let kind = prop::sample::select(vec![SpanKind::Server, SpanKind::Client, SpanKind::Internal]);
    (0..6_u64, 0..150_u64, 1..7_u64, 0..7_u64, kind, 0..20_u64).prop_map(|(place, trace, id, parent, kind, minute)| {
        // Trace 0 is too long for one summary row, some traces are in a single object, and the rest are scattered.
        let (trace, place) = match trace {
            0..40 => (0, 1),
            40..90 => (trace, trace % 6),
            _ => (trace, place),
        };
        let start = START + (place * 20 + minute) * MINUTE;
        let service = if id == 6 { String::new() } else { format!("{}{}", kind == SpanKind::Client, id % 3) };
        let status = if minute % 3 == 0 { Status::Error } else { Status::Ok };
        (
            place,
            Span {
                trace_id: TraceId(u128::from(trace) + 1),
                service,
                kind,
                status,
                ..span(id, parent, start, start + id)
            },
        )
    })
}

async fn agree(spans: Vec<(u64, Span)>) {
    let at = |place| spans.iter().filter(|(of, _)| *of == place).map(|(_, span)| span.clone()).collect::<Vec<_>>();
    let store = Arc::new(InMemory::new());
    for (place, listener) in (0..).zip(["a", "b", "a", "b", "a", "a"]) {
        store_spans(&store, (listener, place), &at(place), &if place == 2 { Vec::new() } else { at(place) }).await;
    }
    // The last spans are already stored, but the listener still has them too.
    let hot = FakeHot::new(5, Vec::new());
    hot.cold.lock().push(FakeCold::from_tables(&[(Table::Spans, batch(&at(5)))]));
    let engine = engine(&store, Some(hot));
    let of_spans = "trace_calls(trace_id, span_id, parent_span_id, service, kind, status)";
    let of_summaries = "summary_calls(trace_id, shape, span_ids)";
    let one = format!("trace_id = '{}'", TraceId(100));
    for wanted in ["true", "timestamp between '2026-03-04T05:10:00Z' and '2026-03-04T06:30:00Z'", &one] {
        let expected = ask(&engine, &format!("select {of_spans} as c from spans where {wanted}")).await.unwrap();
        check(ask(&engine, &format!("select {of_summaries} as c from trace_summaries where {wanted}")).await, expected);
        let by_trace = format!("where {wanted} group by trace_id order by trace_id");
        let expected = format!(
            "select trace_id, count(*) as n, count(*) filter (where status = 'error') as e, min(timestamp) as t, \
             max(start_unix_nanos + duration_nanos) - min(start_unix_nanos) as d, bool_or(parent_span_id = '') as r, \
             {of_spans} as c from spans {by_trace}"
        );
        let found = format!(
            "select trace_id, sum(spans) as n, sum(errors) as e, min(timestamp) as t, \
             max(end_unix_nanos) - min(start_unix_nanos) as d, count(root_name) > 0 as r, \
             {of_summaries} as c from trace_summaries {by_trace}"
        );
        check(ask(&engine, &found).await, ask(&engine, &expected).await.unwrap());
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: random_cases(1, 4), max_shrink_iters: 8, ..ProptestConfig::default() })]
    #[test]
    fn summaries_agree_with_random_spans(spans in prop::collection::vec(placed(), 500..700)) {
        on_a_workers_stack(agree(spans));
    }
}

/// Scenario: an object's stored summary has one span more than the object, which reveals when the summary is read.
/// Guarantees: the summary is read for a range that holds the whole object, but never for a restricted reader, and not
/// after the spans are deleted.
#[test]
fn a_stored_summary_stands_in_for_its_object() {
    on_a_workers_stack(async {
        let spans = [1, 2, 3].map(|id| span(id, id - 1, START + id * MINUTE, START + id * MINUTE));
        let store = Arc::new(InMemory::new());
        store_spans(&store, ("a", 1), &spans[..2], &spans).await;
        let engine = engine(&store, None);
        let sql = "select c['calls'] as calls from (select unnest(summary_calls(trace_id, shape, span_ids)) as c \
                   from trace_summaries where timestamp between '2026-03-04T05:01:00Z' and '2026-03-04T05:02:00Z')";
        let reader = |service: &str| Permissions::reader("r", Some(vec![service.into()]));
        for (permissions, expected) in [(Permissions::everything(), 2), (reader("shop"), 1), (reader("bank"), 0)] {
            let found = engine.rows(sql.to_owned(), permissions).await.unwrap();
            let calls = found.batches.iter().flat_map(|batch| Columns(batch).numbers("calls").unwrap());
            assert_eq!(calls.sum::<i64>(), expected);
        }
        check(ask(&engine, "select count(*) as n from trace_summaries").await, json!([{"n": 1}]));
        store.delete(&key(Table::Spans, HOUR, "a", 1).into()).await.unwrap();
        check(ask(&engine, "select count(*) as n from trace_summaries").await, json!([{"n": 0}]));
    });
}
