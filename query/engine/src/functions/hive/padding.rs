//! Hive's `lpad`, `rpad` and `repeat`. A numeric argument sets the size of the result, so the size is checked before
//! anything is allocated.
use super::arguments::{integers, texts};
use crate::functions::growth;
use arrow::array::{Array, ArrayRef, StringArray};
use datafusion::error::Result;
use std::sync::Arc;

#[derive(Clone, Copy)]
pub(super) enum Side {
    Left,
    Right,
}

/// `lpad` and `rpad`. Text that is longer than the given length is cut. The default filling is a space.
pub(super) fn pad(arguments: &[ArrayRef], side: Side) -> Result<ArrayRef> {
    let values = texts(&arguments[0])?;
    let lengths = integers(&arguments[1])?;
    let fillings = arguments.get(2).map_or_else(|| Ok(StringArray::from(vec![" "; values.len()])), texts)?;
    let rows = || {
        let rows = values.iter().zip(&lengths).zip(&fillings);
        rows.map(|((text, length), filling)| Some((text?, usize::try_from(length?).ok()?, filling?)))
    };
    let widest = |filling: &str| filling.chars().map(char::len_utf8).max().unwrap_or(0);
    let bytes = rows().flatten().map(|(_, length, filling)| length.saturating_mul(widest(filling)));
    growth::check(if matches!(side, Side::Left) { "lpad" } else { "rpad" }, bytes.fold(0, usize::saturating_add))?;
    Ok(Arc::new(rows().map(|row| padded(row?, side)).collect::<StringArray>()))
}

/// Pads or cuts one value. An empty filling gives `None`, as in Hive.
fn padded((text, length, filling): (&str, usize, &str), side: Side) -> Option<String> {
    if filling.is_empty() {
        return None;
    }
    let missing = length.saturating_sub(text.chars().count());
    let kept = text.chars().take(length);
    let added = filling.chars().cycle().take(missing);
    Some(match side {
        Side::Left => added.chain(kept).collect(),
        Side::Right => kept.chain(added).collect(),
    })
}

pub(super) fn repeat(arguments: &[ArrayRef]) -> Result<ArrayRef> {
    let values = texts(&arguments[0])?;
    let counts = integers(&arguments[1])?;
    let rows = || values.iter().zip(&counts).map(|(text, count)| Some((text?, usize::try_from(count?).unwrap_or(0))));
    let bytes = rows().flatten().map(|(text, count)| text.len().saturating_mul(count));
    growth::check("repeat", bytes.fold(0, usize::saturating_add))?;
    Ok(Arc::new(rows().map(|row| row.map(|(text, count)| text.repeat(count))).collect::<StringArray>()))
}
