//! The functions behind the web UI's charts. Plain SQL can say the same, but sorts every row for it, or keeps too much
//! for the cache of partial aggregates.
pub(super) mod cohorts;
pub(super) mod distinct;
pub(super) mod funnel;
pub(super) mod hash;
pub(super) mod quantile;
