//! Tests of which rows and objects queries read from the store and from the listener.
mod aggregate_cache;
mod checksums;
mod counts;
mod daily;
mod hot;
mod map_values;
mod merged;
mod newest_first;
mod plans;
mod reading;
mod requests;
mod rollups;
mod search;
mod series;
mod stages;
mod store_outage;
mod trace_summaries;
mod traces;
mod unpartitioned;
mod visibility;

use super::*;
