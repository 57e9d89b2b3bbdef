//! The series that a builder of samples remembers, so that their texts are made once and held once.
//!
//! Batches share the texts of the series as Arrow dictionaries. An Arrow array cannot grow, so sharing a new series
//! means rebuilding the dictionaries, which copies the texts of all series. That is too slow to do for each new series,
//! so a batch with a new series gets a copy of the texts in each row instead. Once those copies add up to the size of
//! all series' texts, the dictionaries are rebuilt. Rebuilding thus never costs more than the copies would.
use crate::key_numbers::KeyNumbers;
use crate::packed::Packed;
use arrow::array::{Array, ArrayRef, DictionaryArray, StringArray, UInt32Array};
use arrow::error::ArrowError;
use std::sync::Arc;

/// Numbers series in the order in which they are added.
#[derive(Debug, Default)]
pub(super) struct SeriesCache {
    numbers: KeyNumbers,
    /// The columns `name`, `job`, `instance` and `labels`.
    columns: [Texts; 4],
    /// The bytes of each series' texts.
    text_bytes: Vec<u32>,
    /// The sum of `text_bytes`.
    all_text_bytes: usize,
    /// The bytes of text in the batches that had new series, since the dictionaries were built.
    copied_bytes: usize,
}

/// One text column, such as `name`, with a value for every series.
#[derive(Debug, Default)]
struct Texts {
    /// The texts of the first series, which batches share.
    shared: Option<Arc<StringArray>>,
    /// The texts of the remaining series.
    recent: Packed,
}

impl SeriesCache {
    #[inline]
    pub(super) fn find(&mut self, key: &[u8]) -> Option<u32> {
        self.numbers.find(key)
    }

    /// Adds a series that [`SeriesCache::find`] did not find, and returns its number.
    pub(super) fn add(&mut self, key: &[u8], texts: [&str; 4]) -> u32 {
        for (column, text) in self.columns.iter_mut().zip(texts) {
            column.recent.push(text);
        }
        let bytes: usize = texts.iter().map(|text| text.len()).sum();
        self.text_bytes.push(bytes as u32);
        self.all_text_bytes += bytes;
        self.numbers.add(key)
    }

    /// The bytes of a series' texts.
    #[inline]
    pub(super) fn text_bytes(&self, series: u32) -> usize {
        self.text_bytes[series as usize] as usize
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let texts: usize = self.columns.iter().map(Texts::memory_bytes).sum();
        texts + self.numbers.memory_bytes() + self.text_bytes.capacity() * size_of::<u32>()
    }

    /// The text columns of rows with these series: either all are dictionaries, or none is. `text_bytes` is the sum of
    /// [`SeriesCache::text_bytes`] for the rows.
    pub(super) fn columns(&mut self, series: Vec<u32>, text_bytes: usize) -> Result<Vec<ArrayRef>, ArrowError> {
        let shared = self.columns[0].shared_len();
        let are_all_shared = series.iter().max().is_some_and(|highest| (*highest as usize) < shared);
        if !are_all_shared {
            self.copied_bytes += text_bytes;
            if self.copied_bytes < self.all_text_bytes {
                return self.columns.iter().map(|column| column.copies(&series)).collect();
            }
            self.copied_bytes = 0;
            for column in &mut self.columns {
                column.share_all()?;
            }
        }
        let series = UInt32Array::from(series);
        let mut columns: Vec<ArrayRef> = Vec::new();
        for texts in self.columns.iter().filter_map(|column| column.shared.clone()) {
            columns.push(Arc::new(DictionaryArray::try_new(series.clone(), texts)?));
        }
        Ok(columns)
    }
}

impl Texts {
    fn shared_len(&self) -> usize {
        self.shared.as_ref().map_or(0, |shared| shared.len())
    }

    fn memory_bytes(&self) -> usize {
        self.recent.memory_bytes() + self.shared.as_ref().map_or(0, |shared| shared.get_buffer_memory_size())
    }

    /// A column in which each row has a copy of its series' text.
    fn copies(&self, series: &[u32]) -> Result<ArrayRef, ArrowError> {
        let text = |series: &u32| match &self.shared {
            Some(shared) if (*series as usize) < shared.len() => shared.value(*series as usize).as_bytes(),
            _ => self.recent.get(*series as usize - self.shared_len()),
        };
        let bytes = series.iter().map(|series| text(series).len()).sum();
        let mut copies = Packed { bytes: Vec::with_capacity(bytes), ends: Vec::with_capacity(series.len()) };
        for series in series {
            copies.push(text(series));
        }
        Ok(Arc::new(copies.texts()?))
    }

    /// Builds a dictionary with the texts of all series.
    fn share_all(&mut self) -> Result<(), ArrowError> {
        let shared_bytes = self.shared.as_ref().map_or(0, |shared| shared.value_data().len());
        let mut all = Packed { bytes: Vec::with_capacity(shared_bytes + self.recent.bytes.len()), ends: Vec::new() };
        if let Some(shared) = &self.shared {
            all.extend(shared, 0..shared.len());
        }
        all.repeat(&self.recent, 1);
        *self = Texts { shared: Some(Arc::new(all.texts()?)), recent: Packed::default() };
        Ok(())
    }
}
