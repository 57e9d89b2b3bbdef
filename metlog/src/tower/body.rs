//! A wrapper around a response body, which ends the request's span and sends its metrics when the body ends.
use super::exception::Exception;
use super::exchange::{Exchange, within};
use http_body::{Frame, SizeHint};
use pin_project_lite::pin_project;
use std::fmt::Display;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

pin_project! {
    /// A response body that is polled inside its request's span, and ends that span.
    #[derive(Debug)]
    pub struct Body<B> {
        exchange: Option<Exchange>,
        // The bytes still to come, if the length is known. They are counted because a server that has sent all bytes
        // need not poll the body again, so the body's end might never be seen.
        remaining_bytes: Option<u64>,
        #[pin]
        inner: B,
    }
}

impl<B: http_body::Body> Body<B> {
    /// Wraps a response's body. `length` is the response's `Content-Length`, if it has one. An empty body ends the
    /// request at once.
    pub(super) fn new(inner: B, exchange: Option<Exchange>, length: Option<u64>) -> Body<B> {
        let remaining_bytes = length.or_else(|| inner.size_hint().exact());
        let mut exchange = exchange;
        let is_empty = inner.is_end_stream() || remaining_bytes == Some(0);
        if let Some(mut exchange) = exchange.take_if(|_| is_empty) {
            exchange.complete();
        }
        Body { exchange, remaining_bytes, inner }
    }
}

impl<B> http_body::Body for Body<B>
where
    B: http_body::Body,
    B::Error: Display,
{
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        let mut this = self.project();
        let polled = ready!(within(this.exchange, || this.inner.as_mut().poll_frame(task)));
        let Some(exchange) = this.exchange else { return Poll::Ready(polled) };
        match &polled {
            None => exchange.complete(),
            Some(Err(error)) => exchange.failed(&Exception::new(error)),
            Some(Ok(frame)) => {
                if let Some(data) = frame.data_ref() {
                    let bytes = bytes::Buf::remaining(data) as u64;
                    *this.remaining_bytes =
                        this.remaining_bytes.map(|remaining_bytes| remaining_bytes.saturating_sub(bytes));
                }
                if let Some(trailers) = frame.trailers_ref() {
                    exchange.record_grpc_status(trailers);
                    exchange.complete();
                } else if *this.remaining_bytes == Some(0) || this.inner.is_end_stream() {
                    exchange.complete();
                }
            }
        }
        Poll::Ready(polled)
    }

    fn is_end_stream(&self) -> bool {
        self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

/// Some of axum's response types require a body that has a default.
impl<B: Default> Default for Body<B> {
    fn default() -> Self {
        Body { exchange: None, remaining_bytes: None, inner: B::default() }
    }
}
