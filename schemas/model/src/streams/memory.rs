//! Measures the memory of [compact](super) batches, whose rows share texts through Arrow dictionaries. Arrow's own
//! measure would count a dictionary once for each batch that uses it.
use super::texts::TextColumn;
use arrow::array::{Array, AsArray, RecordBatch};
use arrow::datatypes::UInt32Type;
use std::sync::{Arc, Weak};

/// Measures the batches of one collection, such as a segment.
///
/// A dictionary counts once, and for no more than the rows would take with copies of their texts. The row builder's
/// cache holds the same dictionary, and already counts its full size. Without this cap, a few samples would fill a
/// journal segment if their dictionary had many other series.
#[derive(Debug, Clone, Default)]
pub struct Meter {
    dictionaries: Vec<Dictionary>,
}

/// A dictionary that a measured batch uses.
#[derive(Debug, Clone)]
struct Dictionary {
    /// Identifies the dictionary, without keeping its texts alive.
    texts: Weak<dyn Array>,
    /// The part of the dictionary's memory that no batch has counted yet.
    uncounted_bytes: usize,
}

/// The memory that a batch adds to its collection.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    /// The memory that the batch takes.
    pub held: usize,
    /// The further memory that the batch would take if each row had a copy of what it shares.
    pub shared: usize,
}

impl Meter {
    /// Measures the next batch of the collection.
    pub fn add(&mut self, batch: &RecordBatch) -> Measured {
        let mut measured = Measured { held: 0, shared: 0 };
        let mut last_indexes = None;
        for column in batch.columns() {
            let (Some(shared), Some(view)) = (column.as_dictionary_opt::<UInt32Type>(), TextColumn::new(column)) else {
                measured.held += column.get_array_memory_size();
                measured.shared += super::shared_column_bytes(column);
                continue;
            };
            // Neighbouring columns may share one buffer of indexes, which counts once.
            let indexes = Some(shared.keys().values().as_ptr());
            if indexes != last_indexes {
                measured.held += shared.keys().get_array_memory_size();
            }
            last_indexes = indexes;
            // The dictionary's uncounted memory counts as held, up to the size that copies in each row would have.
            let copies = view.shared_bytes();
            let uncounted = self.uncounted_bytes(shared.values());
            let counted = copies.min(*uncounted);
            *uncounted -= counted;
            measured.held += counted;
            measured.shared += copies - counted;
        }
        measured
    }

    /// The part of a dictionary's memory that no batch has counted yet. Records the dictionary if it is new.
    fn uncounted_bytes(&mut self, texts: &Arc<dyn Array>) -> &mut usize {
        let weak = Arc::downgrade(texts);
        let at = match self.dictionaries.iter().rposition(|known| known.texts.ptr_eq(&weak)) {
            Some(at) => at,
            None => {
                self.dictionaries.push(Dictionary { texts: weak, uncounted_bytes: texts.get_array_memory_size() });
                self.dictionaries.len() - 1
            }
        };
        &mut self.dictionaries[at].uncounted_bytes
    }
}

/// The memory that some batches take together.
pub fn memory_bytes<'b>(batches: impl IntoIterator<Item = &'b RecordBatch>) -> usize {
    let mut meter = Meter::default();
    batches.into_iter().map(|batch| meter.add(batch).held).sum()
}
