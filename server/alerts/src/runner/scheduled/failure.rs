//! Why a period was not kept or sent, and whether it is tried again.
use metlog_engine::{ErrorKind, Permissions, is_expired};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::time::Duration;

/// What can end a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Remedy {
    /// It may pass by itself, like a restart of a listener.
    Time,
    /// Somebody must change the report or the configuration.
    Person,
    /// No attempt can succeed, so the period is given up.
    Nothing,
}

/// A failure to compute, keep or send a result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Failure {
    pub remedy: Remedy,
    pub message: String,
    /// The error of a receiver or the store, which may name hosts.
    cause: Option<String>,
    /// How long a receiver has asked to be left alone.
    #[serde(skip)]
    pub wait: Option<Duration>,
}

impl Failure {
    pub(super) fn new(remedy: Remedy, message: impl fmt::Display) -> Failure {
        Failure { remedy, message: message.to_string(), cause: None, wait: None }
    }

    pub(super) fn because(self, cause: impl fmt::Display) -> Failure {
        Failure { cause: Some(cause.to_string()), ..self }
    }

    /// Puts the name of a period before the message.
    pub(super) fn in_period(self, label: &str) -> Failure {
        Failure { message: format!("{label}: {}", self.message), ..self }
    }

    /// Returns as much as this user may know.
    pub(super) fn shown_to(&self, user: &Permissions) -> String {
        if user.is_restricted() { self.message.clone() } else { self.to_string() }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cause {
            Some(cause) => write!(f, "{}: {cause}", self.message),
            None => f.write_str(&self.message),
        }
    }
}

impl From<metlog_engine::Error> for Failure {
    fn from(error: metlog_engine::Error) -> Failure {
        let remedy = match error.kind {
            _ if is_expired(&error) => Remedy::Nothing,
            ErrorKind::Storage | ErrorKind::Timeout => Remedy::Time,
            _ => Remedy::Person,
        };
        Failure::new(remedy, error.message)
    }
}

impl From<metlog_kept::Error> for Failure {
    fn from(error: metlog_kept::Error) -> Failure {
        use metlog_kept::Error;
        match error {
            Error::Store(_) => Failure::new(Remedy::Time, "the result cannot be kept").because(error),
            Error::Conflict | Error::Erased => Failure::new(Remedy::Time, error),
            Error::Overlap { .. } => Failure::new(Remedy::Nothing, error),
            _ => Failure::new(Remedy::Person, error),
        }
    }
}

impl From<object_store::Error> for Failure {
    fn from(error: object_store::Error) -> Failure {
        Failure::new(Remedy::Time, "the progress cannot be read or written in `schedules` of the warehouse")
            .because(error)
    }
}
