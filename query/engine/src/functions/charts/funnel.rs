//! `funnel_steps(events, within)`: how many steps one user took in order, within a time of the first.
//!
//! An event is one number, so that `array_agg` collects it cheaply: its time times 256, plus a bit for each step that
//! it matches, the lowest for the first step.
use crate::functions::simple;
use arrow::array::Int64Array;
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_int64_array, as_list_array};
use datafusion::logical_expr::ScalarUDF;
use std::sync::Arc;

const STEPS: usize = 8;

pub(crate) fn function() -> ScalarUDF {
    let takes = vec![DataType::new_list(DataType::Int64, true), DataType::Int64];
    simple::function("funnel_steps", takes, DataType::Int64, |arguments| {
        let mut found = Vec::new();
        for row in as_list_array(&arguments[0])?.iter().zip(as_int64_array(&arguments[1])?) {
            found.push(match row {
                (Some(events), Some(within)) => {
                    Some(steps_taken(as_int64_array(&events)?.iter().flatten().collect(), within))
                }
                _ => None,
            });
        }
        Ok(Arc::new(Int64Array::from(found)))
    })
}

fn steps_taken(mut events: Vec<i64>, within: i64) -> i64 {
    // Events of the same time are taken in the order of their steps.
    events.sort_unstable_by_key(|event| (event >> STEPS, event.trailing_zeros(), *event));
    // For each step, the latest start of an attempt that has reached it. That attempt has the most time left.
    let mut starts = [None::<i64>; STEPS];
    for event in events {
        let time = event >> STEPS;
        // Backwards, so that one event takes an attempt only one step further.
        for step in (0..STEPS).rev().filter(|step| event & (1 << step) != 0) {
            let start = if step == 0 { Some(time) } else { starts[step - 1].filter(|start| time - start <= within) };
            starts[step] = starts[step].max(start);
        }
    }
    starts.iter().flatten().count() as i64
}
