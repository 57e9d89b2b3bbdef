//! Tests the search for a word in fields against a plain model, in pages, in decoded rows and from the cache.
use super::skipping::scan;
use super::*;
use crate::ObjectCache;
use crate::filter::{Filter, quoted, typed};
use metlog_runtime::budget::Budget;

const AGENTS: [&str; 5] = ["Mozilla/5.0 (iPhone)", "Googlebot/2.1", "curl\\8", "ÜBER-Bot 100%", ""];

/// Returns a test row with a few more fields. Two are labels, whose values also occur in the others.
fn with_labels(row: usize) -> Message {
    let mut message = message(row);
    if !row.is_multiple_of(41) {
        message.fields.insert(0, ("resource.env".into(), "production".into()));
        message.fields.push(("agent".into(), AGENTS[row / 3 % 5].into()));
        message.fields.push(("pod".into(), format!("googlebot-{}", row % 7)));
        message
            .fields
            .push(("path".into(), format!("/{}/{row}", if row.is_multiple_of(97) { "Products" } else { "cart" })));
    }
    message
}

fn searched_texts(row: usize) -> Vec<String> {
    let Message { payload, fields, .. } = with_labels(row);
    let values = fields.into_iter().filter(|(key, _)| key != "resource.env" && key != "pod").map(|(_, value)| value);
    values.chain([payload]).collect()
}

fn sql(typed: &str) -> String {
    let filter = Filter::parse(Table::Messages, &typed::write_out(Table::Messages, typed)).unwrap();
    format!("select pid from messages where ({})", filter.to_sql())
}

fn cached_engine(store: &Arc<FakeStore>, cache: &Arc<ObjectCache>) -> Engine {
    store.engine(Config::default(), None).with_cache(Arc::clone(cache) as _)
}

fn cache() -> Arc<ObjectCache> {
    Arc::new(ObjectCache::in_memory(64 << 20, Budget::default()))
}

/// Each word is asked with several other conditions, so that the cache knows some of a query's rows and not others.
#[tokio::test]
async fn random_words_find_the_rows_that_have_them() {
    let all = batch_of((0..ROWS).map(with_labels));
    let indexed = FakeStore::new(Arc::default());
    store_segment(&indexed, "b", 0, vec![(Table::Messages, all.clone())]).await;
    let paged = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder()
        .set_max_row_group_row_count(Some(2_100))
        .set_dictionary_page_size_limit(2_000)
        .set_write_batch_size(100)
        .set_data_page_row_count_limit(200);
    put_as(&*paged.inner, &key(Table::Messages, HOUR, "b", 1), &all, layout.build()).await;
    let hot = engine(&Arc::default(), Some(FakeHot::new(0, vec![all])));
    let engines = [cached_engine(&indexed, &cache()), cached_engine(&paged, &cache()), hot];
    let texts = Vec::from_iter((0..ROWS).map(|row| searched_texts(row).join("\0").to_lowercase()));
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[11; 32]));
    let mut words = ["product", "GOOGLEBOT", "über-bot 100%", "l\\8"].map(String::from).to_vec();
    while words.len() < random_cases(8, 60) {
        let values = searched_texts(random.below(ROWS));
        let value = &values[random.below(values.len())];
        let word = String::from_iter(value.chars().skip(random.below(6)).take(1 + random.below(6)));
        // The model's lower case differs from a search's for these letters.
        if !word.is_empty() && !word.to_lowercase().contains(['s', 'ſ']) {
            words.push(word.to_ascii_uppercase());
        }
    }
    type IsKept = fn(usize) -> bool;
    let others: [(&str, IsKept); 3] = [
        ("logger = 'sync'", |row| row % 3 == 1),
        ("timestamp >= '2026-03-04T05:20:00Z'", |row| row >= 2_400),
        ("true", |_| true),
    ];
    for word in words {
        for (other, is_kept) in others {
            let is_excluded = random.below(3) == 0;
            let typed = format!("{}anywhere={}", if is_excluded { "-" } else { "" }, quoted(&word));
            let query = format!("{} and {other} order by pid", sql(&typed));
            let lower = word.to_lowercase();
            let rows = (0..ROWS).filter(|row| is_kept(*row) && texts[*row].contains(&lower) != is_excluded);
            let expected = Value::from_iter(rows.map(|pid| json!({ "pid": pid })));
            for (at, engine) in engines.iter().enumerate() {
                assert!(ask(engine, &query).await.unwrap() == expected, "engine {at}: {query}");
            }
        }
    }
}

#[tokio::test]
async fn another_process_does_not_read_the_fields_again() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of((0..ROWS).map(with_labels)))]).await;
    let cache = cache();
    let query = sql("products").replace("select pid", "select 1");
    let (found, first) = scan(&cached_engine(&store, &cache), &query).await;
    let (again, second) = scan(&cached_engine(&store, &cache), &query).await;
    assert_eq!([found, again], [(0..ROWS).filter(|row| row % 97 == 0 && row % 41 != 0).count(); 2]);
    assert!(second.bytes < first.bytes / 10, "{second:?} after {first:?}");

    // The same path now has other rows.
    store_segment(&store, "b", 0, vec![(Table::Messages, rows(0..ROWS))]).await;
    assert_eq!(scan(&cached_engine(&store, &cache), &query).await.0, 0);
}
