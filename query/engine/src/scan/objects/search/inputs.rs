//! Chooses the cheapest source for each input of a search: a column of the index, the object's pages, or neither.
use super::condition::{Columns, Input, Leaf, Test};
use super::rows::{Reader, Stretch};
use super::selection::{Selection, groups};
use super::{Condition, pages};
use arrow::array::{ArrayRef, AsArray, Int32Array, StringArray};
use arrow::buffer::BooleanBuffer;
use datafusion::error::Result;
use metlog_catalog::search::{Column, pattern};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;
use std::sync::Arc;

/// Reading any rows of a block means decompressing its pages, which costs about as much as reading this many bytes of an
/// index's column.
const COLUMN_BYTES_PER_BLOCK: usize = 32 << 10;
/// Decoding a row costs about as much as reading the pages of this many rows.
const PAGE_ROWS_PER_ROW: f64 = 4.0;
/// The most values between a label's bounds that are tried.
const LABELS_MAX: u32 = 64;

/// All values that a column may have in a row group, if its bounds leave only a few, as for `hostname` in an original.
fn possible_labels(group: &RowGroupMetaData, column: &str) -> Option<ArrayRef> {
    let chunk = group.columns().iter().find(|chunk| chunk.column_path().parts() == [column])?;
    match chunk.statistics().filter(|statistics| statistics.null_count_opt() == Some(0))? {
        Statistics::Int32(bounds) => {
            let min = *bounds.min_opt()?;
            let max = *bounds.max_opt()?;
            (min <= max && max.abs_diff(min) < LABELS_MAX)
                .then(|| Arc::new(Int32Array::from_iter_values(min..=max)) as _)
        }
        Statistics::ByteArray(bounds) if bounds.min_opt() == bounds.max_opt() => {
            Some(Arc::new(StringArray::from(vec![bounds.min_opt()?.as_utf8().ok()?])))
        }
        _ => None,
    }
}

impl Reader {
    /// The selected rows that pass a test; `None` if they have to be decoded for it.
    pub(super) async fn apply(
        &self,
        test: &Test,
        stretch: &Stretch,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<Option<BooleanBuffer>> {
        if let Test::Of(leaf) = test
            && self.bounds_rule_out(leaf, stretch, selection).await?
        {
            return Ok(Some(BooleanBuffer::new_unset(selection.bits.len())));
        }
        for leaf in test.leaves() {
            if let Some(leaf) = &leaf.of_number
                && self.load(&leaf.input, stretch, selection, columns).await?
            {
                continue;
            }
            if !self.load(&leaf.input, stretch, selection, columns).await? {
                return Ok(None);
            }
        }
        Ok(test.select(columns, &selection.bits, true))
    }

    /// True if the index's bounds of a number, or the footer's bounds of a label, show that no selected row passes.
    async fn bounds_rule_out(&self, leaf: &Leaf, stretch: &Stretch, selection: &Selection) -> Result<bool> {
        if let Input::Label { column, .. } = &leaf.input {
            let footer = self.footer(Some((stretch, selection))).await?;
            let mut wanted = groups(&footer).filter(|(_, rows)| selection.has_any(rows));
            return Ok(wanted.all(|(group, _)| possible_labels(group, column).is_some_and(|all| leaf.rules_out(all))));
        }
        let (Input::Field { column, key }, Some(of_number)) = (&leaf.input, &leaf.of_number) else { return Ok(false) };
        let bounds = stretch.section().and_then(|section| section.bounds(column, key));
        Ok(bounds.is_some_and(|bounds| of_number.rules_out_between(bounds)))
    }

    /// Adds an input to `columns`, unless decoding the selected rows is cheaper. Returns true if it is there. It may be
    /// wrong for rows that are not selected, which holds for the rest of the search, since a selection only shrinks.
    pub(super) async fn load(
        &self,
        input: &Input,
        stretch: &Stretch,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<bool> {
        if columns.contains_key(input) {
            return Ok(true);
        }
        if let Input::Exceptions { column } = input
            && self.lacks_exceptions(column, stretch, selection).await?
        {
            let values = Arc::new(StringArray::from(vec![""]));
            let codes = vec![0; selection.bits.len()];
            columns.insert(input.clone(), Column { values, codes });
            return Ok(true);
        }
        match self.read_index(input, stretch, selection).await {
            Some(column) => columns.extend([(input.clone(), column)]),
            None => self.read_pages(input, stretch, selection, columns).await?,
        }
        // A row without an exception has an empty text, not a null.
        if let (Input::Exceptions { .. }, Some(column)) = (input, columns.get_mut(input)) {
            let (offsets, bytes, _) = column.values.as_string::<i32>().clone().into_parts();
            column.values = Arc::new(StringArray::try_new(offsets, bytes, None)?);
        }
        Ok(columns.contains_key(input))
    }

    async fn read_index(&self, input: &Input, stretch: &Stretch, selection: &Selection) -> Option<Column> {
        let (index, section) = self.index.as_ref().zip(stretch.section())?;
        let bytes = match input {
            Input::Field { column, key } => section.column(column, Some(key))?,
            Input::Number { column, key } => section.numbers(column, key)?,
            Input::Pattern { column } => section.column(column, Some(pattern::KEY))?,
            Input::Text { column, fits_shapes: true, .. } | Input::Exceptions { column } => {
                section.column(column, None)?
            }
            Input::Text { .. } | Input::Label { .. } | Input::HasValue { .. } => return None,
        };
        if (bytes.end - bytes.start) as usize > (selection.blocks() + 1) * COLUMN_BYTES_PER_BLOCK {
            return None;
        }
        let mut column = match input {
            Input::Number { .. } => index.numbers(section, bytes).await?,
            _ => index.column(section, bytes).await?,
        };
        column.codes.drain(..selection.first - section.rows.start);
        column.codes.truncate(selection.bits.len());
        Some(column)
    }

    /// Adds an input and, since they are in the same pages, the other fields of its map that the search needs.
    async fn read_pages(
        &self,
        input: &Input,
        stretch: &Stretch,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<()> {
        let is_of_map = |it: &Input| matches!(it, Input::Field { column, .. } if column == input.column());
        let mut inputs = vec![input];
        let tested = self.search.conditions.iter().flat_map(Condition::leaves);
        for other in tested.map(|leaf| &leaf.input).chain(&self.search.fields) {
            if is_of_map(input) && is_of_map(other) && !inputs.contains(&other) && !columns.contains_key(other) {
                inputs.push(other);
            }
        }
        let Some(request) = pages::Request::of(&inputs).filter(|_| self.may_read_pages()) else { return Ok(()) };
        let footer = self.footer(Some((stretch, selection))).await?;
        let wanted = groups(&footer).filter(|(_, rows)| selection.has_any(rows));
        let shares: Vec<f64> = wanted.map(|(group, _)| self.share_in_time(group).unwrap_or_default()).collect();
        if shares.iter().sum::<f64>() * PAGE_ROWS_PER_ROW < shares.len() as f64 {
            return Ok(());
        }
        let found = pages::load(&mut self.file(), &footer, input.column(), &request, selection).await?;
        columns.extend(inputs.into_iter().cloned().zip(found.unwrap_or_default()));
        Ok(())
    }
}
