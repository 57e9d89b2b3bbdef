//! The checksums of stored objects, in places that other engines and earlier releases skip.
//!
//! Checksums are added to finished bytes, so they depend on no encoder, and equal bytes get equal checksums.
//!
//! **Invariant.** An object with checksums never passes the check with one flipped bit, not even by being mistaken for
//! an object without checksums.
mod avro;
mod blocks;
mod footer;
mod json;
#[cfg(test)]
mod tests;

pub use avro::{add_to_avro, check_avro};
pub use blocks::{
    Checksums, DamagedBlock, Tail, add_to_parquet, check_parquet, damaged_blocks, finish_parquet, key_values,
    tail_start, without_checksums,
};
pub use json::{JsonError, add_to_json, check_json, decode_json, encode_json};

use parquet::errors::ParquetError;

/// What is known of an object in which no damage was found.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Integrity {
    /// The object matches its checksums.
    Verified,
    /// An earlier release or another program wrote the object. A Parquet footer or a JSON text is at least well formed.
    NoChecksum,
}

/// What is wrong with an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Damage {
    /// Some of the object's bytes have changed.
    #[error("bytes {start} to {end} do not match their checksum")]
    Mismatch {
        /// The first byte that the checksum covers.
        start: u64,
        /// The first byte after the range that the checksum covers.
        end: u64,
    },
    /// The Parquet object is truncated, or its footer is malformed.
    #[error("it does not end in a Parquet footer")]
    NoFooter,
    /// The JSON document is truncated or malformed.
    #[error("it is not valid JSON")]
    NotJson,
    /// The Avro file is truncated, or its first bytes have changed.
    #[error("it does not begin with an Avro header")]
    NotAvro,
}

impl From<Damage> for ParquetError {
    fn from(damage: Damage) -> ParquetError {
        ParquetError::General(format!("it is damaged: {damage}"))
    }
}
