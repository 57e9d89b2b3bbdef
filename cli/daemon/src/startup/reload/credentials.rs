//! Which credentials the store is to have after a reload.
use crate::config::{ParquetConfig, variables};
use metlog_http::access::token;
use metlog_store::{credential_files, is_credential, is_location};
use std::collections::BTreeSet;

/// The table that has them.
pub const TABLE: &str = "sink.parquet.options";

/// All that a store's client is built from, besides its URL and the environment.
#[derive(PartialEq, Eq)]
pub struct Credentials {
    pub options: Vec<(String, String)>,
    /// A hash of each file that they name, since it can change while the configuration does not.
    files: Vec<[u8; 32]>,
}

impl Credentials {
    /// The credentials of `new`, with the other options that the process has `started` with.
    pub fn new(started: &ParquetConfig, new: &ParquetConfig) -> Credentials {
        let kept = started.options.iter().filter(|(name, _)| !is_credential(name));
        let options: Vec<_> = kept.chain(new.options.iter().filter(|(name, _)| is_credential(name))).cloned().collect();
        // Opening the store reports a file that cannot be read.
        let hash = |file| token::hash(&std::fs::read_to_string(file).unwrap_or_default());
        Credentials { files: credential_files(&options, variables()).into_iter().map(hash).collect(), options }
    }
}

/// True for the key of a credential.
pub fn is_key(key: &str) -> bool {
    key.rsplit_once('.').is_some_and(|(table, option)| table == TABLE && is_credential(option))
}

/// True if both name the same warehouse at the same address.
pub fn is_same_store(started: &ParquetConfig, new: &ParquetConfig) -> bool {
    let location = |config: &ParquetConfig| -> BTreeSet<(String, String)> {
        config.options.iter().filter(|(name, _)| is_location(name)).cloned().collect()
    };
    started.url == new.url && location(started) == location(new)
}
