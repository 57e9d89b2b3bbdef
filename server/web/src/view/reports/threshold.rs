//! Suggests a threshold for a new alert: a multiple of the *usual value*.
//!
//! The alert's query is evaluated at evenly spaced moments of the last hour, whatever the time range on screen. Each
//! evaluation has a *worst* value, the one nearest to firing, such as the highest for `>`. The usual value is the
//! median of these. For example, with a factor of 2, a latency that is usually 150 ms gets the threshold 300.
use super::alert;
use super::compared::CONCURRENT_EVALUATIONS;
use super::draft::Fields;
use super::form;
use crate::request::RequestContext;
use futures::{StreamExt, stream};
use metlog_alerts::instances;
use metlog_model::time::HOUR;
use metlog_reports::number::rounded;
use serde::{Deserialize, Serialize};

/// The URL parameter that holds a [`Suggestion`].
pub(in crate::view) const SUGGEST: &str = "suggest-threshold";
/// The number of evaluations. Each reads five minutes by default, so together they cover the hour.
const EVALUATIONS: i64 = 12;

/// How to derive a threshold from the usual value: multiply by `factor`, and clamp to `min` and `max`.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(in crate::view) struct Suggestion {
    pub(in crate::view) factor: f64,
    pub(in crate::view) min: Option<f64>,
    pub(in crate::view) max: Option<f64>,
}

impl Suggestion {
    /// Creates a suggestion that is a multiple of the usual value, without bounds.
    pub(in crate::view) const fn new(factor: f64) -> Suggestion {
        Suggestion { factor, min: None, max: None }
    }

    /// Serializes the suggestion as the value of [`SUGGEST`].
    pub(in crate::view) fn to_json(self) -> String {
        serde_json::json!(self).to_string()
    }
}

/// Returns a threshold for the alert in `fields`. Returns `None` unless the URL asks for one and there is data or a
/// bound to go by.
pub(super) async fn suggested(request: &RequestContext, mut fields: Fields) -> Option<String> {
    let Suggestion { factor, min, max } = serde_json::from_str(request.get(SUGGEST)?).ok()?;
    // Set a dummy threshold, because only a report with a threshold has a rule.
    fields.set("alert.threshold", "0");
    let rule = form::read(&fields).ok()?.1?;
    let times = Vec::from_iter((0..EVALUATIONS).map(|back| request.now - back * HOUR / EVALUATIONS));
    let evaluations = stream::iter(times).map(|at| alert::rows(request, &rule, at));
    let found: Vec<_> = evaluations.buffered(CONCURRENT_EVALUATIONS).collect().await;
    // Ignore failed queries, since the form's preview shows the error.
    let mut values: Vec<f64> = found.iter().flatten().filter_map(|rows| instances(&rule, rows).ok()?.worst).collect();
    values.sort_by(f64::total_cmp);
    let scaled = values.get(values.len() / 2).map(|median| factor * median).or(min).or(max)?;
    Some(rounded(scaled.max(min.unwrap_or(f64::MIN)).min(max.unwrap_or(f64::MAX))))
}
