//! Finds the breaches in a rule's result. A row's string columns are its *labels*. Each distinct set of labels among
//! the breaches is one *instance*, and becomes one alert.
use crate::rule::Rule;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Float64Type, Schema};
use metlog_engine::is_zero_if_absent;
use metlog_runtime::exposition::underscored;
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// An alert's labels: a row's strings, keyed by column.
pub type Labels = BTreeMap<String, String>;

/// Maximum concurrent alerts per rule.
pub(crate) const INSTANCES_MAX: usize = 1_000;
/// The most bytes of a label's value that an alert keeps. A column of SQL can hold a whole stack trace.
const LABEL_BYTES_MAX: usize = 4_096;
/// The most characters of a label's value that pages and messages show. Alerts and silences that earlier releases stored
/// have their labels cut to this length.
const SHOWN_CHARACTERS_MAX: usize = 200;

/// Returns as much of a label's value as pages and messages show.
pub fn shortened(value: &str) -> &str {
    value.char_indices().nth(SHOWN_CHARACTERS_MAX).map_or(value, |(end, _)| &value[..end])
}

/// Returns a label's value. The end of a very long text is replaced by a hash, so that different texts stay different.
fn label_value(text: &str) -> String {
    match text.split_at(text.floor_char_boundary(LABEL_BYTES_MAX)) {
        (whole, "") => whole.to_owned(),
        (start, rest) => format!("{start}…{}", hex::encode(&Sha256::digest(rest)[..8])),
    }
}

/// What a rule's query returned.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Evaluation {
    /// The value of each label set that breaches the threshold.
    pub breaches: BTreeMap<Labels, f64>,
    /// The highest value of all rows, or the lowest if low values breach. `None` if there are no rows.
    pub worst: Option<f64>,
}

/// Why a query's result cannot be compared with a rule's threshold.
#[derive(Debug, thiserror::Error)]
pub enum EvaluationError {
    /// The rule would raise too many alerts at once.
    #[error("more than {INSTANCES_MAX} rows breach the threshold; group them")]
    TooManyBreaches,
    /// The result lacks the column that the rule names.
    #[error("the result has no column `{0}`")]
    MissingColumn(String),
    /// The rule names no column, and the result has none that could be chosen.
    #[error("the result has no numeric column")]
    NoNumericColumn,
    /// The column of this name cannot be converted to numbers.
    #[error("the column `{0}` is not numeric")]
    NotNumeric(String),
}

/// Finds the threshold breaches in a result. String columns become labels.
///
/// # Errors
/// If no column can be compared, or there are more than [`INSTANCES_MAX`] instances.
pub fn instances(rule: &Rule, batches: &[RecordBatch]) -> Result<Evaluation, EvaluationError> {
    let found = worst_of_each(rule, batches, INSTANCES_MAX, |value| rule.is_breach(value))?;
    if found.breaches.len() > INSTANCES_MAX {
        return Err(EvaluationError::TooManyBreaches);
    }
    Ok(found)
}

/// Returns the worst value of each label set, whether or not the value breaches the threshold. With very many label
/// sets, only the first ones are returned.
///
/// # Errors
/// If no column can be compared.
pub fn values(rule: &Rule, batches: &[RecordBatch]) -> Result<BTreeMap<Labels, f64>, EvaluationError> {
    Ok(worst_of_each(rule, batches, INSTANCES_MAX, |_| true)?.breaches)
}

/// Like [`values`], but returns every label set.
pub(crate) fn all_values(rule: &Rule, batches: &[RecordBatch]) -> Result<BTreeMap<Labels, f64>, EvaluationError> {
    Ok(worst_of_each(rule, batches, usize::MAX, |_| true)?.breaches)
}

/// Returns true if a group that the result lacks has the value 0, and that is too low for the rule.
pub fn is_silence_a_breach(rule: &Rule, batches: &[RecordBatch]) -> bool {
    let is_count = |schema: &Schema| compared_column(rule, schema).is_ok_and(|at| is_zero_if_absent(schema.field(at)));
    rule.minds_silence() && batches.last().is_some_and(|batch| is_count(batch.schema_ref()))
}

/// Collects the worst value of each label set that passes `predicate`. Stops at one label set more than
/// `count_max`, so that the caller can detect the excess.
fn worst_of_each(
    rule: &Rule,
    batches: &[RecordBatch],
    count_max: usize,
    predicate: impl Fn(f64) -> bool,
) -> Result<Evaluation, EvaluationError> {
    let worse = if rule.comparison.is_downward() { f64::min } else { f64::max };

    // A sum of no rows is null. A chart's query has already put 0 wherever that is right.
    let is_null_zero = !rule.details.is_chart && is_silence_a_breach(rule, batches);

    let mut found = Evaluation::default();
    for batch in batches.iter().filter(|batch| batch.num_rows() > 0) {
        let values = value_column(rule, batch)?;
        let texts = label_columns(batch);
        for row in (0..batch.num_rows()).filter(|row| is_null_zero || values.is_valid(*row)) {
            let value = if values.is_valid(row) { values.value(row) } else { 0.0 };
            found.worst = Some(found.worst.map_or(value, |worst| worse(worst, value))).filter(|worst| !worst.is_nan());
            if !predicate(value) {
                continue;
            }

            let labels: Labels = texts
                .iter()
                .filter(|(_, column)| column.is_valid(row))
                .map(|(name, column)| (name.clone(), label_value(column.value(row))))
                .collect();
            found.breaches.entry(labels).and_modify(|known| *known = worse(*known, value)).or_insert(value);
            if found.breaches.len() > count_max {
                return Ok(found);
            }
        }
    }
    Ok(found)
}

/// Returns the index of the column that the threshold applies to.
///
/// # Errors
/// If the result lacks the rule's column or, if the rule names none, has no numeric column.
pub fn compared_column(rule: &Rule, schema: &Schema) -> Result<usize, EvaluationError> {
    match &rule.column {
        Some(name) => schema.index_of(name).map_err(|_| EvaluationError::MissingColumn(name.clone())),
        None => {
            let last = schema.fields().iter().rposition(|field| field.data_type().is_numeric());
            last.ok_or(EvaluationError::NoNumericColumn)
        }
    }
}

fn value_column(rule: &Rule, batch: &RecordBatch) -> Result<arrow::array::Float64Array, EvaluationError> {
    let schema = batch.schema();
    let place = compared_column(rule, &schema)?;
    let column = cast(batch.column(place), &DataType::Float64).ok();
    let numbers = column.and_then(|column| column.as_primitive_opt::<Float64Type>().cloned());
    numbers.ok_or_else(|| EvaluationError::NotNumeric(schema.field(place).name().clone()))
}

fn label_columns(batch: &RecordBatch) -> Vec<(String, arrow::array::StringArray)> {
    let schema = batch.schema();
    let texts = schema.fields().iter().zip(batch.columns()).filter_map(|(field, column)| {
        let column = match field.data_type() {
            DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View | DataType::Dictionary(..) => column,
            _ => return None,
        };
        let texts = cast(column, &DataType::Utf8).ok()?;
        Some((label_name(field.name(), false), texts.as_string_opt::<i32>()?.clone()))
    });
    texts.collect()
}

/// Converts a column name to a label name of letters, digits and `_`, as Alertmanager requires.
///
/// The names `alertname` and `rule`, which every alert already has, get the prefix `exported_`. Otherwise rows that
/// differ only in that column would look like one alert to the receiver.
///
/// Every alert has a `severity` too, but a query that returns a column of that name means to set it. So `severity` is
/// prefixed only with `is_group_of_chart`: the rule is then a chart that is grouped by the messages' severity, which is
/// not meant as the alert's.
pub(crate) fn label_name(name: &str, is_group_of_chart: bool) -> String {
    if matches!(name, "alertname" | "rule") || (is_group_of_chart && name == "severity") {
        return format!("exported_{name}");
    }
    let name = underscored(name);
    if name.starts_with(|c: char| c.is_ascii_digit()) || name.is_empty() { format!("_{name}") } else { name }
}
