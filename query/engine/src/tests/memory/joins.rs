//! Tests the memory use of joins. Whichever side is named first, the small side is held in memory and narrows the scan
//! of the large side. A join of two large sides spills to disk.
use super::*;
use crate::plan::statistics::scanned;

#[tokio::test(flavor = "multi_thread")]
async fn joins_of_two_large_sides_spill() {
    let pairs = "from messages a join messages b on a.payload = b.payload";
    let some = "(select payload from messages where fields['group'] is not null)";
    check_spilled(&[
        (format!("select count(*) as n {pairs} where a.timestamp = b.timestamp"), json!([{"n": ROWS}])),
        (
            format!("select count(*) as n, count(b.payload) as found from messages a left join {some} b on a.payload = b.payload"),
            json!([{"n": ROWS, "found": 26_666}]),
        ),
        (format!("select count(*) as n from messages where payload in {some}"), json!([{"n": 26_666}])),
        (
            "select count(*) as n from messages a where not exists \
             (select 1 from messages b where a.payload = b.payload and b.fields['group'] is not null)"
                .into(),
            json!([{"n": 13_334}]),
        ),
    ])
    .await;
}

/// Without a disk, these queries succeed only if the join holds the small side in memory.
#[tokio::test(flavor = "multi_thread")]
async fn the_small_side_is_held_and_its_keys_narrow_the_large_one() {
    let store = store(ROWS, 300).await;
    let hot = FakeHot::new(0, vec![numbered([ROWS].into_iter(), 300)]);
    let config = Config { memory_bytes: MEMORY_BYTES, time_max: HANG_TIMEOUT, ..Config::default() };
    let engine = engine_with(config, &store, Some(hot));
    let few = "(values ('5', '2'), ('7', '1'), ('40000', '1'), ('none', '1')) as few(n, g)";
    for from in [
        format!("{few} join messages m on m.fields['n'] = few.n"),
        format!("messages m join {few} on m.fields['n'] = few.n"),
        format!("messages m join {few} on m.fields['n'] = few.n and m.fields['group'] = few.g"),
        format!("messages where fields['n'] in (select n from {few})"),
    ] {
        let sql = format!("select payload from {from} order by 1");
        let result = engine.query(&sql).await.unwrap();
        let plan = result.current_plan();
        let batches = result.collect().await.expect(&sql);
        let payloads = batches.iter().flat_map(|batch| arrow::array::as_string_array(batch.column(0)));
        assert_eq!(Vec::from_iter(payloads.map(|it| &it.unwrap()[..6])), ["000005", "000007", "040000"], "{sql}");
        assert_eq!(scanned(&plan.get().unwrap()).rows, 2, "{sql}");
    }
    // A missing field matches null here, so the scan must not be narrowed to a list of key values.
    let sql = "select count(*) as n from messages m join (values (null), ('1')) as few(g) \
               on m.fields['group'] is not distinct from few.g";
    check(ask(&engine, sql).await, json!([{"n": 13_334 + 13_333 + 1}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn outer_joins_that_spill_keep_their_further_conditions() {
    let pairs =
        "select count(*) as n, count(b.payload) as found from messages a full join messages b on a.payload = b.payload";
    let some = "(select * from messages where fields['group'] is not null)";
    let later = format!("messages a left join {some} b on a.payload = b.payload and b.timestamp >= a.timestamp");
    check_spilled(&[
        (
            format!("select count(*) as n, count(b.payload) as found from {later}"),
            json!([{"n": ROWS, "found": 26_666}]),
        ),
        (format!("{pairs} and random() > 2"), json!([{"n": 2 * ROWS, "found": ROWS}])),
    ])
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn join_without_an_equality_holds_whichever_side_fits() {
    let folder = tempfile::tempdir().unwrap();
    let engine = small(&store(ROWS, 300).await, spill(&folder));
    let all = "(select payload from messages where length(payload) > 0) a";
    for few in [
        "(select unnest(['000%', '001%']) as pattern) b",
        "(select '00' || value || '%' as pattern from generate_series(0, 1)) b",
        // No estimate can tell that this side is smaller than the other.
        "(select '00' || fields['n'] || '%' as pattern from messages where left(payload, 6) < '000002') b",
    ] {
        for (from, expected) in [
            (format!("{all} join {few} on payload like pattern"), 2_000),
            (format!("{few} join {all} on payload like pattern"), 2_000),
            (format!("{all} left join {few} on payload like pattern"), ROWS),
            (format!("{all} where not exists (select 1 from {few} where payload like pattern)"), ROWS - 2_000),
        ] {
            assert_eq!(
                ask(&engine, &format!("select count(*) as n from {from}")).await,
                Ok(json!([{"n": expected}])),
                "{from}"
            );
        }
    }
    let error =
        ask(&engine, "select count(*) from messages a join messages b on a.payload < b.payload").await.unwrap_err();
    assert!(error.kind == ErrorKind::Limit && error.message.contains("`query.memory`"), "{error}");
}

#[tokio::test]
async fn second_execution_of_a_scan_fails() {
    let result = small(&store(10, 10).await, None).query("select payload from messages").await.unwrap();
    let plan = result.current_plan().get().unwrap();
    result.collect().await.unwrap();
    let error = datafusion::physical_plan::collect(plan, Arc::default()).await.unwrap_err();
    assert!(error.to_string().contains("executed twice"), "{error}");
}
