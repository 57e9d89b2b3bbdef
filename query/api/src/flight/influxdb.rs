//! Adapts results for clients of InfluxDB, which also speaks Flight SQL. The main such client is Grafana. These clients
//! are recognised by the header `database`.
//!
//! Grafana reads every timestamp as nanoseconds, makes a row of each element of a list, and leaves columns of most
//! other types empty. Grafana also overlooks an error after the last batch, and never shows that a result is partial.
//! These clients therefore get only types that Grafana reads correctly, and only complete results.
use super::{Flight, status};
use arrow::array::{ArrayRef, RecordBatch, RecordBatchOptions, StringArray};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef, TimeUnit};
use arrow::error::ArrowError;
use arrow::util::display::{ArrayFormatter, FormatOptions};
use metlog_engine::Query;
use metlog_engine::output::{Batches, MaybePartial, json_text};
use std::sync::Arc;
use tonic::{Request, Status};

/// Returns true if the request comes from an InfluxDB client.
pub(super) fn is_client<T>(request: &Request<T>) -> bool {
    request.metadata().contains_key("database")
}

impl Flight {
    /// Runs a query to the end, and converts the result to types that Grafana can read.
    pub(super) async fn for_influxdb(&self, mut query: Query) -> Result<(SchemaRef, Vec<RecordBatch>), Status> {
        let is_only_planned = query.is_only_planned;
        query.is_for_influxdb = true;
        let found = self.pool.query(query).await;
        // A query that is only planned returns just a schema, which is complete even if the store is unreadable.
        let found = found.and_then(|it| {
            if is_only_planned { Ok(it.report(|_| ())) } else { MaybePartial::complete_unless_allowed(it) }
        });
        let Batches { schema, batches, .. } = found.map_err(|error| status(&error))?;
        let field = |field: &FieldRef| Field::new(field.name(), readable(field.data_type()), true);
        let schema = Arc::new(Schema::new(schema.fields().iter().map(field).collect::<Vec<_>>()));
        let batches = batches.into_iter().map(|batch| convert(&batch, &schema)).collect::<Result<_, _>>()?;
        Ok((schema, batches))
    }
}

/// Returns the type in which Grafana gets a column of type `kind`.
fn readable(kind: &DataType) -> DataType {
    match kind {
        DataType::Timestamp(_, zone) => DataType::Timestamp(TimeUnit::Nanosecond, zone.clone()),
        DataType::Date32 | DataType::Date64 => DataType::Timestamp(TimeUnit::Nanosecond, None),
        DataType::Duration(_) => DataType::Duration(TimeUnit::Nanosecond),
        DataType::Dictionary(_, values) => readable(values),
        DataType::Boolean | DataType::Float32 => kind.clone(),
        _ if kind.is_integer() => kind.clone(),
        _ if kind.is_numeric() => DataType::Float64,
        _ => DataType::Utf8,
    }
}

fn convert(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, Status> {
    let mut columns = Vec::new();
    for ((column, from), to) in batch.columns().iter().zip(batch.schema_ref().fields()).zip(schema.fields()) {
        let unfit = |error| Status::invalid_argument(format!("`{}` does not fit InfluxDB's types: {error}", to.name()));
        columns.push(convert_column(column, from, to.data_type()).map_err(unfit)?);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(Arc::clone(schema), columns, &options).map_err(super::broken)
}

fn convert_column(column: &ArrayRef, field: &FieldRef, to: &DataType) -> Result<ArrayRef, ArrowError> {
    let from = column.data_type();
    if from.is_nested() {
        return json_text(field, column);
    }
    if from == to || *to != DataType::Utf8 {
        // A time beyond the year 2262 does not fit in 64 bits of nanoseconds. `safe: false` makes that an error, where
        // the default would silently give null.
        return cast_with_options(column, to, &CastOptions { safe: false, ..CastOptions::default() });
    }
    let options = FormatOptions::default();
    let formatter = ArrayFormatter::try_new(column, &options)?;
    let nulls = column.logical_nulls();
    let text = |row| nulls.as_ref().is_none_or(|it| it.is_valid(row)).then(|| formatter.value(row).try_to_string());
    Ok(Arc::new((0..column.len()).map(|row| text(row).transpose()).collect::<Result<StringArray, _>>()?))
}
