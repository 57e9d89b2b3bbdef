//! Scans of series return the rows that SQL does, wherever those are kept.
use super::daily::{daily_keys, filled};
use super::fake_store::FakeStore;
use super::merged::compact;
use super::rollups::window;
use super::*;
use crate::{Permissions, SeriesScan, TextCondition, Values};
use arrow::util::display::array_value_to_string;
use metlog_model::time::{HOUR as HOUR_MICROS, SECOND, rfc3339};
use metlog_model::window::{Metric, MetricData};
use rand::SeedableRng;
use rand::rngs::StdRng;

const COLUMNS: [&str; 6] = ["timestamp", "name", "hostname", "tags", "value", "sketch"];

fn texts(batches: &[RecordBatch]) -> Vec<[String; 6]> {
    let cell =
        |batch: &RecordBatch, name, row| array_value_to_string(batch.column_by_name(name).unwrap(), row).unwrap();
    let of =
        |batch: &RecordBatch| Vec::from_iter((0..batch.num_rows()).map(|row| COLUMNS.map(|it| cell(batch, it, row))));
    let mut rows: Vec<_> = batches.iter().flat_map(of).collect();
    rows.sort();
    rows
}

/// Each condition in SQL too.
fn conditions() -> Vec<(Vec<TextCondition>, &'static str)> {
    let exactly = |column, texts: &[&str]| {
        TextCondition::new(column, texts.iter().map(|text| Values::Exactly((*text).to_owned())).collect())
    };
    let prefix = |text: &str| TextCondition::new("name", vec![Values::StartingWith(text.to_owned())]);
    vec![
        (vec![], "true"),
        (
            vec![exactly("name", &["disk", "n000", "n049", "n050", "n299"])],
            "name in ('disk', 'n000', 'n049', 'n050', 'n299')",
        ),
        (vec![prefix("n1")], "name like 'n1%'"),
        (vec![prefix("cart"), exactly("hostname", &["a", "c"])], "name like 'cart%' and hostname in ('a', 'c')"),
        (vec![prefix("").matching("(time|7)$".to_owned())], "name ~ '(time|7)$'"),
    ]
}

/// Asserts that they agree, and returns how many rows each scan found.
async fn compare(engine: &Engine, reader: &Permissions) -> Vec<usize> {
    let mut counts = Vec::new();
    for times in
        [(0, HOUR.start() + 9 * HOUR_MICROS), (HOUR.start() - 26 * HOUR_MICROS + SECOND, HOUR.start() + SECOND)]
    {
        for (conditions, sql) in conditions() {
            let first = rfc3339(times.0);
            let last = rfc3339(times.1);
            // Sorting holds back all rows, so the query can start again if a cached listing names a replaced object.
            let sql = format!(
                "select * from metrics where {sql} and timestamp between '{first}' and '{last}' order by value"
            );
            let table = Table::Metrics;
            let columns = COLUMNS.to_vec();
            let dictionary = Some("hostname");
            let scans = [SeriesScan { table, columns, dictionary, times, conditions, needs_all_rows: true }];
            let add = |all: &mut Vec<_>, _, rows: &RecordBatch| {
                all.push(rows.clone());
                Ok(())
            };
            let deadline = std::time::Instant::now() + PATIENCE;
            let found = texts(&engine.gather_series(&scans, reader, deadline, Vec::new, add).await.unwrap());
            let expected = engine.query_within(&sql, reader, PATIENCE, true).await.unwrap().collect().await.unwrap();
            assert_eq!(found, texts(&expected), "{sql}");
            counts.push(found.len());
        }
    }
    counts
}

/// Two days, and an object of many row groups and pages.
async fn stored() -> Arc<FakeStore> {
    let store = filled(2, &[Table::Metrics]).await;
    let mut many = window(HOUR.start(), "d", &mut StdRng::seed_from_u64(1));
    let gauge = |nth: u32| Metric {
        name: format!("n{nth:03}").into(),
        tags: Default::default(),
        fresh: true,
        data: MetricData::Gauge { value: nth.into() },
    };
    many.rows = (0..300).map(gauge).collect();
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(120));
    let layout = layout.set_data_page_row_count_limit(25).set_write_batch_size(25).build();
    put_as(&*store.inner, &key(Table::Metrics, HOUR, "d", 1), &metrics_rows([&many]).unwrap(), layout).await;
    store
}

#[tokio::test]
async fn scans_agree_with_sql_on_hot_stored_merged_and_daily_rows() {
    let store = stored().await;
    let hot = FakeHot::new(1, Vec::new());
    let unstored = window(HOUR.start() + SECOND, "a", &mut StdRng::seed_from_u64(2));
    *hot.metrics.lock().unwrap() = vec![metrics_rows([&unstored]).unwrap()];
    let engine = store.engine(Config::default(), Some(hot));
    let everyone = Permissions::everything();
    let reader = Permissions::reader("ann", Some(vec!["disk".into()]));
    let all = compare(&engine, &everyone).await;
    let few = compare(&engine, &reader).await;
    assert_eq!((all[0], all[2], few[0]), (28 * 6 * 5 + 300 + 5, 100, 28 * 6 + 1));
    for replace_after in [None, Some(Duration::ZERO)] {
        compact(&store, 8, replace_after).await;
        assert_eq!((compare(&engine, &everyone).await, compare(&engine, &reader).await), (all.clone(), few.clone()));
    }
}

#[tokio::test]
async fn scan_starts_again_without_an_unreadable_daily_object() {
    let store = stored().await;
    let everyone = Permissions::everything();
    let expected = compare(&store.engine(Config::default(), None), &everyone).await;
    compact(&store, 8, None).await;
    let keys = daily_keys(&store).await;
    assert!(!keys.is_empty());
    for key in keys {
        let path = Path::from(key.as_str());
        let size = store.inner.head(&path).await.unwrap().size as usize;
        store.inner.put(&path, vec![0_u8; size].into()).await.unwrap();
    }
    assert_eq!(compare(&store.engine(Config::default(), None), &everyone).await, expected);
}
