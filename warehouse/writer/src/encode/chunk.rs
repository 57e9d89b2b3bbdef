//! Compresses the pages of a column chunk, and describes them to the `parquet` crate, which writes headers, indexes and
//! footer.
use super::compressor::Compressor;
use bytes::Bytes;
use metlog_model::wire::varint;
use metlog_search::hybrid::{Lengths, write_indices};
use parquet::basic::{BoundaryOrder, Compression, Encoding, PageType, Type};
use parquet::bloom_filter::Sbbf;
use parquet::column::page::{CompressedPage, Page, PageWriter};
use parquet::column::writer::ColumnCloseResult;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ColumnIndexBuilder, OffsetIndexBuilder, PageEncodingStats};
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use parquet::file::properties::{EnabledStatistics, WriterProperties};
use parquet::file::statistics::{Statistics, ValueStatistics};
use parquet::file::writer::{SerializedPageWriter, TrackedWrite};
use parquet::schema::types::ColumnDescPtr;

/// The bytes to reserve for a page header, which is enough for a header without statistics.
const PAGE_HEADER_BYTES: usize = 32;
/// With [`crate::Writer::with_details`], a page's dictionary indices are run-length encoded if an index repeats at
/// least this many times on average. In all other cases, indices are packed into bits.
const RUN_ROWS_MIN: usize = 4;

/// The page being filled.
#[derive(Default)]
pub(super) struct DataPage {
    /// True if the page's strings are in `indices`, false if they are in `plain`.
    pub is_indexed: bool,
    pub rows: usize,
    /// The bytes of the strings, counted once for each row.
    pub text_bytes: usize,
    /// The number of strings in each row, for a column of lists or maps.
    pub lengths: Lengths,
    pub indices: Vec<u32>,
    pub plain: Vec<u8>,
}

impl DataPage {
    pub(super) fn new(is_indexed: bool) -> DataPage {
        DataPage { is_indexed, ..DataPage::default() }
    }

    /// An upper bound on the encoded size of the page's values.
    #[inline(always)]
    pub(super) fn bytes(&self) -> usize {
        self.plain.len() + size_of_val(self.indices.as_slice())
    }
}

struct FinishedPage {
    page: CompressedPage,
    /// 0 for the dictionary page.
    rows: usize,
    text_bytes: usize,
}

struct BloomFilter {
    filter: Sbbf,
    /// The rate of false positives to which the filter is shrunk when the chunk is finished.
    false_positives: f64,
}

/// The finished pages of a column chunk, with the statistics and the Bloom filter that let readers skip pages.
pub(crate) struct Chunk<'a, 'c> {
    column: ColumnDescPtr,
    compression: Compression,
    compressor: &'c mut Compressor,
    pages: Vec<FinishedPage>,
    /// The least and greatest string of each page, if the column has statistics.
    bounds: Option<Vec<(&'a [u8], &'a [u8])>>,
    bloom_filter: Option<BloomFilter>,
    /// True if the chunk also records the decoded size of its strings and whether its pages are in order, and may
    /// run-length encode its indices.
    is_detailed: bool,
    /// This buffer and the next are reused for each page.
    encoded: Vec<u8>,
    compressed: Vec<u8>,
}

impl<'a, 'c> Chunk<'a, 'c> {
    pub(super) fn new(
        column: &ColumnDescPtr,
        properties: &WriterProperties,
        compressor: &'c mut Compressor,
    ) -> Result<Self, ParquetError> {
        let bloom_filter = match properties.bloom_filter_properties(column.path()) {
            Some(bloom) => Some(BloomFilter {
                filter: Sbbf::new_with_ndv_fpp(bloom.ndv(), bloom.fpp())?,
                false_positives: bloom.fpp(),
            }),
            None => None,
        };
        Ok(Chunk {
            column: column.clone(),
            compression: properties.compression(column.path()),
            compressor,
            pages: Vec::new(),
            bounds: (properties.statistics_enabled(column.path()) != EnabledStatistics::None).then(Vec::new),
            bloom_filter,
            is_detailed: false,
            encoded: Vec::new(),
            compressed: Vec::new(),
        })
    }

    /// See [`crate::Writer::with_details`].
    pub(super) fn with_details(self, is_detailed: bool) -> Self {
        Chunk { is_detailed, ..self }
    }

    /// The number of finished data pages.
    pub(super) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Adds a string to the page's minimum and maximum, and to the Bloom filter. Must be called at least once for each
    /// distinct string of the page being filled.
    #[inline(always)]
    pub(super) fn observe(&mut self, value: &'a [u8]) {
        if let Some(BloomFilter { filter, .. }) = &mut self.bloom_filter {
            filter.insert(value);
        }
        if let Some(bounds) = &mut self.bounds {
            match bounds.get_mut(self.pages.len()) {
                Some((min, max)) => (*min, *max) = (value.min(min), value.max(max)),
                None => bounds.push((value, value)),
            }
        }
    }

    /// Encodes and compresses a full page, and leaves `page` empty for reuse.
    pub(super) fn add(&mut self, page: &mut DataPage) -> Result<(), ParquetError> {
        let mut encoded = std::mem::take(&mut self.encoded);
        encoded.clear();
        // A page of lists or maps begins with Parquet's levels. An item has the highest definition level. An empty list
        // has the level below that, or two below if items may be null. `levels` is the number of values that the page's
        // header states.
        let present = self.column.max_def_level() as u8;
        let levels = match self.column.max_rep_level() {
            0 => page.rows,
            _ => {
                page.lengths.write(present - 1 - u8::from(self.column.self_type().is_optional()), present, &mut encoded)
            }
        };
        match page.is_indexed {
            true if self.is_detailed && has_long_runs(&page.indices) => write_runs(&page.indices, &mut encoded),
            true => write_indices(&page.indices, &mut encoded),
            false if encoded.is_empty() => std::mem::swap(&mut encoded, &mut page.plain),
            false => encoded.append(&mut page.plain),
        }
        page.indices.clear();
        let data = Page::DataPage {
            buf: self.compress(&encoded)?,
            num_values: levels as u32,
            encoding: if page.is_indexed { Encoding::RLE_DICTIONARY } else { Encoding::PLAIN },
            def_level_encoding: Encoding::RLE,
            rep_level_encoding: Encoding::RLE,
            statistics: None,
        };
        self.pages.push(FinishedPage {
            page: CompressedPage::new(data, encoded.len()),
            rows: std::mem::take(&mut page.rows),
            text_bytes: std::mem::take(&mut page.text_bytes),
        });
        self.encoded = encoded;
        Ok(())
    }

    fn compress(&mut self, bytes: &[u8]) -> Result<Bytes, ParquetError> {
        self.compressor.compress(bytes, &mut self.compressed)?;
        Ok(Bytes::copy_from_slice(&self.compressed))
    }

    /// Returns the chunk's bytes and metadata. `dictionary` is the uncompressed dictionary page, with `distinct`
    /// values.
    pub(super) fn finish(
        mut self,
        dictionary: &[u8],
        distinct: usize,
    ) -> Result<(Bytes, ColumnCloseResult), ParquetError> {
        let has_dictionary =
            self.pages.first().is_some_and(|FinishedPage { page, .. }| page.encoding() == Encoding::RLE_DICTIONARY);
        if has_dictionary {
            let buf = self.compress(dictionary)?;
            let num_values = distinct as u32;
            let page = Page::DictionaryPage { buf, num_values, encoding: Encoding::PLAIN, is_sorted: false };
            let page = CompressedPage::new(page, dictionary.len());
            self.pages.insert(0, FinishedPage { page, rows: 0, text_bytes: 0 });
        }
        let encodings = self.encodings();
        let statistics = self.statistics();
        let column_index = self.column_index()?;
        let capacity =
            self.pages.iter().map(|FinishedPage { page, .. }| page.compressed_size() + PAGE_HEADER_BYTES).sum();
        let mut bytes = TrackedWrite::new(Vec::with_capacity(capacity));
        let mut offsets = OffsetIndexBuilder::new();
        let mut rows_written = 0;
        let mut levels = 0;
        let mut uncompressed = 0;
        let mut data_start = 0;
        let has_sizes = self.is_detailed && self.bounds.is_some();
        let all_text_bytes: usize = self.pages.iter().map(|page| page.text_bytes).sum();
        for FinishedPage { page, rows, text_bytes } in self.pages {
            let written = SerializedPageWriter::new(&mut bytes).write_page(page)?;
            uncompressed += written.uncompressed_size as i64;
            if written.page_type == PageType::DICTIONARY_PAGE {
                data_start = written.compressed_size as i64;
                continue;
            }
            offsets.append_row_count(rows as i64);
            offsets.append_offset_and_size(written.offset as i64, written.compressed_size as i32);
            offsets.append_unencoded_byte_array_data_bytes(has_sizes.then_some(text_bytes as i64));
            rows_written += rows as u64;
            levels += i64::from(written.num_values);
        }
        let bytes_written = bytes.bytes_written() as u64;
        let mut metadata = ColumnChunkMetaData::builder(self.column)
            .set_compression(self.compression)
            .set_encodings(encodings.iter().map(|pages| pages.encoding).chain([Encoding::RLE]).collect())
            .set_page_encoding_stats(encodings)
            .set_total_compressed_size(bytes_written as i64)
            .set_total_uncompressed_size(uncompressed)
            .set_num_values(levels)
            .set_unencoded_byte_array_data_bytes(has_sizes.then_some(all_text_bytes as i64))
            .set_dictionary_page_offset(has_dictionary.then_some(0))
            .set_data_page_offset(data_start);
        if let Some(statistics) = statistics {
            metadata = metadata.set_statistics(statistics);
        }
        let bloom_filter = self.bloom_filter.map(|BloomFilter { mut filter, false_positives }| {
            filter.fold_to_target_fpp(false_positives);
            filter
        });
        let metadata = metadata.build()?;
        let offset_index = Some(offsets.build());
        let closed =
            ColumnCloseResult { bytes_written, rows_written, metadata, bloom_filter, column_index, offset_index };
        Ok((bytes.into_inner()?.into(), closed))
    }

    fn encodings(&self) -> Vec<PageEncodingStats> {
        let kinds: Vec<_> =
            self.pages.iter().map(|FinishedPage { page, .. }| (page.page_type(), page.encoding())).collect();
        let alike = kinds.chunk_by(PartialEq::eq).map(|alike| (alike[0], alike.len() as i32));
        alike.map(|((page_type, encoding), count)| PageEncodingStats { page_type, encoding, count }).collect()
    }

    fn statistics(&self) -> Option<Statistics> {
        let (min, max) = self.bounds.as_ref()?.iter().copied().reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))?;
        // The bounds were compared as bytes, which would order little-endian integers wrongly. That does no harm,
        // because this module writes an integer column only if all its rows are equal.
        Some(match self.column.physical_type() {
            Type::INT32 => of_constant(i32::from_le_bytes(min.try_into().ok()?)).into(),
            Type::INT64 => of_constant(i64::from_le_bytes(min.try_into().ok()?)).into(),
            _ => Statistics::byte_array(Some(min.into()), Some(max.into()), None, Some(0), false),
        })
    }

    fn column_index(&self) -> Result<Option<ColumnIndexMetaData>, ParquetError> {
        let Some(bounds) = &self.bounds else { return Ok(None) };
        let mut index = ColumnIndexBuilder::new(self.column.physical_type());
        bounds.iter().for_each(|(min, max)| index.append(false, min.to_vec(), max.to_vec(), 0));
        if self.is_detailed && bounds.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1) {
            index.set_boundary_order(BoundaryOrder::ASCENDING);
        }
        index.build().map(Some)
    }
}

fn has_long_runs(indices: &[u32]) -> bool {
    let changes = indices.windows(2).filter(|pair| pair[0] != pair[1]).count();
    (changes + 1) * RUN_ROWS_MIN <= indices.len()
}

/// Appends dictionary indices as runs of one value each, preceded by their width in bits.
fn write_runs(indices: &[u32], page: &mut Vec<u8>) {
    let highest = indices.iter().copied().max().unwrap_or_default();
    let width = (u32::BITS - highest.leading_zeros()).max(1) as usize;
    page.push(width as u8);
    for run in indices.chunk_by(PartialEq::eq) {
        varint::put((run.len() as u64) << 1, page);
        page.extend_from_slice(&run[0].to_le_bytes()[..width.div_ceil(8)]);
    }
}

/// The statistics of a constant column. Parquet has a current and a deprecated pair of fields for the minimum and
/// maximum. Both are written, because old versions of the query engine Hive read only the deprecated pair.
fn of_constant<T: Copy>(value: T) -> ValueStatistics<T> {
    ValueStatistics::new(Some(value), Some(value), None, Some(0), false).with_backwards_compatible_min_max(true)
}
