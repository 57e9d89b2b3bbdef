//! Tests that the tallies in an index answer the aggregates for which they are detailed enough, with the same results
//! as a plain scan.
use super::skipping::{counter, with_index_alone};
use super::*;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Attribute, Resource, Span, SpanKind, Status};

const SPANS: u64 = 6_000;
/// Like [`UNSEARCHED`], but for spans.
const PLAIN_SPANS: &str = "with spans as (select * from public.spans limit 1000000)";

/// Returns three minutes of a server's spans and outgoing calls. As in real data, every span has a different port and
/// URL.
fn spans() -> RecordBatch {
    let of_number = |number: u64| {
        let is_call = number.is_multiple_of(3);
        let start = HOUR.start().unsigned_abs() * 1_000 + number * 30_000_000;
        let end = match number % 100 {
            0 => 0,
            1 => start - 5,
            _ => start + [1_000_000, 9_000_000][(number % 7 / 6) as usize] + number,
        };
        let port = if is_call { 443 } else { 30_000 + number };
        let url = format!("https://{}/items/{number}", ["stock", "pay:8080"][(number % 2) as usize]);
        let version = Attribute::text("service.version", if number < 4_000 { "1" } else { "2" });
        Span {
            name: ["tcp.connect", "GET", "GET /cart", "POST", "PUT"][(number % 5) as usize].into(),
            kind: if is_call { SpanKind::Client } else { SpanKind::Server },
            status: if number.is_multiple_of(11) { Status::Error } else { Status::Unset },
            trace_state: if number % 1_000 < 100 { "ot=th:c" } else { "" }.into(),
            attributes: vec![Attribute::text("network.peer.port", port.to_string()), Attribute::text("url.full", url)],
            resource: Arc::new(Resource { attributes: vec![version], ..Resource::default() }),
            ..span(number + 1, if number % 3 == 1 { 0 } else { number + 9 }, start, end)
        }
    };
    batch(&Vec::from_iter((0..SPANS).map(of_number)))
}

/// The aggregates to compare. The values are whole numbers, so the sums do not depend on the order of additions.
const FIGURES: &str = "count(*) as n, sum(coalesce(1 / sampling_probability, 1)) filter (where status = 'error') as e, \
     avg(duration_nanos) as mean, sum(cast(duration_nanos as double)) filter (where kind = 'client') as total, \
     min(timestamp) filter (where status != 'error') as earliest, max(timestamp) as latest";

/// Each case is a grouping key, a condition, and whether the stored tally is detailed enough for both.
const CASES: [(&str, &str, bool); 18] = [
    ("time_bucket(interval '1 minute', timestamp)", "true", true),
    ("duration_bucket(duration_nanos)", "true", true),
    ("resource_attributes['service.version']", "parent_span_id = ''", true),
    ("coalesce(attributes['db.system'], service)", "timestamp >= '2026-03-04T05:01:00Z'", true),
    ("attributes['network.peer.port']", "kind = 'client'", true),
    ("split_part(attributes['url.full'], '/', 3)", "kind = 'client' and parent_span_id != ''", true),
    ("name != 'tcp.connect' and name != 'dns.lookup'", "true", true),
    ("name = 'GET'", "true", true),
    ("name", "name != 'tcp.connect'", true),
    ("time_bucket(interval '30 seconds', timestamp)", "true", false),
    ("kind", "timestamp >= '2026-03-04T05:01:10Z'", false),
    ("attributes['network.peer.port']", "true", false),
    ("kind", "attributes['network.peer.port'] is not null", false),
    ("split_part(attributes['url.full'], '/', 5)", "kind = 'client'", false),
    ("attributes['other']", "true", false),
    ("kind", "duration_nanos > 1003000", false),
    ("kind", "parent_span_id = '000000000000000b'", false),
    ("duration_bucket(duration_nanos + 50000)", "true", false),
];

/// Stores `rows` seven times, because a scan of fewer objects is too small to use the aggregate cache or tallies.
pub(super) async fn add_small_objects(store: &Arc<FakeStore>, table: Table, rows: &RecordBatch) {
    for segment in 1..8 {
        store_segment(store, "b", segment, vec![(table, rows.clone())]).await;
    }
}

#[tokio::test]
async fn tallies_of_spans_give_the_results_of_a_plain_scan() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Spans, spans())]).await;
    add_small_objects(&store, Table::Spans, &spans().slice(0, 1)).await;
    let engine = || store.engine(Config::default(), None);
    for (key, condition, is_tallied) in CASES {
        let sql = format!("select {key} as k, {FIGURES} from spans where {condition} group by 1 order by 1");
        let expected = ask(&engine(), &format!("{PLAIN_SPANS} {sql}")).await.unwrap();
        assert!(expected[0]["n"].as_u64() > Some(0), "{sql}");
        assert!(ask(&engine(), &sql).await.unwrap() == expected, "{sql}");
        assert_eq!(counter(&engine(), &sql, "stored_tallies").await, usize::from(is_tallied), "{sql}");
    }
}

#[tokio::test]
async fn messages_are_counted_by_service_and_minute_without_their_pages() {
    let store = with_index_alone(rows(0..ROWS)).await;
    add_small_objects(&store, Table::Messages, &rows(0..1)).await;
    let sql = "select service_of(logger, fields['service.name']) as s, \
         time_bucket(interval '5 minutes', timestamp) as t, \
         count(*) as n, count(*) filter (where severity <= 3) as errors, max(timestamp) as latest \
         from messages where hostname is not null group by 1, 2 order by 1, 2";
    compare(&store, rows((0..ROWS).chain([0; 7])), &[sql.to_owned()], "without pages").await;
}
