//! Tests that a query gives the same result or error at each stage of the rows' life: still in this listener, in a
//! peer, stored, merged, or in a daily object.
use super::fake_store::FakeStore;
use super::merged::{compact, keys, store_segment};
use super::*;
use crate::peers::{Coverage, PeerRows, PeerSnapshot, Peers, Piece, Selection, Selector};
use crate::{Condition, ErrorKind, Permissions};
use arrow_flight::utils::batches_to_flight_data;
use futures::stream::{self, BoxStream, StreamExt};
use metlog_model::fleet::FleetStatus;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;

/// A test message. Only the logger `web` always has a number in `v`. `unit` is missing unless `v` is a number.
struct Row {
    pid: usize,
    logger: &'static str,
    v: Option<i64>,
    parts: i64,
    /// The message's time, in hours after [`HOUR`].
    hours: i64,
}

/// The rows in one batch. Three batches together are enough to get a search index.
const BATCH_ROWS: usize = 1_400;

/// Returns the test rows. `web` logs a tenth of the first batch, half of the second, and nine tenths of the third.
fn rows() -> Vec<Row> {
    let row = |pid: usize| {
        let logger = if pid % 10 < [1, 5, 9][pid / BATCH_ROWS] { "web" } else { "db" };
        Row {
            pid,
            logger,
            v: (logger == "web" || pid.is_multiple_of(7)).then_some(pid as i64 % 30),
            parts: pid as i64 % 3,
            hours: 0,
        }
    };
    (0..3 * BATCH_ROWS).map(row).collect()
}

fn batch(rows: &[Row]) -> RecordBatch {
    let mut batch = MessageRows::default();
    for row in rows {
        let v = row.v.map_or("n/a".to_owned(), |v| v.to_string());
        let mut fields = vec![("parts".into(), row.parts.to_string()), ("v".into(), v.clone())];
        fields.extend(row.v.map(|_| ("unit".into(), "ms".to_owned())));
        let timestamp = Hour(HOUR.0 + row.hours).start() + row.pid as i64 * 500_000;
        let pid = row.pid as _;
        batch.push_message(
            &Message { timestamp, pid, logger: row.logger.into(), payload: v, fields, ..Message::default() },
            1,
        );
    }
    batch.finish().unwrap()
}

/// A fake peer, which selects rows as a real listener does.
#[derive(Clone)]
struct Peer(Vec<RecordBatch>);

impl Peers for Peer {
    fn snapshot(&self, _: i64, _: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        let coverage = Coverage { tables: ["messages".to_owned()].into(), ..Coverage::default() };
        futures::future::ok(PeerSnapshot { coverage, rows: Arc::new(self.clone()) }).boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        futures::future::ok(FleetStatus::new(Vec::new(), None)).boxed()
    }
}

impl PeerRows for Peer {
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>> {
        let selector = Selector::new(selection, Permissions::everything());
        let batches: Vec<_> = self.0.iter().map(|batch| selector.apply(batch).unwrap()).collect();
        let messages = batches_to_flight_data(&batches[0].schema(), batches).unwrap();
        let piece = |data| Ok(Piece { listener: "c".into(), data: Some(data), failure: String::new() });
        stream::iter(messages).map(piece).boxed()
    }
}

async fn stages() -> Vec<(&'static str, Engine)> {
    let batches: Vec<RecordBatch> = rows().chunks(BATCH_ROWS).map(batch).collect();
    let stored = async |batches: &[RecordBatch]| {
        let store = FakeStore::new(Arc::default());
        for (segment, batch) in batches.iter().enumerate() {
            store_segment(&store, "b", segment as u64, vec![(Table::Messages, batch.clone())]).await;
        }
        store
    };
    let merged = stored(&batches).await;
    compact(&merged, 0, None).await;
    assert!(!keys(&merged, "merged/messages").await.is_empty());
    // Spread the rows over seven hours with two objects each. The first hour has enough rows for an index.
    let spread = rows().into_iter().map(|row| Row { hours: (row.pid as i64 / 300 - 7).max(0), ..row });
    let (even, odd): (Vec<Row>, Vec<Row>) = spread.partition(|row| row.pid.is_multiple_of(2));
    let daily = stored(&[batch(&even), batch(&odd)]).await;
    compact(&daily, 0, None).await;
    assert_eq!(keys(&daily, "merged").await.iter().filter(|key| key.contains(".daily-")).count(), 1);
    let hot = |rows: &[_]| Some(FakeHot::new(0, rows.to_vec()));
    let peer = |rows: &[_]| Some(Arc::new(Peer(rows.to_vec())) as _);
    let mut stages = vec![
        ("hot", engine(&Arc::default(), hot(&batches))),
        ("on a peer", engine(&Arc::default(), None).with_peers(peer(&batches))),
        ("stored", engine(&stored(&batches).await.inner, None)),
        ("merged", engine(&merged.inner, None)),
        ("in a daily object", engine(&daily.inner, None)),
        ("everywhere", engine(&stored(&batches[..1]).await.inner, hot(&batches[1..2])).with_peers(peer(&batches[2..]))),
    ];
    // The optimised plan is the same for every stage, so a shared plan cache saves planning time.
    let plans = Arc::clone(&stages[0].1.plans);
    for (_, engine) in &mut stages {
        engine.plans = Arc::clone(&plans);
    }
    stages
}

/// A condition's value for a row: `Err` if evaluation fails, and `Ok(None)` for null.
type Truth = Result<Option<bool>, ()>;
type Term = (&'static str, fn(&Row) -> Truth);

const GUARDS: [Term; 9] = [
    ("logger = 'web'", |row| Ok(Some(row.logger == "web"))),
    ("logger = 'db'", |row| Ok(Some(row.logger == "db"))),
    ("fields['unit'] = 'ms'", |row| Ok(row.v.map(|_| true))),
    ("fields['v'] <> 'n/a'", |row| Ok(Some(row.v.is_some()))),
    ("fields['v'] ~ '^[0-9]+$'", |row| Ok(Some(row.v.is_some()))),
    ("payload similar to '[0-9]+'", |row| Ok(Some(row.v.is_some()))),
    ("payload like '%/%'", |row| Ok(Some(row.v.is_none()))),
    ("pid % 3 > 0", |row| Ok(Some(row.parts > 0))),
    ("timestamp < '2026-03-04T05:00:01Z'", |row| Ok(Some(row.pid < 2))),
];

const FALLIBLE: [Term; 7] = [
    ("cast(fields['v'] as int) >= 20", |row| Ok(Some(row.v.ok_or(())? >= 20))),
    ("cast(fields['v'] as double) < 12", |row| Ok(Some(row.v.ok_or(())? < 12))),
    ("cast(payload as int) between 5 and 25", |row| Ok(Some((5..=25).contains(&row.v.ok_or(())?)))),
    ("payload > 9", |row| Ok(Some(row.v.ok_or(())? > 9))),
    ("cast(nullif(fields['v'], 'n/a') as int) > 3", |row| Ok(row.v.map(|v| v > 3))),
    ("cast(fields['parts'] as int) > 0", |row| Ok(Some(row.parts > 0))),
    ("10 div cast(fields['parts'] as int) > 6", |row| Ok(Some(10_i64.checked_div(row.parts).ok_or(())? > 6))),
];

enum Tree {
    Of(Term),
    Not(Box<Tree>),
    /// Two conditions, joined by `and` if the flag is true and by `or` otherwise.
    Both(bool, Box<[Tree; 2]>),
    Case(Box<[Tree; 3]>),
}

impl Tree {
    fn random(random: &mut StdRng, depth: usize) -> Tree {
        let mut pick = |terms: &[Term]| Tree::Of(terms[random.random_range(0..terms.len())]);
        let guard = pick(&GUARDS);
        let fallible = pick(&FALLIBLE);
        if depth == 0 {
            return fallible;
        }
        let below = Tree::random(random, depth - 1);
        match random.random_range(0..9) {
            0..=2 => Tree::Both(true, Box::new([guard, below])),
            3 | 4 => Tree::Both(true, Box::new([below, guard])),
            5 => Tree::Both(false, Box::new([guard, below])),
            6 => Tree::Both(random.random(), Box::new([below, Tree::random(random, depth - 1)])),
            7 => Tree::Not(Box::new(Tree::Both(random.random(), Box::new([below, guard])))),
            _ => Tree::Case(Box::new([guard, below, Tree::Of(GUARDS[7])])),
        }
    }

    fn sql(&self) -> String {
        match self {
            Tree::Of((sql, _)) => (*sql).to_owned(),
            Tree::Not(inner) => format!("not ({})", inner.sql()),
            Tree::Both(is_and, of) => {
                format!("({}) {} ({})", of[0].sql(), if *is_and { "and" } else { "or" }, of[1].sql())
            }
            Tree::Case(of) => format!("case when {} then {} else {} end", of[0].sql(), of[1].sql(), of[2].sql()),
        }
    }

    /// Returns whether the condition's value for `row` is `wanted`, or `Err` if the answer depends on a term that
    /// fails.
    fn is(&self, wanted: bool, row: &Row) -> Result<bool, ()> {
        match self {
            Tree::Of((_, truth)) => Ok(truth(row)? == Some(wanted)),
            Tree::Not(inner) => inner.is(!wanted, row),
            Tree::Both(is_and, of) => {
                let decisive = *is_and != wanted;
                let both = [of[0].is(wanted, row), of[1].is(wanted, row)];
                if both.contains(&Ok(decisive)) { Ok(decisive) } else { both[0].and(both[1]) }
            }
            Tree::Case(of) => of[if of[0].is(true, row)? { 1 } else { 2 }].is(wanted, row),
        }
    }
}

/// Query templates that each count the rows for which the condition `?` is true.
const FORMS: [&str; 6] = [
    "select count(*) as n from messages where ?",
    "select count(v) as n from (select fields['v'] as v from messages where ?)",
    "select sum(n) as n from (select count(*) filter (where ?) as n from messages group by hostname, pid % 2)",
    "select sum(case when ? then 1 else 0 end) as n from messages",
    "select count(*) as n from messages join range(5000) on pid = value where ?",
    "select count(*) as n from (select * from messages order by pid limit 5000) where ?",
];

async fn count(engine: &Engine, sql: &str) -> Result<u64, ErrorKind> {
    ask(engine, sql).await.map(|rows| rows[0]["n"].as_u64().unwrap()).map_err(|error| error.kind)
}

#[tokio::test(start_paused = true)]
async fn random_conditions_have_one_outcome_in_every_stage_and_in_delete() {
    let number = |name: &str, default| std::env::var(name).ok().and_then(|it| it.parse().ok()).unwrap_or(default);
    let mut random = StdRng::seed_from_u64(number("PROPTEST_RNG_SEED", 1));
    let cases = number("PROPTEST_CASES", random_cases(18, 18));
    let stages = stages().await;
    let rows = rows();
    let all = batch(&rows);
    let mut wrong = Vec::new();
    let mut counted = 0;
    for case in 0..cases as usize {
        let depth = random.random_range(1..4);
        let tree = Tree::random(&mut random, depth);
        let expected = rows.iter().map(|row| tree.is(true, row).map(u64::from)).sum::<Result<u64, ()>>();
        let erased = Condition::new(Table::Messages, &tree.sql()).unwrap().evaluate(&all);
        let erased = erased.map(|matches| matches.true_count() as u64).map_err(|error| error.kind);
        // The simplifier may drop a term that fails, as in `a or (a and b)`.
        let expected = expected.or(erased);
        counted += u64::from(expected.is_ok());
        let sql = FORMS[case % FORMS.len()].replace('?', &tree.sql());
        let mut outcomes = vec![("delete", erased)];
        for (stage, engine) in &stages {
            outcomes.push((stage, count(engine, &sql).await));
        }
        if outcomes.iter().any(|(_, outcome)| *outcome != expected) {
            wrong.push(format!("{sql}: expected {expected:?}, found {outcomes:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!((cases / 4..cases).contains(&counted), "{counted} of {cases} conditions can be computed");
}

#[tokio::test(start_paused = true)]
async fn guards_protect_across_clauses_and_subqueries() {
    let rows = rows();
    let large = rows.iter().filter(|row| row.logger == "web" && row.v >= Some(20)).count();
    let queries = [
        "select count(*) from messages where case when logger = 'web' then V >= 20 else false end",
        "select count(*) from messages where case logger when 'web' then V end >= 20",
        "select count(*) from messages where coalesce(case when logger <> 'web' then 0 end, V) >= 20",
        "select count(*) from messages where coalesce(logger = 'web' and V >= 20, false)",
        "select count(*) from messages where logger = (select max(logger) from messages) and V >= 20",
        "select count(*) from messages where logger in (select 'web') and V >= 20",
        "select count(*) from messages where length(logger) / cast(fields['parts'] || '1' as int) >= 0 and V >= 20 and logger > 'e'",
        "select count(*) from (select * from messages where logger = 'web') where V >= 20",
        "select count(*) from (select V as v from messages where logger = 'web') where v >= 20 and v < 99",
        "select count(*) from (select fields['v'] as v from messages where logger = 'web') where v::int >= 20",
        "select count(*) from (select V as v, fields['unit'] as u, logger from messages) where u = 'ms' and v >= 20 and logger = 'web'",
        "select count(*) from (select payload, fields['unit'] as u, logger from messages) where u = 'ms' and payload >= 20 and logger = 'web'",
        "select count(*) from (select * from messages where V >= 20) where logger = 'web'",
        "select count(*) from (select fields['v'] as v from messages join (select 'web' as l) on logger = l) where v::int >= 20",
        "select count(*) from (select distinct pid, payload from messages where logger = 'web') where payload::int >= 20",
        "select count(*) from (select payload, max(logger) over (partition by payload, pid) as l from messages) where l = 'web' and payload::int >= 20",
        "select sum(n) from (select count(*) as n from messages where logger = 'web' group by fields['v'] having V >= 20)",
        "select sum(n) from (select count(*) as n from messages group by logger, fields['v'] having logger = 'web' and V >= 20)",
        "select sum(n) from (select count(*) as n from messages group by pid, payload having max(logger) = 'web' and payload::int >= 20)",
        "select sum(n) from (select count(*) as n from messages group by pid having max(logger) = 'web' and max(payload)::int >= 20)",
        "select sum(n) from (select sum(V div 20) filter (where logger = 'web') as n, max(V) filter (where logger = 'web') from messages group by pid % 2)",
        "select sum(V div 20) filter (where logger = 'web') from messages",
        "select max(n) from (select sum(V div 20) filter (where logger = 'web') over () as n from messages)",
        "select count(*) from messages group by V >= 20 and V < 99 and logger = 'web' order by 1 limit 1",
        "select count(*) from (select logger <> 'web' or V < 20 as is_small from messages limit 5000) where not is_small",
        "select count(*) from messages m join range(5000) r on pid = value and (value < 0 or logger = 'web' and V + 0 * value >= 20)",
        "select count(*) from (select pid from messages where fields['unit'] = 'ms' and logger = 'web' order by payload::int desc limit 5000) where pid % 30 >= 20",
    ];
    let mut wrong = Vec::new();
    for (stage, engine) in stages().await {
        for sql in queries.map(|sql| sql.replace('V', "cast(fields['v'] as int)")) {
            let found = ask(&engine, &format!("select * from ({sql}) as result (n)")).await;
            if found != Ok(json!([{"n": large}])) {
                wrong.push(format!("{stage}: {sql}: {found:?}"));
            }
        }
        // Only the join would drop the bad rows, but the subquery's cast runs before the join, so the query must fail.
        let sql = "select count(*) as n from (select max(value)::int as p from range(1)) join (select * from messages where payload::int >= 0) on pid = p";
        let found = count(&engine, sql).await;
        wrong.extend((found != Err(ErrorKind::Sql)).then(|| format!("{stage}: {sql}: {found:?}")));
        let sorted = ask(
            &engine,
            "select pid from messages where cast(timestamp as date) = '2026-03-04' order by timestamp desc",
        )
        .await;
        wrong.extend(
            (sorted != Ok((0..rows.len()).rev().map(|pid| json!({"pid": pid})).collect()))
                .then(|| format!("{stage}: not sorted")),
        );
    }
    assert!(wrong.is_empty(), "expected {large}: {wrong:#?}");
}

#[tokio::test]
async fn a_guarded_cast_leaves_the_other_conditions_to_the_scan() {
    let (_, merged) = stages().await.swap_remove(3);
    let sql = "explain analyze select count(*) from messages where logger = 'web' and cast(fields['v'] as double) > 5";
    let plan = ask(&merged, sql).await.unwrap().to_string();
    assert!(plan.contains("search_indexes=1") && plan.contains("condition=") && !plan.contains("FilterExec"), "{plan}");
}
