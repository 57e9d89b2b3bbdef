//! What the workers of one attempt say to each other, and what their failures mean to the query.
use datafusion::error::DataFusionError;
use metlog_engine::distribution::RemoteFailure;
use metlog_engine::{Error, ErrorKind, Scanned};
use metlog_read::error::is_missing_object;
use metlog_read::error::message::root_of;
use serde::{Deserialize, Serialize};

/// One server's part in one stage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct Task {
    pub(super) stage: usize,
    /// The server's place among those of the attempt, which is the same in every stage. The coordinator's is 0.
    pub(super) server: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// The body is the plan of one of a stage's `tasks`.
    Start { task: Task, tasks: usize },
    /// Asks for the next rows of one partition. The calls for a partition are counted from 0, so that one which is lost
    /// or repeated fails, and does not take rows away.
    Next { task: Task, partition: usize, sequence: u64 },
}

/// The head of a reply. Its body is a chunk of rows, or empty if there are no rows yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    /// True if the partition has no further rows.
    pub(super) is_last: Result<bool, Failure>,
    /// What the worker has read in this attempt.
    pub(super) scanned: Scanned,
    /// Why the worker has gone on without an object, if it has, or has heard that another has.
    pub(super) skipped_object: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Failure {
    /// The server with this ID is at fault. A worker leaves the ID out if it means its own server.
    Server { id: Option<String>, why: String },
    /// The query needs more memory.
    Memory(String),
    /// An object of the snapshot has been merged or deleted.
    Gone(String),
    /// Any other error, by the name of its [`ErrorKind`].
    Query { kind: String, message: String },
}

impl Failure {
    pub(super) fn from_error(error: DataFusionError) -> Failure {
        if let DataFusionError::ResourcesExhausted(message) = root_of(&error) {
            return Failure::Memory(message.clone());
        }
        if is_missing_object(&error) {
            return Failure::Gone(error.to_string());
        }
        let Error { kind, message, .. } = error.into();
        Failure::Query { kind: kind.name().to_owned(), message }
    }

    pub(super) fn for_engine(&self) -> RemoteFailure {
        match self {
            Failure::Server { .. } => RemoteFailure::Server,
            Failure::Query { .. } => RemoteFailure::Query,
            Failure::Memory(_) | Failure::Gone(_) => RemoteFailure::Recoverable,
        }
    }

    /// `name_of` gives a server's name for its ID.
    pub(super) fn into_error(self, name_of: &dyn Fn(&str) -> Option<String>) -> DataFusionError {
        match self {
            Failure::Server { id, why } => {
                let name = id.as_deref().and_then(name_of).unwrap_or_default();
                let message =
                    format!("the server {name} failed after the result had begun: {why}; run the query again");
                Error::new(ErrorKind::Storage, message).into()
            }
            Failure::Memory(message) => DataFusionError::ResourcesExhausted(message),
            Failure::Gone(why) => object_store::Error::NotFound { path: String::new(), source: why.into() }.into(),
            Failure::Query { kind, message } => Error::new(ErrorKind::from_name(&kind), message).into(),
        }
    }
}
