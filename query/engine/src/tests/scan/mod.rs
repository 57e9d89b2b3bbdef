//! Tests of which rows and objects queries read from the store and from the listener.
mod aggregate_cache;
mod checksums;
mod counts;
mod daily;
mod gauges;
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
#[path = "../../../../traces/src/find/tag_condition.rs"]
mod tag_condition;
mod tagged;
mod trace_summaries;
mod traces;
mod unpartitioned;
mod visibility;

use super::*;

/// Returns the condition with which trace search finds the spans with a tag that start by `until`, in nanoseconds.
fn with_tag(key: &str, value: &str, until: u64) -> String {
    let last = metlog_model::time::rfc3339((until / 1_000).cast_signed());
    let times = format!("timestamp >= '1970-01-01T00:00:00Z' and timestamp <= '{last}'");
    format!("{times} and start_unix_nanos between 0 and {until} and {}", tag_condition::condition(key, value))
}
