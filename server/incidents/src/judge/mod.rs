//! The rules, as functions of figures and spans. They run no query and read no clock.
//!
//! A `system` has `figures` by minute. `search` has each `series` of its operations and calls compared with its
//! `baseline`, by `rules` about a `tally` of samples, and by `silence`. That gives `findings`, some of which do `harm`.
//! For each onset, a `sample` of traces is split into parts, and `blame` finds the node with most of the lost time or
//! of the failures. `incidents` joins the findings that have the same cause, and `releases` ties them to the `deploys`
//! in the versions' `activity`. `memory` keeps findings for the next judgement.
pub mod activity;
pub(crate) mod baseline;
pub(crate) mod blame;
pub mod deploys;
pub mod figures;
pub(crate) mod findings;
pub(crate) mod harm;
pub(crate) mod incidents;
pub(crate) mod memory;
pub(crate) mod onsets;
pub(crate) mod releases;
pub(crate) mod rules;
pub(crate) mod sample;
pub(crate) mod search;
pub(crate) mod series;
mod silence;
pub(crate) mod system;
pub(crate) mod tally;
#[cfg(test)]
mod tests;
