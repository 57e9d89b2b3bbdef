//! Numbers the distinct sort keys of some batches, so that rows can be sorted as integers.
//!
//! A *key* is a row's values in the sort columns. For example, the keys `up`, `load`, `up` get the numbers 0, 1, 0, and
//! then the ranks 1, 0, 1.
//!
//! Samples of metrics may come in a compact batch, whose text columns are dictionary arrays with one entry for each
//! series, that is, for each combination of a name and labels. So a key is looked up once for each series instead of
//! once for each row.
use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::compute::take;
use arrow::datatypes::UInt32Type;
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use hashbrown::HashMap;
use metlog_model::streams::expand;
use metlog_store::parquet::ORDER;
use std::sync::Arc;

/// Marks a series that no row has had yet.
const UNSEEN: u32 = u32::MAX;

/// The distinct keys so far, numbered in the order in which they were first seen.
pub(crate) struct Keys {
    converter: RowConverter,
    numbers: HashMap<Vec<u8>, u32>,
    series: Vec<Series>,
}

/// The table of series that some compact batches share.
struct Series {
    /// Each key column's dictionary.
    texts: Vec<ArrayRef>,
    /// The number of each series' key, or [`UNSEEN`].
    numbers: Vec<u32>,
}

impl Keys {
    /// Starts with no keys. `model` is any batch of the key columns, and supplies only their types.
    pub(crate) fn new(model: &RecordBatch) -> Result<Keys, ArrowError> {
        let model = expand(&model.slice(0, 0))?;
        let field = |column: &ArrayRef| SortField::new_with_options(column.data_type().clone(), ORDER);
        let converter = RowConverter::new(model.columns().iter().map(field).collect())?;
        Ok(Keys { converter, numbers: HashMap::new(), series: Vec::new() })
    }

    /// Returns the number of each row's key. The batch must have only the key columns, and may be compact.
    pub(crate) fn number_rows(&mut self, batch: &RecordBatch) -> Result<Vec<u32>, ArrowError> {
        let Some((indexes, texts)) = shared_series(batch) else { return self.look_up(expand(batch)?.columns()) };
        let is_same = |known: &Series| known.texts.iter().zip(&texts).all(|(a, b)| Arc::ptr_eq(a, b));
        let mut series = match self.series.iter().rposition(is_same) {
            Some(at) => self.series.remove(at),
            None => Series { numbers: vec![UNSEEN; texts[0].len()], texts },
        };
        let mut unseen = Vec::from_iter(indexes.iter().copied().filter(|at| series.numbers[*at as usize] == UNSEEN));
        unseen.sort_unstable();
        unseen.dedup();
        let unseen = UInt32Array::from(unseen);
        let columns = series.texts.iter().map(|texts| take(texts, &unseen, None)).collect::<Result<Vec<_>, _>>()?;
        for (at, number) in unseen.values().iter().zip(self.look_up(&columns)?) {
            series.numbers[*at as usize] = number;
        }
        let numbers = indexes.iter().map(|at| series.numbers[*at as usize]).collect();
        self.series.push(series);
        Ok(numbers)
    }

    fn look_up(&mut self, columns: &[ArrayRef]) -> Result<Vec<u32>, ArrowError> {
        let keys = self.converter.convert_columns(columns)?;
        let mut numbers = Vec::with_capacity(keys.num_rows());
        for key in &keys {
            let next = self.numbers.len() as u32;
            numbers.push(*self.numbers.entry_ref(key.data()).or_insert(next));
        }
        Ok(numbers)
    }

    /// For each number, the rank of its key among all keys.
    pub(crate) fn into_ranks(self) -> Vec<u32> {
        let mut distinct = Vec::from_iter(self.numbers);
        distinct.sort_unstable();
        let mut ranks = vec![0; distinct.len()];
        for (rank, (_, number)) in distinct.iter().enumerate() {
            ranks[*number as usize] = rank as u32;
        }
        ranks
    }
}

/// Each row's series and each column's dictionary, if all columns are dictionaries with the same indexes.
fn shared_series(batch: &RecordBatch) -> Option<(&[u32], Vec<ArrayRef>)> {
    let indexes = batch.columns().first()?.as_dictionary_opt::<UInt32Type>()?.keys();
    let texts = |column: &ArrayRef| {
        let shared = column.as_dictionary_opt::<UInt32Type>()?;
        (column.null_count() == 0 && shared.keys().values() == indexes.values()).then(|| shared.values().clone())
    };
    Some((indexes.values(), batch.columns().iter().map(texts).collect::<Option<_>>()?))
}
