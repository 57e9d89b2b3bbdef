//! Escapes CSV so that a spreadsheet displays each cell rather than evaluating it as a formula.
//!
//! A formula starts with `=`, `+`, `-` or `@`, possibly after a tab or carriage return. A leading apostrophe turns such
//! a cell into text: `=1+1` becomes `'=1+1`. Numbers and times are unchanged.
use arrow::array::{Array, ArrayRef, AsArray, RecordBatch, RecordBatchOptions, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Schema};
use arrow::error::ArrowError;
use std::borrow::Cow;
use std::sync::Arc;

/// Escapes the batch's strings and column names.
///
/// # Errors
/// If Arrow cannot read a string column.
pub(super) fn quoted(batch: &RecordBatch) -> Result<RecordBatch, ArrowError> {
    let schema = batch.schema();
    let mut fields = Vec::new();
    let mut columns = Vec::new();
    for (field, column) in schema.fields().iter().zip(batch.columns()) {
        let name = text(field.name());
        let column = if is_text(field.data_type()) { texts(column)? } else { Arc::clone(column) };
        fields.push(Field::new(name, column.data_type().clone(), true));
        columns.push(column);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(batch.num_rows()));
    RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), columns, &options)
}

fn is_text(kind: &DataType) -> bool {
    match kind {
        DataType::Dictionary(_, value) => is_text(value),
        kind => matches!(kind, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View),
    }
}

fn texts(column: &ArrayRef) -> Result<ArrayRef, ArrowError> {
    let column = cast(column, &DataType::Utf8)?;
    let texts: StringArray = column.as_string::<i32>().iter().map(|value| value.map(text)).collect();
    Ok(Arc::new(texts))
}

fn text(value: &str) -> Cow<'_, str> {
    // In locales with a decimal comma, a spreadsheet splits CSV at semicolons. A formula can then begin after any
    // semicolon, so check each piece.
    if !value.split(';').any(is_formula) {
        return Cow::Borrowed(value);
    }
    let cells = value.split(';').map(|cell| if is_formula(cell) { format!("'{cell}") } else { cell.to_owned() });
    Cow::Owned(Vec::from_iter(cells).join(";"))
}

fn is_formula(cell: &str) -> bool {
    // Text columns often hold numbers, for example the fields of log messages. `-5` is harmless, and an apostrophe
    // would keep the spreadsheet from treating it as a number.
    let is_negative_number = cell.starts_with('-') && cell.parse().is_ok_and(f64::is_finite);
    cell.starts_with(['=', '+', '-', '@', '\t', '\r', '\n', '＝', '＋', '－', '＠']) && !is_negative_number
}
