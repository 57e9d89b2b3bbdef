//! The object store, and what the writers and readers of a warehouse agree on.
//!
//! This crate is internal: its API may change in any release, except where `metlog_sink` re-exports it.
//!
//! `open` opens the store of a URL, `files` writes durably to a directory, `late` names the markers of late objects,
//! `stored` the notes of stored ones, `clock` records how far time has come in a directory,
//! `parquet` has the settings that objects are written with, and `checksum` adds and checks their checksums. `secret` keeps
//! credentials out of the errors of stores, and of everything else that the process connects to.
//!
//! Listeners, compactors and queries share nothing but the store, so whatever one must tell another is an object there.
//! This crate names those objects, so that the writer and the reader of each cannot disagree.
//!
//! # Invariants
//!
//! - An object appears whole or not at all, in a directory too.
//! - A marker or a note is written after the object that it names, so whoever sees it can also see the object.
//! - No credential appears in an error.
//! - A listing has every object that it should, or fails. Its order is not relied on.
//!
//! # Example
//!
//! At 12:30 a listener stores rows from 10:15. Readers no longer list that hour, because it is fully merged. So after
//! the object, the listener writes an empty marker under [`late::key`]. The marker makes readers list the hour again,
//! until a compactor has committed a manifest that knows the object, and has deleted the marker.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod address;
pub mod checksum;
mod class;
pub mod clock;
mod create;
mod error;
pub mod files;
pub mod late;
mod open;
pub mod parquet;
pub mod patience;
mod quirks;
mod remote;
pub mod secret;
mod settings;
pub mod size;
mod status;
pub mod stored;

pub use address::{Address, address};
pub use class::{ErrorClass, names_refusal};
pub use create::create;
pub use error::StoreError;
pub use open::{
    CONNECT_TIMEOUT, Fault, REQUEST_TIMEOUT, Store, check_option, faults, open_renewable, open_store, usual_options,
    warnings,
};
pub use quirks::{Quirk, quirks};
pub use remote::{REWRITE_PAUSE, Remote, UNHURRIED_BYTES_MIN, timeout};
pub use settings::{credential_files, is_credential, is_location};
pub use status::redact_stored_status;

/// The first listener of a warehouse writes this before any row. By default, only such a warehouse keeps each row once:
/// the readers and backups of an older one may rely on its originals.
///
/// Nothing else tells it, so it lies in none of the directories that can be deleted and rebuilt.
pub const ONE_COPY_KEY: &str = "_created-to-keep-one-copy";

/// Where earlier releases wrote [`ONE_COPY_KEY`]. A compactor moves it.
pub const EARLIER_ONE_COPY_KEY: &str = "catalog/created-to-keep-one-copy";

/// The listener name of the objects into which a compactor has sorted the rows of the unknown partition.
pub const MOVED: &str = "metlog.moved";

/// Below this, an empty object repeats the key of each object that a listener has stored, and a restored warehouse lacks.
pub const MISSING_KEY: &str = "_owners/.missing";

/// Queries use a listing again for this long after it began. Their other caches are keyed by the versions in listings,
/// so an erasure is complete once this time has passed.
pub const LISTING_REUSE_TIME: std::time::Duration = std::time::Duration::from_secs(5);
