//! Tests the choices that make small queries cheap to plan and run, on the plans of DataFusion's own optimiser.
use super::*;
use crate::plan::{newest_first, passes};
use datafusion::execution::SessionState;
use datafusion::prelude::SessionContext;

/// Returns a session of plain DataFusion in which `messages` is one Parquet object.
async fn session() -> SessionState {
    let store = Arc::new(InMemory::new());
    put(&*store, &key(Table::Messages, HOUR, "b", 1), &messages(HOUR, &["a"])).await;
    let context = SessionContext::new();
    context.register_object_store(&"memory://warehouse".parse().unwrap(), store);
    context.register_parquet("messages", "memory://warehouse/messages/", Default::default()).await.unwrap();
    context.state()
}

/// Returns the plan of `sql` after at most `passes`. The session is new, because a session numbers its subqueries.
async fn optimized(sql: &str, passes: usize) -> String {
    let mut state = session().await;
    state.config_mut().options_mut().optimizer.max_passes = passes;
    state.optimize(&state.create_logical_plan(sql).await.unwrap()).unwrap().display_indent().to_string()
}

#[test]
fn fewer_passes_give_the_same_plan() {
    on_a_workers_stack(async {
        let state = session().await;
        for (sql, expected) in [
            ("select count(*) from messages", 1),
            ("select upper(payload) from messages where severity <= 1 + 2 and payload like '%a%'", 1),
            ("select logger, count(*) as n from messages where type = 'x' group by 1 order by n desc", 1),
            ("select payload from messages where type = 'x' union all select logger from messages", 1),
            ("select payload from messages where logger = 'x' limit 5", 2),
            ("select payload from messages order by timestamp desc limit 5", 2),
            ("select * from (select payload, 1 as one from messages) where one = 1 and payload = 'a'", 3),
            ("select payload from messages where logger in (select type from messages)", 3),
            ("select a.payload from messages a join messages b on a.logger = b.type", 3),
        ] {
            let written = state.create_logical_plan(sql).await.unwrap();
            assert_eq!(passes::needed(&written), expected, "{sql}");
            assert_eq!(optimized(sql, expected).await, optimized(sql, passes::PASSES_MAX).await, "{sql}");
        }
    });
}

#[test]
fn a_join_reads_the_newest_rows_first_only_below_a_sort_with_a_low_limit() {
    on_a_workers_stack(async {
        let state = session().await;
        let join = "select a.payload from messages a join messages b on a.logger = b.type";
        let newest = "select type from messages order by timestamp desc limit 10";
        for (sql, expected) in [
            (format!("{join} order by a.timestamp desc limit 10"), Some(Table::Messages)),
            (format!("{join} order by a.timestamp desc limit 1000000"), None),
            (format!("{join} order by a.timestamp desc"), None),
            (format!("{join} order by a.timestamp limit 10"), None),
            (format!("{join} order by a.payload desc limit 10"), None),
            (format!("select a.payload from messages a join ({newest}) b on a.logger = b.type"), None),
        ] {
            let plan = state.optimize(&state.create_logical_plan(&sql).await.unwrap()).unwrap();
            assert_eq!(newest_first::sorted_table(&plan), expected, "{sql}");
        }
    });
}
