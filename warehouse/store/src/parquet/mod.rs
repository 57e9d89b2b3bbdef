//! What the writers and readers of a warehouse's Parquet objects share: settings, and the size of unpacked values.
mod config;
mod layout;

pub use config::Config;
pub use layout::{ORDER, object_properties, order, summary_properties};

use parquet::file::metadata::ColumnChunkMetaData;

/// The bytes of a column chunk's values once they are decoded. The chunk's "uncompressed" size counts each text of a
/// dictionary only once, so that size is used only if the writer has recorded nothing better.
pub fn unpacked_bytes(chunk: &ColumnChunkMetaData) -> u64 {
    chunk.unencoded_byte_array_data_bytes().unwrap_or(chunk.uncompressed_size()).unsigned_abs()
}
