//! Why a request was not acknowledged, whatever its protocol. Each protocol has its own form for the response.
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use std::time::Duration;

/// Retry delay while the listener is stopping, or cannot store.
const OUTAGE_WAIT: Duration = Duration::from_secs(5);

/// Why no part of a request was accepted. The request can be retried, unless it is too large.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// Too many concurrent requests. If the wait is [`Duration::MAX`], the request is too large for the memory budget.
    Busy(Duration),
    /// The journal is full, or the disk refuses writes. The methods of `Submit` also return this if a sync fails, in
    /// which case the request may be stored.
    Full(Duration),
    /// The listener is stopping.
    Stopping,
}

/// Why a request failed. Only a request whose failure has a [`Failure::retry_after`] can succeed if it is sent again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The body has more than this many bytes, before or after decompression.
    #[error("the body exceeds {0} bytes")]
    TooLong(usize),
    /// The content of the body exceeds a limit, such as the number of messages.
    #[error("{0}")]
    TooMany(String),
    #[error("the request needs more memory than `limits.memory` allows: send less at a time")]
    OverBudget,
    /// The body cannot be parsed, or did not arrive whole.
    #[error("{0}")]
    Invalid(String),
    /// The content type or encoding is not supported.
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{0}")]
    Forbidden(&'static str),
    #[error("{}: nothing was accepted, retry later", cause(.0))]
    Unavailable(Unavailable),
    /// Requests are acknowledged only once they are stored, and the store is failing.
    #[error("the warehouse cannot be written: retry later")]
    NotStoring,
    /// The request is in the journal and will be stored, unless the disk has lost it.
    #[error("the journal cannot be synced: the request may be stored, and a retry may store it twice")]
    NotSynced,
}

fn cause(unavailable: &Unavailable) -> &'static str {
    match unavailable {
        Unavailable::Busy(_) => "too many concurrent requests",
        Unavailable::Full(_) => "the journal is full or cannot be written",
        Unavailable::Stopping => "the listener is stopping",
    }
}

impl From<Unavailable> for Failure {
    fn from(unavailable: Unavailable) -> Failure {
        Failure::Unavailable(unavailable)
    }
}

impl Failure {
    pub fn status(&self) -> StatusCode {
        match self {
            Failure::TooLong(_) | Failure::TooMany(_) | Failure::OverBudget => StatusCode::PAYLOAD_TOO_LARGE,
            Failure::Invalid(_) => StatusCode::BAD_REQUEST,
            Failure::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Failure::Forbidden(_) => StatusCode::FORBIDDEN,
            Failure::Unavailable(Unavailable::Busy(_)) => StatusCode::TOO_MANY_REQUESTS,
            Failure::Unavailable(_) | Failure::NotStoring | Failure::NotSynced => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// When to send the request again; `None` if it would fail again.
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Failure::Unavailable(Unavailable::Busy(wait) | Unavailable::Full(wait)) => Some(*wait),
            Failure::Unavailable(Unavailable::Stopping) | Failure::NotStoring | Failure::NotSynced => Some(OUTAGE_WAIT),
            _ => None,
        }
    }

    /// The reason under which this failure is counted as a rejection: `too_long` for a request that is too large, and
    /// otherwise `unreadable`. `None` if the sender will retry, since nothing is lost then.
    pub fn reason(&self, too_long: &'static str, unreadable: &'static str) -> Option<&'static str> {
        if self.retry_after().is_some() {
            return None;
        }
        Some(if self.status() == StatusCode::PAYLOAD_TOO_LARGE { too_long } else { unreadable })
    }

    /// Gives a response its status and `Retry-After`.
    pub fn respond_with(&self, mut response: Response) -> Response {
        *response.status_mut() = self.status();
        if let Some(wait) = self.retry_after() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(wait.as_secs().max(1)));
        }
        response
    }
}
