//! Tests searches as users type them in the filter language. Such a search must find the same rows as a plain scan, and
//! skip as much as the equivalent exact SQL condition.
use super::skipping::{counter, scan, with_index_alone};
use super::*;
use crate::filter::has_case;
use crate::filter::{Filter, quoted, typed};
use crate::trace::tests::{rows::batch, span};
use crate::trace::{Attribute, Event, Span};

fn filter(table: Table, typed: &str) -> Filter {
    Filter::parse(table, &typed::write_out(table, typed)).unwrap()
}

fn select(typed: &str) -> String {
    // Add a time range, as the web UI does.
    let filter = filter(Table::Messages, typed).to_sql();
    format!("select pid from messages where timestamp >= timestamp '2026-03-04T05:00:00Z' and ({filter}) order by pid")
}

/// Returns the test rows, with an exception added to one row in 700.
fn rows_with_exceptions(places: impl Iterator<Item = usize>) -> RecordBatch {
    let mut rows = MessageRows::default();
    for row in places {
        let mut message = message(row);
        if row % 700 == 1 {
            message.fields.insert(0, ("exception.type".into(), "RuntimeError".into()));
            message
                .fields
                .push(("exception.message".into(), format!("No order {} in \u{212a}öln", id(2 * ROWS + row))));
        }
        rows.push_message(&message, 1);
    }
    rows.finish().unwrap()
}

async fn stored_with_exceptions() -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    for segment in 0..2 {
        let rows = rows_with_exceptions((segment..ROWS).step_by(2));
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, rows)]).await;
    }
    store
}

/// Returns searches that each find some rows, but not all.
fn searches() -> Vec<String> {
    let fixed = [
        "FAILED",
        "runtimeerror logger=sync",
        "-runtimeerror !password -error",
        "KÖLN",
        "\"THE KELVIN SCALE STOPS\" kabc*",
        "\"GRÖẞE ÜBERSCHRITTEN\" \"échec DE LA CONNEXION 数据库连接失败\"",
        "conn* -onnexion*",
        "ERROR* or ord*",
        "\"100% OF DISK_\" C:\\LOGS\\DEAD",
        "status:500 logger=sy*",
        "text:runtimeerror",
        "üNKNOWN -yes",
        "any_field=404",
        "-any_field=200",
    ];
    let ids = [id(3_001), id(ROWS + 2_051).to_uppercase(), id(2 * ROWS + 1_401), format!("-{}", id(ROWS + 7))];
    fixed.into_iter().map(str::to_owned).chain(ids).collect()
}

/// Checks that each search finds the same rows in the store as the filter selects from `rows` in memory.
async fn compare_typed(store: &Arc<FakeStore>, rows: &RecordBatch, searches: &[String], stage: &str) {
    let engine = store.engine(Config::default(), None);
    for typed in searches {
        let selected = filter(Table::Messages, typed).select(rows, crate::service::rules()).unwrap();
        assert!((1..ROWS).contains(&selected.true_count()), "{typed}");
        let expected = Value::from_iter(selected.values().set_indices().map(|pid| json!({ "pid": pid })));
        assert!(ask(&engine, &select(typed)).await.unwrap() == expected, "{stage}: {typed}");
    }
}

#[tokio::test]
async fn stored_objects_give_the_rows_that_the_filter_selects() {
    let rows = rows_with_exceptions(0..ROWS);
    let mut searches = searches();
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[7; 32]));
    let parts = (0..random_count() / 2).map(|_| random.substring()).filter(|part| part.len() > 2);
    searches.extend(parts.map(|part| format!("text={}", quoted(&part.to_ascii_uppercase()))));
    let store = stored_with_exceptions().await;
    compare_typed(&store, &rows, &searches, "unmerged").await;
    compact(&store, 0, None).await;
    compare_typed(&store, &rows, &searches, "indexed").await;

    let store = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder()
        .set_max_row_group_row_count(Some(600))
        .set_dictionary_page_size_limit(2_000)
        .set_write_batch_size(100)
        .set_data_page_row_count_limit(200);
    put_as(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows, layout.build()).await;
    compare_typed(&store, &rows, &searches, "in small pages").await;
}

#[tokio::test]
async fn words_are_found_without_reading_a_page() {
    for rows in [rows(0..ROWS), rows_with_exceptions(0..ROWS)] {
        let store = with_index_alone(rows.clone()).await;
        let engine = store.engine(Config::default(), None);
        for typed in [
            "text:ERROR",
            "text:\"FAILED password\"",
            "-text:error -text:password",
            "text:pass*",
            "-text:pass* text:line",
            "fields.status:500",
        ] {
            let filter = filter(Table::Messages, typed);
            let found = scan(&engine, &format!("select 1 from messages where {}", filter.to_sql())).await.0;
            assert_eq!(found, filter.select(&rows, crate::service::rules()).unwrap().true_count(), "{typed}");
        }
    }
}

/// Returns how many blocks the index does not rule out for a query.
async fn blocks(engine: &Engine, sql: &str) -> usize {
    (ROWS - counter(engine, sql, "rows_pruned_search_index").await).div_ceil(embedded::BLOCK_ROWS)
}

/// Checks that searches for eight IDs each read one block, plus a few false positives.
async fn assert_ids_skip_blocks(store: &Arc<FakeStore>, first: usize) {
    let engine = store.engine(Config::default(), None);
    let mut left = 0;
    for row in (1..ROWS).step_by(700).chain([1]) {
        left += blocks(&engine, &select(&id(first + row))).await;
    }
    assert!((8..=11).contains(&left), "{left} blocks for the IDs from {first}");
}

#[tokio::test]
async fn ids_skip_blocks_in_payloads_fields_and_exceptions() {
    let store = stored_with_exceptions().await;
    for _ in 0..2 {
        for first in [0, ROWS, 2 * ROWS] {
            assert_ids_skip_blocks(&store, first).await;
        }
        compact(&store, 0, None).await;
    }
}

#[tokio::test]
async fn objects_without_an_index_are_searched_in_their_pages() {
    let engine = unindexed().await.engine(Config::default(), None);
    let count = async |condition: String| scan(&engine, &format!("select 1 from messages where {condition}")).await;
    let of_typed = async |typed: &str| count(filter(Table::Messages, typed).to_sql()).await;
    let (rows, exact) = count("contains(payload, 'Failed')".to_owned()).await;
    for typed in ["text:FAILED", "text:fail*"] {
        let (found, scanned) = of_typed(typed).await;
        // The search reads only the key dictionary of `fields`, and decodes no row.
        assert_eq!((found, scanned.row_groups_pruned), (rows, exact.row_groups_pruned), "{typed}");
        assert!(scanned.bytes < exact.bytes + 1_000, "{typed}: {scanned:?} against {exact:?}");
    }
    let (found, scanned) = of_typed(&id(ROWS + 3_001)).await;
    assert_eq!((found, scanned.row_groups_pruned), (1, exact.row_groups_pruned));
}

#[test]
fn characters_without_case_match_no_others() {
    let (with_case, others): (String, String) = ('\u{80}'..'\u{1ffff}').partition(|letter| has_case(*letter));
    let any_case = regex::Regex::new(&format!("(?i)[a-z{with_case}]")).unwrap();
    assert_eq!(any_case.find(&others), None);
}

#[tokio::test]
async fn spans_are_found_by_their_exceptions_and_ids() {
    let store = FakeStore::new(Arc::default());
    let start = HOUR.start().unsigned_abs() * 1_000;
    let event = |key: &str| Event { attributes: vec![Attribute::text(key, "TimeoutError")], ..Event::default() };
    let spans = batch(&[
        Span { events: vec![event("note"), event("exception.type")], ..span(1, 0, start, start) },
        Span {
            events: vec![event("note")],
            attributes: vec![Attribute::text("id", "req-12345")],
            ..span(2, 0, start, start)
        },
    ]);
    store_segment(&store, "b", 0, vec![(Table::Spans, spans.clone())]).await;
    let engine = store.engine(Config::default(), None);
    for (typed, span) in
        [("timeout", 1), ("-timeout", 2), ("req-12345", 2), ("REQ", 2), ("id:req*", 2), ("0000000000000002", 2)]
    {
        let filter = filter(Table::Spans, typed);
        let found = ask(&engine, &format!("select span_id from spans where {}", filter.to_sql())).await;
        check(found, json!([{"span_id": format!("{span:016x}")}]));
        assert_eq!(
            Vec::from_iter(filter.select(&spans, crate::service::rules()).unwrap().values().set_indices()),
            [span - 1],
            "{typed}"
        );
    }
}
