//! Tests that values computed once per distinct token list or field value equal the results of a plain scan.
use super::skipping::counter;
use super::*;

/// Returns a message whose token list may be empty, or have empty or repeated tokens. The field `status` is a number in
/// every message that has a token.
fn with_tokens(row: usize) -> Message {
    let mut message = message(row);
    message.tokens = (0..row % 4).map(|at| ["open", "save", ""][(row >> (2 + at)) % 3].to_owned()).collect();
    if !matches!(row % 13 % 4, 0 | 1) {
        message.tokens.clear();
    }
    message
}

const BY_TOKEN: &str = "select t, time_bucket(interval '10 minutes', timestamp) as b, count(*) as n \
    from (select timestamp, unnest(array_distinct(tokens)) as t from messages) group by 1, 2 order by 1, 2";

const QUERIES: [&str; 9] = [
    BY_TOKEN,
    "select case t when 'open' then logger else t end as k, count(*) as n, max(timestamp) as m \
     from (select timestamp, logger, unnest(tokens) as t from messages) group by 1 order by 1",
    "select t, count(*) as n from (select unnest(tokens) as t from messages) where t != 'save' group by 1 order by 1",
    "select cast(s as int) as k, count(*) as n \
     from (select fields['status'] as s, unnest(tokens) as t from messages) group by 1, t order by 1, 2",
    "select array_to_string(tokens, ',') as k, cardinality(tokens) as c, count(*) as n from messages \
     where not array_has(tokens, 'save') or severity = 3 group by 1, 2 order by 1, 2",
    "select pid, tokens from messages where tokens[2] = '' and logger = 'sync' order by pid",
    "select pid + cardinality(tokens) as p, array_has(tokens, 'save') as s, try_cast(fields['ms'] as double) as m \
     from messages where array_has(tokens, 'open') and pid % 2 = 1 order by pid",
    "select fields['absent'] is null as a, fields['status'] is null as b, length(fields['trace']) as c, \
     case fields['status'] when '200' then 1 when '' then 2 else 3 end as d from messages order by pid",
    "select case when cardinality(tokens) > 0 then cast(fields['status'] as int) end as s from messages order by pid",
];

#[tokio::test]
async fn dictionaries_give_the_results_of_a_plain_scan() {
    let store = FakeStore::new(Arc::default());
    let rows = batch_of((0..ROWS).map(with_tokens));
    // Store nine objects, because a smaller scan does not combine equal rows into counted groups.
    for segment in 0..9 {
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, rows.slice(500 * segment, 500))]).await;
    }
    let queries = QUERIES.map(str::to_owned);
    assert!(counter(&store.engine(Config::default(), None), BY_TOKEN, "tallied_groups").await > 0);
    compare(&store, rows.clone(), &queries, "originals").await;
    compact(&store, 0, None).await;
    compare(&store, rows.clone(), &queries, "merged").await;

    let store = FakeStore::new(Arc::default());
    let layout = WriterProperties::builder().set_max_row_group_row_count(Some(701));
    put_as(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows, layout.build()).await;
    compare(&store, rows, &queries, "with several dictionaries").await;
}
