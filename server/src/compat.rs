//! Re-exports items that have moved to `metlog-http`, so that programs written against a release still compile.
pub use metlog_http::{BindError, Config, HTTP_KEY, PeerPort, access, hot_rows, tail};
