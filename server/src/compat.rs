//! Paths that programs written against a release use, for items that are defined elsewhere.
pub use metlog_http::{BindError, Config, HTTP_KEY, PeerPort, access, hot_rows, tail};
