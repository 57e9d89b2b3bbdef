//! Decompresses the pages of a column chunk, for the scans that decode pages themselves.
//!
//! Parquet's reader creates two of zstd's contexts for each chunk, which costs more than a small page: see [`frame`].
use bytes::Bytes;
use metlog_catalog::search::frame;
use parquet::basic::Compression;
use parquet::column::page::Page;
use parquet::errors::{ParquetError, Result};
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::serialized_reader::SerializedPageReader;
use std::sync::Arc;

/// Returns the decompressed pages in `bytes`, which are consecutive pages of `chunk`.
pub(crate) fn pages(chunk: &ColumnChunkMetaData, bytes: Bytes) -> Result<impl Iterator<Item = Result<Page>> + use<>> {
    let is_zstd = matches!(chunk.compression(), Compression::ZSTD(_));
    let bytes_max = usize::try_from(chunk.uncompressed_size())?;

    // Told that a chunk is not compressed, the reader returns its pages as they are stored.
    let compression = if is_zstd { Compression::UNCOMPRESSED } else { chunk.compression() };
    let from_zero = chunk.clone().into_builder().set_dictionary_page_offset(None).set_data_page_offset(0);
    let chunk = from_zero.set_total_compressed_size(bytes.len() as i64).set_compression(compression).build()?;
    let stored = SerializedPageReader::new(Arc::new(bytes), &chunk, 0, None)?;
    Ok(stored.map(move |page| if is_zstd { decompress(page?, bytes_max) } else { page }))
}

fn decompress(mut page: Page, bytes_max: usize) -> Result<Page> {
    // The levels of a page of version 2 precede what is compressed.
    let (buffer, level_bytes) = match &mut page {
        Page::DataPageV2 { is_compressed: false, .. } => return Ok(page),
        Page::DataPageV2 { buf, def_levels_byte_len, rep_levels_byte_len, .. } => {
            (buf, *def_levels_byte_len as usize + *rep_levels_byte_len as usize)
        }
        Page::DataPage { buf, .. } | Page::DictionaryPage { buf, .. } => (buf, 0),
    };
    let damaged = || ParquetError::General("a page is shorter than its levels".to_owned());
    let (levels, compressed) = buffer.split_at_checked(level_bytes).ok_or_else(damaged)?;

    let content = frame::decompress(compressed, bytes_max)?;
    *buffer = if levels.is_empty() { content.into() } else { [levels, &content].concat().into() };
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, RecordBatch, StringArray};
    use parquet::arrow::ArrowWriter;
    use parquet::basic::ZstdLevel;
    use parquet::file::properties::{WriterProperties, WriterVersion};

    /// A column with a dictionary, plain pages after it has overflowed, and pages of nothing but nulls.
    fn written(compression: Compression, version: WriterVersion) -> (ColumnChunkMetaData, Bytes) {
        let texts =
            (0..3_000).map(|row| (row % 7 != 0 && !(2_000..2_500).contains(&row)).then(|| format!("text {row}")));
        let rows = RecordBatch::try_from_iter([("a", Arc::new(StringArray::from_iter(texts)) as ArrayRef)]).unwrap();
        let layout = WriterProperties::builder()
            .set_compression(compression)
            .set_writer_version(version)
            .set_dictionary_page_size_limit(4_000)
            .set_data_page_row_count_limit(200)
            .set_write_batch_size(100);

        let mut file = Vec::new();
        let mut writer = ArrowWriter::try_new(&mut file, rows.schema(), Some(layout.build())).unwrap();
        writer.write(&rows).unwrap();
        let footer = writer.close().unwrap();
        (footer.row_group(0).column(0).clone(), file.into())
    }

    fn stored_pages(chunk: &ColumnChunkMetaData, file: &Bytes) -> Bytes {
        let (start, length) = chunk.byte_range();
        file.slice(start as usize..(start + length) as usize)
    }

    #[test]
    fn pages_are_those_of_parquets_own_reader() {
        for compression in [Compression::ZSTD(ZstdLevel::default()), Compression::SNAPPY, Compression::UNCOMPRESSED] {
            for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
                let (chunk, file) = written(compression, version);
                let content = |page: Result<Page>| page.map(|page| (page.num_values(), page.buffer().clone())).unwrap();
                let ours = Vec::from_iter(pages(&chunk, stored_pages(&chunk, &file)).unwrap().map(content));
                let theirs = SerializedPageReader::new(Arc::new(file), &chunk, 0, None).unwrap().map(content);
                assert!(ours.len() > 10);
                assert_eq!(ours, Vec::from_iter(theirs), "{compression}, {version:?}");
            }
        }
    }

    #[test]
    fn a_page_that_exceeds_its_chunk_is_refused() {
        let (chunk, file) = written(Compression::ZSTD(ZstdLevel::default()), WriterVersion::PARQUET_1_0);
        let stored = stored_pages(&chunk, &file);
        let understated = chunk.clone().into_builder().set_total_uncompressed_size(10).build().unwrap();
        assert!(pages(&understated, stored.clone()).unwrap().next().unwrap().is_err());
        assert!(pages(&chunk, stored).unwrap().all(|page| page.is_ok()), "the thread's context still works");
    }
}
