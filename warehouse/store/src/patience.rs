//! Limits how long an upload can stall before it is given up.
//!
//! The upload goes to a store, or to a gateway. The total time is not limited, so a slow link delays an upload but
//! never stops it.
//!
//! Progress shows only when the connection takes more of the body. Buffers in the kernel and in proxies take megabytes
//! at once, and show no progress while they drain. So each time an upload is given up, the next one gets twice the
//! limit: with a limit of 30 s, the retries get 60 s, 120 s and so on. Successful uploads shrink the limit again.
use bytes::Bytes;
use futures::{StreamExt, stream};
use reqwest::header::CONTENT_LENGTH;
use reqwest::{Body, RequestBuilder};
use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep};

/// The body is handed to the connection in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;
/// The rate of the slowest link that must still work. The limit can grow only up to the configured limit plus the time
/// that a whole body takes at this rate.
const BYTES_PER_SECOND_MIN: usize = 100;
/// The buffers between a sender and its peer are taken to hold no more than this.
const BUFFERED_BYTES_MAX: usize = 8 << 20;

/// A request that was given up after this long without progress.
#[derive(Debug, thiserror::Error)]
#[error("timed out: it neither took more of the segment nor responded for {0:?}")]
pub struct Stalled(pub Duration);

/// How long an upload may go without progress before it is given up.
#[derive(Debug)]
pub struct Patience {
    configured: Duration,
    current: watch::Sender<Duration>,
    allows_for_buffers: bool,
}

impl Patience {
    /// Starts with a limit of `configured` without visible progress. The limit can [grow](Patience::grow).
    pub fn new(configured: Duration) -> Patience {
        Patience { configured, current: watch::Sender::new(configured), allows_for_buffers: false }
    }

    /// Extends the limit for large bodies, because buffers can hide their progress. Each MiB, up to 8, adds the limit
    /// once more, so a limit of 30 s becomes 90 s for a body of 2 MiB. This suits a sender that has no other peer to
    /// turn to, and so gains nothing by giving up early.
    #[must_use]
    pub(crate) fn allowing_for_buffers(self) -> Patience {
        Patience { allows_for_buffers: true, ..self }
    }

    /// Gives `request` its body, and runs `exchange` for as long as the upload makes progress.
    ///
    /// # Errors
    /// If the upload makes no progress for too long.
    pub async fn send<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        request: RequestBuilder,
        body: Bytes,
        exchange: impl FnOnce(RequestBuilder) -> F,
    ) -> Result<Result<T, E>, Stalled> {
        let progress = Arc::new(Notify::new());
        let taken = progress.clone();
        let length = body.len();
        let pieces = stream::iter((0..length).step_by(PIECE_BYTES)).map(move |start| {
            taken.notify_one();
            Ok::<_, Infallible>(body.slice(start..length.min(start + PIECE_BYTES)))
        });
        let mut exchange = pin!(exchange(request.header(CONTENT_LENGTH, length).body(Body::wrap_stream(pieces))));
        let limit = *self.current.borrow();
        let buffered_bytes = if self.allows_for_buffers { length.min(BUFFERED_BYTES_MAX) } else { 0 };
        let wait = limit.saturating_mul(1 + (buffered_bytes >> 20) as u32);
        let mut longest = Duration::ZERO;
        loop {
            let started = Instant::now();
            let outcome = tokio::select! {
                biased;
                outcome = &mut exchange => Some(outcome),
                () = progress.notified() => None,
                () = sleep(wait) => return Err(Stalled(wait)),
            };
            longest = longest.max(started.elapsed());
            if let Some(outcome) = outcome {
                // After a success, shrink the limit towards twice the longest pause of this upload. Shrink it by at
                // most half, since the next body may be larger again, and never below the configured limit.
                if outcome.is_ok() {
                    self.current.send_replace(self.configured.max(limit / 2).max(limit.min(2 * longest)));
                }
                return Ok(outcome);
            }
        }
    }

    /// Doubles the limit, up to a maximum, because a body of this size has stalled.
    pub fn grow(&self, bytes: usize) {
        let longest = self.configured + Duration::from_secs(bytes.div_ceil(BYTES_PER_SECOND_MIN) as u64);
        self.current.send_modify(|current| *current = longest.min(2 * *current));
    }
}
