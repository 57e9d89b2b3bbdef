//! The configuration of the Parquet sink.
use parquet::basic::{Compression, ZstdLevel};
use parquet::errors::ParquetError;
use std::time::Duration;

/// How objects are written. A [`crate::Store`] says where objects go.
#[derive(Debug, Clone)]
pub struct Config {
    /// zstd level, 1 to 22, or [`Config::SNAPPY`] or [`Config::LZ4`]. Level 1 compresses text to within a few percent of
    /// level 3, at about twice the speed.
    pub compression_level: i32,
    /// Rows per row group, the unit that a reader skips or reads.
    pub row_group_rows: usize,
    /// Timeout for storing one object, after which the write is retried. An upload of 32 KiB or more to a remote store
    /// has no such limit, and is given up only when it stalls.
    pub put_timeout: Duration,
}

impl Config {
    /// The `compression_level` that selects Snappy and times without delta encoding, for old engines such as Hive 2.
    pub const SNAPPY: i32 = i32::MIN;
    /// The `compression_level` that selects LZ4, which is faster to search, and takes nearly twice the space.
    pub const LZ4: i32 = i32::MIN + 1;

    /// The codec of objects.
    ///
    /// # Errors
    /// If zstd does not support the compression level.
    pub fn compression(&self) -> Result<Compression, ParquetError> {
        match self.compression_level {
            Config::SNAPPY => Ok(Compression::SNAPPY),
            Config::LZ4 => Ok(Compression::LZ4_RAW),
            level => ZstdLevel::try_new(level).map(Compression::ZSTD),
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        Config { compression_level: 1, row_group_rows: 128 * 1024, put_timeout: Duration::from_secs(120) }
    }
}
