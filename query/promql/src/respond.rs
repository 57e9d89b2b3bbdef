//! Answers a PromQL API request with the data in storage. This runs in a query worker, a separate process from the
//! server.
use crate::eval::{self, LOOKBACK, Limits, Notes, QueryResult, SERIES_MAX};
use crate::labels::{Comparison, Matcher, NAME};
use crate::missing_samples::Meaning;
use crate::request::{Evaluation, Limit, Lookup, Request};
use crate::storage::{Metadata, Selection, Storage};
use crate::{json, rows, syntax};
use arrow::array::{ArrayRef, RecordBatch, StringArray};
use metlog_engine::{Config, Error, ErrorKind};
use serde::Serialize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Instant;

/// Answers a request. Returns a table for [`Request::Rows`] and [`Request::Rule`], and otherwise a single cell with the
/// body of the response.
///
/// # Errors
/// [`ErrorKind::Request`] for an expression that does not parse, [`ErrorKind::Sql`] for one that cannot be
/// evaluated, and the errors of storage and of the limits.
pub(crate) fn respond(
    request: &Request,
    storage: &dyn Storage,
    config: &Config,
    deadline: Instant,
) -> Result<RecordBatch, Error> {
    let limits = Limits::new(deadline, config.memory_bytes);
    let body = match request {
        Request::Rows(evaluation) => {
            let (result, meaning) = evaluate(evaluation, storage, &limits)?;
            return rows::from_result(&result, meaning, config);
        }
        Request::Rule(evaluation) => {
            let (mut result, meaning) = evaluate(evaluation, storage, &limits)?;
            note_missing_metrics(&mut result.notes, storage)?;
            return rows::from_result(&result, meaning, config);
        }
        Request::Query(evaluation) => {
            let (mut result, _) = evaluate(evaluation, storage, &limits)?;
            result.notes.warnings.extend(notes_on_gap(storage).warnings);
            json::of_result(&result, evaluation.timing.start)?
        }
        Request::Series(lookup) => look_up(lookup, storage, |selection| storage.series(selection))?,
        Request::LabelNames(lookup) => look_up(lookup, storage, |selection| storage.label_names(selection))?,
        Request::LabelValues(name, lookup) => {
            look_up(lookup, storage, |selection| storage.label_values(name, selection))?
        }
        Request::Metadata { metric, limit, limit_per_metric } => {
            metadata(storage.metadata(metric.as_deref())?, *limit, *limit_per_metric, &notes_on_gap(storage))?
        }
    };
    RecordBatch::try_from_iter([("body", Arc::new(StringArray::from(vec![body])) as ArrayRef)])
        .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}

fn evaluate(evaluation: &Evaluation, storage: &dyn Storage, limits: &Limits) -> Result<(QueryResult, Meaning), Error> {
    let Evaluation { expression, timing, lookback, limit } = evaluation;
    let parsed = syntax::parse(expression, *timing)?;
    let mut outcome = eval::evaluate(&parsed, *timing, lookback.unwrap_or(LOOKBACK), storage, limits)?;
    truncate(&mut outcome.series, *limit, &mut outcome.notes);
    Ok((outcome, Meaning::from_expression(&parsed.expression)))
}

/// Adds a note for each metric that has no series at all in the time that was read, as with a misspelt name.
/// `notes.unmatched` has the metrics of the selectors that matched nothing. Each is looked up again by name alone,
/// because the metric may exist, and only lack the labels that the selector asked for.
fn note_missing_metrics(notes: &mut Notes, storage: &dyn Storage) -> Result<(), Error> {
    // `ALERTS` is rightly empty while all is well.
    for (name, &(start, end)) in notes.unmatched.iter().filter(|(name, _)| *name != "ALERTS") {
        let matchers = &[Matcher::new(NAME, Comparison::Equal, name)?];
        // A failure of this lookup must not fail the rule, whose result is already known.
        let found = storage.label_values(NAME, &Selection { matchers, start, end, function: None });
        if found.is_ok_and(|names| names.is_empty()) && storage.gap().is_none() {
            notes.infos.insert(format!("The metric `{name}` has no series in the time that the rule reads."));
        }
    }
    Ok(())
}

/// Returns notes with a warning if some rows could not be read, and otherwise empty notes.
fn notes_on_gap(storage: &dyn Storage) -> Notes {
    let warning = storage.gap().map(|reason| format!("partial result: {reason}"));
    Notes { warnings: warning.into_iter().collect(), ..Notes::default() }
}

fn truncate<T>(items: &mut Vec<T>, limit: Limit, notes: &mut Notes) {
    if let Some(limit) = limit.filter(|limit| *limit < items.len()) {
        items.truncate(limit);
        notes.warnings.insert("results truncated due to limit".to_owned());
    }
}

/// Calls `find` for each selector, and returns a response body with the sorted union of the results.
fn look_up<T: Ord + Serialize>(
    lookup: &Lookup,
    storage: &dyn Storage,
    find: impl Fn(&Selection<'_>) -> Result<Vec<T>, Error>,
) -> Result<String, Error> {
    let mut selectors =
        lookup.selectors.iter().map(|text| syntax::parse_selector(text)).collect::<Result<Vec<_>, _>>()?;
    if selectors.is_empty() {
        selectors.push(Vec::new());
    }
    let mut found = BTreeSet::new();
    for matchers in &selectors {
        found.extend(find(&Selection { matchers, start: lookup.start, end: lookup.end, function: None })?);
        if found.len() > SERIES_MAX {
            let message = format!("there are more than {SERIES_MAX} matches: narrow `match[]` or the time range");
            return Err(Error::new(ErrorKind::Limit, message));
        }
    }
    let mut found = Vec::from_iter(found);
    let mut notes = notes_on_gap(storage);
    truncate(&mut found, lookup.limit, &mut notes);
    json::of_data(&found, &notes)
}

fn metadata(found: Vec<Metadata>, limit: Limit, limit_per_metric: Limit, notes: &Notes) -> Result<String, Error> {
    let mut by_name = BTreeMap::<String, Vec<Value>>::new();
    for Metadata { name, kind, help, unit } in BTreeSet::from_iter(found) {
        let entries = by_name.entry(name).or_default();
        if limit_per_metric.is_none_or(|limit| entries.len() < limit) {
            entries.push(serde_json::json!({ "type": kind, "help": help, "unit": unit }));
        }
    }
    let shown: BTreeMap<_, _> = by_name.into_iter().take(limit.unwrap_or(usize::MAX)).collect();
    json::of_data(&shown, notes)
}
