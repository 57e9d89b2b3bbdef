//! Runs queries in languages other than SQL. Each such language, for example Graphite's, has an *evaluator*, in a crate
//! that depends on this one. Evaluators run in the same worker processes as SQL, under the same limits on memory and
//! time.
use super::Engine;
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use arrow::array::RecordBatch;
use std::time::Instant;

/// Computes the whole result of a [`crate::Query::for_evaluator`] query. An evaluator runs on a thread where blocking
/// is allowed.
pub type Evaluator = fn(Engine, Task) -> Result<RecordBatch, Error>;

/// The name of the evaluator that [`crate::Query::for_evaluator`] addresses.
pub const DEFAULT_EVALUATOR: &str = "default";

/// What an [`Evaluator`] is asked to do.
#[derive(Debug, Clone)]
pub struct Task {
    /// The text of the query.
    pub request: String,
    /// The user's permissions, which the evaluator must pass on to every scan.
    pub permissions: Permissions,
    /// When the evaluator must stop. The worker is killed soon afterwards.
    pub deadline: Instant,
}

impl Engine {
    /// Runs `evaluator` on a blocking thread.
    ///
    /// # Errors
    /// If there is no evaluator, or the evaluator fails or panics.
    pub(crate) async fn evaluate(&self, evaluator: Option<Evaluator>, task: Task) -> Result<RecordBatch, Error> {
        let evaluator = evaluator.ok_or_else(|| Error::new(ErrorKind::Request, "this server only runs SQL"))?;
        let own = self.clone();
        let rows = tokio::task::spawn_blocking(move || evaluator(own, task)).await;
        rows.map_err(|_| Error::new(ErrorKind::Internal, "the query failed inside the server; see its log"))?
    }
}
