//! The Parquet settings of a warehouse's objects, which the sink and the compactor share.
mod config;
mod layout;

pub use config::Config;
pub use layout::{ORDER, object_properties, order, summary_properties};
