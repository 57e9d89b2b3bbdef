//! Tests that load, search and summarise traces in a store.
use super::*;
use crate::adjust;
use crate::find::{self, SPANS_A_PAGE, Search, Traces};
use crate::output::Batches;
use crate::rows::{ask, engine};
use crate::trace::{KnownCalls, SpanSource};
use crate::{Error, Permissions};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::json;
use std::sync::atomic::{AtomicUsize, Ordering};

/// 2026-03-04T05:00:00Z in nanoseconds.
const T: u64 = 1_772_600_400_000_000_000;

fn at(id: u64, parent: u64, start: u64, end: u64) -> Span {
    span(id, parent, T + start, T + end)
}

#[tokio::test]
async fn a_trace_of_many_pages_is_whole() {
    let count = SPANS_A_PAGE as u64 + 500;
    // Many spans start together, and each appears twice.
    let spans: Vec<Span> = (0..count).map(|n| at(1 + n / 2, 0, n / 1_000, n)).collect();
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    let found = traces.load(&[TraceId(1)]).await.unwrap();
    assert_eq!((found.len() as u64, found.cut.is_none()), (count, true));
    let trace = &found.traces()[0];
    assert!(trace.spans.windows(2).all(|pair| pair[0].start <= pair[1].start));
    let outline = traces.outline(TraceId(1)).await.unwrap().unwrap();
    assert_eq!((outline.trace.spans.len() as u64, outline.total), (count, count));
    assert!(traces.outline(TraceId(2)).await.unwrap().is_none());
}

#[tokio::test]
async fn spans_are_found_in_order() {
    let spans: Vec<Span> = (1..=50).map(|n| at(n, 0, n * 10, n * 10 + (n * 7) % 50)).collect();
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    let order = crate::find::Order::Longest;
    let search = Search { from: T, until: T + 1_000_000, order, limit: 5, offset: 5, ..Search::default() };
    let found = traces.found_spans(&search).await.unwrap().plain();
    let takes: Vec<u64> = found.iter().map(Span::duration).collect();
    assert_eq!(takes, [44, 43, 42, 41, 40]);
}

/// A page of spans is loaded 500 at a time.
#[tokio::test]
async fn a_large_page_has_each_span_once_though_ids_repeat() {
    for (spans_a_trace, spans_an_id) in [(7, 1), (1_200, 3)] {
        let of = |n: u64| Span {
            trace_id: TraceId((1 + n / spans_a_trace).into()),
            ..at(1 + n % spans_a_trace / spans_an_id, 0, n, n + 1)
        };
        let traces = Traces::complete(engine(&Vec::from_iter((0..1_600).map(of))).await, Permissions::everything());
        let search = Search { from: T, until: T + 1_000_000, limit: 1_600, ..Search::default() };
        let found = traces.found_spans(&search).await.unwrap().plain();
        assert!(found.iter().map(|span| span.start - T).eq((0..1_600).rev()), "{} spans", found.len());
    }
}

#[tokio::test]
async fn attributes_of_events_are_found() {
    let event = |name: &str, value: &str| Event {
        time: T,
        name: name.into(),
        attributes: vec![Attribute::text("k", value)],
        ..Event::default()
    };
    let rows =
        engine(&[Span { events: vec![event("a", "1"), event("b", "2")], ..at(1, 0, 0, 1) }, at(2, 0, 0, 1)]).await;
    let sql = "select attribute_values(events, 'k') as v, event_names(events) as n from spans order by span_id";
    assert_eq!(ask(&rows, sql).await, json!([{"v": ["1", "2"], "n": ["a", "b"]}, {"v": [], "n": []}]));
}

/// Guarantees: the pages of a search over a long range follow one consistent order, even for a trace with spans in
/// several search stretches.
#[tokio::test]
async fn the_newest_traces_are_found_stretch_by_stretch() {
    const HOUR: u64 = 3_600_000_000_000;
    let of =
        |(trace, hour): (u128, u64)| Span { trace_id: TraceId(trace), ..at(hour + 1, 0, hour * HOUR, hour * HOUR) };
    let spans = [(1, 48), (2, 47), (1, 46), (2, 45), (3, 44), (4, 30), (1, 2), (5, 0)].map(of);
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    let all = Search { from: T, until: T + 48 * HOUR, limit: 2, ..Search::default() };
    for (offset, expected) in [(0, vec![1, 2]), (1, vec![2, 3]), (3, vec![4, 5]), (usize::MAX, vec![])] {
        let (found, _) = traces.search(&Search { offset, ..all.clone() }).await.unwrap();
        assert_eq!(found.iter().map(|id| id.0).collect::<Vec<_>>(), expected);
    }
    let long = Search { trace_min: Some(3 * HOUR), limit: 9, ..all };
    assert_eq!(traces.found_spans(&long).await.unwrap().plain().len(), 3, "the spans of the first trace");
}

#[tokio::test]
async fn an_outline_joins_halves_and_leaves_out_copies() {
    let half = |kind, status| Span { source: "milo".into(), kind, status, ..at(1, 0, 0, 9) };
    let spans = [
        half(SpanKind::Client, Status::Error),
        half(SpanKind::Server, Status::default()),
        at(2, 1, 1, 2),
        at(2, 1, 1, 2),
    ];
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    let mut outline = traces.outline(TraceId(1)).await.unwrap().unwrap();
    assert_eq!((outline.total, outline.trace.spans[0].status), (3, Status::Error));
    outline.adjust(adjust::Adjustments::JAEGER);
    assert_eq!((outline.total, &outline.ids[..]), (2, &[SpanId(1), SpanId(2)][..]));
    assert_eq!(outline.details(&traces, &[SpanId(1)]).await.unwrap().len(), 1);
}

#[tokio::test]
async fn searches_measure_a_call_by_its_clients_clock() {
    let half = |kind, span| Span { source: "milo".into(), kind, ..span };
    let spans = [
        // The root was received much later, and the server's clock is ahead.
        half(SpanKind::Unspecified, at(1, 0, 60_000, 60_000)),
        half(SpanKind::Client, at(2, 1, 0, 20)),
        half(SpanKind::Server, at(2, 1, 2_001, 2_019)),
        Span { trace_id: TraceId(2), ..at(1, 0, 0, 100) },
    ];
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    let summaries = traces.summaries(&[TraceId(1), TraceId(2)], false).await.unwrap();
    assert_eq!(Vec::from_iter(summaries.iter().map(|summary| summary.duration())), [20, 100]);
    let all = Search { from: T, until: T + 100_000, limit: 9, ..Search::default() };
    for (search, expected) in [
        (Search { trace_min: Some(21), ..all.clone() }, vec![TraceId(2)]),
        (Search { trace_max: Some(20), ..all.clone() }, vec![TraceId(1)]),
        (Search { order: find::Order::Longest, ..all.clone() }, vec![TraceId(2), TraceId(1)]),
    ] {
        assert_eq!(traces.search(&search).await.unwrap().0, expected, "{search:?}");
    }
}

/// Returns sixty traces, one every ten seconds. The nth trace has a root that takes n ms, and two calls. Every third
/// trace has an error.
fn sixty_traces() -> Vec<Span> {
    let mut spans = Vec::new();
    for n in 1..=60_u64 {
        let start = (n - 1) * 10_000_000_000;
        let trace_id = TraceId(n.into());
        let status = if n % 3 == 0 { Status::Error } else { Status::default() };
        spans.push(Span { trace_id, ..at(1, 0, start, start + n * 1_000_000) });
        spans.push(Span { trace_id, ..at(2, 1, start + 1, start + 5) });
        spans.push(Span { trace_id, status, service: "bank".into(), ..at(3, 2, start + 2, start + 4) });
    }
    spans
}

#[tokio::test]
async fn few_traces_have_the_same_summaries_as_many() {
    let traces = Traces::complete(engine(&sixty_traces()).await, Permissions::everything());
    let ids = Vec::from_iter((1..=500).map(TraceId));
    let few = traces.summaries(&ids[..60], false).await.unwrap();
    assert_eq!(few, traces.summaries(&ids, false).await.unwrap());
    let services = Vec::from_iter(few[2].services.iter().map(|it| (it.name.as_str(), it.spans, it.errors)));
    assert_eq!(services, [("shop", 2, 0), ("bank", 1, 1)]);
    assert_eq!((few[2].root_name.as_str(), few[2].duration()), ("work 1", 3_000_000));
}

#[tokio::test]
async fn matches_are_counted_over_the_whole_range() {
    let traces = Traces::complete(engine(&sixty_traces()).await, Permissions::everything());
    let bucket = "time_bucket(interval '300 seconds', timestamp)";
    let check = |found: &find::OverTime, expected: [(u64, u64, f64); 2]| {
        let start = (T / 1_000).cast_signed();
        assert_eq!(Vec::from_iter(found.buckets.keys().copied()), [start, start + 300_000_000]);
        for (bucket, (count, errors, ms)) in found.buckets.values().zip(expected) {
            assert_eq!((bucket.count, bucket.errors), (count, errors));
            assert!((bucket.p95.unwrap() / 1e6 / ms - 1.0).abs() < 0.1, "{bucket:?}");
        }
    };
    let all = Search { from: T, until: T + 600_000_000_000, limit: 7, offset: 3, ..Search::default() };
    check(&traces.over_time(&all, bucket).await.unwrap(), [(90, 10, 26.0), (90, 10, 56.0)]);
    for order in find::Order::ALL {
        let long = Search { trace_min: Some(21_000_000), trace_max: Some(50_000_000), order, ..all.clone() };
        let found = traces.over_time(&long, bucket).await.unwrap();
        check(&found, [(10, 4, 30.0), (20, 6, 49.0)]);
        assert_eq!((found.page.len(), found.page), (7, traces.search(&long).await.unwrap().0), "{order:?}");
    }
}

#[tokio::test]
async fn rates_are_scaled_by_the_sampling_probability() {
    let quarter = Span { trace_state: "ot=th:c".into(), status: Status::Error, ..at(1, 0, 0, 1) };
    let traces = Traces::complete(engine(&[quarter, at(2, 0, 0, 1)]).await, Permissions::everything());
    for (is_scaled, expected) in [(false, (2.0, 1.0)), (true, (5.0, 4.0))] {
        let query = find::RedQuery {
            services: vec![],
            kinds: vec![],
            by_operation: false,
            is_scaled,
            from: T,
            until: T + 9,
            step: 9,
            quantile: None,
        };
        let point = traces.red(&query).await.unwrap().series[0].points[0];
        assert_eq!((point.calls, point.errors), expected);
    }
}

#[tokio::test]
async fn a_search_for_tags_ranks_traces_as_a_query_does() {
    use crate::find::Order;
    const MINUTE: u64 = 60_000_000_000;
    let of = |n: u64| Span {
        trace_id: TraceId(u128::from(n % 97) + 1),
        attributes: vec![Attribute::text("all", "yes"), Attribute::text("rare", (n % 100).to_string())],
        ..at(n + 1, 0, n * 7_919 % 3_000 * MINUTE / 60, 60 * MINUTE)
    };
    let traces = Traces::complete(engine(&Vec::from_iter((0..3_000).map(of))).await, Permissions::everything());
    for (key, value, count) in [("rare", "7", 20), ("all", "yes", 20), ("rare", "none", 0)] {
        for order in [Order::Newest, Order::Oldest] {
            let tags = vec![(key.to_owned(), value.to_owned())];
            let search =
                Search { tags, from: T, until: T + 50 * MINUTE, order, limit: 20, offset: 2, ..Search::default() };
            let as_query = Search { more: vec!["true".to_owned()], ..search.clone() };
            let found = traces.search(&search).await.unwrap();
            assert_eq!((found.0.len(), found), (count, traces.search(&as_query).await.unwrap()), "{key} {order:?}");
        }
    }
}

/// Trace 1 has far more of the newest spans than a search reads at first. Traces 2 to 61 have one span each.
#[tokio::test]
async fn the_newest_traces_are_found_whether_or_not_the_newest_spans_are_enough() {
    let of_trace =
        |trace: u64, id: u64, start: u64| Span { trace_id: TraceId(trace.into()), ..at(id, 0, start, start) };
    let mut spans: Vec<Span> = (2..=61).map(|trace| of_trace(trace, 1, trace * 1_000)).collect();
    spans.extend((1..=200).map(|id| of_trace(1, id, 100_000 + id * 1_000)));
    let traces = Traces::complete(engine(&spans).await, Permissions::everything());
    for (until, limit, expected) in [(900_000, 3, &[1, 61, 60][..]), (99_000, 1, &[61]), (4_000, 9, &[4, 3, 2])] {
        let search = Search { from: T, until: T + until, limit, ..Search::default() };
        let found = traces.search(&search).await.unwrap().0;
        assert_eq!(Vec::from_iter(found.iter().map(|id| id.0)), expected, "until {until}");
    }
}

#[tokio::test]
async fn calls_are_counted_again_only_for_other_spans() {
    struct Counting {
        engine: Mutex<Arc<dyn SpanSource>>,
        known: KnownCalls,
        queries: AtomicUsize,
    }
    impl SpanSource for Counting {
        fn rows(&self, sql: String, permissions: Permissions) -> BoxFuture<'_, Result<Batches, Error>> {
            self.queries.fetch_add(1, Ordering::Relaxed);
            let engine = self.engine.lock().clone();
            Box::pin(async move { engine.rows(sql, permissions).await })
        }

        fn known_calls(&self) -> Option<&KnownCalls> {
            Some(&self.known)
        }
    }
    let mut spans = vec![at(1, 0, 10_000, 90_000), at(2, 1, 20_000, 30_000), at(3, 1, 40_000, 50_000)];
    spans[1..].iter_mut().for_each(|span| span.service = "callee".into());
    let first = Mutex::new(engine(&spans[..2]).await);
    let source = Arc::new(Counting { engine: first, known: KnownCalls::default(), queries: AtomicUsize::new(0) });
    let traces = Traces::complete(source.clone(), Permissions::everything());
    let calls_and_queries = async |from: u64| {
        let calls: u64 = traces.dependencies(T + from, T + 99_000).await.unwrap().0.iter().map(|it| it.calls).sum();
        (calls, source.queries.swap(0, Ordering::Relaxed))
    };
    assert_eq!([calls_and_queries(0).await, calls_and_queries(5_000).await], [(1, 2), (1, 1)]);
    assert_eq!(calls_and_queries(15_000).await, (0, 2), "without the caller's span");
    let all = engine(&spans).await;
    *source.engine.lock() = all;
    assert_eq!(calls_and_queries(0).await, (2, 2), "with a late span");
}
