//! The rules that find incidents. They are pure functions, which run no query and read no clock. Their inputs are spans
//! and *figures*, the counts and durations of requests.
//!
//! A judgement produces findings, and joins them into incidents. These are the steps:
//!
//! 1. `system` holds the `figures` of every service by minute.
//! 2. `search` compares each `series`, such as the requests to one operation, with a `baseline` of what is usual, which
//!    comes from earlier `days` or hours. `rules` finds failures and slowness from a `tally`, a count of good and bad
//!    requests. `silence` finds missing `traffic`.
//! 3. The results are `findings`, and `harm` rates how urgent each finding is.
//! 4. `onsets` chooses traces from the beginning of each finding, and `sample` splits them into the services' own work
//!    and their calls. `blame` finds the service or dependency with most of the lost time or of the failures.
//! 5. `incidents` joins the findings that have the same cause.
//! 6. `activity` says when each version of a service ran, and `deploys` derives the changes of version from that.
//!    `releases` ties findings to those changes.
//! 7. `memory` keeps findings for the next judgement.
pub mod activity;
pub(crate) mod baseline;
pub(crate) mod blame;
pub(crate) mod days;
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
mod traffic;
