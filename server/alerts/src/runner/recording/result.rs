//! Turns the result of a recording rule's query into the series to store. The result comes as Prometheus's JSON, since
//! a table would rename some labels.
use crate::rule::instances::Labels;
use arrow::array::{AsArray, RecordBatch};
use metlog_promql::RECORDED_LABEL;
use metlog_reports::report::Recording;
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
struct Body {
    data: Data,
}

#[derive(Deserialize)]
#[serde(tag = "resultType", content = "result", rename_all = "lowercase")]
enum Data {
    Vector(Vec<Element>),
    Scalar((f64, String)),
}

#[derive(Deserialize)]
struct Element {
    metric: Labels,
    value: (f64, String),
}

/// Returns the labels under which a result is stored.
pub(super) fn stored_as(metric: &str, mut labels: Labels) -> Labels {
    labels.insert("__name__".to_owned(), metric.to_owned());
    labels.insert(RECORDED_LABEL.to_owned(), "true".to_owned());
    labels.retain(|_, value| !value.is_empty());
    labels
}

/// Returns the value of each series in a worker's answer.
///
/// # Errors
/// If Prometheus would fail the rule.
pub(super) fn samples(answer: &[RecordBatch], rule: &Recording, limit: usize) -> Result<BTreeMap<Labels, f64>, String> {
    let body = answer.first().and_then(|batch| batch.columns().first()?.as_string_opt::<i32>()?.iter().next()?);
    let elements = match serde_json::from_str(body.unwrap_or_default()) {
        Ok(Body { data: Data::Vector(elements) }) => elements,
        Ok(Body { data: Data::Scalar(value) }) => vec![Element { metric: Labels::new(), value }],
        Err(_) => return Err("the result is not a vector of floats or a scalar".to_owned()),
    };
    if limit > 0 && elements.len() > limit {
        return Err(format!("the result has more series than the group's `limit` of {limit}"));
    }
    let mut samples = BTreeMap::new();
    for Element { metric: mut labels, value: (_, text) } in elements {
        labels.extend(rule.labels.clone());
        let value = text.parse().map_err(|_| format!("`{text}` is not a number"))?;
        if samples.insert(stored_as(&rule.metric, labels), value).is_some() {
            return Err("several series have the same labels once the rule's name and labels are applied".to_owned());
        }
    }
    Ok(samples)
}
