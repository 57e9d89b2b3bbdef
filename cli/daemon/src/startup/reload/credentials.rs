//! Works out the store's credentials after a reload, and whether they have changed.
use crate::config::{ParquetConfig, variables};
use metlog_http::access::token;
use metlog_store::{credential_files, is_credential, is_location};
use std::collections::BTreeSet;

/// The configuration table that holds the store's credentials.
pub(crate) const TABLE: &str = "sink.parquet.options";

/// Everything that a store's client is built from, apart from the URL and the environment.
#[derive(PartialEq, Eq)]
pub(super) struct Credentials {
    pub options: Vec<(String, String)>,
    /// A hash of each credential file, since a file's content can change while the configuration stays the same.
    files: Vec<[u8; 32]>,
}

impl Credentials {
    /// Combines the credentials of `new` with the other options of `started`. Those other options need a restart.
    pub(super) fn new(started: &ParquetConfig, new: &ParquetConfig) -> Credentials {
        let kept = started.options.iter().filter(|(name, _)| !is_credential(name));
        let options: Vec<_> = kept.chain(new.options.iter().filter(|(name, _)| is_credential(name))).cloned().collect();
        // An unreadable file can count as empty here, because opening the store reports the error.
        let hash = |file| token::hash(&std::fs::read_to_string(file).unwrap_or_default());
        Credentials { files: credential_files(&options, variables()).into_iter().map(hash).collect(), options }
    }
}

/// Whether `key`, a full path such as `sink.parquet.options.session_token`, names a credential of the store.
pub(crate) fn is_key(key: &str) -> bool {
    key.rsplit_once('.').is_some_and(|(table, option)| table == TABLE && is_credential(option))
}

/// Whether both configurations name the same warehouse at the same address.
pub(crate) fn is_same_store(started: &ParquetConfig, new: &ParquetConfig) -> bool {
    let location = |config: &ParquetConfig| -> BTreeSet<(String, String)> {
        config.options.iter().filter(|(name, _)| is_location(name)).cloned().collect()
    };
    started.url == new.url && location(started) == location(new)
}
