//! Leaves out the time and the level at the start of a log line, if the message list already shows them in columns of
//! their own.
//!
//! `2026-03-04 05:06:07,123 [main] INFO Started` is listed as `[main] Started`.
use metlog_model::time::SECOND;
use metlog_model::wire::Severity;
use regex::Regex;
use std::sync::LazyLock;

/// The offset of every time zone is a multiple of this many seconds.
const ZONE_STEP: i64 = 15 * 60;

/// Matches a time at the start of a line. A date such as `2026-03-04` or `Wed Mar 04` may come first.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    let names = "Mon|Tue|Wed|Thu|Fri|Sat|Sun|Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec";
    let date = format!("(?:(?:[0-9]{{1,4}}|{names})[-/., T:]+){{0,4}}?");
    let clock = "[0-9]{1,2}:(?<minute>[0-9]{2}):(?<second>[0-9]{2})(?:[.,][0-9]+)?";
    let zone = "(?:Z| ?[+-][0-9]{2}:?[0-9]{2}| UTC| GMT| [AP]M)?";
    Regex::new(&format!(r"^\[?{date}{clock}{zone}(?:(?: [0-9]{{4}})?\][ \t]*|[ \t]+)(?:[-|] +)?"))
        .expect("a constant pattern is valid")
});
/// Matches a level in capitals or brackets. The name of a thread, process or logger may come first. A plain "Error"
/// does not match, because it may be the first word of a sentence.
static LEVEL: LazyLock<Regex> = LazyLock::new(|| {
    let names = Vec::from_iter(Severity::NAMES.iter().flat_map(|(_, names)| names.iter().copied())).join("|");
    let level = format!(r"\[ *((?i:{names})) *\]:?|({})[: \t]", names.to_uppercase());
    Regex::new(&format!(r"^(|\[[^\]\n]*\] +|[^ \n]+ - )(?:{level})[ \t]*(?:[-|] +)?"))
        .expect("a constant pattern is valid")
});

/// Removes a leading time if it matches the message's time `at` (µs since 1970), and a leading level if it names
/// `severity`.
///
/// The line's time zone is unknown, so the times match if they differ by a multiple of [`ZONE_STEP`].
pub(super) fn without_prefix(line: &str, at: i64, severity: Option<Severity>) -> String {
    let without_time = |text: &str| {
        let found = TIME.captures(text)?;
        let seconds = 60 * found["minute"].parse::<i64>().ok()? + found["second"].parse::<i64>().ok()?;
        let is_whole = found[0].contains('[') == found[0].contains(']');
        (is_whole && (at.div_euclid(SECOND) - seconds) % ZONE_STEP == 0).then(|| text[found[0].len()..].to_owned())
    };
    let mut rest = without_time(line).unwrap_or_else(|| line.to_owned());
    if let Some((prefix, [before, level])) = LEVEL.captures(&rest).map(|found| found.extract())
        && Severity::find(level) == severity
    {
        let after = &rest[prefix.len()..];
        rest = format!("{before}{}", without_time(after).as_deref().unwrap_or(after));
    }
    if rest.trim().is_empty() { line.to_owned() } else { rest }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2026-03-04 05:06:07 UTC.
    const AT: i64 = 1_772_600_767 * SECOND;

    #[test]
    fn the_rows_own_time_and_level_are_left_out() {
        for (line, listed) in [
            ("2026-03-04T05:06:07.123Z  ERROR 4711 --- [shop] Paid", "4711 --- [shop] Paid"),
            ("05:06:07.123 [main] ERROR c.e.Shop - Paid", "[main] c.e.Shop - Paid"),
            ("2026-03-04 10:36:07,123 - shop - ERROR - Paid", "shop - Paid"),
            ("2026-03-04 05:06:07.123 | ERROR    | shop:pay - Paid", "shop:pay - Paid"),
            ("2026/03/04 05:06:07 [error] 7#7: Paid", "7#7: Paid"),
            ("2026-03-04 05:06:07.123 UTC [77] ERROR:  Paid", "[77] Paid"),
            ("[2026-03-04 06:06:07 +0100] [77] [ERROR] Paid", "[77] Paid"),
            ("[Wed Mar 04 05:06:07.123456 2026] Paid", "Paid"),
            ("04-Mar-2026 05:06:07.123 SEVERE [main] Paid\n\tat Shop", "[main] Paid\n\tat Shop"),
            ("ERROR 2026-03-04 05:06:07 Paid", "Paid"),
            ("Mar  4 05:06:07 2000 orders", "2000 orders"),
        ] {
            assert_eq!(without_prefix(line, AT, Some(Severity::ERROR)), listed);
        }
    }

    #[test]
    fn what_the_columns_do_not_show_stays() {
        for line in [
            "2026-03-04 05:06:08 is due",
            "Error reading a file",
            "WARN Paid",
            "due at 05:06:07 today",
            "[ERROR]",
            "ERRORS: 3",
        ] {
            assert_eq!(without_prefix(line, AT, Some(Severity::ERROR)), line);
        }
        assert_eq!(without_prefix("05:06:07 ERROR Paid", AT, None), "ERROR Paid");
    }
}
