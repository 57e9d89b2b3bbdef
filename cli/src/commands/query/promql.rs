//! `metlog query --promql`: one expression, at one time or over a range.
use super::{Place, Source, Take, misused, received, refused, say_partial};
use crate::arguments::PromqlOptions;
use crate::client::TextOffset;
use crate::failure::Failure;
use arrow::array::RecordBatch;
use metlog_engine::output::{Format, MaybePartial};
use metlog_engine::{Engine, Permissions, Task};
use metlog_promql::Timing;
use metlog_reports::range::{InvalidRange, moment_in};
use std::time::Instant;

/// The stack size of the evaluating thread, which is as large as in a query worker because the evaluator recurses.
const STACK_BYTES: usize = 16 << 20;

/// Evaluates the expression, and passes the resulting rows to `take`.
///
/// # Errors
/// If the times or the expression are invalid, or the evaluation fails.
pub(super) fn run(
    source: &Source,
    expression: &str,
    options: &PromqlOptions,
    take: &mut impl Take,
) -> Result<(), Failure> {
    let now = super::now();
    let arguments = &source.arguments;
    let calendar = arguments.calendar().map_err(misused)?.unwrap_or_default();
    let to = arguments.to.as_deref().unwrap_or("now");
    let unreadable = || Failure::usage(format!("--{}", InvalidRange::To(to.to_owned())));
    let end = moment_in(calendar, to, now).ok_or_else(unreadable)? / 1_000;
    let range = if arguments.from.is_some() { arguments.range(calendar, now).map_err(misused)? } else { None };
    let steps = range.map(|range| {
        (range.start / 1_000, options.step.unwrap_or_else(|| metlog_reports::parameter::bucket_seconds(&range) * 1_000))
    });
    let timing = steps.map_or_else(|| Timing::instant(end), |(start, step)| Timing::range(start, end, step));
    let timing = timing.map_err(|error| Failure::usage(error.message))?;
    let is_strict = source.is_strict;
    let server = match &source.place {
        Place::Server(server) => server,
        Place::Warehouse(engine) => {
            let rows = locally(engine, is_strict, metlog_promql::rows_request(expression, timing))?;
            take.begin(&rows.schema())?;
            return take.rows(&rows);
        }
    };
    let seconds = |milliseconds: i64| (milliseconds as f64 / 1e3).to_string();
    let (route, mut form) = match steps {
        Some((start, step)) => {
            ("query_range", vec![("start", seconds(start)), ("end", seconds(end)), ("step", seconds(step))])
        }
        None => ("query", vec![("time", seconds(end))]),
    };
    form.push(("query", expression.to_owned()));
    form.push(("strict", is_strict.to_string()));
    crate::client::runtime()?.block_on(async {
        let response =
            server.post_form(&format!("/prometheus/api/v1/{route}"), &form, Format::Arrow.media_type()).await?;
        received(server, is_strict, response, TextOffset::default(), take).await
    })
}

fn locally(engine: &Engine, is_strict: bool, request: String) -> Result<RecordBatch, Failure> {
    let runtime = tokio::runtime::Builder::new_multi_thread().thread_stack_size(STACK_BYTES).enable_all().build();
    let runtime = runtime.map_err(Failure::failed)?;
    let task =
        Task { request, permissions: Permissions::everything(), deadline: Instant::now() + engine.config().time_max };
    let engine = engine.clone();
    let rows = runtime.block_on(runtime.spawn_blocking(move || metlog_promql::evaluate(engine, task)));
    let rows = rows.map_err(Failure::failed)?.map(MaybePartial::from_marked);
    let rows = rows.and_then(|rows| if is_strict { rows.complete() } else { Ok(rows.report(say_partial)) });
    rows.map_err(|error| refused(&error, TextOffset::default()))
}
