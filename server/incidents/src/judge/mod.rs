//! The rules that find incidents. They are pure functions of figures and spans, which run no query and read no clock.
//!
//! One run of the rules is called a judgement. It produces findings, which are periods in which a service or an
//! operation had one symptom, and joins them into incidents. These are the steps:
//!
//! 1. `system` holds the `figures` of every service by minute.
//! 2. `search` compares each `series` of operations or calls with a `baseline`. `rules` finds failures and slowness in
//!    a `tally` of samples, and `silence` finds missing `traffic`. The earlier `days` say what is usual.
//! 3. The results are `findings`, and `harm` rates how urgent each finding is.
//! 4. `onsets` chooses traces, `sample` splits the traces into parts, and `blame` finds the node with most of the lost
//!    time or of the failures.
//! 5. `incidents` joins the findings that have the same cause.
//! 6. `releases` ties findings to the `deploys` that the versions' `activity` shows.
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
