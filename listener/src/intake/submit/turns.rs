//! Queues Fluent Bit's requests, instead of refusing those for which there is no memory.
//!
//! Fluent Bit sends all chunks of a backlog at once, and by default drops a chunk that is refused twice. It has no
//! timeout for a response. Other shippers do time out, and they retry patiently, so queueing their requests would only
//! risk storing them twice.
use axum::extract::Request;
use axum::http::{HeaderMap, header};
use std::time::Duration;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The bodies in progress may total this fraction (1/n) of the memory for requests, since each body is in memory
/// several times.
const MEMORY_FRACTION: usize = 8;
/// The approximate factor by which a body of log lines grows when it is decompressed.
const COMPRESSION_RATIO: usize = 20;
/// After waiting this long, a request proceeds without a permit.
const WAIT_MAX: Duration = Duration::from_secs(120);
/// A request whose body takes longer than this to arrive releases its permit, so that a stalled sender does not hold up
/// the others.
pub(crate) const ARRIVAL_MAX: Duration = Duration::from_secs(2);

/// The queue of Fluent Bit's requests.
#[derive(Debug)]
pub(crate) struct Turns {
    bytes: Semaphore,
    bytes_max: usize,
}

impl Turns {
    pub(crate) fn new(requests_bytes: usize) -> Turns {
        let bytes_max = requests_bytes / MEMORY_FRACTION;
        Turns { bytes: Semaphore::new(bytes_max), bytes_max }
    }

    /// Waits for a request's turn, which lasts until the permit is dropped. Requests of other clients do not wait.
    pub(crate) fn wait(&self, request: &Request) -> impl Future<Output = Option<SemaphorePermit<'_>>> + use<'_> {
        let headers = request.headers();
        let length = headers.get(header::CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        let ratio = if headers.contains_key(header::CONTENT_ENCODING) { COMPRESSION_RATIO } else { 1 };
        let bytes = match length {
            Some(length) if is_fluent_bit(headers) => Some(length.saturating_mul(ratio).min(self.bytes_max) as u32),
            _ => None,
        };
        async move {
            // A request of another client, or of unknown length, needs no permit.
            let bytes = bytes?;
            let acquired = tokio::time::timeout(WAIT_MAX, self.bytes.acquire_many(bytes)).await.ok()?;
            acquired.ok()
        }
    }
}

pub(crate) fn is_fluent_bit(headers: &HeaderMap) -> bool {
    headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"Fluent-Bit"))
}
