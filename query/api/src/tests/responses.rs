//! Tests responses in the server. A buffered response counts against the memory budget, and a streamed response says
//! why it was cut short.
use crate::responses::{explained, within_budget};
use axum::body::{Body, Bytes, to_bytes};
use axum::http::{Request, StatusCode};
use futures::{StreamExt, stream};
use metlog_engine::ResultBudget;
use metlog_read::error::{Error, ErrorKind};
use metlog_runtime::budget::Budget;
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
