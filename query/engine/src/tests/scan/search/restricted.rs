//! Tests that a restricted reader gets the answers of a warehouse that holds only that reader's rows, although its
//! queries use the indexes, tallies and caches that other readers use.
use super::*;
use crate::ObjectCache;
use crate::filter::{Filter, typed};
use metlog_runtime::budget::Budget;

/// Occurs only in the rows of the team `vault`.
const SECRET: &str = "hunter2";
const TEAMS: [&[&str]; 2] = [&["shop"], &["mail", "shop"]];
/// The rows from here on are not stored yet.
const FIRST_HOT: usize = 4_300;

/// Returns a row's logger, and the service that its field names.
fn origin(row: usize) -> (&'static str, Option<&'static str>) {
    const ORIGINS: [(&str, Option<&str>); 7] = [
        ("shop", None),
        ("vault", None),
        ("mail", Some("")),
        ("http", Some("shop")),
        ("http", Some("vault")),
        ("shopping", None),
        ("mail", Some("mail")),
    ];
    ORIGINS[row % 11 % 7]
}

fn belongs_to(team: &[&str], row: usize) -> bool {
    let (logger, service) = origin(row);
    team.contains(&logger) || service.is_some_and(|service| team.contains(&service))
}

/// In the rows of `vault`, the field `n` is no number, `severity` is 0, and the payload has many `z`.
fn of_team(row: usize) -> Message {
    let (logger, service) = origin(row);
    let mut message = Message { logger: logger.into(), ..message(row) };
    message.fields.extend(service.map(|service| ("service.name".into(), service.into())));
    let is_secret = belongs_to(&["vault"], row);
    message.fields.push(("n".into(), if is_secret { SECRET.into() } else { (row % 50).to_string() }));
    if is_secret {
        message.severity = Severity::new(0).unwrap();
        message.hostname = SECRET.into();
        message.payload += &format!(" {SECRET} {}", "z".repeat(300));
    }
    message
}

/// Conditions that fail if they meet a row of `vault`, and conditions that look for such a row.
fn prying(random: &mut Queries) -> String {
    let long = "y".repeat(3_000);
    random.pick(&[
        "cast(fields['n'] as int) > 20",
        "10 / severity > 1",
        "cast(case when hostname = '' then '1' else hostname end as int) = 1",
        "(payload like '%hunter2%' and cast(payload as int) = 1)",
        "(payload like '%hunter2%' and any_field_matches(fields, '('))",
        "(fields['n'] = 'hunter2' and array_regexp_like(tokens, '('))",
        r"(hostname = 'hunter2' and payload ~ '\w{900}{900}')",
        &format!("(payload not like '%hunter2%' or length(replace(payload, 'z', '{long}')) > 0)"),
        "fields['n'] = 'hunter2'",
        "logger = 'vault'",
        "any_field_matches(fields, '(?i)HUNTER')",
        "not any_field_matches(fields, '(?i)nknown')",
    ])
}

fn query(random: &mut Queries) -> String {
    let condition = match random.below(4) {
        0 => random.condition(),
        1 => prying(random),
        _ => format!("({}) {} {}", random.condition(), random.pick(&["and", "or"]), prying(random)),
    };
    let form = random.pick(&[
        "select count(*) as n from messages where ?",
        "select logger, severity, count(*) as n from messages where ? group by 1, 2 order by 1, 2",
        "select date_trunc('minute', timestamp) as at, count(*) filter (where ?) as n from messages group by 1 order by 1",
        "select service_of(logger, fields['service.name']) as s, count(*) as n from messages where ? group by 1 order by 1",
        "select sum(cast(fields['n'] as int)) as n, max(10 / severity) as m from messages where ?",
        "select pid, payload, fields['n'] as n from messages where ? order by timestamp desc limit 7",
        "select pid from messages where ? order by cast(fields['n'] as int) desc, pid limit 5",
        "select count(*) as n from (select * from messages where ? limit 10000)",
        "select k, count(*) as n from (select 10 / severity as k from messages where ?) group by k having k > 1 order by k",
        "select count(*) as n from (select pid from messages where ?) a join messages b on a.pid = cast(b.fields['n'] as int)",
    ]);
    form.replace('?', &condition)
}

fn reader(team: &[&str]) -> Permissions {
    Permissions::reader("ann", Some(team.iter().map(|name| (*name).to_owned()).collect()))
}

/// Scenario: a reader of everything and three teams ask the same random queries of one engine, before and after its
/// objects are merged.
/// Guarantees: each team gets the result of a warehouse with only its rows. Its query fails only if it fails there.
#[tokio::test]
async fn random_queries_of_a_team_equal_those_of_a_warehouse_with_only_its_rows() {
    let store = FakeStore::new(Arc::default());
    for segment in 0..2 {
        let rows = batch_of((segment..FIRST_HOT).step_by(2).map(of_team));
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, rows)]).await;
    }
    let alone = TEAMS.map(|team| {
        let own = batch_of((0..ROWS).filter(|row| belongs_to(team, *row)).map(of_team));
        engine(&Arc::default(), Some(FakeHot::new(0, vec![own])))
    });
    let mut random = Queries(TestRng::from_seed(RngAlgorithm::ChaCha, &[13; 32]));
    let mut spared = 0;
    for _ in 0..2 {
        let hot = FakeHot::new(0, vec![batch_of((FIRST_HOT..ROWS).map(of_team))]);
        let cache = Arc::new(ObjectCache::in_memory(64 << 20, Budget::default()));
        let shared = store.engine(Config::default(), Some(hot)).with_cache(cache);
        for _ in 0..random_cases(20, 300) {
            let sql = query(&mut random);
            let of_everything = ask(&shared, &sql).await;
            // `vault` only warms the caches: whether a query fails for its own rows can depend on the plan.
            let _ = ask_as(&reader(&["vault"]), &shared, &sql).await;
            for (team, alone) in TEAMS.iter().zip(&alone) {
                let found = ask_as(&reader(team), &shared, &sql).await.map_err(|error| error.message);
                let expected = ask(alone, &sql).await.map_err(|error| error.message);
                assert!(
                    found == expected,
                    "{team:?}: {sql:.400}\n{:.300}\n{:.300}",
                    format!("{found:?}"),
                    format!("{expected:?}")
                );
                spared += usize::from(found.is_ok() && of_everything.is_err());
            }
        }
        compact(&store, 0, None).await;
    }
    assert!(spared > 20, "only {spared} queries fail for other teams' rows");
}

#[tokio::test]
async fn indexes_tallies_and_the_cache_of_aggregates_serve_a_team() {
    let store = FakeStore::new(Arc::default());
    store_segment(&store, "b", 0, vec![(Table::Messages, batch_of((0..ROWS).map(of_team)))]).await;
    // The cache of aggregates takes no fewer than eight small objects.
    for segment in 1..8 {
        let row = of_team(ROWS + segment);
        store_segment(&store, "b", segment as u64, vec![(Table::Messages, batch_of([row].into_iter()))]).await;
    }
    let engine = store.engine(Config::default(), None);
    let scanned = async |permissions: &Permissions, sql: &str| {
        let rows = engine.query_within(sql, permissions, HANG_TIMEOUT, true).await.unwrap();
        let plan = rows.plan();
        rows.collect().await.unwrap();
        crate::plan::statistics::scanned(&plan)
    };
    let team = reader(&["shop"]);
    let count = "select severity, count(*) from messages group by 1";
    let first = scanned(&team, count).await;
    assert_eq!((first.objects_cached, scanned(&team, count).await.objects_cached), (0, 8));
    assert_eq!(scanned(&reader(&["mail"]), count).await.objects_cached, 0);
    let whole = scanned(&Permissions::everything(), "select * from messages").await;
    assert!(first.bytes < whole.bytes / 10, "{first:?} against {whole:?}");
    for search in [id(ROWS + 3_003), "password".into(), "fields.status:500 severity<=error".into(), "took>600".into()] {
        let condition =
            |typed: &str| Filter::parse(Table::Messages, &typed::write_out(Table::Messages, typed)).unwrap().to_sql();
        for form in [
            "select count(*) from messages where ?",
            "select * from messages where ? order by timestamp desc, left(payload, 9) limit 3",
        ] {
            let restricted = scanned(&team, &form.replace('?', &condition(&search))).await;
            let typed =
                scanned(&Permissions::everything(), &form.replace('?', &condition(&format!("service:shop {search}"))))
                    .await;
            assert_eq!(restricted.rows, typed.rows, "{search}: {form}");
            assert!(restricted.bytes <= typed.bytes * 11 / 10, "{search}: {form}: {restricted:?} against {typed:?}");
        }
    }
}
