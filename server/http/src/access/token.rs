//! Generates and hashes API tokens. A token has 256 random bits, and the configuration holds its SHA-256. That many
//! bits cannot be guessed, so a slow password hash is not needed.
use chrono::{DateTime, NaiveDate};
use sha2::{Digest, Sha256};

/// The prefix of every token, so that people and secret scanners recognise it.
const PREFIX: &str = "metlog_";

/// Generates a random token: the prefix followed by 64 hexadecimal digits.
pub fn generate() -> String {
    format!("{PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()))
}

/// A token's hash, as kept in the configuration.
pub fn hash(token: &str) -> [u8; 32] {
    Sha256::digest(token.as_bytes()).into()
}

/// Parses a hex-encoded hash.
pub fn parse_hash(text: &str) -> Option<[u8; 32]> {
    hex::FromHex::from_hex(text).ok()
}

/// Parses a UTC time such as `2027-01-31T12:00:00Z`, or a date such as `2027-01-31` (the end of that day), into seconds
/// since 1970.
pub fn parse_time(text: &str) -> Option<i64> {
    if let Ok(date) = NaiveDate::parse_from_str(text, "%Y-%m-%d") {
        return Some(date.succ_opt()?.and_hms_opt(0, 0, 0)?.and_utc().timestamp());
    }
    Some(DateTime::parse_from_rfc3339(text).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_known_by_their_hashes() {
        let a = generate();
        let b = generate();
        assert_ne!(a, b);
        assert!(a.starts_with(PREFIX) && a.len() == PREFIX.len() + 64, "{a}");
        assert_eq!(parse_hash(&hex::encode(hash(&a))), Some(hash(&a)));
        // Test vector from FIPS 180-2.
        assert_eq!(hex::encode(hash("abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
        for wrong in ["", "ab", &"é".repeat(32), &"g".repeat(64)] {
            assert_eq!(parse_hash(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_day_counts_to_its_end() {
        assert_eq!(parse_time("1970-01-01"), Some(86_400));
        assert_eq!(parse_time("1970-01-01T00:00:01Z"), Some(1));
        assert_eq!(parse_time("1970-01-01T01:00:01+01:00"), Some(1));
        assert_eq!(parse_time("tomorrow"), None);
    }
}
