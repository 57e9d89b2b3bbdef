//! Converts a query's result to a table, for the command line, the web UI and alerts.
//!
//! A matrix (series over time) gives one row per sample, with the columns `time`, `series` and `value`. A vector
//! (series at one instant) gives one row per series, with a column for each label and then `value`.
use crate::eval::{QueryResult, Series, Shape};
use crate::missing_samples::Meaning;
use arrow::array::{ArrayRef, Float64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::{Field, Schema};
use metlog_engine::{Config, Error, ErrorKind, NOTES};
use std::collections::{BTreeSet, HashMap};
use std::iter::repeat_n;
use std::sync::Arc;

const VALUE: &str = "value";

/// Builds the table. The `value` column is marked with `meaning`, which tells in which direction the values could be
/// wrong if some samples could not be read. Warnings and infos go into the schema's metadata.
///
/// # Errors
/// If the table would exceed the limits of a query.
pub(crate) fn from_result(outcome: &QueryResult, meaning: Meaning, limits: &Config) -> Result<RecordBatch, Error> {
    let values: ArrayRef = match &outcome.shape {
        Shape::Text(text) => Arc::new(StringArray::from(vec![text.as_str()])),
        _ => Arc::new(Float64Array::from_iter_values(outcome.series.iter().flat_map(|series| &series.values).copied())),
    };
    let check =
        |bytes: usize| match values.len() <= limits.rows_max && bytes <= limits.memory_bytes.min(i32::MAX as usize) {
            true => Ok(()),
            false => {
                let message = format!(
                    "the result's {} rows are too many: select fewer series, or choose a longer step",
                    values.len()
                );
                Err(Error::new(ErrorKind::Limit, message))
            }
        };
    let mut columns = match outcome.shape {
        Shape::Matrix => over_time(&outcome.series, check)?,
        _ => by_label(&outcome.series, check)?,
    };
    let mut fields: Vec<Field> =
        columns.iter().map(|(name, column)| Field::new(name, column.data_type().clone(), true)).collect();
    fields.push(meaning.mark(Field::new(VALUE, values.data_type().clone(), true)));
    columns.push((VALUE.to_owned(), values));
    let notes: Vec<&str> = outcome.notes.warnings.iter().chain(&outcome.notes.infos).map(String::as_str).collect();
    let schema = Schema::new(fields).with_metadata(HashMap::from([(NOTES.to_owned(), notes.join("\n"))]));
    RecordBatch::try_new(Arc::new(schema), columns.into_iter().map(|(_, column)| column).collect())
        .map_err(|error| Error::new(ErrorKind::Internal, error.to_string()))
}

type Columns = Vec<(String, ArrayRef)>;

/// Builds the `time` and `series` columns of a matrix. `check` is called with the size in bytes before the columns are
/// allocated.
fn over_time(all: &[Series], check: impl Fn(usize) -> Result<(), Error>) -> Result<Columns, Error> {
    let names: Vec<(String, usize)> =
        all.iter().map(|series| (series.labels.to_string(), series.times.len())).collect();
    check(names.iter().map(|(name, count)| name.len() * count).sum())?;
    let times = all.iter().flat_map(|series| &series.times).map(|time| time.saturating_mul(1_000));
    let names: Vec<&str> = names.iter().flat_map(|(name, count)| repeat_n(name.as_str(), *count)).collect();
    Ok(vec![
        ("time".to_owned(), Arc::new(TimestampMicrosecondArray::from_iter_values(times).with_timezone("UTC"))),
        ("series".to_owned(), Arc::new(StringArray::from(names))),
    ])
}

fn by_label(all: &[Series], check: impl Fn(usize) -> Result<(), Error>) -> Result<Columns, Error> {
    let names: BTreeSet<&str> = all.iter().flat_map(|series| series.labels.iter()).map(|(name, _)| name).collect();
    check(names.len() * all.len() * size_of::<i32>())?;
    let column = |name: &&str| {
        let values: StringArray =
            all.iter().map(|series| Some(series.labels.get(name)).filter(|value| !value.is_empty())).collect();
        // A label named `value` would clash with the column of values, so add `exported_`, as Prometheus does for a
        // conflicting label.
        let mut title = (*name).to_owned();
        while title == VALUE || (title != *name && names.contains(title.as_str())) {
            title.insert_str(0, "exported_");
        }
        (title, Arc::new(values) as ArrayRef)
    };
    Ok(names.iter().map(column).collect())
}
