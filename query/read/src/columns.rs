//! Reads the columns of a query's result by name, as the types that the caller needs.
use crate::error::{Error, ErrorKind};
use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use arrow::datatypes::{DataType, Float64Type, Int64Type, TimeUnit, TimestampMicrosecondType};
use std::sync::Arc;

/// One batch of a result.
pub struct Columns<'b>(pub &'b RecordBatch);

impl Columns<'_> {
    fn column(&self, name: &str, as_type: &DataType) -> Result<Arc<dyn Array>, Error> {
        let missing = || Error::new(ErrorKind::Internal, format!("a result without `{name}`"));
        let column = self.0.column_by_name(name).ok_or_else(missing)?;
        arrow::compute::cast(column, as_type)
            .map_err(|error| Error::new(ErrorKind::Internal, format!("`{name}`: {error}")))
    }

    /// Returns a column as texts.
    pub fn texts(&self, name: &str) -> Result<StringArray, Error> {
        Ok(self.column(name, &DataType::Utf8)?.as_string::<i32>().clone())
    }

    /// Returns a column as integers. Nulls become zero.
    pub fn numbers(&self, name: &str) -> Result<Vec<i64>, Error> {
        let column = self.column(name, &DataType::Int64)?;
        Ok(column.as_primitive::<Int64Type>().iter().map(Option::unwrap_or_default).collect())
    }

    /// Returns a timestamp column, in µs since 1970.
    pub fn times(&self, name: &str) -> Result<Vec<Option<i64>>, Error> {
        let column = self.column(name, &DataType::Timestamp(TimeUnit::Microsecond, None))?;
        Ok(column.as_primitive::<TimestampMicrosecondType>().iter().collect())
    }

    /// Returns a column as doubles. Nulls become `None`.
    pub fn doubles(&self, name: &str) -> Result<Vec<Option<f64>>, Error> {
        let column = self.column(name, &DataType::Float64)?;
        Ok(column.as_primitive::<Float64Type>().iter().collect())
    }
}

/// Returns the text in a row, or an empty text for a null.
pub fn text(column: &StringArray, row: usize) -> &str {
    if column.is_valid(row) { column.value(row) } else { "" }
}
