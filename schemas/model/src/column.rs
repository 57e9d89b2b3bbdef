//! The Arrow types of columns, shared by the table definitions and the code that builds their rows.
use arrow::array::{ArrayRef, TimestampMicrosecondArray};
use arrow::datatypes::{DataType, Field, Fields, TimeUnit};
use std::sync::Arc;

/// The type of timestamp columns: microseconds, in UTC.
pub fn timestamp_type() -> DataType {
    DataType::Timestamp(TimeUnit::Microsecond, Some("UTC".into()))
}

/// A timestamp column of these µs since 1970 UTC.
pub(crate) fn timestamps(micros: Vec<i64>) -> ArrayRef {
    Arc::new(TimestampMicrosecondArray::from(micros).with_data_type(timestamp_type()))
}

/// `map<string, string>` with the names that the Parquet format gives its parts.
pub fn map_type() -> DataType {
    map_of(DataType::Utf8)
}

/// A map from strings to the given type.
pub(crate) fn map_of(value: DataType) -> DataType {
    let entries = Fields::from(vec![Field::new("key", DataType::Utf8, false), Field::new("value", value, true)]);
    DataType::Map(Arc::new(Field::new("key_value", DataType::Struct(entries), false)), false)
}

/// `array<string>`.
pub fn list_type() -> DataType {
    list_of(DataType::Utf8)
}

/// A list of the given type.
pub(crate) fn list_of(item: DataType) -> DataType {
    DataType::List(Arc::new(Field::new("element", item, true)))
}
