//! The logic of reports, without their web pages: what users save, the parameters and time range of a report, and
//! the queries of charts.
#![cfg_attr(test, allow(clippy::unwrap_used))]
pub mod arguments;
pub mod bucket;
pub mod calendar;
pub mod catalog;
pub mod chart;
pub mod dashboard;
pub mod distinct;
pub mod exceptions;
pub mod incidents;
pub mod lists;
pub mod number;
pub mod parameter;
pub mod period;
pub mod range;
pub mod report;
pub mod saved;
pub mod spreadsheet;
pub mod state_file;
pub mod statement;
pub mod tables;
pub mod telling;
pub mod unit;
pub mod user;
pub mod window;

pub use metlog_incidents::version;
