//! Lets a server stop without breaking the requests that are under way.
//!
//! The gate counts requests and not queries, because one page of the web UI makes several queries in turn, and because
//! a result is still being sent after its query has ended.
//!
//! Each admitted request holds a *pass* until its response has been sent. A stop closes the gate to new requests, and
//! waits until all passes are gone.
use crate::error;
use axum::Router;
use axum::body::{Body, Bytes, HttpBody};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::watch;

/// The time that connections get to send what follows the last bytes of a body, such as gRPC's trailers.
const SEND_WAIT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// New requests are refused, and the others go on.
    Closed,
    /// The requests that have no response yet are refused too.
    Abandoned,
}

/// Held for as long as a request is under way. The channel's number of receivers is therefore the number of passes.
type Pass = watch::Receiver<Phase>;

/// Admits requests until the server stops. Clones share state.
#[derive(Debug, Clone, Default)]
pub struct Gate(watch::Sender<Phase>);

impl Gate {
    /// Puts `routes` behind the gate.
    pub fn guard(&self, routes: Router) -> Router {
        routes.layer(from_fn_with_state(self.clone(), admit))
    }

    /// True once new requests are refused.
    pub(crate) fn is_closed(&self) -> bool {
        *self.0.borrow() != Phase::Open
    }

    /// Refuses new requests, and waits until the responses to all others have been sent.
    pub async fn finish_requests(&self) {
        self.0.send_replace(Phase::Closed);
        if self.0.receiver_count() > 0 {
            self.0.closed().await;
            tokio::time::sleep(SEND_WAIT).await;
        }
    }

    /// Sends an error in place of each response that has not begun, because the process is about to exit.
    pub async fn abandon_requests(&self) {
        let unfinished = self.0.receiver_count();
        self.0.send_replace(Phase::Abandoned);
        if unfinished > 0 {
            tracing::warn!("the stop cuts off requests that are still under way");
            tokio::time::sleep(SEND_WAIT).await;
        }
    }
}

async fn admit(State(gate): State<Gate>, request: Request, next: Next) -> Response {
    // Take the pass before looking at the gate, so that a stop cannot overlook an admitted request.
    let mut pass = gate.0.subscribe();
    if gate.is_closed() {
        return refusal();
    }
    let response = tokio::select! {
        response = next.run(request) => response,
        _ = pass.wait_for(|phase| *phase == Phase::Abandoned) => refusal(),
    };
    response.map(|content| Body::new(WithPass { content, pass }))
}

fn refusal() -> Response {
    let message = "the server is stopping: try again later, or at another server";
    error::response(StatusCode::SERVICE_UNAVAILABLE, "storage", message)
}

/// A response's body, or some of the body's bytes, together with a pass. A connection drops the body as soon as it has
/// taken the last bytes, but drops the bytes only once they are sent. So the bytes need a pass too.
struct WithPass<T> {
    content: T,
    pass: Pass,
}

impl AsRef<[u8]> for WithPass<Bytes> {
    fn as_ref(&self) -> &[u8] {
        &self.content
    }
}

impl HttpBody for WithPass<Body> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let polled = Pin::new(&mut self.content).poll_frame(context);
        let with_pass = |content: Bytes| Bytes::from_owner(WithPass { content, pass: self.pass.clone() });
        polled.map_ok(|frame| frame.map_data(with_pass))
    }

    fn is_end_stream(&self) -> bool {
        self.content.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.content.size_hint()
    }
}
