//! Ends a streamed response, such as a live tail, once the reader has lost access to it.
use axum::body::{Body, Bytes, HttpBody};
use axum::response::Response;
use futures::future::BoxFuture;
use hyper::body::Frame;
use std::pin::Pin;
use std::task::{Context, Poll};

/// Wraps a response so that its body fails as soon as `revoked` completes. A failure, unlike a normal end, tells the
/// reader that the body is incomplete.
pub(crate) fn when(revoked: BoxFuture<'static, ()>, response: Response) -> Response {
    // A body of known size was fully produced while the reader still had access.
    if response.body().size_hint().exact().is_some() {
        return response;
    }
    response.map(|body| Body::new(CutOff { body, revoked: Some(revoked) }))
}

struct CutOff {
    body: Body,
    /// Completes when access is revoked. `None` once the body has been cut off.
    revoked: Option<BoxFuture<'static, ()>>,
}

impl HttpBody for CutOff {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.revoked.as_mut().is_some_and(|revoked| revoked.as_mut().poll(context).is_pending()) {
            return Pin::new(&mut self.body).poll_frame(context);
        }
        self.revoked = None;
        Poll::Ready(Some(Err(axum::Error::new("the reader's access has changed"))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}
