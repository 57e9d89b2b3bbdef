//! Tests that series scans return the same rows as SQL, wherever the rows are kept.
use super::daily::{daily_keys, filled};
use super::fake_store::FakeStore;
use super::merged::{compact, store_segment};
use super::rollups::window;
use super::*;
use crate::{Detail, Permissions, SeriesScan, TextCondition, Values};
use arrow::array::{AsArray, Float64Array, TimestampMicrosecondArray};
use arrow::util::display::array_value_to_string;
use metlog_model::time::{HOUR as HOUR_MICROS, SECOND, rfc3339};
use metlog_model::window::{Metric, MetricData};
use rand::SeedableRng;
use rand::rngs::StdRng;
use std::collections::BTreeSet;

const COLUMNS: [&str; 6] = ["timestamp", "name", "hostname", "tags", "value", "sketch"];

fn texts(batches: &[RecordBatch], columns: &[&str]) -> Vec<Vec<String>> {
    let cells = |batch: &RecordBatch, row: usize| -> Vec<String> {
        columns.iter().map(|name| array_value_to_string(batch.column_by_name(name).unwrap(), row).unwrap()).collect()
    };
    let of = |batch: &RecordBatch| Vec::from_iter((0..batch.num_rows()).map(|row| cells(batch, row)));
    let mut rows: Vec<_> = batches.iter().flat_map(of).collect();
    rows.sort();
    rows
}

/// Returns sets of conditions, each with the equivalent SQL.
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

/// Runs `scan`, checks that `sql` gives the same rows, and returns the rows.
async fn checked_scan(engine: &Engine, reader: &Permissions, scan: SeriesScan, sql: &str) -> Vec<RecordBatch> {
    let add = |all: &mut Vec<RecordBatch>, _, rows: &RecordBatch| {
        all.push(rows.clone());
        Ok(())
    };
    let deadline = std::time::Instant::now() + HANG_TIMEOUT;
    let found = engine.gather_series(std::slice::from_ref(&scan), reader, deadline, Vec::new, add).await.unwrap();
    let expected = engine.query_within(sql, reader, HANG_TIMEOUT, true).await.unwrap().collect().await.unwrap();
    assert_eq!(texts(&found, &scan.columns), texts(&expected, &scan.columns), "{sql}");
    found
}

fn row_count(batches: &[RecordBatch]) -> usize {
    batches.iter().map(RecordBatch::num_rows).sum()
}

/// Checks that scans and SQL agree for all conditions and ranges, and returns how many rows each scan found.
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
            let scan =
                SeriesScan { table, columns, dictionary, times, conditions, tags: Vec::new(), detail: Detail::Rows };
            counts.push(row_count(&checked_scan(engine, reader, scan, &sql).await));
        }
    }
    counts
}

/// Returns a store with two days of metrics, and an object with many row groups and pages.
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
    *hot.metrics.lock() = vec![metrics_rows([&unstored]).unwrap()];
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

fn labels(instance: &str) -> String {
    format!(r#"{{"instance":"{instance}","job":"node"}}"#)
}

#[tokio::test]
async fn merged_samples_are_read_through_the_directory_of_their_series() {
    let store = FakeStore::new(Arc::default());
    for segment in 0..2_u32 {
        let seconds = (segment..3_000).step_by(2);
        let rows = Vec::from_iter(seconds.flat_map(|second| ["a", "b", "c", "d"].map(|instance| (second, instance))));
        let text = |of: fn(&str) -> String| -> ArrayRef {
            Arc::new(StringArray::from_iter_values(rows.iter().map(|row| of(row.1))))
        };
        let times = rows.iter().map(|row| HOUR.start() + i64::from(row.0) * SECOND);
        let columns: Vec<ArrayRef> = vec![
            Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC")),
            text(|_| "load".into()),
            text(|_| "node".into()),
            text(str::to_owned),
            text(labels),
            Arc::new(Float64Array::from_iter_values(rows.iter().map(|row| f64::from(row.0)))),
        ];
        let rows = RecordBatch::try_new(Table::Samples.schema(), columns).unwrap();
        store_segment(&store, "b", segment.into(), vec![(Table::Samples, rows)]).await;
    }
    let wanted = ["a", "d"];
    let scan = SeriesScan {
        table: Table::Samples,
        columns: vec!["timestamp", "labels", "value"],
        dictionary: Some("labels"),
        times: (HOUR.start(), HOUR.start() + 1_999 * SECOND),
        conditions: vec![TextCondition::new("instance", wanted.map(|it| Values::Exactly(it.into())).into())],
        tags: Vec::new(),
        detail: Detail::Rows,
    };
    let sql = "select * from samples where instance in ('a', 'd') and value < 2000 order by value";
    let everyone = Permissions::everything();
    let originals = checked_scan(&store.engine(Config::default(), None), &everyone, scan.clone(), sql).await;
    compact(&store, 0, None).await;
    let merged = checked_scan(&store.engine(Config::default(), None), &everyone, scan, sql).await;
    assert_eq!((row_count(&originals), row_count(&merged)), (4_000, 4_000));
    // This proves that the scan used the object's directory, which says at which rows each series begins and ends. The
    // wanted series are in two row groups, and only the directory gives a dictionary of exactly these series. Arrow's
    // reader would give the texts of one row group.
    for rows in &merged {
        let named = rows["labels"].as_any_dictionary().values().as_string::<i32>();
        assert_eq!(BTreeSet::from_iter(named.iter().flatten().map(str::to_owned)), BTreeSet::from(wanted.map(labels)));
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
