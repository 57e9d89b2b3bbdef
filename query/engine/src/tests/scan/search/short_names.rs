//! Tests that short names and IDs inside values find the rows of a plain model, in every reader and every state of the
//! rows, and that the index serves them.
use super::skipping::{counter, scan, with_index_alone};
use super::stored_tallies::add_small_objects;
use super::*;
use crate::filter::{Filter, typed};

#[rustfmt::skip]
const KEYS: [&str; 14] = [
    "route", "http.route", "reroute", "route.name", "status", "http.response.status_code", "res.statusCode",
    "upstream_status", "n", "db.n", "took_ms", "db.took.seconds", "took", "label.route",
];
const VALUES: [&str; 10] = ["/pay", "/cart", "200", "503", "5xx", "7", "-0", "1.5", "2000", ""];

type Fields = Vec<(String, String)>;

/// Returns an ID that only this row has, in one of four forms.
fn id_of(row: usize) -> String {
    let long = format!("{}{}", id(3 * ROWS + row), id(4 * ROWS + row));
    match row % 4 {
        0 => long[..16].to_owned(),
        1 => long,
        2 => [&long[..8], &long[8..12], &long[12..16], &long[16..20], &long[20..]].join("-"),
        _ => format!("ch_{}", long[..20].to_uppercase()),
    }
}

/// Generates the fields of all rows. Each stretch of rows has its own few keys, as services do.
fn generated(random: &mut Queries) -> Vec<Fields> {
    let of_row = |row: usize| {
        let key = |random: &mut Queries| KEYS[(row / 900 * 3 + random.below(5)) % KEYS.len()].to_owned();
        let mut fields = Vec::from_iter((0..random.below(4)).map(|_| (key(random), random.pick(&VALUES))));
        let around = random.pick(&["#", "#", "/orders/#/refund", "order_#", "a%2F#&b=1", "00-#-01"]);
        fields.push((random.pick(&["ref", "url.path", "pod"]), around.replace('#', &id_of(row))));
        // These are too many numbers for a column of texts.
        fields.push(("job.n".to_owned(), (row as f64 / -4.0).to_string()));
        fields
    };
    (0..ROWS).map(of_row).collect()
}

fn batch(all: &[Fields], places: impl Iterator<Item = usize>) -> RecordBatch {
    batch_of(places.map(|row| Message { fields: all[row].clone(), payload: "served".into(), ..message(row) }))
}

/// A typed search, and the rows that it finds by the manual.
struct Case {
    typed: String,
    expected: Vec<bool>,
}

fn a_term(random: &mut Queries, all: &[Fields]) -> Case {
    let case = |typed: String, passes: &dyn Fn(&str, &str) -> bool| {
        let has_one = |fields: &Fields| fields.iter().any(|(key, value)| passes(key, value));
        Case { typed, expected: all.iter().map(has_one).collect() }
    };
    let last = |key: &str| key.rsplit('.').next().unwrap().to_owned();
    let is_status = |key: &str| ["status", "status_code", "statusCode"].contains(&last(key).as_str());
    let number = |value: &str| value.parse::<f64>().unwrap_or(f64::NAN);
    let wanted = random.pick(&VALUES[..9]);
    let bound = [-1_000.0, -0.25, 0.0, 1.5, 7.0, 5_000.0][random.below(6)];
    match random.below(9) {
        0 => case(format!("route:{wanted}"), &|key, value| last(key) == "route" && value == wanted),
        1 => case("http.route:/*".into(), &|key, value| key == "http.route" && value.starts_with('/')),
        2 => case("status:5xx".into(), &|key, value| is_status(key) && ["503", "5xx"].contains(&value)),
        3 => case(format!("n>={bound}"), &|key, value| last(key) == "n" && number(value) >= bound),
        4 => case(format!("n<{bound}"), &|key, value| last(key) == "n" && number(value) < bound),
        5 => case("took>1.5s".into(), &|key, value| match key {
            "took_ms" => number(value) > 1_500.0,
            _ => key == "db.took.seconds" && number(value) > 1.5,
        }),
        6 => case("status: 200".into(), &|key, value| is_status(key) && value == "200"),
        _ => {
            let whole = id_of(random.below(ROWS));
            let start = random.below(2) * random.below(whole.len() - 15);
            let part = &whole[start..[whole.len(), start + 16][usize::from(start > 0)]];
            let lower = part.to_lowercase();
            let typed = [part.to_uppercase(), lower.clone()][random.below(2)].clone();
            case(format!("(anywhere={typed} or any_field={part})"), &|key, value| {
                value == part || (key != "pod" && value.to_lowercase().contains(&lower))
            })
        }
    }
}

fn a_search(random: &mut Queries, all: &[Fields]) -> Case {
    let one = a_term(random, all);
    let two = a_term(random, all);
    let (typed, join): (String, fn(bool, bool) -> bool) = match random.below(6) {
        0 => (format!("-{}", one.typed), |one, _| !one),
        1 => (format!("{} or {}", one.typed, two.typed), |one, two| one | two),
        2 => (format!("{} not {}", one.typed, two.typed), |one, two| one & !two),
        _ => return one,
    };
    Case { typed, expected: one.expected.into_iter().zip(two.expected).map(|(one, two)| join(one, two)).collect() }
}

fn filter(typed: &str) -> Filter {
    Filter::parse(Table::Messages, &typed::write_out(Table::Messages, typed)).unwrap()
}

/// Runs each search as a condition, and as a column that a chart counts by.
async fn compare(engine: &Engine, cases: &[Case], stage: &str) {
    for Case { typed, expected } in cases {
        let condition = filter(typed).to_sql();
        let pids = Vec::from_iter((0..ROWS).filter(|row| expected[*row]));
        let found = ask(engine, &format!("select pid from messages where {condition} order by pid")).await.unwrap();
        assert!(found == Value::from_iter(pids.iter().map(|pid| json!({ "pid": pid }))), "{stage}: {typed}");

        let sql =
            format!("select count(*) filter (where is_part) as n from (select {condition} as is_part from messages)");
        assert_eq!(ask(engine, &sql).await, Ok(json!([{ "n": pids.len() }])), "{stage}: {typed}");
    }
}

/// Reads each row's value of some short names in a projection, a group's key, a window and a join.
async fn compare_values(engine: &Engine, all: &[Fields], stage: &str) {
    for name in ["route", "n", "absent"] {
        let value = |row: usize| {
            let named = all[row].iter().filter(|(key, _)| key.rsplit('.').next() == Some(name));
            named.min_by_key(|(key, _)| (key.len(), key)).map(|(_, value)| value)
        };
        let expected = Value::from_iter((0..ROWS).step_by(3).map(|row| json!({ "pid": row, "v": value(row) })));

        let read = format!("field_value(fields, '{name}')");
        for sql in [
            format!("select pid, {read} as v from messages where pid % 3 = 0"),
            format!("select max(pid) as pid, {read} as v from messages where pid % 3 = 0 group by pid, 2"),
            format!("select pid, min({read}) over (partition by pid) as v from messages where pid % 3 = 0"),
            format!("select pid, {read} as v from messages join (select 3 * pid as pid from messages) t using (pid)"),
        ] {
            let found = ask(engine, &format!("{sql} order by 1")).await.unwrap();
            assert!(found == expected, "{stage}: {sql}");
        }
    }
}

#[tokio::test]
async fn random_searches_and_values_equal_those_of_a_plain_model() {
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[11; 32]));
    let all = generated(&mut random);
    let cases = Vec::from_iter((0..random_cases(16, 300)).map(|_| a_search(&mut random, &all)));
    let rows = batch(&all, 0..ROWS);
    for Case { typed, expected } in &cases {
        let filter = Filter::parse(Table::Messages, &filter(typed).to_string()).unwrap();
        assert!(filter.select(&rows, crate::service::rules()).unwrap() == expected.clone().into(), "live: {typed}");
    }

    let check = async |engine: Engine, stage: &str| {
        compare(&engine, &cases, stage).await;
        compare_values(&engine, &all, stage).await;
    };
    let store = FakeStore::new(Arc::default());
    check(store.engine(Config::default(), Some(FakeHot::new(1, vec![rows.clone()]))), "hot").await;
    put(&*store.inner, &key(Table::Messages, HOUR, "b", 1), &rows).await;
    check(store.engine(Config::default(), None), "without an index").await;

    let store = FakeStore::new(Arc::default());
    for (segment, places) in (0..).zip([0..ROWS / 2, ROWS / 2..ROWS]) {
        store_segment(&store, "b", segment, vec![(Table::Messages, batch(&all, places))]).await;
    }
    check(store.engine(Config::default(), None), "stored").await;
    compact(&store, 0, None).await;
    check(store.engine(Config::default(), None), "merged").await;
}

#[tokio::test]
async fn the_index_finds_the_block_of_an_id_or_a_value() {
    let all = generated(&mut Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[12; 32])));
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch(&all, 0..ROWS))]).await;
    let engine = store.engine(Config::default(), None);

    let rows = Vec::from_iter((0..ROWS).step_by(97).filter(|row| all[*row].iter().all(|(key, _)| key != "pod")));
    let mut blocks = 0;
    for &row in &rows {
        for typed in [id_of(row), format!("n:{}", row as f64 / -4.0 - 0.25)] {
            let sql = format!("select pid from messages where {}", filter(&typed).to_sql());
            assert_eq!(scan(&engine, &sql).await.0, 1, "{typed}");
            blocks += (ROWS - counter(&engine, &sql, "rows_pruned_search_index").await).div_ceil(embedded::BLOCK_ROWS);
        }
    }
    // Of the three blocks, a search reads one, and now and then another in vain.
    assert!(blocks < 3 * rows.len(), "{blocks} blocks for {} searches", 2 * rows.len());
}

#[tokio::test]
async fn a_short_name_is_answered_without_reading_a_page() {
    let with_namespace = |row: usize| {
        let mut message = message(row);
        message.fields.iter_mut().filter(|(key, _)| key == "ms").for_each(|(key, _)| *key = "db.ms".into());
        message.fields.retain(|(key, _)| key != "status#2");
        message.fields.push(("namespace".into(), ["shop", "mail"][row % 2].into()));
        // A tally counts by minute, and by few fields if that makes many groups.
        Message { timestamp: HOUR.start() + row as i64, ..message }
    };
    let rows = batch_of((0..ROWS).map(with_namespace));
    let store = with_index_alone(rows.clone()).await;
    let engine = store.engine(Config::default(), None);
    for typed in ["status:5xx", "-status:200", "ms:7", "ms>=100 took<0", "absent:*"] {
        let filter = filter(typed);
        let found = scan(&engine, &format!("select 1 from messages where {}", filter.to_sql())).await.0;
        assert_eq!(found, filter.select(&rows, crate::service::rules()).unwrap().true_count(), "{typed}");
    }

    let sql = "select field_value(fields, 'namespace') as space, count(distinct field_value(fields, 'ms')) as n \
               from messages group by 1 order by 1";
    assert_eq!(ask(&engine, sql).await, Ok(json!([{"space": "mail", "n": 160}, {"space": "shop", "n": 160}])));

    // Tallies are used only for many objects. The added ones have no row of this namespace.
    add_small_objects(&store, Table::Messages, &rows.slice(1, 1)).await;
    let engine = store.engine(Config::default(), None);
    let sql =
        format!("select type, count(*) as n from messages where {} group by 1", filter("namespace:shop").to_sql());
    assert_eq!(ask(&engine, &sql).await.unwrap()[0]["n"], ROWS / 2);
}
