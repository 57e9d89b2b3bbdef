//! Re-exports the filter language, and adds the HTTP route that translates a filter to SQL.
mod http;

pub use http::{OPENAPI, router};
pub(crate) use metlog_filter::PATTERN_MEMORY_BYTES_MAX;
pub use metlog_filter::{Comparison, Filter, FilterError, Operator, environment, has_case, names, quoted, term, typed};
pub use metlog_filter::{DEPTH_MAX, FILTER_BYTES_MAX, TERMS_MAX};
