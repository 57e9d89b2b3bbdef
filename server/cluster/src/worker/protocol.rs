//! The messages between the workers of one attempt (one run of a query), and the conversion of a worker's failure into
//! a query error.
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
    /// The server's index in the attempt, which is the same in every stage. The coordinator has index 0.
    pub(super) server: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Starts a task. The body is the encoded plan, and `tasks` is the number of tasks in the stage.
    Start { task: Task, tasks: usize },
    /// Asks for the next rows of one partition. `sequence` counts the partition's calls from 0, so that a lost or
    /// repeated call causes an error instead of missing rows.
    Next { task: Task, partition: usize, sequence: u64 },
}

/// The head of a reply. The reply's body is a chunk of rows, or empty if there are no rows yet.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Answer {
    /// Whether the partition has no further rows, or the reason why the call failed.
    pub(super) is_last: Result<bool, Failure>,
    /// What the worker has read in this attempt.
    pub(super) scanned: Scanned,
    /// Why an object was skipped, if this worker has skipped one or has heard of a skip from another worker.
    pub(super) skipped_object: Option<String>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) enum Failure {
    /// The server with this ID is at fault. `None` means the server of the worker that reports the failure.
    Server { id: Option<String>, why: String },
    /// The query needs more memory.
    Memory(String),
    /// An object of the snapshot has been merged or deleted.
    Gone(String),
    /// Any other error. `kind` is the name of an [`ErrorKind`].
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

    /// Converts the failure into the error that the user sees. `name_of` looks up a server's name by ID.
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
