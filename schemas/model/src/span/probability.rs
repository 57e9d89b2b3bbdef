//! A trace's sampling probability, if its trace state records one.

/// The maximum number of hexadecimal digits in OpenTelemetry's rejection threshold.
const THRESHOLD_DIGITS: usize = 14;
/// The largest exponent in the legacy `p`; higher values mean zero probability.
const POWER_MAX: u32 = 62;

/// Reads the sampling probability from OpenTelemetry's `ot` member of a W3C trace state. The member has either `th`, a
/// 56-bit rejection threshold in hexadecimal, or the legacy `p`, which means a probability of 2^-p.
///
/// The result is above 0 and at most 1: `ot=th:8` gives 0.5, and `ot=p:3` gives 0.125.
pub(crate) fn probability_of_trace_state(state: &str) -> Option<f64> {
    if !state.contains("ot=") {
        return None;
    }
    let member = state.split(',').find_map(|member| member.trim().strip_prefix("ot="))?;
    let value = |key: &str| member.split(';').find_map(|pair| pair.strip_prefix(key)?.strip_prefix(':'));
    if let Some(digits) = value("th") {
        if digits.is_empty() || digits.len() > THRESHOLD_DIGITS || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return None;
        }
        // The threshold omits trailing zeros, which the shift restores at 4 bits for each digit.
        let rejected = u64::from_str_radix(digits, 16).ok()? << (4 * (THRESHOLD_DIGITS - digits.len()));
        return Some(((1_u64 << 56) - rejected) as f64 / (1_u64 << 56) as f64);
    }
    let power = value("p")?.parse::<u32>().ok().filter(|power| *power <= POWER_MAX)?;
    Some(0.5_f64.powi(power.cast_signed()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thresholds_and_powers_are_probabilities() {
        let cases = [
            ("ot=th:0", Some(1.0)),
            ("ot=th:8", Some(0.5)),
            ("vendor=x, ot=rv:1;th:c", Some(0.25)),
            ("ot=th:ffffffffffffff", Some(1.0 / (1_u64 << 56) as f64)),
            ("ot=p:3;r:5", Some(0.125)),
            ("ot=p:63", None),
            ("ot=th:", None),
            ("ot=th:+8", None),
            ("ot=th:123456789abcdef", None),
            ("other=th:8", None),
            ("", None),
        ];
        for (state, expected) in cases {
            assert_eq!(probability_of_trace_state(state), expected, "{state}");
        }
    }
}
