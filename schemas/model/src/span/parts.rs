//! A span's repeated parts other than attributes: events and links.
use super::attributes::{Attributes, nested_type};
use crate::column::map_type;
use crate::packed::{Packed, last_end, list};
use arrow::array::{ArrayRef, StructArray};
use arrow::datatypes::DataType::{Int64, Utf8};
use arrow::datatypes::{DataType, Field, Fields};
use arrow::error::ArrowError;
use std::sync::Arc;

/// The fields of the struct that stores an event.
pub(crate) fn event_fields() -> Fields {
    Fields::from(vec![
        Field::new("time_unix_nanos", Int64, false),
        Field::new("name", Utf8, false),
        Field::new("attributes", map_type(), false),
        Field::new("attribute_types", Utf8, false),
        Field::new("attribute_nested", nested_type(), false),
        Field::new("dropped_attributes", Int64, false),
    ])
}

/// The fields of the struct that stores a link.
pub(crate) fn link_fields() -> Fields {
    Fields::from(vec![
        Field::new("trace_id", Utf8, false),
        Field::new("span_id", Utf8, false),
        Field::new("trace_state", Utf8, false),
        Field::new("flags", Int64, false),
        Field::new("attributes", map_type(), false),
        Field::new("attribute_types", Utf8, false),
        Field::new("attribute_nested", nested_type(), false),
        Field::new("dropped_attributes", Int64, false),
    ])
}

/// The columns of a batch's events, or of its links.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// For each span, the index after its last part.
    pub(super) ends: Vec<i32>,
    /// An event's name, or a link's trace id, span id and trace state.
    pub(super) texts: [Packed; 3],
    /// An event's time, or a link's flags.
    pub(super) numbers: Vec<i64>,
    /// The number of attributes that the sender dropped.
    pub(super) dropped: Vec<i64>,
    pub(super) attributes: Attributes,
}

impl Parts {
    /// Closes the attribute set of the last part, unless the set is already closed.
    #[inline]
    pub(super) fn close(&mut self) {
        if self.attributes.len() < self.numbers.len() {
            self.attributes.close();
        }
    }

    /// The number of parts of the span being written.
    pub(super) fn open_len(&self) -> usize {
        self.numbers.len() - last_end(&self.ends)
    }

    pub(super) fn text_bytes(&self) -> usize {
        self.texts.iter().map(|texts| texts.bytes.len()).sum::<usize>() + self.attributes.text_bytes()
    }

    /// Keeps only the parts of the first `rows` spans.
    pub(super) fn rollback(&mut self, rows: usize) {
        self.ends.truncate(rows);
        let parts = last_end(&self.ends);
        for texts in &mut self.texts {
            texts.truncate(parts);
        }
        self.numbers.truncate(parts);
        self.dropped.truncate(parts);
        self.attributes.truncate(parts);
    }

    /// Builds the list column, with a struct of `columns` for each part, and drains `ends`.
    pub(super) fn finish(
        &mut self,
        list_type: &DataType,
        fields: Fields,
        columns: Vec<ArrayRef>,
    ) -> Result<ArrayRef, ArrowError> {
        list(list_type, &mut self.ends, Arc::new(StructArray::try_new(fields, columns, None)?))
    }
}
