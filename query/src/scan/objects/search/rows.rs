//! Searches one piece, a stretch of rows at a time, and chooses the cheapest source for each input.
use super::condition::{Columns, Input};
use super::index::Index;
use super::output::Output;
use super::{Counters, Search, pages};
use crate::scan::objects::metrics::Rows;
use crate::scan::objects::piece::{Partition, Piece, Request};
use crate::scan::{footers, map_values};
use arrow::array::{Array, BooleanArray, BooleanBufferBuilder};
use arrow::buffer::BooleanBuffer;
use arrow::compute::prep_null_mask_filter;
use datafusion::datasource::physical_plan::parquet::{ParquetAccessPlan, RowGroupAccess};
use datafusion::error::Result;
use datafusion::physical_expr::conjunction_opt;
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr_common::physical_expr::snapshot_physical_expr;
use futures::{StreamExt, stream};
use metlog_warehouse::Side;
use metlog_warehouse::search::{BLOCK_ROWS, Column, Directory, Section};
use parquet::arrow::arrow_reader::{ArrowReaderOptions, RowSelection};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ParquetMetaData, RowGroupMetaData};
use std::ops::Range;
use std::sync::Arc;

/// Decoding any rows of a block means decompressing its pages, which costs about as much as reading this many bytes of an
/// index's column.
const COLUMN_BYTES_PER_BLOCK: usize = 32 << 10;
/// Decoding a row costs about as much as reading the pages of this many rows.
const PAGE_ROWS_PER_ROW: usize = 4;

/// Consecutive rows of an object: a section of its index, or else some row groups.
pub(super) struct Stretch {
    rows: Range<usize>,
    section: Option<(Arc<Directory>, usize)>,
}

impl Stretch {
    fn section(&self) -> Option<&Section> {
        self.section.as_ref().map(|(directory, at)| &directory.sections[*at])
    }
}

pub(super) struct Reader {
    search: Arc<Search>,
    partition: Arc<Partition>,
    piece: Piece,
    index: Option<Index>,
    counters: Counters,
}

/// The row groups, each with its rows.
fn groups(footer: &ParquetMetaData) -> Vec<(&RowGroupMetaData, Range<usize>)> {
    let mut end = 0;
    let rows = footer.row_groups().iter().map(|group| {
        let start = end;
        end += group.num_rows().max(0) as usize;
        start..end
    });
    footer.row_groups().iter().zip(rows).collect()
}

fn overlap(a: &Range<usize>, b: &Range<usize>) -> Range<usize> {
    a.start.max(b.start)..a.end.min(b.end)
}

/// The number of blocks that have a selected row.
fn blocks(selected: &BooleanBuffer) -> usize {
    let block = |start: usize| selected.slice(start, BLOCK_ROWS.min(selected.len() - start));
    (0..selected.len()).step_by(BLOCK_ROWS).filter(|start| block(*start).count_set_bits() > 0).count()
}

impl Reader {
    pub(super) fn new(search: Arc<Search>, partition: Arc<Partition>, piece: Piece, counters: Counters) -> Reader {
        let index = piece.object.side(Side::Search).map(|meta| Index {
            store: Arc::clone(&partition.scan.store),
            meta: meta.clone(),
            bytes_scanned: counters.bytes_scanned.clone(),
        });
        Reader { search, partition, piece, index, counters }
    }

    fn file(&self) -> Box<dyn AsyncFileReader> {
        self.partition.readers(&self.piece, false).reader(self.counters.bytes_scanned.clone())
    }

    /// Most objects without an index are ruled out, and never need their page index.
    async fn footer(&self, stretch: Option<&Stretch>) -> Result<Arc<ParquetMetaData>> {
        let directory = stretch.and_then(|stretch| stretch.section.as_ref()).map(|(directory, _)| directory);
        let without_page_index = directory.is_none().then(ArrowReaderOptions::new);
        let footer = self.file().get_metadata(without_page_index.as_ref()).await?;
        let indexed_rows = directory.and_then(|directory| directory.sections.last()).map(|last| last.rows.end as i64);
        if indexed_rows.is_some_and(|rows| rows != footer.file_metadata().num_rows()) {
            // It was rewritten after the catalog was read, so the query must look again.
            let (path, source) = (self.piece.object.meta.location.to_string(), "its index has other rows".into());
            return Err(ParquetError::External(Box::new(object_store::Error::NotFound { path, source })).into());
        }
        Ok(footer)
    }

    pub(super) async fn stretches(self: Arc<Self>) -> Result<Vec<Stretch>> {
        let Piece { object, bytes, .. } = &self.piece;
        let directory = self.piece.index.get_or_init(|| async { self.index.as_ref()?.directory().await }).await;
        let mut stretches: Vec<Stretch> = Vec::new();
        if let Some(directory) = directory {
            for (at, section) in directory.sections.iter().enumerate() {
                if bytes.contains(&(at as u64 * object.meta.size / directory.sections.len() as u64)) {
                    stretches.push(Stretch { rows: section.rows.clone(), section: Some((Arc::clone(directory), at)) });
                }
            }
        } else {
            let (footer, reads_pages) = (self.footer(None).await?, self.may_read_pages());
            for (group, rows) in groups(&footer) {
                let Some(first) = group.columns().first() else { continue };
                if !bytes.contains(&first.byte_range().0.min(object.meta.size - 1)) {
                    continue;
                }
                // Each stretch costs a decoder, so row groups are kept apart only to bound what is taken from pages.
                let is_apart = reads_pages && rows.len() >= BLOCK_ROWS;
                match stretches.last_mut().filter(|last| last.rows.end == rows.start && !is_apart) {
                    Some(last) => last.rows.end = rows.end,
                    None => stretches.push(Stretch { rows, section: None }),
                }
            }
        }
        if self.partition.scan.reading.newest_first_by.is_some() {
            stretches.reverse();
        }
        Ok(stretches)
    }

    /// False if DataFusion has conditions by which it may skip most pages.
    fn may_read_pages(&self) -> bool {
        let time = self.partition.scan.reading.times.map(|(time, _)| time);
        self.search.conditions.iter().filter(|it| it.is_of_decoder && it.test.is_none()).all(|condition| {
            let Ok(current) = snapshot_physical_expr(Arc::clone(&condition.expr)) else { return false };
            let is_fixed = super::depends_only_on_row(&condition.expr);
            collect_columns(&current).iter().all(|column| is_fixed && Some(column.name()) == time)
        })
    }

    /// The share of a row group's time that the scan wants; `None` if it wants no row.
    fn share_in_time(&self, group: &RowGroupMetaData) -> Option<f64> {
        let Some((time, (from, to))) = self.partition.scan.reading.times else { return Some(1.0) };
        let Some((first, last)) = footers::bounds(group, time) else { return Some(1.0) };
        let length = |from: i64, to: i64| to.abs_diff(from) as f64 + 1.0;
        (first <= to && from <= last).then(|| length(from.max(first), to.min(last)) / length(first, last))
    }

    /// The rows that may match.
    async fn candidates(&self, stretch: &Stretch) -> Result<BooleanBuffer> {
        let (wanted, rows) = (&self.partition.scan.reading.wanted, stretch.rows.len());
        if let Some((index, (directory, at))) = self.index.as_ref().zip(stretch.section.as_ref()) {
            let found = index.candidates(&directory.indexed, &directory.sections[*at], wanted).await;
            let found = found.unwrap_or_else(|| BooleanBuffer::new_set(rows));
            self.counters.rows_pruned_index.add(rows - found.count_set_bits());
            self.counters.groups_pruned.add(usize::from(found.count_set_bits() == 0));
            return Ok(found);
        }
        let (footer, mut file, mut found) = (self.footer(None).await?, self.file(), BooleanBufferBuilder::new(rows));
        for (group, of_group) in groups(&footer) {
            if overlap(&of_group, &stretch.rows).is_empty() {
                continue;
            }
            let may_match =
                self.share_in_time(group).is_some() && map_values::may_be_in(wanted, group, &mut file).await?;
            self.counters.groups_pruned.add(usize::from(!may_match));
            found.append_n(of_group.len(), may_match);
        }
        Ok(found.finish())
    }

    fn stored(stretch: &Stretch, input: &Input) -> Option<Range<u64>> {
        match input {
            Input::Field { column, key } => stretch.section()?.column(column, Some(key)),
            Input::Text { column, fits_shapes, .. } => stretch.section().filter(|_| *fits_shapes)?.column(column, None),
        }
    }

    /// Adds an input to `columns`, unless decoding the `selected` rows is cheaper. Returns true if it is there.
    async fn load(
        &self,
        stretch: &Stretch,
        input: &Input,
        selected: &BooleanBuffer,
        columns: &mut Columns,
    ) -> Result<bool> {
        let is_cheap =
            |bytes: &Range<u64>| (bytes.end - bytes.start) as usize <= (blocks(selected) + 1) * COLUMN_BYTES_PER_BLOCK;
        if !columns.contains_key(input)
            && let Some(bytes) = Reader::stored(stretch, input).filter(is_cheap)
            && let Some((index, section)) = self.index.as_ref().zip(stretch.section())
        {
            columns.extend(index.column(section, bytes).await.map(|column| (input.clone(), column)));
        }
        let count = selected.count_set_bits();
        if !columns.contains_key(input) && count >= BLOCK_ROWS && self.may_read_pages() {
            columns.extend(self.read_pages(stretch, input, count).await?);
        }
        Ok(columns.contains_key(input))
    }

    /// An input and, since they are in the same pages, the other fields of its map that the search needs.
    async fn read_pages(&self, stretch: &Stretch, input: &Input, selected: usize) -> Result<Vec<(Input, Column)>> {
        let (name, substring) = match input {
            Input::Field { column, .. } => (column, None),
            Input::Text { column, substring: Some(substring), .. } => (column, Some(substring)),
            Input::Text { .. } => return Ok(Vec::new()),
        };
        let footer = self.footer(Some(stretch)).await?;
        let mut groups = groups(&footer);
        groups.retain(|(_, rows)| !overlap(rows, &stretch.rows).is_empty());
        let (first_row, rows): (usize, usize) =
            (groups.first().map_or(0, |it| it.1.start), groups.iter().map(|it| it.1.len()).sum());
        let share = groups.iter().filter_map(|(group, _)| self.share_in_time(group)).sum::<f64>() / groups.len() as f64;
        let chunks: Vec<_> = groups.iter().map(|(group, _)| pages::chunks(group, name, substring.is_none())).collect();
        if ((selected * PAGE_ROWS_PER_ROW) as f64) * share < rows as f64 || chunks.iter().any(Vec::is_empty) {
            return Ok(Vec::new());
        }
        let ranges = chunks.iter().flatten().map(|chunk| chunk.byte_range());
        let ranges = ranges.map(|(start, length)| start..start.saturating_add(length)).collect();
        let mut fetched = self.file().get_byte_ranges(ranges).await?.into_iter();
        let chunks = chunks.into_iter().map(|chunks| chunks.into_iter().zip(&mut fetched).collect()).collect();
        let (inputs, found) = match substring {
            Some(substring) => (vec![input], pages::find_substring(chunks, substring).map(|column| vec![column])),
            None => {
                let tested = self.search.conditions.iter().flat_map(|it| &it.test).flat_map(|test| test.inputs());
                let (mut inputs, mut keys) = (Vec::new(), Vec::new());
                for other in tested.chain(&self.search.fields) {
                    if let Input::Field { column, key } = other
                        && column == name
                        && !inputs.contains(&other)
                    {
                        inputs.push(other);
                        keys.push(key.as_str());
                    }
                }
                (inputs, pages::find_fields(chunks, &keys))
            }
        };
        let of_stretch = |(input, mut column): (&Input, Column)| {
            (column.codes.len() == rows).then(|| {
                column.codes.truncate(stretch.rows.end - first_row);
                column.codes.drain(..stretch.rows.start - first_row);
                (input.clone(), column)
            })
        };
        Ok(inputs.into_iter().zip(found.unwrap_or_default()).filter_map(of_stretch).collect())
    }

    /// The matching rows of a stretch.
    pub(super) async fn read(self: Arc<Self>, stretch: Stretch) -> Result<Rows> {
        let mut selected = self.candidates(&stretch).await?;
        let (mut count, mut columns) = (selected.count_set_bits(), Columns::new());
        if count == 0 {
            return Ok(stream::empty().boxed());
        }
        let (mut of_decoder, mut others) = (Vec::new(), Vec::new());
        for condition in &self.search.conditions {
            let mut is_loaded = count > 0;
            for input in condition.test.as_ref().map(|test| test.inputs()).unwrap_or_default() {
                is_loaded = is_loaded && self.load(&stretch, input, &selected, &mut columns).await?;
            }
            match condition.test.as_ref().filter(|_| is_loaded).and_then(|test| test.evaluate(&columns)) {
                Some(outcomes) => {
                    let passed = if outcomes.null_count() > 0 { prep_null_mask_filter(&outcomes) } else { outcomes };
                    selected = &selected & passed.values();
                    self.counters.rows_pruned_values.add(count - selected.count_set_bits());
                    count = selected.count_set_bits();
                }
                None if condition.is_of_decoder => of_decoder.push(Arc::clone(&condition.expr)),
                None => others.push(&condition.expr),
            }
        }
        if count == 0 {
            self.counters.groups_searched.add(1);
            return Ok(stream::empty().boxed());
        }
        // The other conditions need the maps anyway.
        if others.is_empty() {
            for field in &self.search.fields {
                self.load(&stretch, field, &selected, &mut columns).await?;
            }
        }
        let output = Output::new(&self.search, &others, columns, stretch.rows.start)?;
        if of_decoder.is_empty() && !output.needs_decoding() {
            self.counters.groups_searched.add(1);
            let batch_rows = self.partition.batch_rows;
            let batches = (0..selected.len()).step_by(batch_rows).map(move |start| {
                let rows = selected.slice(start, batch_rows.min(selected.len() - start));
                output.of_rows(&rows.set_indices().map(|row| start + row).collect::<Vec<_>>())
            });
            return Ok(stream::iter(batches).boxed());
        }
        let rows = access_plan(&*self.footer(Some(&stretch)).await?, &stretch.rows, &selected);
        let request = Request {
            is_of_search: true,
            needs_page_index: self.partition.scan.reading.is_selective
                || rows.inner().iter().any(|access| matches!(access, RowGroupAccess::Selection(_))),
            rows: Some(rows),
            filter: conjunction_opt(of_decoder),
            columns: output.to_decode(),
            limit: None,
        };
        Ok(self.partition.decode(&self.piece, request)?.map(move |batch| output.of_decoded(&batch?)).boxed())
    }
}

/// The `selected` ones of these rows.
fn access_plan(footer: &ParquetMetaData, rows: &Range<usize>, selected: &BooleanBuffer) -> ParquetAccessPlan {
    let access = |(_, of_group): (_, Range<usize>)| {
        let both = overlap(&of_group, rows);
        if both.is_empty() {
            return RowGroupAccess::Skip;
        }
        let own = selected.slice(both.start - rows.start, both.len());
        match own.count_set_bits() {
            0 => RowGroupAccess::Skip,
            count if count == of_group.len() => RowGroupAccess::Scan,
            _ => {
                let unset = BooleanBuffer::new_unset;
                let parts = [unset(both.start - of_group.start), own, unset(of_group.end - both.end)];
                RowGroupAccess::Selection(RowSelection::from_filters(&parts.map(|part| BooleanArray::new(part, None))))
            }
        }
    };
    ParquetAccessPlan::new(groups(footer).into_iter().map(access).collect())
}
