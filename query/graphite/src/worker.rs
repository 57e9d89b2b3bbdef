//! Runs `/render` in a query worker, under the usual limits. This file has both the server's handler, `render`, and the
//! worker's entry point, [`evaluate`].
//!
//! The server only checks the parameters, and forwards the body as the worker sends it.
use super::evaluate::Evaluator;
use super::fetch::Lives;
use super::render::RenderRequest;
use super::request::{ApiError, Parameters, with_type};
use super::rows::{OfEngine, deserves_run_alone};
use super::{Graphite, KeptNames};
use arrow::array::{ArrayRef, AsArray, BinaryArray, RecordBatch};
use axum::extract::State;
use axum::response::Response;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_api::responses::explained;
use metlog_engine::output::{MaybePartial, is_partial_allowed};
use metlog_engine::{Engine, Query, Scanned, Task};
use metlog_model::carbon::Naming;
use metlog_model::omitted_tags::OmittedTags;
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The name under which [`evaluate`] must be registered in the workers. The server asks for it by this name.
pub const EVALUATOR: &str = "graphite";

/// The usual size of the pieces into which the worker cuts the response body. Each piece travels as a row of the
/// query's result, so that the server holds only a part of the body at a time. The pieces are larger if the result
/// would otherwise exceed the limit on rows.
const PIECE_BYTES: usize = 1 << 10;

/// This worker's index of series names, which is kept between requests.
static NAMES: KeptNames = KeptNames(Mutex::new(None));

/// What the server sends to a worker.
#[derive(Serialize, Deserialize)]
struct Request {
    parameters: Parameters,
    now: i64,
    /// For how many seconds a series continues after its last value.
    #[serde(rename = "idle_after")]
    idle_after_seconds: i64,
    prefix: String,
    legacy_namespace: bool,
    omitted_tags: OmittedTags,
    erasure_epoch: i64,
    /// Whether the client accepts a result for which some of the data could not be read.
    allows_partial: bool,
}

pub(super) async fn render(
    State(graphite): State<Graphite>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    let now = super::seconds_now();
    let media_type = RenderRequest::read(&parameters, now)?.media_type();
    let Naming { prefix, legacy_namespace } = graphite.naming.clone();
    let allows_partial = is_partial_allowed();
    let erasure_epoch = (graphite.erasure_epoch)().await;
    let omitted_tags = graphite.omitted_tags.borrow().clone();
    let request = Request {
        parameters,
        now,
        idle_after_seconds: graphite.idle_after_seconds,
        prefix,
        legacy_namespace,
        omitted_tags,
        erasure_epoch,
        allows_partial,
    };
    let request = serde_json::to_string(&request).map_err(internal)?;
    let query = Query::streamed(request, &permissions).for_named_evaluator(EVALUATOR);
    let progress = tokio::sync::watch::Sender::new(Scanned::default());
    let mut result = graphite.pool.query_stream(query.clone(), progress.clone()).await;
    // If several servers shared the query and it timed out, one of the others may be slow. Try again without them.
    if deserves_run_alone(&graphite.pool, &result) {
        result = graphite.pool.query_stream(query.alone(), progress).await;
    }
    let mut pieces = result?.complete_unless_allowed()?;
    // Wait for the first piece before responding, so that a failure can still set the HTTP status.
    let first = pieces.next().await?;
    let rest = stream::try_unfold(pieces, async |mut pieces| Ok(pieces.next().await?.map(|next| (next, pieces))));
    let body = stream::iter(first.map(Ok::<_, Error>)).chain(rest).map_ok(|pieces| joined(&pieces).into());
    Ok(with_type(media_type, explained(body)))
}

fn joined(pieces: &RecordBatch) -> Vec<u8> {
    let columns = pieces.columns().iter().filter_map(|column| column.as_binary_opt::<i32>());
    columns.flatten().flatten().collect::<Vec<_>>().concat()
}

/// The [`metlog_engine::Evaluator`] for Graphite. This function blocks its thread, so other threads must drive the
/// current Tokio runtime.
///
/// # Errors
/// If the request is invalid, a limit is reached, or a query fails. Partial data is an error, unless the
/// request allows it.
pub fn evaluate(engine: Engine, task: Task) -> Result<RecordBatch, Error> {
    let Request {
        parameters,
        now,
        idle_after_seconds,
        prefix,
        legacy_namespace,
        omitted_tags,
        erasure_epoch,
        allows_partial,
    } = serde_json::from_str(&task.request).map_err(internal)?;
    let request =
        RenderRequest::read(&parameters, now).map_err(|ApiError(_, why)| Error::new(ErrorKind::Request, why))?;
    let rows_max = engine.config().rows_max;
    let names = NAMES.get(Naming { prefix, legacy_namespace }, omitted_tags, erasure_epoch);
    let rows = OfEngine::new(engine, task.permissions, task.deadline);
    let evaluator = Evaluator::new(&rows, &rows, &names, Lives::new(idle_after_seconds), parameters.templates());
    // Why some of the data could not be read, if the result is partial.
    let mut gap = None;
    let series = tokio::runtime::Handle::current().block_on(async {
        let series = evaluator.targets(&request.context, request.targets());
        match allows_partial {
            true => MaybePartial::allowing(series).await.report(|reason| gap = Some(reason.to_owned())),
            false => series.await,
        }
    })?;
    // Free the evaluator's cache of fetched series before building the body.
    drop(evaluator);
    let body = request.write(series).into_bytes();
    let piece_bytes = PIECE_BYTES.max(body.len().div_ceil(rows_max.max(1)));
    let pieces: ArrayRef = Arc::new(BinaryArray::from_iter_values(body.chunks(piece_bytes)));
    let body = RecordBatch::try_from_iter([("body", pieces)]).map_err(internal)?;
    Ok(MaybePartial::new(body, gap).into_marked())
}

fn internal(error: impl std::error::Error) -> Error {
    Error::new(ErrorKind::Internal, error.to_string())
}
