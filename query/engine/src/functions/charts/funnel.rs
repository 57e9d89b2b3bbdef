//! `funnel_steps(events, within[, before])`: how far one user got in a *funnel*, a sequence of steps such as "view, add
//! to cart, pay". The steps must be taken in order, and no later than `within` after the first.
//!
//! Each event that matches the first step begins an *attempt*. With `before`, only attempts that began before that time
//! count.
//!
//! An event is one number, so that `array_agg` can collect events cheaply: the time multiplied by 256, plus one bit for
//! each step that the event matches. The lowest bit is the first step. For example, an event at time 10 that matches
//! the second step is `10 * 256 + 0b10`.
use crate::functions::simple;
use arrow::array::{Array, Int64Array};
use arrow::datatypes::DataType;
use datafusion::common::cast::{as_int64_array, as_list_array};
use datafusion::logical_expr::{ScalarUDF, TypeSignature};
use std::sync::Arc;

/// The most steps that a funnel can have, and so the number of bits below the time in an event.
const STEPS: usize = 8;

pub(crate) fn function() -> ScalarUDF {
    let takes = [DataType::new_list(DataType::Int64, true), DataType::Int64, DataType::Int64];
    let forms = vec![TypeSignature::Exact(takes[..2].to_vec()), TypeSignature::Exact(takes.to_vec())];
    simple::with_forms("funnel_steps", forms, DataType::Int64, |arguments| {
        let lists = as_list_array(&arguments[0])?;
        let items = as_int64_array(lists.values())?;
        let within = as_int64_array(&arguments[1])?;
        let before = arguments.get(2).map(|times| as_int64_array(times)).transpose()?;
        let mut events = Vec::new();
        let found = lists.offsets().windows(2).enumerate().map(|(row, ends)| {
            arguments.iter().all(|argument| argument.is_valid(row)).then_some(())?;
            let places = (ends[0] as usize..ends[1] as usize).filter(|at| items.is_valid(*at));
            events.clear();
            events.extend(places.map(|at| items.value(at)));
            Some(steps_taken(&mut events, within.value(row), before.map_or(i64::MAX, |times| times.value(row))))
        });
        Ok(Arc::new(Int64Array::from_iter(found)))
    })
}

/// Returns the most steps that any attempt reached. Sorts `events` on the way.
fn steps_taken(events: &mut [i64], within: i64, before: i64) -> i64 {
    events.sort_unstable();
    // Events of the same time are taken in the order of their steps.
    for simultaneous in events.chunk_by_mut(|one, two| one >> STEPS == two >> STEPS) {
        simultaneous.sort_by_key(|event| event.trailing_zeros());
    }
    // For each step, the latest start of an attempt that has reached it. Earlier attempts need not be kept, because the
    // latest has the most time left.
    let mut starts = [None::<i64>; STEPS];
    for &event in &*events {
        let time = event >> STEPS;
        // Go through the steps backwards, so that one event takes an attempt only one step further.
        for step in (0..STEPS).rev().filter(|step| event & (1 << step) != 0) {
            let start = match step {
                0 => (time < before).then_some(time),
                _ => starts[step - 1].filter(|start| time - start <= within),
            };
            starts[step] = starts[step].max(start);
        }
    }
    starts.iter().flatten().count() as i64
}
