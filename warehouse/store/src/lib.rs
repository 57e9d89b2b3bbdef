//! The object store, and the conventions that the writers and readers of a *warehouse* share: the directory or bucket
//! with the stored tables.
//!
//! | module | purpose |
//! |---|---|
//! | `open` | opens the store of a URL |
//! | `files` | writes durably to a local directory |
//! | `late`, `stored` | name the *markers* that announce late objects, and the *notes* about stored objects |
//! | `flush` | asks the listeners to store what they have received |
//! | `clock` | detects leaps of the clock for a local directory |
//! | `parquet` | has the settings that objects are written with |
//! | `checksum` | adds and checks the checksums of objects |
//! | `secret` | keeps credentials out of errors, for stores and all other connections |
//!
//! Listeners receive rows and store them, compactors merge the stored objects, and queries read them. The three share
//! nothing but the store, so they communicate through objects. This crate names these objects, so that a writer and a
//! reader cannot disagree about a name.
//!
//! # Invariants
//!
//! - An object appears whole or not at all, in a directory too.
//! - A marker or a note is written after the object that it names, so whoever sees the marker can also see the object.
//! - No credential appears in an error.
//! - A listing is complete, or fails. No caller relies on the order of a listing.
//!
//! # Example
//!
//! At 12:30 a listener stores rows from 10:15. Readers no longer list that hour, because the hour is fully merged. So
//! after the object, the listener writes an empty marker under [`late::key`]. The marker makes readers list the hour
//! again, until a compactor has recorded the object in the catalog, and has deleted the marker.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod address;
pub mod checksum;
mod class;
pub mod clock;
mod create;
mod error;
pub mod files;
pub mod flush;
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

pub use address::Address;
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

/// The key of an object that the first listener of a new warehouse writes before any row. By default, merged objects
/// replace their originals only in a warehouse with this key, because the readers and backups of an older warehouse may
/// rely on the originals.
///
/// Nothing else shows how a warehouse was created, so the object lies outside the directories that may be deleted and
/// rebuilt, such as `catalog/`.
pub const ONE_COPY_KEY: &str = "_created-to-keep-one-copy";

/// Where earlier releases wrote [`ONE_COPY_KEY`]. A compactor moves the object to the current key.
pub const EARLIER_ONE_COPY_KEY: &str = "catalog/created-to-keep-one-copy";

/// The key of an object that says from when on a logger's shorter retention also covers the service of that name. It
/// holds a time in RFC 3339. Releases up to 0.1.1 kept the service's other rows, and an upgrade must not expire them.
///
/// The first listener of a new warehouse writes the start of 1970. In any other warehouse, the first compactor that has
/// such a retention writes the current time.
pub const SERVICES_COVERED_SINCE_KEY: &str = "_owners/.services-covered-since";

/// An object's name normally begins with that of its listener. This name is used instead for rows that a compactor has
/// moved to their hours. Such rows were first stored in the unknown partition.
pub const MOVED: &str = "metlog.moved";

/// The directory in which listeners report objects that they have stored, but that a restored warehouse lacks. Each
/// report is an empty object, whose key is this directory followed by the missing key.
pub const MISSING_KEY: &str = "_owners/.missing";

/// Queries reuse a listing for this long after the listing began.
///
/// Every other cache of a query is keyed by the objects' versions, which come from listings. So once this time has
/// passed after an erasure, no cache can put the erased rows into a result.
pub const LISTING_REUSE_TIME: std::time::Duration = std::time::Duration::from_secs(5);
