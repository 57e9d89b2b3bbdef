//! Says in words how bad a [`Finding`] is: "25 % of 600 requests fail, usually 0.1 %."
use crate::judge::findings::{Extent, Finding, Measure};
use crate::judge::rules::Symptom;

/// Writes the sentence about how many requests a finding affects, or returns `None` if the figures for that sentence
/// are missing. If `is_over` is true, the sentence is in the past tense.
///
/// If `is_own` is true, the requests are those of the incident's only cause, so the sentence need not name the service.
pub(super) fn write(finding: &Finding, is_own: bool, is_over: bool) -> Option<String> {
    let tense = |present: &'static str, past: &'static str| if is_over { past } else { present };
    let rows = match finding.measure {
        Measure::Requests if is_own => "requests".to_owned(),
        Measure::Requests => format!("requests to {}", finding.service),
        Measure::Calls(_) => format!("calls from {}", finding.service),
        Measure::Waits => "jobs".to_owned(),
        Measure::Messages => "messages".to_owned(),
    };
    let Extent { all, bad, slow_ms } = finding.extent;
    let usually = |usual: Option<String>| usual.map(|usual| format!(", usually {usual}")).unwrap_or_default();
    let what = match finding.episode.symptom {
        symptom @ (Symptom::Silent | Symptom::LessTraffic) => {
            let rate = finding.usually.per_minute?;
            let (rate, unit) = if rate < 1.0 { (60.0 * rate, "an hour") } else { (rate, "a minute") };
            let came = match finding.trickle_max {
                _ if symptom == Symptom::LessTraffic => "Far fewer than",
                Some(_) => "Under a tenth of",
                None => "None of",
            };
            return Some(format!("{came} the usual {} {rows} {unit} {}.", number(rate), tense("arrive", "arrived")));
        }
        Symptom::Failing => format!("{}{}", tense("fail", "failed"), usually(finding.usually.share.map(percent))),
        Symptom::MoreErrors => tense("are errors", "were errors").to_owned(),
        symptom => {
            let verb = if symptom == Symptom::Behind { tense("wait", "waited") } else { tense("take", "took") };
            format!("{verb} about {}{}", duration(slow_ms?), usually(finding.usually.ms.map(duration)))
        }
    };
    (all > 0.0).then(|| format!("{} of {} {rows} {what}.", percent(bad / all), grouped(all.round() as u64)))
}

fn percent(share: f64) -> String {
    // Cap the share at 99 % unless it is practically 100 %, so that rounding does not claim that every request is bad.
    let percent = if share < 0.9999 { (100.0 * share).min(99.0) } else { 100.0 };
    format!("{} %", number(percent))
}

fn duration(ms: f64) -> String {
    if ms < 995.0 { format!("{} ms", number(ms)) } else { format!("{} s", number(ms / 1e3)) }
}

/// Formats a number with two significant digits, since all figures are estimates.
fn number(value: f64) -> String {
    if !value.is_normal() {
        return "0".to_owned();
    }
    let places = 1 - value.log10().floor() as i32;
    if places <= 0 {
        let step = 10_f64.powi(-places);
        return grouped(((value / step).round() * step) as u64);
    }
    format!("{value:.*}", places as usize).trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Separates the thousands: `1234567` becomes `1,234,567`.
pub fn grouped(number: u64) -> String {
    if number < 1_000 { number.to_string() } else { format!("{},{:03}", grouped(number / 1_000), number % 1_000) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn figures_have_two_digits() {
        assert_eq!(
            [0.0, 0.001, 0.0123, 0.25, 0.997, 1.0].map(percent),
            ["0 %", "0.1 %", "1.2 %", "25 %", "99 %", "100 %"]
        );
        assert_eq!([0.25, 9.99, 904.0, 996.0, 12_345.0].map(duration), ["0.25 ms", "10 ms", "900 ms", "1 s", "12 s"]);
        assert_eq!(grouped(1_002_030), "1,002,030");
    }
}
