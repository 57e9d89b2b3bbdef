//! The weights of a timer's samples: how many calls each sample stands for.
//!
//! Ten lines `query:5|ms|@0.01` and twenty lines `query:900|ms` stand for 1,000 quick calls and 20 slow ones, so the
//! median is 5. Nearly every timer has a single rate. Therefore the first sample's weight, here 100, is stored once,
//! and only samples with another weight are listed: the value 900, with 20 samples that weigh 20 together.
use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

/// No sample weighs more than this, so that an absurd rate cannot overflow the 64-bit counts of merged sketches.
const WEIGHT_MAX: f64 = 1e9;
/// Approximate size of an entry in `exceptions`, with the hash table's spare room.
const EXCEPTION_BYTES: usize = 40;

/// The weights of one timer's samples. A sample's weight is the inverse of its rate.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Weights {
    /// The weight of every sample that is not in `exceptions`.
    usual: f64,
    /// The samples with another weight, by the [`key`] of their value.
    exceptions: HashMap<u64, Exception>,
}

/// The samples of one value whose weight is not the usual one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
struct Exception {
    samples: u64,
    total_weight: f64,
}

impl Weights {
    pub(crate) fn new(usual: f64) -> Weights {
        Weights { usual, exceptions: HashMap::new() }
    }

    #[inline(always)]
    pub(crate) fn usual(&self) -> f64 {
        self.usual
    }

    /// True unless all samples have the usual weight.
    pub(super) fn differ(&self) -> bool {
        !self.exceptions.is_empty()
    }

    /// Lists one sample whose weight is not the usual one. Returns the growth in bytes.
    pub(crate) fn add_exception(&mut self, value: f64, weight: f64) -> usize {
        let before = self.exceptions.len();
        self.add_exceptions(value, 1, clamp_weight(weight));
        (self.exceptions.len() - before) * EXCEPTION_BYTES
    }

    fn add_exceptions(&mut self, value: f64, samples: u64, total_weight: f64) {
        let exception = self.exceptions.entry(key(value)).or_default();
        exception.samples += samples;
        exception.total_weight += total_weight;
    }

    /// Adds the weights of another portion of the window, whose samples are all in `later_runs`.
    pub(crate) fn merge(&mut self, later: &Weights, later_runs: &[(f64, u64)]) {
        if later.usual == self.usual {
            for (bits, exception) in &later.exceptions {
                self.add_exceptions(f64::from_bits(*bits), exception.samples, exception.total_weight);
            }
        } else {
            for (value, samples) in later_runs {
                self.add_exceptions(*value, *samples, later.total(*value, *samples));
            }
        }
    }

    /// The total weight of a run, which is all `samples` samples that have this value.
    pub(crate) fn total(&self, value: f64, samples: u64) -> f64 {
        let exception = self.exceptions.get(&key(value)).copied().unwrap_or_default();
        samples.saturating_sub(exception.samples) as f64 * clamp_weight(self.usual) + exception.total_weight
    }
}

/// Clamps a weight to between 1 and `WEIGHT_MAX`. A sample stands for at least one call, even if its rate is above 1.
fn clamp_weight(weight: f64) -> f64 {
    weight.clamp(1.0, WEIGHT_MAX)
}

/// The bits of a value. Adding 0 turns -0 into 0, because the two share a run.
fn key(value: f64) -> u64 {
    (value + 0.0).to_bits()
}
