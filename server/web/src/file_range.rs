//! The default time range of a server that only shows some log files, which is that of their lines.
use crate::part::search::PATH;
use crate::partial;
use crate::query::ViewError;
use crate::request::RequestContext;
use axum::extract::Request;
use axum::http::Method;
use axum::middleware::Next;
use axum::response::{IntoResponse, Redirect, Response};
use metlog_model::time::{HOUR, SECOND};
use metlog_reports::number::iso;
use metlog_reports::range::Micros;
use serde::Deserialize;

const EXTENT: &str = "select min(timestamp) as earliest, max(timestamp) as latest from messages";

#[derive(Deserialize)]
struct Extent {
    earliest: Option<Micros>,
    latest: Option<Micros>,
}

/// Middleware that leads from `/` to Logs, and gives the files' range to a page whose URL has none.
pub(crate) async fn complete(context: RequestContext, request: Request, next: Next) -> Response {
    if request.method() != Method::GET {
        return next.run(request).await;
    }

    let path = if context.path == "/" { PATH } else { &context.path };
    let has_range = context.get("from").is_some() || context.get("to").is_some();
    // While the files are being read, the lines so far must do. After any other failure, the page names the cause.
    let ends = if has_range { None } else { partial::collect(ends(&context)).await.0.ok().flatten() };
    match ends {
        Some([from, to]) => Redirect::to(&context.moved_to(path, &[("from", &from), ("to", &to)])).into_response(),
        None if path != context.path => Redirect::to(&context.moved_to(path, &[])).into_response(),
        None => next.run(request).await,
    }
}

/// Returns `from` and `to` for all lines, in whole seconds. The range stays open while the files are read or written.
async fn ends(request: &RequestContext) -> Result<Option<[String; 2]>, ViewError> {
    let extent: Option<Extent> = request.query(EXTENT).await?.parse()?.pop();
    let Some(Extent { earliest: Some(earliest), latest: Some(latest) }) = extent else { return Ok(None) };

    let second = |at: Micros| iso(at.saturating_sub(at.rem_euclid(SECOND)));
    let is_current = partial::is_noted() || (request.now - HOUR..request.now).contains(&latest);
    Ok(Some([second(earliest), if is_current { String::new() } else { second(latest.saturating_add(SECOND)) }]))
}
