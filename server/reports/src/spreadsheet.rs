//! Writes a result as a CSV file that a person opens in a spreadsheet. Unlike plain CSV, it has local times, severities
//! by name, and no cell that would be executed as a formula.
use crate::calendar::Calendar;
use arrow::array::{AsArray, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use arrow::error::ArrowError;
use metlog_engine::output::{Format, Writer};
use metlog_model::wire::Severity;
use std::sync::Arc;

/// The start of the file, without which Excel misreads UTF-8.
pub const BYTE_ORDER_MARK: &str = "\u{feff}";

/// Returns the whole file.
///
/// # Errors
/// If a column has a type that CSV cannot show.
pub fn file(schema: &Schema, batches: &[RecordBatch], calendar: Calendar) -> Result<Vec<u8>, ArrowError> {
    let schema = for_people(schema, calendar);
    let mut writer = Writer::new(Format::Spreadsheet, &schema, BYTE_ORDER_MARK.as_bytes().to_vec())?;
    for batch in batches {
        writer.write(&with_schema(batch, &schema)?)?;
    }
    writer.finish()
}

fn is_severity(field: &Field) -> bool {
    field.name() == "severity" && (field.data_type().is_integer() || field.data_type().is_string())
}

fn with_types(schema: &Schema, type_of: impl Fn(&Field) -> DataType) -> SchemaRef {
    let fields = Vec::from_iter(schema.fields().iter().map(|field| Field::clone(field).with_data_type(type_of(field))));
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

/// Returns the schema with all instants in the zone of `calendar`. Written in UTC, midnight in Berlin would have the date
/// of the day before, and daily totals would look misdated.
pub fn in_zone(schema: &Schema, calendar: Calendar) -> SchemaRef {
    let zone = calendar.name();
    with_types(schema, |field| match field.data_type() {
        DataType::Timestamp(unit, Some(_)) if zone != "UTC" => DataType::Timestamp(*unit, Some(zone.as_str().into())),
        other => other.clone(),
    })
}

/// Like [`in_zone`], and with severities as text.
pub fn for_people(schema: &Schema, calendar: Calendar) -> SchemaRef {
    let readable = |field: &Field| if is_severity(field) { DataType::Utf8 } else { field.data_type().clone() };
    with_types(&in_zone(schema, calendar), readable)
}

/// Converts rows to the types of `schema`.
///
/// # Errors
/// If the rows have other columns than that schema was made from.
pub fn cast(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let columns = batch.columns().iter().zip(schema.fields());
    let columns = columns.map(|(column, field)| arrow::compute::cast(column, field.data_type()));
    RecordBatch::try_new(Arc::clone(schema), columns.collect::<Result<_, _>>()?)
}

/// Converts rows to the schema [`for_people`].
///
/// # Errors
/// As for [`cast`].
pub fn with_schema(batch: &RecordBatch, schema: &SchemaRef) -> Result<RecordBatch, ArrowError> {
    let mut columns = cast(batch, schema)?.columns().to_vec();
    for (column, _) in columns.iter_mut().zip(schema.fields()).filter(|(_, field)| is_severity(field)) {
        let names: StringArray = column.as_string::<i32>().iter().map(|it| it.map(severity_name)).collect();
        *column = Arc::new(names);
    }
    RecordBatch::try_new(Arc::clone(schema), columns)
}

fn severity_name(number: &str) -> &str {
    Severity::find(number).map_or(number, |found| found.name())
}
