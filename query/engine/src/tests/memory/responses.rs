//! Tests responses in the server. A buffered response counts against the memory budget, and a streamed response says
//! why it was cut short.
use crate::ResultBudget;
use crate::api::responses::{explained, within_budget};
use crate::error::{Error, ErrorKind};
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, StatusCode};
use futures::future::join_all;
use futures::{StreamExt, stream};
use metlog_runtime::budget::Budget;
use std::time::Duration;
use tower::ServiceExt;

#[tokio::test]
async fn unread_responses_count_until_they_are_read() {
    let budget = Budget::new(16 << 20);
    let layer = axum::middleware::from_fn_with_state(ResultBudget::within(budget.clone()), within_budget);
    let router = axum::Router::new().fallback(async || vec![7_u8; 3 << 20]).layer(layer);
    let get = async || router.clone().oneshot(Request::new(Body::empty())).await.unwrap();
    let first = get().await;
    let second = get().await;
    let third = get().await;
    assert_eq!([&first, &second, &third].map(|it| it.status().as_u16()), [200, 200, 503]);
    assert_eq!(budget.used(), 6 << 20);
    assert_eq!(to_bytes(first.into_body(), usize::MAX).await.unwrap(), vec![7; 3 << 20]);
    assert_eq!(get().await.status(), StatusCode::OK);
    drop(second);
    assert_eq!(budget.used(), 0);
}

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

#[tokio::test(start_paused = true)]
async fn the_reason_is_the_last_line_of_an_aborted_body() {
    for rows in ["a,b\n1,2", "a,b\n1,2\n"] {
        let error = Error::new(ErrorKind::Limit, "too many");
        let body = explained(stream::iter([Ok(Bytes::from(rows)), Err(error.clone())]));
        let mut chunks: Vec<_> = body.into_data_stream().collect().await;
        assert!(chunks.pop().unwrap().is_err());
        let text = chunks.into_iter().map(Result::unwrap).collect::<Vec<_>>().concat();
        assert_eq!(String::from_utf8(text).unwrap(), format!("a,b\n1,2\n{}\n", error.to_json()));
    }
}
