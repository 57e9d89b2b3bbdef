//! Turns SQL text into a plan that may run: limits that are checked before planning, rewrites of the syntax and of the
//! plan, and statistics on what a plan has read.
pub(crate) mod aggregate_cache;
pub(crate) mod buckets;
pub(crate) mod depth;
pub(crate) mod dialect;
pub mod distribution;
pub(crate) mod expansion;
pub(crate) mod expired;
pub(crate) mod explain;
pub(crate) mod failed_cast;
pub(crate) mod fields;
pub(crate) mod gauges;
pub(crate) mod guards;
pub(crate) mod hints;
pub(crate) mod idioms;
pub(crate) mod iox;
pub(crate) mod meaning;
pub(crate) mod newest_first;
mod operands;
pub(crate) mod orderings;
pub(crate) mod passes;
pub(crate) mod plan_cache;
pub(crate) mod prepare;
pub(crate) mod report_calls;
pub(crate) mod reports;
pub(crate) mod rollups;
pub(crate) mod rules;
pub(crate) mod shifts;
mod show_functions;
pub(crate) mod single_stage;
pub(crate) mod spilling;
pub(crate) mod statistics;
pub(crate) mod steps;
pub(crate) mod window_batches;
pub(crate) mod window_fields;
pub(crate) mod window_memory;
pub(crate) mod workarounds;

use crate::error::{Error, ErrorKind};

fn refused(what: &str, instead: &str) -> Error {
    Error::new(ErrorKind::Sql, format!("{what} is not supported: {instead}"))
}
