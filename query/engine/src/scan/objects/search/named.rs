//! Finds the rows in which a field of a short name passes a comparison, as `field_matches(fields, 'route', '=', '/pay')`
//! asks, and reads the values of `field_value(fields, 'route')`.
//!
//! The rows of a range have few keys, and usually one of them has the short name, such as `http.route`. That field is
//! then read and tested as if the query had named it. The list of keys is complete for the range, or is not used.
use super::condition::{Columns, Input};
use super::rows::{Reader, RowRange};
use super::selection::Selection;
use arrow::array::{Array, BooleanArray, Float64Array, StringArray};
use arrow::compute::concat;
use datafusion::error::Result;
use metlog_catalog::search::Column;
use metlog_read::fields::{FieldTest, keys_by_name};
use metlog_read::filter::Comparison;
use std::sync::Arc;

/// Collects, key by key, whether any field of each row passes a test.
pub(super) struct Outcomes {
    pub(super) test: FieldTest,
    /// 1 for each row that has passed, and otherwise 0.
    codes: Vec<u32>,
}

impl Outcomes {
    pub(super) fn new(comparison: &Comparison, rows: usize) -> Option<Outcomes> {
        Some(Outcomes { test: FieldTest::new(comparison).ok()?, codes: vec![0; rows] })
    }

    /// Tests the values of one key. Returns `None` if they have another type than the test needs.
    pub(super) fn add(&mut self, key: &str, field: &Column) -> Option<()> {
        let passes = self.test.outcomes(key, &field.values)?;
        if passes.contains(&true) {
            self.codes.iter_mut().zip(&field.codes).for_each(|(row, code)| *row |= u32::from(passes[*code as usize]));
        }
        Some(())
    }

    pub(super) fn finish(self) -> Column {
        Column { values: Arc::new(BooleanArray::from(vec![false, true])), codes: self.codes }
    }
}

/// Returns for each row the value of the first of `fields` that the row has.
pub(super) fn first_values<'c>(fields: impl IntoIterator<Item = &'c Column>) -> Option<Column> {
    let mut fields = fields.into_iter().filter(|field| !field.codes.is_empty());
    let Some(first) = fields.next() else {
        return Some(Column { values: Arc::new(StringArray::new_null(1)), codes: Vec::new() });
    };

    let mut found = Column { values: Arc::clone(&first.values), codes: first.codes.clone() };
    for field in fields {
        let offset = u32::try_from(found.values.len()).ok()?;
        for (code, later) in found.codes.iter_mut().zip(&field.codes) {
            if found.values.is_null(*code as usize) {
                *code = offset + later;
            }
        }
        found.values = concat(&[&*found.values, &*field.values]).ok()?;
    }
    Some(found)
}

impl Reader {
    /// Returns each selected row's value for a short name in the map `column`, or `None` if the rows must be decoded.
    pub(super) async fn read_by_name(
        &self,
        column: &str,
        name: &str,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<Option<Column>> {
        let Some(keys) = self.listed_keys(column, row_range, selection).await? else { return Ok(None) };
        let field = |key: &String| Input::Field { column: column.to_owned(), key: key.clone() };
        let inputs: Vec<Input> = keys_by_name(name, &keys).into_iter().map(field).collect();

        for input in &inputs {
            if !self.load_stored(input, row_range, selection, columns).await? {
                return Ok(None);
            }
        }
        Ok(first_values(inputs.iter().filter_map(|input| columns.get(input))))
    }

    /// Returns the outcome of each selected row for the map `column`, or `None` if the rows must be decoded to tell.
    pub(super) async fn find_by_name(
        &self,
        column: &str,
        comparison: &Comparison,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<Option<Column>> {
        let Some(mut outcomes) = Outcomes::new(comparison, selection.bits.len()) else { return Ok(None) };
        let Some(mut keys) = self.listed_keys(column, row_range, selection).await? else { return Ok(None) };
        keys.retain(|key| outcomes.test.covers(key));

        for key in keys {
            let bounds = row_range.section().and_then(|section| section.bounds(column, &key));
            let at_bounds =
                bounds.and_then(|bounds| outcomes.test.outcomes(&key, &Float64Array::from(bounds.to_vec())));
            if at_bounds.is_some_and(|passes| !passes.contains(&true)) {
                continue;
            }

            let mut input = Input::Number { column: column.to_owned(), key: key.clone() };
            if !outcomes.test.is_numeric(&key) || !self.load_stored(&input, row_range, selection, columns).await? {
                input = Input::Field { column: column.to_owned(), key: key.clone() };
                self.load_stored(&input, row_range, selection, columns).await?;
            }
            if columns.get(&input).and_then(|field| outcomes.add(&key, field)).is_none() {
                return Ok(None);
            }
        }
        Ok(Some(outcomes.finish()))
    }
}
