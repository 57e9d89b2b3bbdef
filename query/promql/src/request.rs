//! The requests that the server sends to a query worker, the separate process that answers them. Expressions and
//! selectors travel as text, because only the worker parses them.
use crate::timing::Timing;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Evaluate an expression, and return the result as a table.
    Rows(Evaluation),
    /// Like `Rows`, but for an alert rule: adds a note for each metric in the expression that has no series.
    Rule(Evaluation),
    /// Evaluate an expression, and return the body of an HTTP response. The variants below also return such a body.
    Query(Evaluation),
    Series(Lookup),
    LabelNames(Lookup),
    LabelValues(String, Lookup),
    Metadata {
        metric: Option<String>,
        limit: Limit,
        limit_per_metric: Limit,
    },
}

/// The maximum number of items to return, or `None` for no limit.
pub(crate) type Limit = Option<usize>;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Evaluation {
    pub(crate) expression: String,
    pub(crate) timing: Timing,
    /// How far back selectors look for a sample, in milliseconds. `None` means the default.
    pub(crate) lookback: Option<i64>,
    pub(crate) limit: Limit,
}

/// Chooses the series whose labels are listed. `start` and `end` are in milliseconds.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Lookup {
    /// A series must match at least one selector. An empty list selects all series.
    pub(crate) selectors: Vec<String>,
    pub(crate) start: i64,
    pub(crate) end: i64,
    pub(crate) limit: Limit,
}

impl Request {
    pub(crate) fn encode(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// Builds the text of a [`metlog_engine::Query::for_evaluator`] query that returns an expression's result as a table.
///
/// A range query has the columns `time`, `series` and `value`. An instant query has a column for each label, followed
/// by `value`.
pub fn rows_request(expression: &str, timing: Timing) -> String {
    Request::Rows(Evaluation { expression: expression.to_owned(), timing, lookback: None, limit: None }).encode()
}

/// Like [`rows_request`], but the table has one cell, with the body that Prometheus's API would answer.
pub fn json_request(expression: &str, timing: Timing) -> String {
    Request::Query(Evaluation { expression: expression.to_owned(), timing, lookback: None, limit: None }).encode()
}

/// Like [`rows_request`], for an alert rule. The table has a note for each metric that has no series at all, because a
/// rule on a misspelt metric would otherwise never fire, and so look healthy.
pub fn rule_request(expression: &str, timing: Timing) -> String {
    Request::Rule(Evaluation { expression: expression.to_owned(), timing, lookback: None, limit: None }).encode()
}
