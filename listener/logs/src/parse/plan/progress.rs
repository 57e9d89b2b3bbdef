//! Tracks which parts of a file have been surveyed for its plan. This is stored with the file's position, so that a
//! restart does not change the plan.
//!
//! A survey extends the plan from a *sample* of up to 256 lines. One sample begins at the start of the file. Another
//! begins at each message with a new clue.
//!
//! A sample is *open* while the file has too few lines to fill it. The conclusions from an open sample are provisional.
//! When the file grows, the plan goes back to its `base`, and the sample is surveyed again:
//!
//! ```text
//! lines in the file   open   included   base         the plan
//! 0                   [0]    0          none         empty
//! 10                  [0]    1          empty plan   made from 10 lines
//! 50                  [0]    1          empty plan   made anew from 50 lines
//! 300                 []     0          none         made anew from 256 lines, and final
//! ```
use super::{Plan, is_default};
use serde::{Deserialize, Serialize};

/// The most clues that lead to surveys until a file has grown by [`GROWTH_FACTOR`].
const CLUES_MAX: usize = 32;
/// Once a file has grown by this factor, and to at least [`RETRY_BYTES_MIN`], known clues lead to surveys again.
const GROWTH_FACTOR: u64 = 4;
const RETRY_BYTES_MIN: u64 = 64 << 10;
/// The most open samples, each of which is surveyed again whenever the file grows.
const OPEN_SAMPLES_MAX: usize = 8;

/// How far the planning of one file has come. By default, only the sample at the start of the file is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Progress {
    /// The offsets at which the open samples start, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::parse) open: Vec<u64>,
    /// How many of the open samples have been surveyed for the current plan.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::parse) included: usize,
    /// The plan as it was before the open samples were surveyed. `None` if `included` is 0.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(in crate::parse) base: Option<Box<Plan>>,
    /// The offset after the last line that a survey has seen.
    #[serde(default)]
    pub(in crate::parse) surveyed_until: u64,
    /// The clues that have led to a survey.
    #[serde(default, skip_serializing_if = "is_default")]
    tried: Vec<u32>,
    /// The offset from which the `tried` clues may lead to another survey.
    #[serde(default, skip_serializing_if = "is_default")]
    retry_at: u64,
}

impl Default for Progress {
    fn default() -> Progress {
        Progress { open: vec![0], included: 0, base: None, surveyed_until: 0, tried: Vec::new(), retry_at: 0 }
    }
}

impl Progress {
    /// Whether a new sample should begin at the message that has this `clue` and ends at `offset`.
    pub(in crate::parse) fn is_due(&self, clue: u32, offset: u64) -> bool {
        let is_new = self.tried.len() < CLUES_MAX && !self.tried.contains(&clue);
        (is_new || offset >= self.retry_at) && self.open.len() < OPEN_SAMPLES_MAX
    }

    /// Records that a sample has begun at the message that has this `clue` and ends at `offset`.
    pub(in crate::parse) fn add_tried(&mut self, clue: u32, offset: u64) {
        if offset >= self.retry_at {
            self.tried.clear();
            self.retry_at = offset.saturating_mul(GROWTH_FACTOR).max(RETRY_BYTES_MIN);
        }
        self.tried.push(clue);
    }
}
