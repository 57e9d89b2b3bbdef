//! Seeded random numbers. Poisson and binomial draws give the counts of a whole minute without simulating each request.
use metlog_model::time::SECOND;
use metlog_reports::range::Micros;
use std::ops::Range;

/// SplitMix64, which is quick even without optimisation.
pub(super) struct Chance(pub(super) u64);

impl Chance {
    /// Returns a uniform number above 0 and below 1.
    pub(super) fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((mixed ^ (mixed >> 31)) >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    pub(super) fn between(&mut self, low: f64, high: f64) -> f64 {
        low + (high - low) * self.next()
    }

    /// Returns a random time in the range, rounded down to whole seconds.
    pub(super) fn time(&mut self, within: Range<Micros>) -> Micros {
        self.between(within.start as f64, within.end as f64) as Micros / SECOND * SECOND
    }

    pub(super) fn pick<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[(self.next() * all.len() as f64) as usize]
    }

    fn normal(&mut self) -> f64 {
        (-2.0 * self.next().ln()).sqrt() * (std::f64::consts::TAU * self.next()).cos()
    }

    /// Returns a random factor around 1, whose logarithm has the standard deviation `spread`.
    pub(super) fn factor(&mut self, spread: f64) -> f64 {
        (spread * self.normal()).exp()
    }

    pub(super) fn poisson(&mut self, mean: f64) -> f64 {
        if mean > 15.0 {
            return (mean + mean.sqrt() * self.normal()).round().max(0.0);
        }
        let mut term = (-mean).exp();
        let mut left = self.next() - term;
        let mut count = 0.0;
        while left > 0.0 && term > 0.0 {
            count += 1.0;
            term *= mean / count;
            left -= term;
        }
        count
    }

    /// Returns how many of `count` trials succeed, if each has the probability `share`.
    pub(super) fn binomial(&mut self, count: f64, share: f64) -> f64 {
        if count == 0.0 || share <= 0.0 {
            return 0.0;
        }
        if share > 0.5 {
            return count - self.binomial(count, 1.0 - share);
        }
        let mean = count * share;
        if mean > 15.0 {
            return (mean + (mean * (1.0 - share)).sqrt() * self.normal()).round().clamp(0.0, count);
        }
        let mut term = (1.0 - share).powf(count);
        let mut left = self.next() - term;
        let mut hits = 0.0;
        while left > 0.0 && hits < count {
            term *= (count - hits) / (hits + 1.0) * share / (1.0 - share);
            hits += 1.0;
            left -= term;
        }
        hits
    }
}
