//! Severities by name, as people and logs write them: `warn`, `ERROR`, `crit`, or the number.
use super::error::InvalidValue;
use metlog_model::wire::Severity;

/// Like [`Severity::find`], for the command line.
///
/// # Errors
/// Lists the valid values.
pub(super) fn parse(text: &str) -> Result<Severity, InvalidValue> {
    Severity::find(text).ok_or(InvalidValue::UnknownSeverity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_numbers_are_found() {
        for (text, number) in [
            ("emergency", 0),
            ("alert", 1),
            ("CRIT", 2),
            ("error", 3),
            ("warn", 4),
            ("Warning", 4),
            ("notice", 5),
            ("info", 6),
            ("debug", 7),
            ("0", 0),
            ("7", 7),
        ] {
            assert_eq!(Severity::find(text).map(Severity::number), Some(number), "{text}");
        }
        for text in ["8", "-1", "", "loud", "warns"] {
            assert_eq!(Severity::find(text), None, "{text}");
        }
        assert!(parse("loud").unwrap_err().to_string().contains("warning, notice"));
    }
}
