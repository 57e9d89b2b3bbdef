//! Tests that an hour which crashes the compactor blocks no other hour, and is itself merged as far as possible.
use super::*;
use crate::Step;
use futures::FutureExt;
use rand::distr::{Alphanumeric, SampleString};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, resume_unwind};
use std::rc::Rc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// Runs a compactor that dies at the steps for which `dies_at` is true, and restarts it as the server does, for at most
/// `starts` starts. Returns the number of crashes.
async fn supervise(warehouse: &Warehouse, starts: usize, dies_at: fn(&serde_json::Value) -> bool) -> usize {
    let crashes = Rc::new(RefCell::new(Vec::new()));
    for _ in 0..starts {
        warehouse.ahead.set(warehouse.ahead.get() + 10 * SECOND);
        let earlier: Vec<Step> = crashes.borrow().clone();
        let later = Rc::clone(&crashes);
        let mut compactor = warehouse.compactor(&Settings::default()).supervised(&earlier, move |step| {
            if let Some(step) = step.filter(|step| dies_at(&serde_json::to_value(step).unwrap())) {
                later.borrow_mut().push(step);
                resume_unwind(Box::new(()));
            }
        });
        if let Ok(report) = AssertUnwindSafe(compactor.run_in_turn(Duration::from_secs(1))).catch_unwind().await {
            assert!(report.unwrap().unwrap().errors.is_empty());
            break;
        }
    }
    crashes.borrow().len()
}

async fn merged(warehouse: &Warehouse) -> Vec<bool> {
    warehouse.objects(Table::Messages).await.iter().map(Object::is_merged).collect()
}

#[tokio::test]
async fn object_that_crashes_the_compactor_twice_is_skipped() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    let is_second = |step: &serde_json::Value| step["input"][0].as_str().is_some_and(|key| key.ends_with("2.parquet"));
    assert_eq!(supervise(&warehouse, 9, is_second).await, 2);
    assert_eq!(merged(&warehouse).await, [true, false]);
    assert_eq!(warehouse.payloads().await, ["a", "b", "c"]);
}

#[tokio::test]
async fn single_original_whose_copy_crashes_the_compactor_twice_is_skipped() {
    let warehouse = Warehouse::remote();
    warehouse.store_rows(Table::Messages, messages(&vec![(warehouse.hours_ago(3), "app", "a"); 3_000])).await;
    // A job reports two steps with input bytes. The second step follows decoding, and lasts while the copy is written.
    static STEPS: AtomicUsize = AtomicUsize::new(0);
    let is_writing = |step: &serde_json::Value| {
        step["input_bytes"].as_u64() > Some(0) && STEPS.fetch_add(1, Ordering::Relaxed) % 2 == 1
    };
    assert_eq!(supervise(&warehouse, 9, is_writing).await, 2);
    assert_eq!(merged(&warehouse).await, [false]);
}

#[tokio::test]
async fn hour_that_is_too_large_is_merged_in_pieces() {
    let warehouse = Warehouse::remote();
    // Each original takes about 300 kB.
    let payload = Alphanumeric.sample_string(&mut rand::rng(), 400_000);
    warehouse.store(3, "app", &[payload.as_str(); 8]).await;
    assert_eq!(supervise(&warehouse, 9, |step| step["input_bytes"].as_u64() > Some(1_900_000)).await, 1);
    assert_eq!(merged(&warehouse).await, [true, true]);
    assert_eq!(warehouse.payloads().await.len(), 8);
}

#[tokio::test]
async fn hour_that_always_crashes_the_compactor_does_not_hold_up_older_ones() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b"]).await;
    warehouse.store(50, "app", &["c", "d"]).await;
    warehouse.store(4, "app", &["e", "f"]).await;
    let is_first = |step: &serde_json::Value| step["input"][0].as_str().is_some_and(|key| key.ends_with("1.parquet"));
    assert_eq!(supervise(&warehouse, 2, is_first).await, 2);
    assert_eq!(merged(&warehouse).await, [true, true, false, false]);
    assert_eq!(crate::status(&warehouse.store).await.unwrap().unwrap().tables["messages"].merged_objects, 2);
}
