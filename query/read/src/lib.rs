//! The part of the read side that needs no SQL, so that a listener can use it too: who may see which rows, the filter
//! language, and the interfaces through which unstored rows are read.
//!
//! **Invariant.** Nothing here runs a query. Only DataFusion's error type is used, behind the feature `datafusion`.
#![cfg_attr(test, allow(clippy::unwrap_used))]

pub mod columns;
pub mod error;
pub mod filter;
pub mod headers;
pub mod hot;
pub mod peers;
pub mod permissions;
pub mod receiver;
mod request;
pub mod sampling;
mod text;

pub use error::{Error, ErrorKind};
pub use hot::{Hot, decode_cold};
pub use metlog_filter::{
    as_typed, conventions, exception, extract, fields, help, label_columns, labels, pattern, places, service,
};
pub use metlog_model::hot::{ColdSegment, Decoder, HotRows};
pub use permissions::Permissions;
pub use request::Session;
pub use text::{escape, push_escaped};
