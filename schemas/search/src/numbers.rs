//! The search index's column of numbers, for a field such as a duration, whose values are too many and too long for a
//! dictionary. Also has a field's [`Bounds`], the least and the greatest value.
//!
//! The column has a `double` for each row, with NaN for null. The lowest byte of every number comes first, then the
//! next byte of every number, and so on. The result is compressed with zstd. For the rows `a`, `b` and `c`:
//!
//! ```text
//! a0 b0 c0   a1 b1 c1   …   a7 b7 c7
//! ```
use super::column::{Column, decompress};
use arrow::array::Float64Array;
use arrow::buffer::NullBuffer;
use arrow::compute::kernels::cast_utils::Parser;
use arrow::datatypes::Float64Type;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// From this magnitude on, a `double` cannot represent every integer, and a number is more likely an ID than a
/// measurement.
const MAGNITUDE_MAX: f64 = (1_u64 << 53) as f64;

/// Parses a text like `cast(text as double)`. Returns `None` for a value that a column of numbers cannot hold.
pub fn parse(text: &str) -> Option<f64> {
    Float64Type::parse(text).filter(|number| number.abs() < MAGNITUDE_MAX)
}

/// The least and the greatest number, stored as bits because JSON would round them.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Bounds([u64; 2]);

impl Bounds {
    /// Returns the bounds of the texts as numbers; `None` if there is no text, or one is not a number.
    pub(super) fn of_texts<'t>(texts: impl Iterator<Item = &'t str>) -> Option<Bounds> {
        Bounds::from_numbers(texts.map(parse).collect::<Option<Vec<f64>>>()?.into_iter())
    }

    pub(super) fn from_numbers(numbers: impl Iterator<Item = f64> + Clone) -> Option<Bounds> {
        Some(Bounds([numbers.clone().min_by(f64::total_cmp)?, numbers.max_by(f64::total_cmp)?].map(f64::to_bits)))
    }

    pub(super) fn get(self) -> [f64; 2] {
        self.0.map(f64::from_bits)
    }
}

/// Serializes a column, without compressing it. `codes` picks each row's value: 0 is null, 1 is `values[0]`, and so on.
pub(super) fn encode(values: &[f64], codes: &[u32]) -> Vec<u8> {
    let bits = |code: &u32| code.checked_sub(1).map_or(f64::NAN, |at| values[at as usize]).to_bits();
    let bits: Vec<u64> = codes.iter().map(bits).collect();
    let mut planes = Vec::with_capacity(8 * bits.len());
    (0..8).for_each(|byte| planes.extend(bits.iter().map(|bits| (bits >> (8 * byte)) as u8)));
    planes
}

pub(super) fn decode(bytes: &[u8], rows: usize) -> Option<Column> {
    let planes = decompress(bytes).filter(|planes| rows > 0 && planes.len() == 8 * rows)?;
    let mut bits = vec![0; rows];
    for (at, plane) in planes.chunks_exact(rows).enumerate() {
        bits.iter_mut().zip(plane).for_each(|(bits, byte)| *bits |= u64::from(*byte) << (8 * at));
    }
    let numbers: Vec<f64> = bits.into_iter().map(f64::from_bits).collect();
    let nulls = NullBuffer::from_iter(numbers.iter().map(|number| !number.is_nan()));
    Some(Column { values: Arc::new(Float64Array::new(numbers.into(), Some(nulls))), codes: (0..rows as u32).collect() })
}
