//! Messages of type `counter` and `timer`, which are aggregated like statsd lines.
use super::Refusal;
use metlog_model::rows::{Row, Text};
use metlog_model::window::MetricKind;

/// The metric value that a `counter` or `timer` message carries.
#[derive(Debug, Clone, PartialEq)]
pub struct Statistic {
    /// [`MetricKind::Counter`] or [`MetricKind::Timer`].
    pub kind: MetricKind,
    /// The metric's name, not sanitised yet: [`crate::statsd::canonical`] does that.
    pub name: String,
    /// The value, which is finite.
    pub value: f64,
    /// The sample rate, which is finite and above 0.
    pub rate: f64,
}

/// The statistic of a row of type `counter` or `timer`; `None` for any other row.
///
/// The name is `fields.name`, prefixed with the logger and a dot if there is a logger. `::` becomes a dot and `:`, `|`,
/// `@` become `_`, matching what the Metlog back end sent to statsd. The value is the payload; the rate is
/// `fields.rate`, or 1 if missing.
pub fn statistic(row: &Row<'_>) -> Option<Result<Statistic, Refusal>> {
    kind_of(row).map(|kind| read(row, kind))
}

/// The metric kind of a `counter` or `timer` row; `None` for any other row.
pub fn kind_of(row: &Row<'_>) -> Option<MetricKind> {
    match row.get(Text::Type) {
        "counter" => Some(MetricKind::Counter),
        "timer" => Some(MetricKind::Timer),
        _ => None,
    }
}

fn read(row: &Row<'_>, kind: MetricKind) -> Result<Statistic, Refusal> {
    let short_name = row.field_value("name").filter(|name| !name.is_empty()).ok_or(Refusal::NoName)?;
    let logger = row.get(Text::Logger);
    let mut name = String::with_capacity(logger.len() + 1 + short_name.len());
    if !logger.is_empty() {
        name.push_str(logger);
        name.push('.');
    }
    name.push_str(short_name);
    if name.contains([':', '|', '@']) {
        name = name.replace("::", ".").replace([':', '|', '@'], "_");
    }
    let value = finite(row.get(Text::Payload)).ok_or(Refusal::BadPayload)?;
    let rate = match row.field_value("rate") {
        Some(text) => finite(text).filter(|rate| *rate > 0.0).ok_or(Refusal::BadRate)?,
        None => 1.0,
    };
    Ok(Statistic { kind, name, value, rate })
}

fn finite(text: &str) -> Option<f64> {
    text.trim_ascii().parse().ok().filter(|number: &f64| number.is_finite())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metlog_json::Decoder;
    use metlog_model::rows::MessageRows;

    type Parts<'a> = (MetricKind, &'a str, f64, f64);

    fn check(text: &str, expected: Option<Result<Parts<'_>, Refusal>>) {
        let mut rows = MessageRows::default();
        let row = Decoder::default().decode(text.as_bytes(), &mut rows).unwrap();
        let found = statistic(&row);
        let found = found.as_ref().map(|found| found.as_ref().map(|s| (s.kind, s.name.as_str(), s.value, s.rate)));
        assert_eq!(found, expected.as_ref().map(Result::as_ref).map(|r| r.copied()), "{text}");
    }

    #[test]
    fn counters_and_timers_are_read() {
        let incr = r#"{"type":"counter","payload":"1","fields":{"name":"incr","rate":1.0}}"#;
        check(incr, Some(Ok((MetricKind::Counter, "incr", 1.0, 1.0))));
        let timer = r#"{"type":"timer","logger":"sync","payload":12.5,"fields":{"name":"a::b:c|@","rate":0.1}}"#;
        check(timer, Some(Ok((MetricKind::Timer, "sync.a.b_c__", 12.5, 0.1))));
        check(
            r#"{"type":"counter","payload":"-3","fields":{"name":"x"}}"#,
            Some(Ok((MetricKind::Counter, "x", -3.0, 1.0))),
        );
        let null_rate = r#"{"type":"timer","payload":1,"fields":{"name":"n","rate":null}}"#;
        check(null_rate, Some(Ok((MetricKind::Timer, "n", 1.0, 1.0))));
        check(r#"{"type":"wsgi","payload":"1","fields":{"name":"x"}}"#, None);
    }

    #[test]
    fn incomplete_ones_are_refused() {
        check(r#"{"type":"counter","payload":"1"}"#, Some(Err(Refusal::NoName)));
        check(r#"{"type":"counter","payload":"1","fields":{"name":""}}"#, Some(Err(Refusal::NoName)));
        for payload in [r#""""#, r#""x""#, "NaN", "1e999", "null", "true"] {
            let text = format!(r#"{{"type":"timer","payload":{payload},"fields":{{"name":"n"}}}}"#);
            check(&text, Some(Err(Refusal::BadPayload)));
        }
        for rate in ["0", "-1", "NaN", r#""x""#] {
            let text = format!(r#"{{"type":"timer","payload":1,"fields":{{"name":"n","rate":{rate}}}}}"#);
            check(&text, Some(Err(Refusal::BadRate)));
        }
    }
}
