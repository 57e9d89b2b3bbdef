//! Compresses pages, with one context for a whole object.
use parquet::basic::Compression;
use parquet::errors::ParquetError;

pub(crate) enum Compressor {
    Zstd(zstd::bulk::Compressor<'static>),
    Snappy(Box<snap::raw::Encoder>),
    Lz4,
}

impl Compressor {
    /// Creates the compression context for a codec.
    ///
    /// # Errors
    /// For a codec that objects do not use.
    pub(crate) fn new(compression: Compression) -> Result<Compressor, ParquetError> {
        match compression {
            Compression::ZSTD(level) => Ok(Compressor::Zstd(zstd::bulk::Compressor::new(level.compression_level())?)),
            Compression::SNAPPY => Ok(Compressor::Snappy(Box::new(snap::raw::Encoder::new()))),
            Compression::LZ4_RAW => Ok(Compressor::Lz4),
            other => Err(ParquetError::General(format!("objects cannot be compressed with {other}"))),
        }
    }

    /// Compresses `bytes` into `compressed`, replacing the buffer's content.
    pub(crate) fn compress(&mut self, bytes: &[u8], compressed: &mut Vec<u8>) -> Result<(), ParquetError> {
        compressed.clear();
        match self {
            Compressor::Zstd(zstd) => {
                compressed.reserve(zstd::zstd_safe::compress_bound(bytes.len()));
                zstd.compress_to_buffer(bytes, compressed)?;
            }
            Compressor::Snappy(snappy) => {
                compressed.resize(snap::raw::max_compress_len(bytes.len()), 0);
                let length = snappy.compress(bytes, compressed)?;
                compressed.truncate(length);
            }
            Compressor::Lz4 => {
                compressed.resize(lz4_flex::block::get_maximum_output_size(bytes.len()), 0);
                let length = lz4_flex::block::compress_into(bytes, compressed);
                compressed.truncate(length.map_err(|error| ParquetError::External(Box::new(error)))?);
            }
        }
        Ok(())
    }
}
