//! Why a request was not acknowledged, whatever its protocol. Each protocol has its own form for the response.
use crate::config::submit::Denied;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use std::time::Duration;

/// Retry delay while the listener is stopping, or cannot store.
const OUTAGE_WAIT: Duration = Duration::from_secs(5);
/// The reason for a request from a web page whose origin is not allowed.
pub(crate) const WRONG_ORIGIN: &str = "wrong_origin";

/// Why no part of a request was accepted. The request can be retried.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unavailable {
    /// Too many concurrent requests.
    Busy(Duration),
    /// The journal is full, or the disk refuses writes. The methods of `Submit` also return this if a sync fails, in
    /// which case the request may be stored.
    Full(Duration),
    /// The listener is stopping.
    Stopping,
}

/// Why a request failed. Only a request whose failure has a [`Failure::retry_after`] can succeed if it is sent again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Failure {
    /// The body has more than this many bytes, before or after decompression.
    #[error("the body exceeds {0} bytes")]
    TooLong(usize),
    /// The content of the body exceeds a limit, such as the number of messages.
    #[error("{0}")]
    TooMany(String),
    #[error("the request needs more memory than `limits.memory` allows: send less at a time")]
    OverBudget,
    /// The body cannot be parsed.
    #[error("{0}")]
    Invalid(String),
    #[error("the body has no messages")]
    Empty,
    /// The body did not arrive whole. A sender that has timed out may send it again.
    #[error("{0}")]
    CutOff(String),
    /// The content type or encoding is not supported.
    #[error("{0}")]
    Unsupported(&'static str),
    #[error("{message}")]
    Forbidden { reason: &'static str, message: &'static str },
    #[error("`listener.keys` admits only signed messages: use a token of [listener.submit]")]
    Unsigned,
    #[error("{0}")]
    NotFound(&'static str),
    /// The path does not exist, but the content type is an exporter's.
    #[error("{0}")]
    Misdirected(&'static str),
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

impl From<Denied> for Failure {
    fn from(denied: Denied) -> Failure {
        let message = denied.message();
        let reason = match denied {
            Denied::UnknownLogger => return Failure::NotFound(message),
            Denied::NoToken => "no_token",
            Denied::WrongToken => "wrong_token",
            Denied::WrongLogger => "wrong_logger",
            Denied::Expired => "expired_token",
            Denied::Origin => WRONG_ORIGIN,
        };
        Failure::Forbidden { reason, message }
    }
}

/// The reasons under which one protocol's requests are counted if they are too large, or cannot be read.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Reasons {
    pub too_long: &'static str,
    pub unreadable: &'static str,
}

impl Reasons {
    /// For a protocol without reasons of its own.
    pub(crate) const GENERAL: Reasons = Reasons { too_long: "request_too_long", unreadable: "request_unreadable" };
}

impl Failure {
    /// Every failure that asks for a retry is 503. Prometheus and many OTLP exporters drop a request after 429.
    pub(crate) fn status(&self) -> StatusCode {
        match self {
            Failure::TooLong(_) | Failure::TooMany(_) | Failure::OverBudget => StatusCode::PAYLOAD_TOO_LARGE,
            Failure::Invalid(_) | Failure::Empty | Failure::CutOff(_) => StatusCode::BAD_REQUEST,
            Failure::Unsupported(_) => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            Failure::Forbidden { .. } | Failure::Unsigned => StatusCode::FORBIDDEN,
            Failure::NotFound(_) | Failure::Misdirected(_) => StatusCode::NOT_FOUND,
            Failure::Unavailable(_) | Failure::NotStoring | Failure::NotSynced => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    /// When to send the request again; `None` if it would fail again.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        match self {
            Failure::Unavailable(Unavailable::Busy(wait) | Unavailable::Full(wait)) => Some(*wait),
            Failure::Unavailable(Unavailable::Stopping) | Failure::NotStoring | Failure::NotSynced => Some(OUTAGE_WAIT),
            _ => None,
        }
    }

    /// The reason under which the refusal is counted.
    pub(crate) fn reason(&self, reasons: Reasons) -> &'static str {
        match self {
            Failure::TooLong(_) | Failure::TooMany(_) | Failure::OverBudget => reasons.too_long,
            Failure::Invalid(_) | Failure::Unsupported(_) => reasons.unreadable,
            Failure::Empty => "empty",
            Failure::CutOff(_) => "request_cut_off",
            Failure::Forbidden { reason, .. } => reason,
            Failure::Unsigned => "unsigned",
            Failure::NotFound(_) => "wrong_path",
            Failure::Misdirected(_) => "misdirected",
            Failure::Unavailable(Unavailable::Busy(_)) => "busy",
            Failure::Unavailable(Unavailable::Full(_)) => "journal_full",
            Failure::Unavailable(Unavailable::Stopping) => "stopping",
            Failure::NotStoring => "not_storing",
            Failure::NotSynced => "not_synced",
        }
    }

    /// Gives a response its status and `Retry-After`.
    pub(crate) fn respond_with(&self, mut response: Response) -> Response {
        *response.status_mut() = self.status();
        if let Some(wait) = self.retry_after() {
            response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(wait.as_secs().max(1)));
        }
        response
    }
}
