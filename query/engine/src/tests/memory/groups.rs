//! Tests aggregates that group by texts. The engine divides such groups into buckets, which can be spilled to disk and
//! are merged one at a time. The results must equal those of a single hash table.
use super::*;
use datafusion::physical_plan::ExecutionPlan;

/// Runs a query, and returns the result with the number of bytes that the buckets spilled.
async fn with_spilled_bytes(engine: &Engine, sql: &str) -> (Vec<RecordBatch>, usize) {
    fn spilled(plan: &Arc<dyn ExecutionPlan>) -> Option<usize> {
        let own = plan.metrics().filter(|_| plan.name() == "BucketsExec").map(|it| it.spilled_bytes().unwrap_or(0));
        plan.children().into_iter().filter_map(spilled).chain(own).reduce(|one, other| one + other)
    }
    let rows = engine.query(sql).await.unwrap();
    let plan = rows.current_plan();
    let batches = rows.collect().await.unwrap();
    (batches, spilled(&plan.get().unwrap()).expect("the plan has no buckets"))
}

/// With 4 MiB the aggregate states are spilled. With 64 MiB they are divided into buckets but stay in memory. Without a
/// disk, DataFusion merges the states alone.
#[tokio::test(flavor = "multi_thread")]
async fn held_and_spilled_buckets_give_the_groups_of_one_table() {
    let store = store(ROWS, 300).await;
    let folder = tempfile::tempdir().unwrap();
    let roomy =
        || engine_with(Config { memory_bytes: 64 << 20, time_max: HANG_TIMEOUT, ..Config::default() }, &store, None);
    let groups = format!(
        "select case when n % 100 > 0 then lpad((n % 31000)::text, 300, 'x') end as k, n % 2 as odd, count(*) as rows, \
         avg(n) as mean, min(n::text) as least, first_value(n order by n desc) as last \
         from (select {N} as n from messages) group by 1, 2"
    );
    let sql = format!(
        "select rows, count(*), count(k), sum(mean * (odd + 1)), sum(btrim(least)::bigint), sum(last % 977), max(k) \
         from ({groups}) group by 1 order by 1"
    );
    let expected = roomy().query(&sql).await.unwrap().collect().await.unwrap();
    assert_eq!(with_spilled_bytes(&roomy().with_spill(spill(&folder)), &sql).await, (expected.clone(), 0));
    let (found, spilled_bytes) = with_spilled_bytes(&small(&store, spill(&folder)), &sql).await;
    assert_eq!(found, expected);
    assert!(spilled_bytes > MEMORY_BYTES, "{spilled_bytes}");
}

/// Each input of the union has the same 600 groups, and all inputs together exceed the memory limit.
#[tokio::test(flavor = "multi_thread")]
async fn many_states_of_few_groups_need_no_disk() {
    let folder = tempfile::tempdir().unwrap();
    let engine = small(&Arc::default(), spill(&folder));
    let texts = ["select lpad(value::text, 500, 'x') as k from range(600)"; 16].join(" union all ");
    let sql = format!("select count(*) from (select k from ({texts}) group by 1 having count(*) = 16)");
    let (found, spilled_bytes) = with_spilled_bytes(&engine, &sql).await;
    assert_eq!(found[0].column(0).as_ref(), &arrow::array::Int64Array::from(vec![600]) as &dyn arrow::array::Array);
    assert_eq!(spilled_bytes, 0);
}
