//! Text columns whose rows share their texts, as the samples of a series do.
//!
//! In a compact batch, such a column is an Arrow dictionary: each row is an index into texts that many batches may
//! share. The dictionary may have texts that no row uses, and far more texts than the batch has rows, so readers go by
//! the rows.
use arrow::array::{Array, AsArray, RecordBatch, StringArray};
use arrow::compute::take;
use arrow::datatypes::{DataType, FieldRef, Fields, Schema, SchemaRef, UInt32Type};
use arrow::error::ArrowError;
use std::sync::Arc;

/// A view of a text column without nulls that works for both compact and expanded batches.
#[derive(Debug, Clone, Copy)]
pub struct TextColumn<'a> {
    /// The texts that the rows have, or choose from.
    pub texts: &'a StringArray,
    /// Each row's index in `texts`; `None` if each row has a text of its own.
    pub indexes: Option<&'a [u32]>,
}

impl<'a> TextColumn<'a> {
    /// Views a column; `None` if the column has nulls, or anything but texts.
    pub fn new(column: &'a dyn Array) -> Option<TextColumn<'a>> {
        let (texts, indexes) = match column.as_dictionary_opt::<UInt32Type>() {
            Some(shared) => (shared.values().as_string_opt()?, Some(&shared.keys().values()[..])),
            None => (column.as_string_opt()?, None),
        };
        (column.null_count() + texts.null_count() == 0).then_some(TextColumn { texts, indexes })
    }

    /// The text of a row.
    #[inline]
    pub fn text(&self, row: usize) -> &'a str {
        self.texts.value(self.indexes.map_or(row, |indexes| indexes[row] as usize))
    }

    /// The memory that a copy of the shared texts for each row would take.
    pub(super) fn shared_bytes(&self) -> usize {
        let offsets = self.texts.value_offsets();
        let length = |index: &u32| (offsets[*index as usize + 1] - offsets[*index as usize]) as usize;
        self.indexes.unwrap_or_default().iter().map(|index| length(index) + size_of::<i32>()).sum()
    }
}

/// A copy of `schema` in which the rows of every text column share their texts.
pub fn with_shared_texts(schema: &Schema) -> SchemaRef {
    let shared = DataType::Dictionary(Box::new(DataType::UInt32), Box::new(DataType::Utf8));
    let convert = |field: &FieldRef| match field.data_type() {
        DataType::Utf8 => Arc::new(field.as_ref().clone().with_data_type(shared.clone())),
        _ => field.clone(),
    };
    let fields: Fields = schema.fields().iter().map(convert).collect();
    Arc::new(Schema::new_with_metadata(fields, schema.metadata().clone()))
}

/// Gives each row a copy of its shared texts and lists; `None` if the batch has neither.
pub(super) fn expand(batch: &RecordBatch) -> Result<Option<RecordBatch>, ArrowError> {
    if batch.columns().iter().all(|column| column.as_dictionary_opt::<UInt32Type>().is_none()) {
        return Ok(None);
    }
    let mut columns = batch.columns().to_vec();
    for column in &mut columns {
        if let Some(shared) = column.as_dictionary_opt::<UInt32Type>() {
            *column = take(shared.values(), shared.keys(), None)?;
        }
    }
    super::batch_with_types(batch.schema(), columns).map(Some)
}
