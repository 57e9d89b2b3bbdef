//! Tests that window functions computed a batch at a time give the right values, also where a partition spans batches.
use super::*;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use datafusion::physical_plan::displayable;

const ROWS: i64 = 20_000;

#[tokio::test]
async fn numbers_and_neighbours_are_right_across_batches() {
    let engine = engine(&Arc::default(), None);
    // A batch has 8,192 rows. The key of the second partition is null.
    for size in [1, 7, 8_192, ROWS] {
        let keys = if size == ROWS { String::new() } else { format!("partition by nullif(value div {size}, 1)") };
        let sql = format!(
            "select value, (row_number() over w)::bigint, lag(value) over w, lead(value, 1) over w \
             from range({ROWS}) window w as ({keys} order by value)"
        );
        let result = engine.query(&sql).await.unwrap();
        let plan = displayable(result.plan().as_ref()).indent(false).to_string();
        assert!(plan.contains("WindowBatches"), "{plan}");
        let batches = result.collect().await.unwrap();
        let column = |at: usize| batches.iter().flat_map(move |batch| batch.column(at).as_primitive::<Int64Type>());
        let values: Vec<i64> = column(0).flatten().collect();
        let neighbours = |step: i64| {
            let is_beside =
                move |value: i64| (0..ROWS).contains(&(value + step)) && (value + step) / size == value / size;
            values.iter().map(move |value| is_beside(*value).then_some(value + step))
        };
        assert_eq!(values.len() as i64, ROWS);
        assert!(column(1).eq(values.iter().map(|value| Some(value % size + 1))), "{sql}");
        assert!(column(2).eq(neighbours(-1)), "{sql}");
        assert!(column(3).eq(neighbours(1)), "{sql}");
    }
}
