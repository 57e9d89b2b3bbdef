//! Why a gateway refuses a request, and the response that says so.
use crate::config::submit::Denied;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use metlog_sink::forward::protocol::Kind;
use metlog_sink::parquet::{ClaimError, Unstored};
use metlog_sink::{Next, SinkError};
use serde_json::json;

/// Each kind of refusal, with its HTTP status and its name in metrics.
pub(crate) const KINDS: [(Kind, StatusCode, &str); 10] = [
    (Kind::Token, StatusCode::FORBIDDEN, "token"),
    (Kind::Name, StatusCode::CONFLICT, "name"),
    (Kind::Reused, StatusCode::CONFLICT, "reused"),
    (Kind::Damaged, StatusCode::BAD_REQUEST, "damaged"),
    (Kind::TooLarge, StatusCode::PAYLOAD_TOO_LARGE, "too_large"),
    (Kind::Busy, StatusCode::TOO_MANY_REQUESTS, "busy"),
    (Kind::Undecodable, StatusCode::UNPROCESSABLE_ENTITY, "undecodable"),
    (Kind::Store, StatusCode::SERVICE_UNAVAILABLE, "store"),
    (Kind::Denied, StatusCode::SERVICE_UNAVAILABLE, "denied"),
    (Kind::Unstorable, StatusCode::UNPROCESSABLE_ENTITY, "unstorable"),
];

/// Why a gateway refuses a request. The host shows the message to its operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{}", .0.message())]
    Token(Denied),
    #[error("this token is not valid for the name `{0}`")]
    OtherName(String),
    #[error("the name belongs to another data directory in this warehouse, or is not claimed yet")]
    Unclaimed,
    #[error(
        "{}. A host of an earlier release cannot go on by itself: upgrade it, or stop it and delete its owner.json",
        Unstored::Reused
    )]
    Reused,
    #[error("the request is damaged: {0}")]
    Damaged(String),
    #[error(
        "the segment needs more than {} MiB, which is half of this gateway's limits.memory: raise that, and lower the \
         host's roll_bytes",
        .0 >> 20
    )]
    TooLarge(u64),
    #[error("this gateway's memory is in use")]
    Busy,
    #[error("this gateway cannot read the segment, and may need an upgrade: {0}")]
    Unreadable(String),
    #[error("this gateway reads {read} messages where the host counted {counted}, and may need an upgrade")]
    Miscounted { read: u64, counted: u64 },
    #[error("the gateway's store denies the claim: {0}")]
    Denied(String),
    #[error("the gateway's store: {0}")]
    Store(#[from] SinkError),
}

impl Refusal {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Refusal::Token(_) | Refusal::OtherName(_) => Kind::Token,
            Refusal::Unclaimed => Kind::Name,
            Refusal::Reused => Kind::Reused,
            Refusal::Damaged(_) => Kind::Damaged,
            Refusal::TooLarge(_) => Kind::TooLarge,
            Refusal::Busy => Kind::Busy,
            Refusal::Unreadable(_) | Refusal::Miscounted { .. } => Kind::Undecodable,
            Refusal::Store(SinkError { next: Next::SetAside, .. }) => Kind::Unstorable,
            Refusal::Store(_) => Kind::Store,
            Refusal::Denied(_) => Kind::Denied,
        }
    }

    pub(crate) fn damaged(reason: impl ToString) -> Refusal {
        Refusal::Damaged(reason.to_string())
    }
}

impl From<ClaimError> for Refusal {
    fn from(error: ClaimError) -> Refusal {
        match error {
            ClaimError::Taken => Refusal::Unclaimed,
            // `SinkError` removes credentials from the message.
            ClaimError::Denied(_) => Refusal::Denied(SinkError::retry(error).message),
            ClaimError::Unavailable(_) => SinkError::retry(error).into(),
        }
    }
}

impl From<Unstored> for Refusal {
    fn from(unstored: Unstored) -> Refusal {
        match unstored {
            Unstored::Reused => Refusal::Reused,
            Unstored::Failed(error) => Refusal::Store(error),
        }
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let kind = self.kind();
        let known = KINDS.iter().find(|(known, ..)| *known == kind);
        let status = known.map_or(StatusCode::INTERNAL_SERVER_ERROR, |(_, status, _)| *status);
        (status, axum::Json(json!({"error": {"kind": kind, "message": self.to_string()}}))).into_response()
    }
}
