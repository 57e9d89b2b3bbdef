//! The functions behind the web UI's charts. Plain SQL can compute the same results, but has to sort every row, or
//! keeps states that are too large for the cache of partial aggregates.
pub(super) mod cohorts;
pub(super) mod distinct;
pub(super) mod funnel;
pub(crate) mod gauges;
pub(super) mod hash;
pub(super) mod quantile;
pub(super) mod rhythm;
