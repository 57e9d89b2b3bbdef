//! PromQL: the parser, the evaluator, and Prometheus's HTTP API.
//!
//! The server (`api`) turns parameters into a `request` for a query worker, a separate process. In the worker,
//! `respond` parses the expression (`syntax`) into a `tree`, evaluates the tree (`eval`) over `storage`, and returns
//! the result as `json` or `rows`.
//!
//! # Invariants
//!
//! - In a server, only workers parse or evaluate what a user wrote.
//! - An unsupported function or syntax fails with an error that names it.
//! - If some of the data could not be read, the result has a warning.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod api;
mod catalog;
mod error;
mod eval;
mod functions;
mod json;
mod labels;
mod missing_samples;
mod number;
mod pattern;
mod request;
mod respond;
mod rows;
mod settings;
mod source;
mod storage;
mod syntax;
#[cfg(test)]
mod tests;
mod timing;
mod tree;
mod worker;

pub use api::{OPENAPI, router};
pub use catalog::FUNCTIONS;
pub use pattern::translate as translate_pattern;
pub use request::{json_request, rows_request, rule_request};
pub use settings::Settings;
pub use source::RECORDED_LABEL;
pub use syntax::check;
pub use timing::{Timing, duration};
pub use worker::evaluate;
