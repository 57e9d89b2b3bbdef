//! Decides which traces are *sampled*, which means that their spans are sent. The decision is made once, at a trace's
//! root span, and is propagated to all other spans of the trace.
//!
//! As in OpenTelemetry, a trace is sampled if the low 56 bits of its random ID are at least a *threshold*. To sample a
//! quarter of the traces, the threshold is three quarters of 2^56, or `0xc0000000000000`.
use std::fmt::Write;

/// How many low bits of a trace id are compared with the threshold, as OpenTelemetry specifies.
const BITS: u32 = 56;
/// The hexadecimal digits of a threshold in `tracestate`.
const DIGITS: usize = 14;

/// How new traces are sampled.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Sampling {
    /// Every new trace is sampled.
    All,
    /// No new trace is sampled. Traces that a caller has sampled are still continued.
    None,
    /// This fraction of new traces, from 0 to 1, is sampled. The fraction is recorded in `tracestate` (`ot=th:…`), so
    /// that queries can scale span counts up.
    Share(f64),
}

impl Sampling {
    /// The threshold: a trace is sampled if the low 56 bits of its ID are at least this number.
    fn threshold(self) -> u64 {
        let all = 1_u64 << BITS;
        match self {
            Sampling::All => 0,
            Sampling::None => all,
            Sampling::Share(share) => all - (share.clamp(0.0, 1.0) * all as f64) as u64,
        }
    }

    /// Returns whether a new trace is sampled, and the `tracestate` that records the probability: `ot=th:c` for 25 %.
    pub(crate) fn decide(self, trace_id: [u8; 16]) -> (bool, String) {
        let threshold = self.threshold();
        // The last eight bytes of the ID hold the low 56 bits.
        let low = u64::from_be_bytes(trace_id[8..].try_into().unwrap_or_default()) & ((1 << BITS) - 1);
        let is_sampled = low >= threshold;
        let mut state = String::new();
        if is_sampled && threshold > 0 {
            // The threshold is written without trailing zeros, but with at least one digit.
            let _ = write!(state, "ot=th:{threshold:0DIGITS$x}");
            while state.ends_with('0') && !state.ends_with(":0") {
                state.pop();
            }
        }
        (is_sampled, state)
    }

    /// Uses 64 random bits to sample a trace that began elsewhere and arrived without a decision.
    pub(crate) fn decide_late(self, random: u64) -> bool {
        random >> (64 - BITS) >= self.threshold()
    }

    pub(crate) fn is_valid(self) -> bool {
        match self {
            Sampling::Share(share) => (0.0..=1.0).contains(&share),
            Sampling::All | Sampling::None => true,
        }
    }
}

/// Converts the option `sampling`, a number from 0 to 1.
pub(crate) fn parse_sampling(share: f64) -> Sampling {
    match share {
        1.0 => Sampling::All,
        0.0 => Sampling::None,
        share => Sampling::Share(share),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trace::ids;

    #[test]
    fn a_share_is_sampled_and_told() {
        assert_eq!(Sampling::All.decide(ids::trace_id()), (true, String::new()));
        assert_eq!(Sampling::None.decide([0xff; 16]), (false, String::new()));
        assert_eq!(Sampling::Share(0.25).decide([0xff; 16]), (true, "ot=th:c".to_owned()));
        assert_eq!(Sampling::Share(0.5).decide([0; 16]), (false, String::new()));
        assert_eq!(Sampling::Share(1.0).decide([0; 16]), (true, String::new()));
        let sampled = (0..10_000).filter(|_| Sampling::Share(0.1).decide(ids::trace_id()).0).count();
        let late = (0..10_000).filter(|_| Sampling::Share(0.1).decide_late(ids::random())).count();
        // Of 10,000 draws with a probability of 0.1, about 1,000 are sampled. The bounds are 9 standard deviations
        // away.
        assert!((730..1_270).contains(&sampled) && (730..1_270).contains(&late), "{sampled} {late}");
        assert!(!Sampling::Share(f64::NAN).is_valid() && !Sampling::Share(1.5).is_valid());
    }
}
