//! The entry point for PromQL requests in a query worker, a separate process that runs queries for the server.
use crate::request::Request;
use crate::respond::respond;
use crate::source::{Rule, Shared, Source};
use crate::storage::Storage;
use arrow::array::RecordBatch;
use metlog_engine::output::MaybePartial;
use metlog_engine::{Engine, Error, ErrorKind, Task};
use parking_lot::Mutex;
use std::sync::{Arc, LazyLock};

/// This is global, because [`evaluate`] is a plain function without state.
static SHARED: LazyLock<Arc<Mutex<Shared>>> = LazyLock::new(Arc::default);

/// The [`metlog_engine::Evaluator`] for PromQL. This function blocks its thread, so other threads must drive the
/// current Tokio runtime.
///
/// # Errors If the request is invalid, a limit is reached, or storage fails. If only some of the data can be read, the
/// result is instead marked as partial. [`MaybePartial::from_marked`] reads that mark.
pub fn evaluate(engine: Engine, task: Task) -> Result<RecordBatch, Error> {
    let request =
        serde_json::from_str(&task.request).map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))?;
    let config = engine.config().clone();
    // In a round, these are alert rules and recording rules. A web page's queries do not recur regularly.
    let rule = match (&request, engine.round_number()) {
        (Request::Rule(it) | Request::Query(it), Some(round)) => {
            Some(Rule { expression: it.expression.as_str().into(), round })
        }
        _ => None,
    };
    // Do not share the work with other servers. The engine never distributes scans of series anyway. The only other
    // read is of the small metadata table, which is not worth waiting for another server.
    let source = Source::new(engine.with_cluster(None), task.permissions, task.deadline);
    let source = source.sharing(Arc::clone(&SHARED), rule);
    let mut response = respond(&request, &source, &config, task.deadline);
    // statsd timers are stored without bucket bounds, so each selector picks bounds for the values that it reads. A
    // binary operator drops the buckets that only one side has. If the selectors picked different bounds, evaluate
    // again with the bounds of all selectors.
    if source.needs_another_evaluation() {
        drop(response);
        response = respond(&request, &source, &config, task.deadline);
    }
    Ok(MaybePartial::new(response?, source.gap()).into_marked())
}
