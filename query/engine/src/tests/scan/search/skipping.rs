//! Tests that searches skip the rows that indexes, bounds and pages rule out.
use super::*;
use crate::Scanned;
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Attribute, Event, Span};
use metlog_model::window::{Metric, MetricData};

/// Runs a query, and returns the number of rows with the scan statistics.
pub(super) async fn scan(engine: &Engine, sql: &str) -> (usize, Scanned) {
    let rows = engine.query(sql).await.unwrap();
    let plan = rows.plan();
    let count =
        rows.collect().await.unwrap_or_else(|error| panic!("{sql}: {error}")).iter().map(RecordBatch::num_rows).sum();
    (count, crate::plan::statistics::scanned(&plan))
}

/// Runs a query, and returns the sum of the counter `name` over all scans.
pub(super) async fn counter(engine: &Engine, sql: &str, name: &str) -> usize {
    fn sum(plan: &Arc<dyn datafusion::physical_plan::ExecutionPlan>, name: &str) -> usize {
        let own = plan.metrics().and_then(|all| all.sum_by_name(name)).map_or(0, |count| count.as_usize());
        own + plan.children().into_iter().map(|child| sum(child, name)).sum::<usize>()
    }
    let rows = engine.query(sql).await.unwrap();
    let plan = rows.plan();
    rows.collect().await.unwrap();
    sum(&plan, name)
}

/// Returns a store with `rows` in an object whose pages are all zeroed, so that only the index can answer a query.
pub(super) async fn with_index_alone(rows: RecordBatch) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, rows)]).await;
    let path = Path::from(keys(&store, "messages").await.remove(0));
    let object = store.inner.get(&path).await.unwrap().bytes().await.unwrap();
    store.inner.put(&path, without_pages(&object, 0..1).into()).await.unwrap();
    store
}

/// Returns a copy of `object` with zeros in place of the pages of `groups`.
fn without_pages(object: &bytes::Bytes, groups: Range<usize>) -> Vec<u8> {
    let footer = parquet::file::metadata::ParquetMetaDataReader::new().parse_and_finish(object).unwrap();
    let mut object = metlog_store::checksum::without_checksums(object).into_owned();
    for (start, length) in
        footer.row_groups()[groups].iter().flat_map(|group| group.columns()).map(|it| it.byte_range())
    {
        object[start as usize..][..length as usize].fill(0);
    }
    object
}

#[tokio::test]
async fn index_answers_without_reading_a_page() {
    let store = with_index_alone(rows(0..ROWS)).await;
    let engine = store.engine(Config::default(), Some(FakeHot::new(0, vec![messages(HOUR, &["hot"])])));
    let [errors, failures] =
        ["error", "Failed"].map(|word| (0..ROWS).filter(|row| payload(*row).contains(word)).count());
    for condition in ["payload like '%0123456789abcde#%'", "fields['trace'] = '#' or array_has(tokens, '#')"] {
        // A lookup gives a false positive about once in 32, so try several absent values.
        let mut skipped = 0;
        for absent in 0..8 {
            let sql = format!("select * from messages where {}", condition.replace('#', &absent.to_string()));
            skipped += usize::from(ask(&engine, &sql).await == Ok(json!([])));
        }
        assert!(skipped >= 3, "{condition}");
    }
    for (sql, count) in [
        ("select 1 from messages where payload ilike '%ERROR%'", errors),
        ("select fields['status'], count(*) from messages where cast(fields['ms'] as double) > 9 group by 1", 5),
        ("select fields['status'], count(*) from messages group by 1", 5),
        ("select log_pattern(payload) from messages where log_pattern(payload) like 'Failed%'", failures),
        ("select 1 from messages where cast(fields['took'] as double) < -99.5", 3),
    ] {
        assert_eq!(scan(&engine, sql).await.0, count, "{sql}");
    }
}

#[tokio::test]
async fn few_rows_in_many_blocks_take_their_fields_from_the_index() {
    let of_row = |row: usize| {
        let status = if row.is_multiple_of(1_000) { "500" } else { "200" };
        let fields = [("status".into(), status.into()), ("path".into(), id(row * row)[..3].into())];
        Message { timestamp: HOUR.start() + row as i64, fields: fields.into_iter().collect(), ..Message::default() }
    };
    let store = with_index_alone(batch_of((0..30_000).map(of_row))).await;
    let sql = "select count(fields['path']) as n from messages where fields['status'] = '500'";
    check(ask(&store.engine(Config::default(), None), sql).await, json!([{"n": 30}]));
}

#[tokio::test]
async fn field_is_read_from_the_pages_of_its_rows_only() {
    let store = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder()
        .set_dictionary_page_size_limit(1_000)
        .set_write_batch_size(100)
        .set_data_page_row_count_limit(100);
    put_as(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows(0..ROWS), layout.build()).await;
    let engine = store.engine(Config::default(), None);
    let bytes = async |condition: &str| {
        let (count, scanned) = scan(&engine, &format!("select fields['ms'] from messages where {condition}")).await;
        assert_eq!(count, 1, "{condition}");
        scanned.bytes
    };
    let trace = id(ROWS + 3_001);
    let of_all = bytes(&format!("upper(fields['trace']) = upper('{trace}')")).await;
    let of_one = bytes(&format!("fields['trace'] = '{trace}'")).await;
    // Both queries read the map's values once, so selecting a second field must add few bytes.
    assert!(of_one < of_all * 11 / 10, "{of_one} bytes against {of_all}");
}

#[tokio::test]
async fn bounds_of_a_field_spare_reading_its_column() {
    let store = stored().await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    let above = async |ms: u32| {
        scan(&engine, &format!("select 1 from messages where cast(fields['ms'] as double) > {ms}")).await
    };
    assert_eq!(above(398).await.0, 10);
    let (count, scanned) = above(399).await;
    assert_eq!((count, scanned.bytes), (0, 0));
}

#[tokio::test]
async fn bounds_of_a_label_spare_reading_its_column() {
    let engine = unindexed().await.engine(Config::default(), None);
    for (condition, count) in [("severity < 3", 0), ("type in ('a', 'b')", 0), ("severity < 4", 1_500)] {
        let (found, scanned) = scan(&engine, &format!("select pid from messages where {condition}")).await;
        assert_eq!((found, scanned.bytes > 0), (count, count > 0), "{condition}");
    }
}

#[tokio::test]
async fn index_of_metrics_answers_for_tags() {
    let store = FakeStore::new(Arc::default());
    let series = |n: usize| {
        let tags = [("pod".to_owned(), format!("p{}", n % 500))].into_iter().collect();
        Metric { name: format!("hits.{n}").into(), tags, fresh: true, data: MetricData::Counter { count: n as f64 } }
    };
    let end = HOUR.start() + 10_000_000;
    let rows = (0..3_000).map(series).collect();
    let window =
        Window { end, length: 10_000_000, hostname: "b".into(), values: 0, bad_lines: 0, packets: 0, lines: 0, rows };
    store_segment(&store, "b", 0, vec![(Table::Metrics, metrics_rows([&window]).unwrap())]).await;
    compact(&store, 0, None).await;
    let engine = store.engine(Config::default(), None);
    let sql = "select count from metrics where tags['pod'] = 'p7' order by 1";
    check(ask(&engine, sql).await, (0..6).map(|n| json!({"count": f64::from(500 * n + 7)})).collect());
    let plan = ask(&engine, &format!("explain analyze {sql}")).await.unwrap().to_string();
    assert!(plan.contains("search_indexes=1"), "{plan}");
}

#[tokio::test]
async fn explain_shows_the_rows_that_the_index_skipped() {
    let store = stored().await;
    compact(&store, 0, None).await;
    let sql = format!("explain analyze select pid from messages where contains(payload, 'request={}')", id(1_500));
    let plan = ask(&store.engine(Config::default(), None), &sql).await.unwrap().to_string();
    assert!(plan.contains("search_indexes=1") && plan.contains("rows_pruned_search_index=2.45 K"), "{plan}");
}

#[tokio::test]
async fn trace_search_uses_the_index_of_span_attributes() {
    let store = FakeStore::new(Arc::default());
    let start = HOUR.start().unsigned_abs() * 1_000;
    let of = |n: u64| Span {
        attributes: vec![Attribute::text("user", format!("u{n}"))],
        events: vec![Event { attributes: vec![Attribute::text("k", format!("e{n}"))], ..Event::default() }],
        ..span(n + 1, 0, start + n, start + n)
    };
    for segment in 0..2 {
        let spans = batch(&(segment * 1_100..(segment + 1) * 1_100).map(of).collect::<Vec<_>>());
        store_segment(&store, "b", segment, vec![(Table::Spans, spans)]).await;
    }
    compact(&store, 0, None).await;
    assert_tags_use_the_index(&store, start).await;

    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Spans, batch(&(0..2_200).map(of).collect::<Vec<_>>()))]).await;
    assert_tags_use_the_index(&store, start).await;
}

#[tokio::test]
async fn traces_are_looked_up_in_the_index_of_their_object() {
    use metlog_sink::Sink;
    let store = FakeStore::new(Arc::default());
    let start = HOUR.start().unsigned_abs() * 1_000;
    // The object has six row groups of two blocks each. The first and the last group share a trace.
    let of = |n: u64| Span {
        trace_id: crate::trace::TraceId(u128::from(n % 12_000 / 2 + 1)),
        name: "work".into(),
        ..span(n + 1, 0, start + n * 1_000, start + n * 1_000)
    };
    let mut rows = metlog_model::table::TableMap::default();
    rows[Table::Spans] = vec![batch(&(0..13_200).map(of).collect::<Vec<_>>())];
    let config = metlog_sink::parquet::Config { row_group_rows: 2_200, ..Default::default() };
    let segment = metlog_sink::Batch { listener: "b".into(), segment: 0, rows, windows: Vec::new() };
    metlog_sink::parquet::Parquet::new(config, warehouse(&store)).write(&segment).await.unwrap();
    let path = Path::from(keys(&store, "spans").await.remove(0));
    let object = store.inner.get(&path).await.unwrap().bytes().await.unwrap();
    store.inner.put(&path, without_pages(&object, 2..5).into()).await.unwrap();
    let engine = store.engine(Config::default(), None);
    let mut found = 0;
    for (trace, spans) in [(1, 4), (600, 4), (601, 2), (1_024, 2), (1_025, 2), (1_100, 2), (1_101, 2), (2_200, 2)] {
        // A false positive of the index reads zeroed pages and fails, so only most lookups must succeed.
        if let Ok(rows) = ask(&engine, &format!("select span_id from spans where trace_id = '{trace:032x}'")).await {
            assert_eq!(rows.as_array().unwrap().len(), spans, "{trace}");
            found += 1;
        }
    }
    assert!(found >= 5, "{found}");
}

async fn assert_tags_use_the_index(store: &Arc<FakeStore>, start: u64) {
    let engine = store.engine(Config::default(), None);
    let tagged = async |key: &str, value: &str| {
        scan(&engine, &format!("select span_id from spans where {}", with_tag(key, value, start * 2))).await
    };
    for (key, value, count) in [("user", "u7", 1), ("k", "e2100", 1), ("service.name", "shop", 2_200)] {
        assert_eq!(tagged(key, value).await.0, count, "{key}={value}");
    }
    // A search of pages looks only at values, so only the index can rule out a value that occurs under another key.
    let mut skipped = 0;
    for user in 0..8 {
        let (found, scanned) = tagged("k", &format!("u{user}")).await;
        assert_eq!(found, 0);
        skipped += scanned.row_groups_pruned;
    }
    assert!(skipped > 0);
}

#[tokio::test]
async fn a_sort_by_a_field_decodes_only_the_rows_that_may_still_come_first() {
    let store = FakeStore::new(Arc::default());
    // The row groups of one small object are read one after another.
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(2_000)).build();
    put_as(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &batch_of((0..12_000).map(message)), layout).await;
    let engine = store.engine(Config::default(), None);
    let slowest = "from messages order by cast(fields['ms'] as int) desc nulls last limit 5";
    let (rows, scanned) = scan(&engine, &format!("select * {slowest}")).await;
    assert!(rows == 5 && scanned.rows <= 6_000, "{scanned:?}");
    let times = format!("select fields['ms'] as ms from (select * {slowest})");
    check(ask(&engine, &times).await, serde_json::json!(vec![serde_json::json!({"ms": "399"}); 5]));
}
