//! Finds the rows of each wanted series in an object, and the text that identifies the series, without decoding rows.
//!
//! Rows are sorted by series, and Parquet stores a repeated text as a run of one dictionary index:
//!
//! ```text
//! name     cpu × 500                      mem × 200
//! labels   host=a × 300   host=b × 200    host=a × 200
//!
//! wanted: name = cpu and labels = host=b   →   rows 300..500
//! ```
//!
//! These runs form a *directory* of the series. Nothing extra is stored for it, so even objects that older releases
//! wrote have one. The time to read it depends on the number of series, not of rows. If a column has another encoding,
//! or is damaged, there is no directory. Arrow's reader then decodes the rows, or reports the error.
use crate::scan::map_values::dictionary_and_data;
use crate::scan::objects::search::pages::map_texts;
use crate::scan::page_reader::pages;
use crate::scan::text_condition::TextCondition;
use arrow::array::{ArrayBuilder, ArrayRef, Int32Array, Int32DictionaryArray, StringBuilder};
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_catalog::search::hybrid;
use parquet::arrow::arrow_reader::{RowSelection, RowSelector};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::basic::{ConvertedType, Encoding};
use parquet::column::page::Page;
use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

/// The most uncompressed bytes of the columns from which a directory is built. A directory is held in memory whole, and
/// with larger columns the series are so many that a directory would save little.
const UNPACKED_BYTES_MAX: i64 = 4 << 20;
/// The most runs in a directory, or in one column of a row group. With more, the series are so short that a directory
/// would save little.
const RUNS_MAX: usize = 64 * 1024;

/// Consecutive rows of a row group that have the same text.
struct Run {
    rows: Range<usize>,
    /// The index of the text in the column's dictionary.
    place: usize,
}

pub(super) struct Directory {
    /// The wanted rows of the row groups.
    pub(super) selection: RowSelection,
    /// The runs of wanted rows that are not decoded yet, each as an index into `texts` and a length.
    runs: VecDeque<(i32, usize)>,
    texts: ArrayRef,
}

/// The dictionary and the runs of one column in one row group.
struct Runs {
    dictionary: Bytes,
    runs: Vec<Run>,
}

impl Directory {
    /// Finds the rows of the row groups `groups` that meet the conditions, and each such row's text in `naming`, the
    /// column that identifies a series.
    pub(super) async fn read(
        reader: &mut impl AsyncFileReader,
        footer: &ParquetMetaData,
        groups: &[usize],
        conditions: &[TextCondition],
        naming: &str,
    ) -> Result<Option<Directory>> {
        let mut columns: Vec<&str> = conditions.iter().map(|it| it.column).filter(|it| *it != naming).collect();
        columns.push(naming);
        let of_group = |group: &usize| {
            let chunks = footer.row_group(*group).columns();
            columns.iter().map(move |name| chunks.iter().find(|it| it.column_path().parts() == [*name] && has_runs(it)))
        };
        let chunks: Option<Vec<_>> = groups.iter().flat_map(of_group).collect();
        let unpacked =
            |all: &[&ColumnChunkMetaData]| all.iter().map(|it| it.uncompressed_size()).fold(0, i64::saturating_add);
        let Some(chunks) = chunks.filter(|all| unpacked(all) <= UNPACKED_BYTES_MAX) else { return Ok(None) };
        let ranges = chunks.iter().map(|chunk| dictionary_and_data(chunk)).map(|[first, data]| first.start..data.end);
        let bytes = reader.get_byte_ranges(ranges.collect()).await?;
        let rows = groups.iter().map(|group| footer.row_group(*group).num_rows().max(0) as usize);
        Ok(Directory::from_chunks(rows, chunks.into_iter().zip(bytes), &columns, conditions))
    }

    /// Builds the directory. `chunks` yields the chunk of each of `columns` for the first row group, then for the
    /// second, and so on. The last column is the one whose texts are kept.
    fn from_chunks<'f>(
        group_rows: impl Iterator<Item = usize>,
        mut chunks: impl Iterator<Item = (&'f ColumnChunkMetaData, Bytes)>,
        columns: &[&str],
        conditions: &[TextCondition],
    ) -> Option<Directory> {
        let mut selectors = Vec::new();
        let mut runs = VecDeque::new();
        let mut texts = StringBuilder::new();
        for rows in group_rows {
            let mut wanted = vec![Run { rows: 0..rows, place: 0 }];
            let mut dictionary = Bytes::new();
            for (column, (chunk, bytes)) in columns.iter().zip(&mut chunks) {
                if !wanted.is_empty() {
                    let of_column = Runs::decode(chunk, bytes, rows)?;
                    let accepts = |text: &str| conditions.iter().all(|it| it.column != *column || it.accepts(text));
                    wanted = of_column.narrow(&wanted, accepts)?;
                    dictionary = of_column.dictionary;
                }
            }
            (runs.len() + wanted.len() <= RUNS_MAX).then_some(())?;
            // `key` is a text's index in `texts`, to which the text is added when a wanted run first uses it.
            let mut stored = map_texts(&dictionary, |text| (text, None))?;
            let mut end = 0;
            for Run { rows: of_run, place } in wanted {
                let (text, key) = stored.get_mut(place)?;
                if key.is_none() {
                    *key = Some(texts.len() as i32);
                    texts.append_value(std::str::from_utf8(text).ok()?);
                }
                runs.push_back(((*key)?, of_run.len()));
                selectors.extend([RowSelector::skip(of_run.start - end), RowSelector::select(of_run.len())]);
                end = of_run.end;
            }
            selectors.push(RowSelector::skip(rows - end));
        }
        Some(Directory { selection: selectors.into(), runs, texts: Arc::new(texts.finish()) })
    }

    /// Returns the texts of the next `rows` selected rows, as a dictionary array.
    pub(super) fn next_texts(&mut self, rows: usize) -> Result<ArrayRef, ArrowError> {
        let mut keys = Vec::with_capacity(rows);
        while let Some((key, left)) = self.runs.front_mut().filter(|_| keys.len() < rows) {
            let count = (rows - keys.len()).min(*left);
            keys.resize(keys.len() + count, *key);
            *left -= count;
            if *left == 0 {
                self.runs.pop_front();
            }
        }
        Ok(Arc::new(Int32DictionaryArray::try_new(Int32Array::from(keys), Arc::clone(&self.texts))?))
    }
}

/// Returns true for a non-nullable text column whose pages are all dictionary-encoded.
pub(super) fn has_runs(chunk: &ColumnChunkMetaData) -> bool {
    let leaf = chunk.column_descr();
    leaf.converted_type() == ConvertedType::UTF8
        && leaf.max_def_level() == 0
        && chunk.page_encoding_stats_mask().is_some_and(|mask| mask.is_only(Encoding::RLE_DICTIONARY))
}

impl Runs {
    fn decode(chunk: &ColumnChunkMetaData, bytes: Bytes, rows: usize) -> Option<Runs> {
        let mut pages = pages(chunk, bytes).ok()?;
        let Page::DictionaryPage { encoding: Encoding::PLAIN, buf: dictionary, .. } = pages.next()?.ok()? else {
            return None;
        };
        let mut runs: Vec<Run> = Vec::new();
        let mut end = 0;
        for page in pages {
            let Page::DataPage { encoding: Encoding::RLE_DICTIONARY, buf, num_values, .. } = page.ok()? else {
                return None;
            };
            let (width, encoded) = buf.split_first()?;
            hybrid::each_run(encoded, (*width).into(), num_values as usize, |place, count| {
                end += count;
                match runs.last_mut() {
                    Some(last) if last.place == place as usize => last.rows.end = end,
                    _ => runs.push(Run { rows: end - count..end, place: place as usize }),
                }
            })?;
            (runs.len() <= RUNS_MAX).then_some(())?;
        }
        (end == rows).then_some(Runs { dictionary, runs })
    }

    /// Returns the parts of this column's runs that lie within `wanted` and have an accepted text. Each text is tested
    /// at most once.
    fn narrow(&self, wanted: &[Run], accepts: impl Fn(&str) -> bool) -> Option<Vec<Run>> {
        let mut texts = map_texts(&self.dictionary, |text| (text, None))?;
        let mut narrowed = Vec::new();
        for Run { rows: outer, .. } in wanted {
            let first = self.runs.partition_point(|run| run.rows.end <= outer.start);
            for Run { rows, place } in self.runs[first..].iter().take_while(|run| run.rows.start < outer.end) {
                let (text, verdict) = texts.get_mut(*place)?;
                if verdict.is_none() {
                    *verdict = Some(accepts(std::str::from_utf8(text).ok()?));
                }
                if *verdict == Some(true) {
                    narrowed.push(Run { rows: rows.start.max(outer.start)..rows.end.min(outer.end), place: *place });
                }
            }
        }
        Some(narrowed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scan::text_condition::Values;
    use arrow::array::{AsArray, RecordBatch, StringArray};
    use arrow::compute::cast;
    use arrow::datatypes::DataType;
    use parquet::arrow::ArrowWriter;
    use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder};

    /// Series `n` has `n` rows, so some runs are packed into bits, and others cross pages and row groups.
    fn series_of_rows() -> Vec<usize> {
        (1..40).flat_map(|series| vec![series; series]).collect()
    }

    async fn read(layout: WriterPropertiesBuilder) -> Option<Directory> {
        let column = |text: fn(usize) -> String| -> ArrayRef {
            Arc::new(StringArray::from_iter_values(series_of_rows().into_iter().map(text)))
        };
        let columns = [("name", column(|it| format!("n{}", it / 10))), ("labels", column(|it| format!("l{}", it % 3)))];
        let rows = RecordBatch::try_from_iter(columns).unwrap();
        let layout = layout.set_max_row_group_row_count(Some(300)).set_data_page_row_count_limit(50);
        let mut writer =
            ArrowWriter::try_new(Vec::new(), rows.schema(), Some(layout.set_write_batch_size(50).build())).unwrap();
        writer.write(&rows).unwrap();
        let mut file = std::io::Cursor::new(writer.into_inner().unwrap());
        let footer = file.get_metadata(None).await.unwrap();
        let exactly =
            |column, texts: [&str; 2]| TextCondition::new(column, texts.map(|it| Values::Exactly(it.into())).into());
        let conditions = [exactly("labels", ["l0", "l2"]), exactly("name", ["n0", "n2"])];
        Directory::read(&mut file, &footer, &[0, 1, 2], &conditions, "labels").await.unwrap()
    }

    #[tokio::test]
    async fn selects_exactly_the_rows_of_the_wanted_series() {
        let mut directory = read(WriterProperties::builder()).await.unwrap();
        let is_wanted = |series: &usize| series % 3 != 1 && [0, 2].contains(&(series / 10));
        let selected: Vec<bool> = directory.selection.iter().flat_map(|it| vec![!it.skip; it.row_count]).collect();
        assert_eq!(selected, Vec::from_iter(series_of_rows().iter().map(is_wanted)));
        let expected: Vec<String> =
            series_of_rows().into_iter().filter(is_wanted).map(|it| format!("l{}", it % 3)).collect();
        for batch in expected.chunks(17) {
            let texts = cast(&directory.next_texts(batch.len()).unwrap(), &DataType::Utf8).unwrap();
            assert_eq!(Vec::from_iter(texts.as_string::<i32>().iter().flatten()), batch);
        }
    }

    #[tokio::test]
    async fn texts_outside_a_dictionary_give_none() {
        assert!(read(WriterProperties::builder().set_dictionary_page_size_limit(1)).await.is_none());
    }
}
