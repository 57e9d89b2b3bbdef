//! The table `trace_summaries`, which is derived from `spans`. Each row summarises some or all spans of one trace.
//!
//! Every span is in exactly one row, and `group by trace_id` gives the same totals however a trace's spans were divided
//! among rows. So the summaries of a `spans` object can either be stored beside the object ([`key`]), or be computed
//! from the object by a query ([`summarize`]), with the same results.
pub mod outline;
mod rows;

pub use rows::{SPAN_COLUMNS, summarize};

use crate::object_path::ObjectPath;
use crate::table::timestamp_type;
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use std::sync::{Arc, LazyLock};

/// The table's name in SQL, and its folder below the warehouse.
pub const NAME: &str = "trace_summaries";

static SCHEMA: LazyLock<SchemaRef> = LazyLock::new(|| {
    Arc::new(Schema::new(vec![
        Field::new("timestamp", timestamp_type(), false),
        Field::new("trace_id", DataType::Utf8, false),
        Field::new("start_unix_nanos", DataType::Int64, false),
        Field::new("end_unix_nanos", DataType::Int64, false),
        Field::new("spans", DataType::Int64, false),
        Field::new("errors", DataType::Int64, false),
        Field::new("root_service", DataType::Utf8, true),
        Field::new("root_name", DataType::Utf8, true),
        Field::new("shape", DataType::Binary, false),
        Field::new("span_ids", DataType::Binary, false),
    ]))
});

/// The table's columns, which `schemas/tables.md` describes.
pub fn schema() -> &'static SchemaRef {
    &SCHEMA
}

/// The key, below the warehouse, of the summaries of an object of `spans`.
pub fn key(spans: &ObjectPath) -> String {
    spans.key().replacen(spans.table.name(), NAME, 1)
}
