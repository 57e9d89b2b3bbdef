//! Message timestamps at a third of the cost of the system clock.
//!
//! The TSC is the processor's tick counter. Suppose that the system clock read 5 s at tick 3,000,000, and that three
//! ticks take 1 ns. A message at tick 3,003,000 then gets the time 5.000001 s without another reading.
//!
//! If Linux uses the TSC as its clock source, times within [`EXTRAPOLATION_NANOS`] of a reading are extrapolated in
//! this way, so a clock step is noticed within 1 ms. The sender thread recalibrates on each round. Elsewhere every
//! timestamp reads the system clock. Times may step back by a fraction of a µs between readings.
//!
//! Existing TSC crates calibrate only at start-up, and drift from a clock that is being adjusted.
use crate::origin;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Instant;

/// How far to extrapolate before reading the system clock again.
const EXTRAPOLATION_NANOS: u64 = 1_000_000;
/// A reading of the system clock that takes longer than `EXTRAPOLATION_NANOS` divided by this number (2 µs) was
/// interrupted. Its tick count is then inexact, so the reading is not used for extrapolation.
const INTERRUPTED_DIVISOR: u64 = 500;
/// The shortest interval over which a tick's length is measured. Over 10 ms, the time that the readings themselves take
/// is negligible.
const MEASURED_NANOS: u64 = 10_000_000;
/// How many times an instant is paired with a tick count, in order to find a pair that was not interrupted.
const SAMPLE_ATTEMPTS: usize = 8;
/// `Rate::length` is a fixed-point number with this many bits after the point.
const FRACTION_BITS: u32 = 32;
/// The plausible values of `Rate::length`, from an eighth of a nanosecond to 64 ns per tick. Other values result if the
/// machine is suspended during a measurement.
const LENGTHS: std::ops::Range<u64> = 1 << 29..1 << 38;
/// The file that names Linux's clock source.
const CLOCK_SOURCE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

/// Whether Linux uses the TSC as its clock source: `UNKNOWN`, `NO` or `YES`. This is checked once per process, so that
/// all clients agree. A `OnceLock` is avoided, because a forked child might inherit one that is half initialized.
static USES_COUNTER: AtomicU8 = AtomicU8::new(UNKNOWN);
const UNKNOWN: u8 = 0;
const NO: u8 = 1;
const YES: u8 = 2;

/// Reads the TSC; 0 if it is unusable or has not been checked yet.
#[inline]
pub(super) fn ticks() -> u64 {
    if USES_COUNTER.load(Ordering::Relaxed) == YES { counter() } else { 0 }
}

/// Reads the TSC. Only [`ticks`] calls this, after checking that the TSC is usable.
#[cfg(target_arch = "x86_64")]
#[inline]
fn counter() -> u64 {
    // SAFETY: `rdtsc` only reads a register, which every x86-64 processor has. The instruction runs only if the TSC is
    // Linux's clock source, so a process that may not use it could not read the system clock either.
    #[allow(unsafe_code)]
    unsafe {
        core::arch::x86_64::_rdtsc()
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn counter() -> u64 {
    0
}

/// Extrapolates the time from the last reading of the system clock and the ticks since then.
#[derive(Debug)]
pub(super) struct Clock {
    /// The tick count at the last reading of the system clock.
    read_at: u64,
    /// The time of that reading, in ns since 1970.
    read_nanos: i64,
    rate: Rate,
}

impl Default for Clock {
    /// Sets `read_at` far from any real tick count, so that the first timestamp reads the system clock.
    fn default() -> Self {
        Clock { read_at: 1 << 63, read_nanos: 0, rate: Rate::default() }
    }
}

/// The length of a tick. The default, for an unknown length, disables extrapolation.
#[derive(Debug, Default, Clone, Copy, PartialEq)]
pub(super) struct Rate {
    /// A tick's length in nanoseconds, multiplied by 2³².
    length: u64,
    /// Ticks in [`EXTRAPOLATION_NANOS`].
    extrapolation_ticks: u64,
}

impl Rate {
    /// Returns `None` for an implausible measurement.
    fn new(nanos: u64, ticks: u64) -> Option<Rate> {
        let length = u64::try_from((u128::from(nanos) << FRACTION_BITS) / u128::from(ticks.max(1))).ok()?;
        if !LENGTHS.contains(&length) {
            return None;
        }
        Some(Rate { length, extrapolation_ticks: (EXTRAPOLATION_NANOS << FRACTION_BITS) / length })
    }
}

impl Clock {
    /// Converts a tick count to µs since 1970. The count may be from before the last reading of the system clock,
    /// because callers read the TSC before they take the queue's lock.
    #[inline]
    pub fn micros(&mut self, ticks: u64) -> i64 {
        // The ticks since the last reading of the system clock; negative for a count from before that reading.
        let ahead = ticks.wrapping_sub(self.read_at).cast_signed();
        if ahead.unsigned_abs() >= self.rate.extrapolation_ticks {
            return self.read();
        }
        let nanos_ahead = (ahead * self.rate.length.cast_signed()) >> FRACTION_BITS;
        (self.read_nanos + nanos_ahead) / 1_000
    }

    /// Reads the system clock, in µs since 1970. Later times are extrapolated from an uninterrupted reading.
    #[cold]
    fn read(&mut self) -> i64 {
        let before = ticks();
        let nanos = origin::nanos();
        let elapsed_ticks = ticks().wrapping_sub(before);
        // A tick count of 0 means that the TSC is unusable. Otherwise the reading is dated to the middle of its ticks.
        if before != 0 && elapsed_ticks < self.rate.extrapolation_ticks / INTERRUPTED_DIVISOR {
            self.read_at = before.wrapping_add(elapsed_ticks / 2);
            self.read_nanos = nanos;
        }
        nanos / 1_000
    }

    /// Applies a new calibration.
    pub fn set_rate(&mut self, rate: Rate) {
        self.rate = rate;
    }
}

/// Measures how long a tick is.
#[derive(Debug)]
pub(super) struct Measure {
    /// The instant at which the current measurement began, and the tick count at that instant.
    from: (Instant, u64),
}

impl Measure {
    /// Starts a measurement. The first call in a process also checks whether Linux's clock source is the TSC.
    pub fn new() -> Measure {
        if USES_COUNTER.load(Ordering::Relaxed) == UNKNOWN {
            let uses_counter = cfg!(all(target_arch = "x86_64", target_os = "linux"))
                && std::fs::read_to_string(CLOCK_SOURCE).is_ok_and(|source| source.trim_end() == "tsc");
            let answer = if uses_counter { YES } else { NO };
            // If two threads check at once, the first answer stays.
            let _ = USES_COUNTER.compare_exchange(UNKNOWN, answer, Ordering::Relaxed, Ordering::Relaxed);
        }
        Measure { from: Measure::sample() }
    }

    /// Pairs an instant with a tick count, taking the fastest of a few attempts to exclude interruptions.
    fn sample() -> (Instant, u64) {
        let mut shortest = u64::MAX;
        let mut best = (Instant::now(), 0);
        for _ in 0..SAMPLE_ATTEMPTS {
            let before = ticks();
            let now = Instant::now();
            let elapsed_ticks = ticks().wrapping_sub(before);
            if elapsed_ticks < shortest {
                shortest = elapsed_ticks;
                best = (now, before);
            }
        }
        best
    }

    /// The length of a tick, measured since the previous measurement; `None` if too little time has passed, or the
    /// result is implausible.
    pub fn rate(&mut self) -> Option<Rate> {
        let (now, ticks) = Measure::sample();
        let (from_instant, from_ticks) = self.from;
        let nanos = u64::try_from(now.duration_since(from_instant).as_nanos()).ok()?;
        if nanos < MEASURED_NANOS {
            return None;
        }
        let passed = ticks.wrapping_sub(from_ticks);
        self.from = (now, ticks);
        Rate::new(nanos, passed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: i64 = 1_000_000_000;

    fn clock() -> Clock {
        Clock { read_at: 3_000_000, read_nanos: 5 * SECOND, rate: Rate::new(1_000_000, 3_000_000).unwrap() }
    }

    /// Scenario: enough extrapolated times to span several readings, each between two times from the system clock.
    /// Guarantees: both clocks agree, apart from the duration of a reading.
    #[test]
    fn it_tells_the_systems_time() {
        let mut measure = Measure::new();
        let mut clock = Clock::default();
        let before = origin::now();
        let time = clock.micros(ticks());
        assert!((before..=origin::now()).contains(&time), "nothing measured yet");
        std::thread::sleep(std::time::Duration::from_millis(20));
        let rate = measure.rate();
        assert_eq!(rate.is_some(), ticks() != 0, "measured where the counter tells the time");
        clock.set_rate(rate.unwrap_or_default());
        for _ in 0..100_000 {
            let before = origin::now();
            let time = clock.micros(ticks());
            let after = origin::now();
            assert!((before - 5..=after + 5).contains(&time), "{before} {time} {after}");
        }
    }

    #[test]
    fn it_goes_by_ticks_as_far_as_it_reaches() {
        assert_eq!(clock().micros(3_000_000), 5_000_000);
        assert_eq!(clock().micros(3_003_003), 5_000_001);
        assert_eq!(clock().micros(3_000_000 - 3_003), 4_999_998, "before the reading, rounded down");
        for beyond in [0, 6_000_100, 1 << 63, u64::MAX] {
            assert!(clock().micros(beyond) > 1_700_000_000_000_000, "{beyond} is too far");
        }
    }

    /// Guarantees: a message without a tick count, sent before the clock source was checked, is not dated 1970.
    #[test]
    fn what_was_never_read_is_not_gone_by() {
        for ticks in [0, 1, u64::MAX] {
            let mut clock = Clock { rate: clock().rate, ..Clock::default() };
            assert!(clock.micros(ticks) > 1_700_000_000_000_000, "{ticks}");
        }
    }

    #[test]
    fn a_length_that_cannot_be_is_none() {
        for (nanos, ticks) in [(0, 5), (u64::MAX, 0), (20_000_000, 8 * 3_600 * 3_000_000_000), (20_000_000, u64::MAX)] {
            assert_eq!(Rate::new(nanos, ticks), None, "{ticks} ticks in {nanos} ns");
        }
    }
}
