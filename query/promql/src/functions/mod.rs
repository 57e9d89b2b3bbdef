//! The arithmetic of PromQL's functions, on plain numbers. This module does not deal with labels or steps.
pub(crate) mod buckets;
pub(crate) mod native;
pub(crate) mod pointwise;
pub(crate) mod range;
pub(crate) mod statistics;
