//! Runs the steps of a search on one piece of an object, one range of rows at a time.
//!
//! For each range, [`Reader::read`] keeps a selection. The object's search index, the time range and each condition
//! narrow the selection in turn, and only the rows that are left are decoded. The [parent module](super) has an
//! example.
use super::condition::{Columns, Expression, TOKENS, Test};
use super::index::Index;
use super::output::Output;
use super::selection::{BLOCK_ROWS, Selection, groups};
use super::times::{Interval, Overlap};
use super::{ObjectSearch, decode};
use crate::scan::objects::metrics::Rows;
use crate::scan::objects::piece::{Partition, Piece, Request};
use crate::scan::objects::{Object, TimeBounds};
use crate::scan::store::QueryStore;
use crate::scan::{footers, map_values};
use arrow::array::BooleanBufferBuilder;
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use datafusion::datasource::physical_plan::parquet::{ParquetAccessPlan, RowGroupAccess};
use datafusion::error::Result;
use datafusion::physical_expr::conjunction_opt;
use datafusion::physical_expr::expressions::Literal;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_catalog::search::embedded::{self, Place};
use metlog_catalog::search::{Directory, Section};
use parquet::arrow::arrow_reader::ArrowReaderOptions;
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::ops::Range;
use std::sync::Arc;

/// For up to this many rows, a sort's dynamic filter that still passes everything is dropped. The filter may tighten
/// later, but preparing DataFusion's reader would cost more than the filter can save.
const UNFILTERED_ROWS_MAX: usize = 256;

/// Consecutive rows of an object: one section of the search index or, without an index, one or more row groups.
pub(super) struct RowRange {
    pub(super) rows: Range<usize>,
    /// The directory of the index section, once it has been read.
    directory: Option<Arc<Directory>>,
    /// The location of the embedded index section. The section is read only if the time filter does not rule out the
    /// rows.
    place: Option<Place>,
    /// True once the conditions on times have been applied.
    pub(super) is_chosen_by_time: bool,
}

impl RowRange {
    fn new(rows: Range<usize>) -> RowRange {
        RowRange { rows, directory: None, place: None, is_chosen_by_time: false }
    }

    pub(super) fn section(&self) -> Option<&Section> {
        self.directory.as_ref()?.sections.first()
    }
}

/// Searches one piece. The sibling modules add the methods for the individual steps.
pub(super) struct Reader {
    pub(super) search: Arc<ObjectSearch>,
    partition: Arc<Partition>,
    piece: Piece,
    pub(super) index: Option<Index>,
}

impl Reader {
    pub(super) fn new(search: Arc<ObjectSearch>, partition: Arc<Partition>, piece: Piece) -> Reader {
        let index = search.uses_index.then(|| Index {
            object: Arc::clone(&piece.object),
            open: Arc::clone(&piece.open),
            bytes_scanned: search.counters.bytes_scanned.clone(),
        });
        Reader { search, partition, piece, index }
    }

    pub(super) fn file(&self) -> Box<dyn AsyncFileReader> {
        self.partition.readers(&self.piece, false).reader(self.search.counters.bytes_scanned.clone())
    }

    pub(super) fn object(&self) -> &Object {
        &self.piece.object
    }

    pub(super) fn store(&self) -> &QueryStore {
        &self.partition.scan.store
    }

    pub(super) fn batch_rows(&self) -> usize {
        self.partition.batch_rows
    }

    /// Returns the object's Parquet footer. `wanted` names the rows that are about to be read, if any. Parquet's page
    /// index, which says where each page is, is loaded only if pages can be skipped.
    pub(super) async fn footer(&self, wanted: Option<(&RowRange, &Selection)>) -> Result<Arc<ParquetMetaData>> {
        let skips_pages = wanted.is_some_and(|(row_range, selection)| selection.has_gaps_in(&row_range.rows));
        let without_page_index = (!skips_pages).then(ArrowReaderOptions::new);
        Ok(self.file().get_metadata(without_page_index.as_ref()).await?)
    }

    /// Divides the piece into the ranges of rows that are searched one at a time. If the query wants the newest rows,
    /// the last range comes first.
    pub(super) async fn row_ranges(self: Arc<Self>) -> Result<Vec<RowRange>> {
        let Piece { object, bytes, .. } = &self.piece;
        let mut row_ranges: Vec<RowRange> = Vec::new();
        let footer = self.footer(None).await?;
        let reads_pages = self.may_read_pages(false);
        for ((group, rows), place) in groups(&footer).zip(embedded::places(&footer)) {
            let Some(first) = group.columns().first() else { continue };
            if !bytes.contains(&first.byte_range().0.min(object.meta.size - 1)) {
                continue;
            }
            // Each range needs its own Parquet decoder, so adjacent row groups without an index are joined into one
            // range. But inputs that are loaded from pages stay in memory for a whole range, so large groups then
            // stay separate.
            let is_apart = place.is_some() || (reads_pages && rows.len() >= BLOCK_ROWS);
            match row_ranges.last_mut().filter(|last| last.rows.end == rows.start && last.place.is_none() && !is_apart)
            {
                Some(last) => last.rows.end = rows.end,
                None => row_ranges.push(RowRange { place, ..RowRange::new(rows) }),
            }
        }

        if self.partition.scan.reading.newest_first_by.is_some() {
            row_ranges.reverse();
        }
        Ok(row_ranges)
    }

    /// Returns true if it is worthwhile to load inputs straight from the Parquet pages.
    ///
    /// Loading an input reads every page that has a selected row. That is wasteful if DataFusion could skip most of
    /// these pages, by comparing a remaining condition with each page's minimum and maximum. So the answer is false if
    /// any condition is left for DataFusion's reader.
    ///
    /// Conditions that rarely skip pages do not count. These read only the time or the list column `tokens`, and are
    /// not dynamic filters. Most pages of a row group span nearly the same times, and rows are not sorted by tokens.
    pub(super) fn may_read_pages(&self, is_chosen_by_time: bool) -> bool {
        let time = self.partition.scan.reading.times.map(|times| times.column);
        let left = self.search.conditions.iter().filter(|it| !(is_chosen_by_time && it.is_settled_by_time));
        left.filter(|it| it.is_pushed_to_parquet && it.test.is_none() && !it.is_sort_by_field).all(|condition| {
            let Ok(current) = snapshot_physical_expr(Arc::clone(&condition.expr)) else { return false };
            let is_fixed = super::depends_only_on_row(&condition.expr);
            let skips_little = |column: &str| Some(column) == time || column == TOKENS;
            collect_columns(&current).iter().all(|column| is_fixed && skips_little(column.name()))
        })
    }

    /// Returns the fraction of a row group's time span that lies in the scan's time range, or `None` if the two do not
    /// overlap. The fraction is 1 if the span or the range is unknown.
    pub(super) fn share_in_time(&self, group: &RowGroupMetaData) -> Option<f64> {
        let Some(TimeBounds { column: time, first: from, last: to }) = self.partition.scan.reading.times else {
            return Some(1.0);
        };
        let Some((first, last)) = footers::bounds(group, time) else { return Some(1.0) };
        let length = |from: i64, to: i64| to.abs_diff(from) as f64 + 1.0;
        (first <= to && from <= last).then(|| length(from.max(first), to.min(last)) / length(first, last))
    }

    /// Returns the rows that may match, according to the index or, without an index, to a search for map values in the
    /// pages.
    async fn candidates(&self, row_range: &RowRange) -> Result<Selection> {
        let required = &self.partition.scan.reading.required;
        let first = row_range.rows.start;
        let rows = row_range.rows.len();
        if let Some((index, directory)) = self.index.as_ref().zip(row_range.directory.as_ref())
            && let Some(section) = row_range.section()
        {
            self.search.counters.indexes.add(1);
            let clauses = self.key_sets(required, &directory.indexed, row_range).await?;
            let found = index.candidates(section, &clauses).await;
            let found = found.unwrap_or_else(|| Selection { first, bits: BooleanBuffer::new_set(rows) });
            self.search.counters.rows_pruned_index.add(rows - found.count());
            self.search.counters.groups_pruned.add(usize::from(found.bits.is_empty()));
            return Ok(found);
        }
        let footer = self.footer(None).await?;
        let mut file = self.file();
        let mut found = BooleanBufferBuilder::new(rows);
        for (at, (group, of_group)) in groups(&footer).enumerate() {
            if of_group.start < row_range.rows.start || of_group.end > row_range.rows.end {
                continue;
            }
            let may_match = match self.share_in_time(group) {
                Some(_) => map_values::rows_with(required, &footer, at, &mut file).await?,
                None => BooleanBuffer::new_unset(of_group.len()),
            };
            self.search.counters.groups_pruned.add(usize::from(may_match.count_set_bits() == 0));
            found.append_buffer(&may_match);
        }
        Ok(Selection { first, bits: found.finish() })
    }

    /// Searches one range, and streams the output for the matching rows.
    pub(super) async fn read(self: Arc<Self>, mut row_range: RowRange) -> Result<Rows> {
        let interval = self.interval();
        let overlap = self.overlap(&row_range, interval).await?;
        if overlap == Overlap::None {
            self.search.counters.groups_pruned.add(1);
            return Ok(stream::empty().boxed());
        }
        if let Some((index, place)) = self.index.as_ref().zip(row_range.place.as_ref()) {
            row_range.directory = index.embedded(place, row_range.rows.clone()).await;
        }
        // An aggregate may be answered from the row counts that the index stores, without reading any row.
        if let Some(tallied) = self.stored_tally(&row_range).await? {
            return Ok(tallied);
        }
        // Narrow the selection by the index, and then by each row's time if the range is only partly in the time
        // interval.
        let mut selection = self.candidates(&row_range).await?;
        row_range.is_chosen_by_time = overlap == Overlap::Whole;
        if overlap == Overlap::Part
            && selection.bits.has_true()
            && let Some(timed) = self.timed(&row_range, &selection).await?
        {
            let before = std::mem::replace(&mut selection, timed.within(interval)).count();
            self.search.counters.rows_pruned_values.add(before - selection.count());
            self.search.counters.groups_searched.add(usize::from(!selection.bits.has_true()));
            row_range.is_chosen_by_time = true;
        }
        let mut count = selection.count();
        let mut columns = Columns::new();
        if count == 0 {
            return Ok(stream::empty().boxed());
        }
        // Test each condition on the loaded inputs. One that cannot be tested that way is kept for later:
        // `parquet_filters` are applied by DataFusion while it decodes, and `others` are applied to the decoded rows.
        let mut parquet_filters = Vec::new();
        let mut others = Vec::new();
        for (at, condition) in self.search.conditions.iter().enumerate() {
            if row_range.is_chosen_by_time && condition.is_settled_by_time {
                continue;
            }
            let passed = match &condition.test {
                Some(test) => self.apply(test, &row_range, &selection, &mut columns).await?,
                None if condition.is_sort_by_field => {
                    // The sort checks the rows again, so a filter that cannot be tested here can be ignored.
                    let current = snapshot_physical_expr(Arc::clone(&condition.expr))?;
                    let passed = match Test::from_expr(&current, &self.search.table, &[]) {
                        Some(test) => self.apply(&test, &row_range, &selection, &mut columns).await?,
                        None => None,
                    };
                    Some(passed.unwrap_or_else(|| selection.bits.clone()))
                }
                None => None,
            };
            match passed {
                Some(passed) => selection.bits = passed,
                None if condition.is_pushed_to_parquet => parquet_filters.push(Arc::clone(&condition.expr)),
                None => others.push(&condition.expr),
            }
            columns.retain(|input, _| self.search.needs(input, at + 1));
            self.search.counters.rows_pruned_values.add(std::mem::replace(&mut count, selection.count()) - count);
            if count == 0 {
                self.search.counters.groups_searched.add(1);
                return Ok(stream::empty().boxed());
            }
        }
        // If a remaining condition reads a map, the map must be decoded anyway, so loading fields would save nothing.
        if !others.iter().any(|condition| self.reads_map(condition)) {
            for field in &self.search.fields {
                self.load(field, &row_range, &selection, &mut columns).await?;
            }
            let left = Vec::from_iter(parquet_filters.iter().chain(others.iter().copied()));
            if let Some(tallied) = self.tally(&row_range, &selection, &left, &mut columns).await? {
                return Ok(tallied);
            }
            self.derive(&row_range, &selection, &mut columns).await?;
        }
        if count <= UNFILTERED_ROWS_MAX {
            parquet_filters.retain(|condition| !passes_all(condition));
        }
        let output = Arc::new(Output::new(&self.search, &others, columns, selection.first)?);
        let Some(timed) = self.timed_for_sort(&row_range, &selection).await? else {
            return self.decode(&row_range, selection, parquet_filters, output).await;
        };
        // The query wants the newest rows, so decode in waves, newest rows first. The sort tightens its dynamic filter
        // after each wave, and a wave is skipped if the filter by then excludes all of its rows.
        let waves = stream::iter(timed.waves(self.partition.scan.reading.newest_rows));
        let row_range = Arc::new(row_range);
        let decode = move |wave: Interval| {
            let selection = timed.within(wave.and(self.interval()));
            let reader = Arc::clone(&self);
            let row_range = Arc::clone(&row_range);
            let conditions = parquet_filters.clone();
            let output = Arc::clone(&output);
            async move {
                match selection.bits.has_true() {
                    true => reader.decode(&row_range, selection, conditions, output).await,
                    false => Ok(stream::empty().boxed()),
                }
            }
        };
        Ok(waves.then(decode).try_flatten().boxed())
    }

    fn reads_map(&self, condition: &Expression) -> bool {
        let is_map = |at: usize| matches!(self.search.table.field(at).data_type(), DataType::Map(..));
        collect_columns(condition).iter().any(|column| is_map(column.index()))
    }

    /// Decodes the selected rows, and streams the output for the rows that pass `conditions`.
    async fn decode(
        &self,
        row_range: &RowRange,
        selection: Selection,
        conditions: Vec<Expression>,
        output: Arc<Output>,
    ) -> Result<Rows> {
        let columns: Vec<_> = output.decoded().map(|at| &self.search.table.fields()[at]).collect();
        let mut left = selection.bits.clone();
        if conditions.is_empty() && columns.is_empty() {
            let batch_rows = self.batch_rows();
            self.search.counters.groups_searched.add(1);
            let count = selection.count();
            let batch = move |start: usize| output.of_next(&[], batch_rows.min(count - start), &mut left);
            return Ok(stream::iter((0..count).step_by(batch_rows).map(batch)).boxed());
        }
        let footer = self.footer(Some((row_range, &selection))).await?;
        let is_read = |name: &str| columns.iter().any(|column| column.name() == name);
        if conditions.is_empty()
            && let batch_rows = self.partition.rows_to_decode(&footer, is_read)
            && let Some(rows) = decode::rows(self.file(), Arc::clone(&footer), &columns, &selection, batch_rows)
        {
            self.search.counters.groups_searched.add(1);
            let rows =
                rows.map(move |rows| rows.and_then(|rows| output.of_next(rows.columns(), rows.num_rows(), &mut left)));
            return Ok(rows.boxed());
        }
        let request = Request {
            has_chosen_rows: true,
            needs_page_index: self.partition.scan.reading.is_selective || footer.offset_index().is_some(),
            rows: Some(access_plan(&footer, &selection)),
            filter: conjunction_opt(conditions),
            columns: output.to_decode(),
            limit: None,
        };
        let rows = self.partition.decode(&self.piece, request, &footer)?;
        Ok(rows.map(move |batch| output.of_numbered(&batch?)).boxed())
    }
}

/// Returns true for a sort's dynamic filter that is still the constant `true`, because the sort has not seen enough
/// rows.
fn passes_all(condition: &Expression) -> bool {
    let is_true = |literal: &Literal| *literal.value() == ScalarValue::Boolean(Some(true));
    snapshot_physical_expr(Arc::clone(condition)).is_ok_and(|current| current.downcast_ref().is_some_and(is_true))
}

/// Converts a selection into the form in which DataFusion's reader is told which row groups and rows to decode.
fn access_plan(footer: &ParquetMetaData, selection: &Selection) -> ParquetAccessPlan {
    let access = |(_, rows): (_, Range<usize>)| match selection.slice(&rows).count_set_bits() {
        0 => RowGroupAccess::Skip,
        count if count == rows.len() => RowGroupAccess::Scan,
        _ => RowGroupAccess::Selection(selection.padded_to(&rows).into()),
    };
    ParquetAccessPlan::new(groups(footer).map(access).collect())
}
