//! Tests that a cluster's logs, whose objects are sorted by logger, shape and stream, give the same results as a plain
//! scan.
use super::skipping::{counter, scan};
use super::*;

const ROWS: usize = 12_000;
/// Rows are this many µs apart on average, and some have the same time.
const STEP: i64 = 1_000;

/// Returns messages from randomly alternating pods. The pod's labels are the first or the last fields, and some rows
/// have conflicting labels or none.
pub(super) fn cluster(seed: u8) -> Vec<Message> {
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
    let of_row = |row: usize| {
        let pod = random.below(24);
        let labels = [("pod", pod), ("namespace", pod % 4), ("node", pod % 5), ("cluster", 0)];
        let labels =
            labels.into_iter().skip(usize::from(pod == 23)).map(|(key, n)| (key.to_owned(), format!("{key}-{n}")));
        let mut own = message(row).fields;
        own.extend((random.below(300) == 0).then(|| ("node#2".into(), "node-1".into())));
        own.extend((random.below(500) == 0).then(|| ("error".into(), format!("lost {}", id(row + 1)))));
        let fields = match random.below(200) {
            0 => own,
            _ if pod < 4 => labels.chain(own).collect(),
            _ => own.into_iter().chain(labels).collect(),
        };
        let payload = match random.below(400) {
            0 => format!("S{}Exception in bucket {row}", pod % 2 + 2),
            _ => payload(row),
        };
        let timestamp = HOUR.start() + (row + random.below(40)) as i64 / 3 * 3 * STEP;
        Message { timestamp, logger: ["app", "sync", "db"][pod % 3].into(), payload, fields, ..message(row) }
    };
    (0..ROWS).map(of_row).collect()
}

/// Returns a store with the messages in two unmerged objects of two row groups each.
pub(super) async fn store_of(messages: &[Message]) -> Arc<FakeStore> {
    let store = FakeStore::new(Arc::default());
    let config = metlog_sink::parquet::Config { row_group_rows: 4_000, ..Default::default() };
    let mut sink = metlog_sink::parquet::Parquet::new(config, warehouse(&store));
    for (segment, messages) in (0..).zip(messages.chunks(ROWS / 2)) {
        let mut rows = metlog_model::table::TableMap::default();
        rows[Table::Messages] = messages.chunks(2_500).map(|some| batch_of(some.iter().cloned())).collect();
        let batch = metlog_sink::Batch { listener: "b".into(), segment, rows, windows: Vec::new() };
        metlog_sink::Sink::write(&mut sink, &batch).await.unwrap();
    }
    store
}

pub(super) fn time_of(row: usize) -> String {
    let time = chrono::DateTime::from_timestamp_micros(HOUR.start() + row as i64 * STEP).unwrap();
    format!("timestamp '{}'", time.to_rfc3339())
}

fn searches(seed: u8, count: usize) -> Vec<String> {
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[seed; 32]));
    let search = |nth: usize| {
        let first = random.below(ROWS / 3) * 3;
        let times = match random.below(5) {
            0 => format!("timestamp {} {}", random.pick(&[">", ">=", "<", "<=", "=", "!="]), time_of(first)),
            1 => format!("timestamp between {} and {}", time_of(first), time_of(first + random.below(5_000))),
            2 => format!("(timestamp < {} or timestamp > {})", time_of(first / 2), time_of(first)),
            3 => format!("timestamp >= {}", time_of(0)),
            _ => "true".to_owned(),
        };
        let condition = match nth % 8 {
            0 => format!("fields['pod'] = 'pod-{}'", random.below(25)),
            1 => format!("fields['namespace'] = 'namespace-{}' and {}", random.below(4), random.term()),
            2 => {
                random.pick(&["fields['pod'] is null", "fields['node'] > 'node-2'", "fields['cluster'] = 'cluster-0'"])
            }
            3 => {
                format!("payload {} '%PASSWORD for user {}%'", random.pick(&["ilike", "not ilike"]), random.below(300))
            }
            4 => random.pick(&["array_has(map_values(fields), 'node-1')", "exception_text(fields) like 'lost%'"]),
            5 => "true".to_owned(),
            _ => random.condition(),
        };
        let form = random.pick(&[
            "select count(*) as n from messages where ?",
            "select fields['pod'] as p, fields['status'] as s, count(*) as n from messages where ? group by 1, 2 \
             order by concat_ws('/', p, coalesce(s, 'none'))",
            "select log_pattern(payload) as p, count(*) as n from messages where ? group by 1 order by 1",
            "select pid, payload, fields from messages where ? order by timestamp desc, pid desc limit 100",
            "select pid, fields['node'] as n from messages where ? order by timestamp desc, pid limit 700",
            "select timestamp from messages where ? order by timestamp desc limit 300",
            "select pid from messages where ? order by timestamp, pid limit 50",
            "select pid, fields from messages where ? order by cast(fields['ms'] as int) desc, fields['trace'], pid limit 40",
            "select pid, r, n from (select pid, row_number() over (partition by fields['pod'] order by pid) as r, \
             count(fields['ms']) over (partition by fields['node']) as n from messages where ?) where r < 3 order by pid",
        ]);
        form.replace('?', &format!("{times} and ({condition})"))
    };
    (0..count).map(search).collect()
}

#[tokio::test]
async fn originals_and_merged_objects_give_the_results_of_a_plain_scan() {
    let messages = cluster(1);
    let store = store_of(&messages).await;
    let rows = batch_of(messages.into_iter());
    let by_pod = "select count(*) from messages where fields['pod'] = 'pod-3'";
    assert_eq!(counter(&store.engine(Config::default(), None), by_pod, "search_indexes").await, 4);
    compare(&store, rows.clone(), &searches(2, 2 * random_count()), "originals").await;
    compact(&store, 0, None).await;
    assert!(counter(&store.engine(Config::default(), None), by_pod, "search_indexes").await > 0);
    compare(&store, rows, &searches(3, random_count()), "merged").await;
}

#[tokio::test]
async fn rows_are_chosen_by_time_before_other_pages_are_read() {
    let engine = store_of(&cluster(1)).await.engine(Config::default(), None);
    let between = |first, last| format!("timestamp >= {} and timestamp < {}", time_of(first), time_of(last));
    let bytes = async |sql: String| scan(&engine, &sql).await.1.bytes;
    let of_all = bytes(format!("select payload from messages where {}", between(0, 2 * ROWS))).await;
    // All times are multiples of three steps, so this range is within a row group's bounds but contains no row.
    let of_none = bytes(format!("select payload from messages where {}", between(1_501, 1_502))).await;
    assert!(of_none * 10 < of_all, "{of_none} bytes against {of_all}");
    let in_one_group = format!("select 1 from messages where {} and fields['pod'] = 'pod-3'", between(1_000, 2_000));
    assert_eq!(counter(&engine, &in_one_group, "search_indexes").await, 1);
}

#[tokio::test]
async fn a_phrase_with_numbers_reads_only_the_pages_of_its_shapes() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of(cluster(1).into_iter()))]).await;
    let engine = store.engine(Config::default(), None);
    let of =
        async |text: &str| scan(&engine, &format!("select 1 from messages where contains(payload, '{text}')")).await;
    let of_all = of("1 1").await.1.bytes;
    let (rows, scanned) = of("in the bucket 17").await;
    assert!(rows == 0 && scanned.bytes * 10 < of_all, "{scanned:?} against {of_all}");
}

#[tokio::test]
async fn the_newest_rows_are_decoded_without_the_others_of_their_row_group() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of(cluster(1).into_iter()))]).await;
    let engine = store.engine(Config::default(), None);
    for condition in ["true".to_owned(), format!("timestamp < {}", time_of(9_000))] {
        let sql = format!("select * from messages where {condition} order by timestamp desc, received_at limit 100");
        let (rows, scanned) = scan(&engine, &sql).await;
        assert!(rows == 100 && (100..1_000).contains(&scanned.rows), "{condition}: {scanned:?}");
    }
}
