//! Reads each message's payload once, and finds two things for the search index:
//!
//! - the payload's shape: `took 35 ms` has the shape `took 0 ms`;
//! - the keys of the IDs in the payload.
use crate::dictionary::Dictionary;
use crate::maps::Lists;
use crate::rows::Rows;
use arrow::array::{Array, AsArray, StringArray};
use metlog_search::embedded::{BLOCK_ROWS, Builder, CodesOf};
use metlog_search::keys::Keys;
use metlog_search::{Postings, TEXT};
use parquet::errors::Result;

/// Shapes are worth sorting by and storing if the texts are at least this many times as large as their distinct shapes.
const SHAPES_FRACTION: usize = 8;
/// The scan stops collecting shapes once they are this many bytes larger than `SHAPES_FRACTION` allows for the texts so
/// far. The margin is needed because the first rows nearly all have new shapes, even where later rows repeat them.
const EXCESS_BYTES_MAX: usize = 1 << 20;

/// Texts as a dictionary and a code for each row.
#[derive(Default)]
pub(super) struct Coded {
    pub dictionary: Dictionary,
    /// As in a column of the index: 0 for null, or one more than an index in the dictionary.
    pub codes: Vec<u32>,
}

fn without_nulls(array: &dyn Array) -> Option<&StringArray> {
    array.as_string_opt().filter(|texts| texts.null_count() == 0)
}

impl Coded {
    /// Encodes a column. Returns `None` unless the column has texts without nulls.
    pub(crate) fn from_arrays(arrays: &[&dyn Array], rows: &Rows) -> Option<Coded> {
        let mut coded = Coded::default();
        for (batch, rows) in rows.by_batch() {
            let texts = without_nulls(arrays[batch])?;
            rows.for_each(|row| coded.push(texts.value(row).as_bytes()));
        }
        Some(coded)
    }

    #[inline]
    pub(super) fn push(&mut self, text: &[u8]) {
        let repeated = self.codes.last().copied().filter(|code| *code > 0 && self.dictionary.has_at(code - 1, text));
        self.codes.push(repeated.unwrap_or_else(|| self.dictionary.index(text, 0).index + 1));
    }

    /// For each row, the rank of its text in the order of bytes.
    pub(super) fn ranks(&self) -> Vec<u32> {
        let mut sorted: Vec<(&[u8], usize)> = self.dictionary.values().into_iter().zip(1..).collect();
        sorted.sort_unstable();
        let mut ranks = vec![0; sorted.len() + 1];
        (0..).zip(sorted).for_each(|(rank, (_, code))| ranks[code] = rank);
        self.codes.iter().map(|code| ranks[*code as usize]).collect()
    }
}

/// The keys and shapes of the payloads, by row number.
pub(super) struct Texts {
    keys: Lists<u64>,
    /// The shapes of the texts; `None` if they repeat too little to be worth storing.
    pub shapes: Option<Coded>,
}

impl Texts {
    /// Scans the payloads. Returns `None` unless the column has texts without nulls.
    pub(super) fn scan(arrays: &[&dyn Array], rows: &Rows) -> Option<Texts> {
        let mut of_text = Keys::of(TEXT);
        let mut keys = Lists::with_capacity(rows.len(), rows.len());
        let mut shapes = Some(Coded::default());
        let mut shape = Vec::new();
        let mut text_bytes = 0;
        for (batch, rows) in rows.by_batch() {
            let texts = without_nulls(arrays[batch])?;
            for text in rows.map(|row| texts.value(row)) {
                of_text.ids(text, &mut shape, |key| keys.push(key));
                keys.end();
                text_bytes += text.len();
                if let Some(shapes) = &mut shapes {
                    shapes.push(&shape);
                }
                shapes.take_if(|it| it.dictionary.page().len() > text_bytes / SHAPES_FRACTION + EXCESS_BYTES_MAX);
            }
        }
        Some(Texts { keys, shapes: shapes.filter(|it| it.dictionary.page().len() <= text_bytes / SHAPES_FRACTION) })
    }

    /// Adds the keys to `postings`, and the column of shapes to `section`, in the order in which the rows are written.
    pub(super) fn add(self, rows: &Rows, section: &mut Builder, postings: &mut Postings) -> Result<()> {
        for (block, numbers) in rows.order.chunks(BLOCK_ROWS).enumerate() {
            numbers.iter().flat_map(|number| self.keys.get(*number)).for_each(|key| postings.add(*key, block));
        }
        let Some(Coded { dictionary, codes }) = self.shapes else { return Ok(()) };
        Ok(section.column(TEXT, None, &dictionary.values(), &rows.ordered(&codes), CodesOf::Rows)?)
    }
}
