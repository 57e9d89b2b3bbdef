//! Decides whether a statsd call with a sample rate is sent. Each call is decided independently, by a thread-local
//! random number generator, without a system call or a lock.
use crate::pipe::generation;
use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};

/// Returns true with probability `rate`; never for NaN.
#[inline]
pub(crate) fn is_sampled(rate: f64) -> bool {
    rate >= 1.0 || (rate > 0.0 && uniform() < rate)
}

/// A thread's random number generator.
#[derive(Clone, Copy)]
struct Generator {
    /// How many forks had happened when the generator was seeded.
    seeded_in: u64,
    /// The state of xorshift64*; 0 until the generator is seeded.
    state: u64,
}

/// A random number from 0 up to but excluding 1, from the generator xorshift64*, which is good enough for sampling.
fn uniform() -> f64 {
    thread_local!(static GENERATOR: Cell<Generator> = const { Cell::new(Generator { seeded_in: 0, state: 0 }) });
    // A thread that is exiting can no longer access its thread-local state, so each of its calls uses a fresh hash.
    let bits = GENERATOR.try_with(next_bits).unwrap_or_else(|_| RandomState::new().hash_one(0));
    // The top 53 bits are as many as an `f64` holds exactly.
    (bits >> 11) as f64 / (1u64 << 53) as f64
}

/// Advances the generator, and returns 64 random bits.
fn next_bits(generator: &Cell<Generator>) -> u64 {
    let Generator { seeded_in, mut state } = generator.get();
    // Without a new seed, all forked children of a process would make the same decisions.
    if state == 0 || seeded_in != generation() {
        // The lowest bit is set because the state must not be 0.
        state = RandomState::new().hash_one((std::process::id(), crate::origin::now())) | 1;
    }
    // One step of xorshift64*, with its published constants.
    state ^= state >> 12;
    state ^= state << 25;
    state ^= state >> 27;
    generator.set(Generator { seeded_in: generation(), state });
    state.wrapping_mul(0x2545_F491_4F6C_DD1D)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares() {
        assert!((0..1_000).all(|_| is_sampled(1.0) && is_sampled(2.0) && is_sampled(f64::INFINITY)));
        assert!(!(0..1_000).any(|_| is_sampled(0.0) || is_sampled(-1.0) || is_sampled(f64::NAN)));
        let taken = (0..100_000).filter(|_| is_sampled(0.1)).count();
        assert!((9_000..11_000).contains(&taken), "{taken}: ten standard deviations from 10,000");
    }

    #[test]
    fn threads_decide_differently() {
        let draw = || (0..64).map(|_| is_sampled(0.5)).collect::<Vec<_>>();
        let other = std::thread::spawn(draw).join().unwrap();
        assert_ne!(draw(), other, "equal with a chance of 2^-64");
    }
}
