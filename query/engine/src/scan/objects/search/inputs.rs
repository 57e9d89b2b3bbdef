//! Loads each input of a search from the cheapest source: a column of the index, or the object's pages. If decoding the
//! selected rows is cheaper than either, the input is not loaded.
//!
//! The object's search index has a section for each range of rows, and divides a section into blocks. For some inputs,
//! a section has a ready dictionary and codes: an *index column*. An index column is read whole, so reading the Parquet
//! pages is cheaper if only a few blocks are selected.
//!
//! For a text, the index column holds shapes.
use super::condition::{Columns, Input, Leaf, Test};
use super::rows::{Reader, RowRange};
use super::selection::{BLOCK_ROWS, Selection, groups};
use super::{Condition, pages};
use crate::scan::predicate::pattern::Needle;
use arrow::array::{ArrayRef, AsArray, Int32Array, StringArray};
use arrow::buffer::BooleanBuffer;
use datafusion::error::Result;
use metlog_catalog::search::{Column, pattern, shape};
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::statistics::Statistics;
use std::sync::Arc;

/// Reading any rows of a block means decompressing the block's pages, which costs about as much as reading this many
/// bytes of an index column.
const COLUMN_BYTES_PER_BLOCK: usize = 32 << 10;
/// Decoding a row costs about as much as reading the pages of this many rows.
const PAGE_ROWS_PER_ROW: f64 = 4.0;
/// Searching the pages of up to this many blocks is as fast as searching the shapes of a whole section.
const FEW_BLOCKS: usize = 4;
/// The most values of an integer label on which a condition is tried. The values are those from the minimum to the
/// maximum in the Parquet footer. If none passes, the row group is ruled out without being read.
const LABELS_MAX: u32 = 64;

/// Returns all values that a column may have in a row group, if the footer's bounds leave only a few. For example,
/// `hostname` usually has a single value in an object that has not yet been merged with those of other servers.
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

fn empty_texts(selection: &Selection) -> Column {
    Column { values: Arc::new(StringArray::from(vec![""])), codes: vec![0; selection.bits.len()] }
}

impl Reader {
    /// Returns the selected rows that pass `test`, or `None` if the rows must be decoded to apply the test.
    pub(super) async fn apply(
        &self,
        test: &Test,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<Option<BooleanBuffer>> {
        if let Test::Of(leaf) = test
            && self.bounds_rule_out(leaf, row_range, selection).await?
        {
            return Ok(Some(BooleanBuffer::new_unset(selection.bits.len())));
        }
        for leaf in test.leaves() {
            if let Some(leaf) = &leaf.of_number
                && self.load(&leaf.input, row_range, selection, columns).await?
            {
                continue;
            }
            if !self.load(&leaf.input, row_range, selection, columns).await? {
                return Ok(None);
            }
        }
        Ok(test.select(columns, &selection.bits, true))
    }

    /// True if minimum and maximum values alone show that no selected row passes. The index records these for numeric
    /// fields, and the Parquet footer records them for labels.
    async fn bounds_rule_out(&self, leaf: &Leaf, row_range: &RowRange, selection: &Selection) -> Result<bool> {
        if let Input::Label { column, .. } = &leaf.input {
            let footer = self.footer(Some((row_range, selection))).await?;
            let mut wanted = groups(&footer).filter(|(_, rows)| selection.has_any(rows));
            return Ok(wanted.all(|(group, _)| possible_labels(group, column).is_some_and(|all| leaf.rules_out(all))));
        }
        let (Input::Field { column, key }, Some(of_number)) = (&leaf.input, &leaf.of_number) else { return Ok(false) };
        let bounds = row_range.section().and_then(|section| section.bounds(column, key));
        Ok(bounds.is_some_and(|bounds| of_number.rules_out_between(bounds)))
    }

    /// Adds an input to `columns`, unless decoding the selected rows is cheaper. Returns true if `columns` now has the
    /// input.
    ///
    /// The loaded values may be wrong for unselected rows. That is safe, because a selection only shrinks.
    pub(super) async fn load(
        &self,
        input: &Input,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<bool> {
        let found = match input {
            _ if columns.contains_key(input) => return Ok(true),
            Input::HasMatch { column, pattern } => self.find_in_fields(column, pattern, row_range, selection).await?,
            Input::Named { column, comparison } => {
                self.find_by_name(column, comparison, row_range, selection, columns).await?
            }
            Input::NamedValue { column, name } => {
                self.read_by_name(column, name, row_range, selection, columns).await?
            }
            _ => return self.load_stored(input, row_range, selection, columns).await,
        };
        columns.extend(found.map(|found| (input.clone(), found)));
        Ok(columns.contains_key(input))
    }

    /// Like [`Reader::load`], for an input that an index column or the pages give directly.
    pub(super) async fn load_stored(
        &self,
        input: &Input,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<bool> {
        if columns.contains_key(input) {
            return Ok(true);
        }
        if let Input::Exceptions { column } = input
            && self.lacks_exceptions(column, row_range, selection).await?
        {
            columns.insert(input.clone(), empty_texts(selection));
            return Ok(true);
        }
        if let Some(column) = self.read_index(input, row_range, selection).await {
            columns.insert(input.clone(), column);
        } else if let Some(possible) = self.with_possible_shapes(input, row_range, selection).await {
            self.read_possible(input, row_range, &possible, columns).await?;
        } else if !self.add_absent_fields(input, selection, columns).await? {
            self.read_pages(input, row_range, selection, columns).await?;
        }
        // A row without an exception has an empty text, not a null.
        if let (Input::Exceptions { .. }, Some(column)) = (input, columns.get_mut(input)) {
            let (offsets, bytes, _) = column.values.as_string::<i32>().clone().into_parts();
            column.values = Arc::new(StringArray::try_new(offsets, bytes, None)?);
        }
        Ok(columns.contains_key(input))
    }

    /// Loads an input from its index column. Returns `None` if there is no such column, or reading pages is cheaper.
    async fn read_index(&self, input: &Input, row_range: &RowRange, selection: &Selection) -> Option<Column> {
        let (index, section) = self.index.as_ref().zip(row_range.section())?;
        let bytes = match input {
            Input::Field { column, key } => section.column(column, Some(key))?,
            Input::Number { column, key } => section.numbers(column, key)?,
            Input::Text { column, fits_shapes: true, .. }
            | Input::Exceptions { column }
            | Input::Pattern { column } => section.column(column, None)?,
            Input::Text { .. }
            | Input::Label { .. }
            | Input::HasValue { .. }
            | Input::HasMatch { .. }
            | Input::Named { .. }
            | Input::NamedValue { .. }
            | Input::Derived { .. } => return None,
        };
        let blocks = selection.blocks();
        let is_small = (bytes.end - bytes.start) as usize <= (blocks + 1) * COLUMN_BYTES_PER_BLOCK;
        // Reading a field from pages means reading the values of all keys of the map. So if most rows are selected,
        // even a large index column is cheaper.
        let is_most_of_map = matches!(input, Input::Field { .. }) && 2 * blocks * BLOCK_ROWS > section.rows.len();
        if !is_small && !is_most_of_map {
            return None;
        }
        let mut column = match input {
            Input::Number { .. } => index.numbers(section, bytes).await?,
            Input::Field { column, key } => index.column(section, bytes, section.streams(column, key)).await?,
            _ => index.column(section, bytes, None).await?,
        };
        column.codes.drain(..selection.first - section.rows.start);
        column.codes.truncate(selection.bits.len());
        if let Input::Pattern { .. } = input {
            // Compute `log_pattern` from the shapes. Some shapes have lost a digit that the pattern keeps, such as the
            // one in `S3Exception`. If a selected row has such a shape, the index column cannot be used.
            let patterns = pattern::patterns(column.values.as_string());
            let needs_text = Vec::from_iter(patterns.iter().map(|pattern| pattern.is_some_and(pattern::needs_text)));
            if needs_text.contains(&true)
                && selection.bits.set_indices().any(|row| needs_text[column.codes[row] as usize])
            {
                return None;
            }
            column.values = Arc::new(patterns);
        }
        Some(column)
    }

    /// Narrows the selection when a text is searched for a substring that contains numbers.
    ///
    /// Shapes have lost their numbers, so they cannot decide such a search, but they can rule rows out. For example, a
    /// payload can contain `took 35 ms` only if its shape contains the word `took`. This function returns the selected
    /// rows whose shape contains the substring's longest fragment without a number.
    async fn with_possible_shapes(
        &self,
        input: &Input,
        row_range: &RowRange,
        selection: &Selection,
    ) -> Option<Selection> {
        let Input::Text { column, fits_shapes: false, needle: Some(needle) } = input else { return None };
        let longest = shape::fragments(&needle.text).max_by_key(|text| text.len());
        let longest = longest.filter(|_| row_range.section().is_some() && selection.blocks() > FEW_BLOCKS)?;
        let regex = Needle { text: longest.to_owned(), ..needle.clone() }.regex(false)?;
        let of_shapes = Input::Text { column: column.clone(), fits_shapes: true, needle: None };
        let Column { values, codes } = self.read_index(&of_shapes, row_range, selection).await?;
        let is_possible = |shape: Option<&str>| shape.is_none_or(|shape| regex.is_match(shape.as_bytes()));
        let possible = Vec::from_iter(values.as_string::<i32>().iter().map(is_possible));
        let bits = BooleanBuffer::collect_bool(codes.len(), |row| possible[codes[row] as usize]);
        Some(Selection { first: selection.first, bits: &bits & &selection.bits })
    }

    /// Loads a text input from the pages of the `possible` rows. All other rows are marked as lacking the substring.
    async fn read_possible(
        &self,
        input: &Input,
        row_range: &RowRange,
        possible: &Selection,
        columns: &mut Columns,
    ) -> Result<()> {
        if !possible.bits.has_true() {
            columns.insert(input.clone(), empty_texts(possible));
            return Ok(());
        }
        self.read_pages(input, row_range, possible, columns).await?;
        if let Some(column) = columns.get_mut(input) {
            (!&possible.bits).set_indices().for_each(|row| column.codes[row] = pages::WITHOUT_SUBSTRING);
        }
        Ok(())
    }

    /// Returns `input` and, if `input` is a field, the other fields of the same map that the search needs and has not
    /// loaded.
    fn with_missing_fields<'i>(&'i self, input: &'i Input, columns: &Columns) -> Vec<&'i Input> {
        let is_field_of_map = |it: &Input| matches!(it, Input::Field { column, .. } if column == input.column());
        let mut inputs = vec![input];
        let tested = self.search.conditions.iter().flat_map(Condition::leaves);
        for other in tested.map(|leaf| &leaf.input).chain(&self.search.fields) {
            if is_field_of_map(input)
                && is_field_of_map(other)
                && !inputs.contains(&other)
                && !columns.contains_key(other)
            {
                inputs.push(other);
            }
        }
        inputs
    }

    /// Adds a column of nulls for each needed field of the input's map that no row has. Returns true if `input` is such
    /// a field.
    ///
    /// A query may try many keys to find one value, such as a version or a service, and most of these keys occur in no
    /// row. The Parquet dictionary of the map's keys shows which keys are absent, so no row need be read.
    async fn add_absent_fields(&self, input: &Input, selection: &Selection, columns: &mut Columns) -> Result<bool> {
        if !matches!(input, Input::Field { .. }) || selection.blocks() <= FEW_BLOCKS {
            return Ok(false);
        }
        let Some(keys) = self.map_keys(input.column(), selection).await? else { return Ok(false) };
        for field in self.with_missing_fields(input, columns) {
            if matches!(field, Input::Field { key, .. } if !keys.contains(key)) {
                let nulls = Column { values: Arc::new(StringArray::new_null(1)), codes: Vec::new() };
                columns.insert(field.clone(), nulls);
            }
        }
        Ok(columns.contains_key(input))
    }

    /// Loads an input from the object's pages. The other needed fields of the same map are loaded too, because they are
    /// in the same pages.
    async fn read_pages(
        &self,
        input: &Input,
        row_range: &RowRange,
        selection: &Selection,
        columns: &mut Columns,
    ) -> Result<()> {
        let inputs = self.with_missing_fields(input, columns);
        let Some(request) =
            pages::Request::for_inputs(&inputs).filter(|_| self.may_read_pages(row_range.is_chosen_by_time))
        else {
            return Ok(());
        };
        let footer = self.footer(Some((row_range, selection))).await?;
        let wanted = groups(&footer).filter(|(_, rows)| selection.has_any(rows));
        // Until the time range has been applied, the selection includes rows outside it. If only a small share of the
        // rows is within the range, decoding those rows is cheaper than reading the pages of all.
        let shares: Vec<f64> = wanted.map(|(group, _)| self.share_in_time(group).unwrap_or_default()).collect();
        if !row_range.is_chosen_by_time && shares.iter().sum::<f64>() * PAGE_ROWS_PER_ROW < shares.len() as f64 {
            return Ok(());
        }
        let found = pages::load(&mut self.file(), &footer, input.column(), &request, selection).await?;
        columns.extend(inputs.into_iter().cloned().zip(found.unwrap_or_default()));
        Ok(())
    }
}
