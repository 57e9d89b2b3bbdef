//! The functions behind the web UI's charts. Plain SQL can say the same, but sorts every row for it, or keeps too much
//! for the cache of partial aggregates.
pub(super) mod cohorts;
pub(super) mod distinct;
pub(super) mod funnel;
pub(super) mod quantile;

use std::hash::{DefaultHasher, Hasher};

/// States never leave the process, so the hash may change with Rust's version.
fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(text.as_bytes());
    hasher.finish()
}
