//! Tests how results wait for their share of the server's memory.
use crate::ResultBudget;
use crate::error::{Error, ErrorKind};
use futures::future::join_all;
use metlog_runtime::budget::Budget;
use std::time::Duration;

#[tokio::test(start_paused = true)]
async fn a_result_waits_for_memory_unless_it_can_never_fit() {
    let results = ResultBudget::within(Budget::new(16 << 20));
    let error = results.result().grow(9 << 20).await.unwrap_err();
    assert!(error.kind == ErrorKind::Limit && error.message.contains("`limits.memory` (16MiB)"), "{error}");
    let mut first = results.result();
    first.grow(6 << 20).await.unwrap();
    let mut second = results.result();
    assert_eq!(second.grow(6 << 20).await.unwrap_err().kind, ErrorKind::Timeout);
    let (grown, ()) = tokio::join!(biased; second.grow(6 << 20), async { drop(first) });
    assert_eq!(grown, Ok(()));
}

/// Each of these results fits alone. If all grew at the same time, they would fill the budget before any was complete.
#[tokio::test(start_paused = true)]
async fn results_that_grow_in_steps_take_turns() {
    let results = ResultBudget::within(Budget::new(16 << 20));
    let build = async || {
        let mut memory = results.result();
        for _ in 0..3 {
            memory.take_turn().await?;
            memory.grow(2 << 20).await?;
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        memory.end_turn();
        tokio::time::sleep(Duration::from_secs(2)).await;
        Ok::<(), Error>(())
    };
    assert_eq!(join_all((0..5).map(|_| build())).await, vec![Ok(()); 5]);

    let mut first = results.result();
    first.take_turn().await.unwrap();
    assert_eq!(results.result().take_turn().await.unwrap_err().kind, ErrorKind::Timeout);
    first.end_turn();
    assert_eq!(results.result().take_turn().await, Ok(()));
}
