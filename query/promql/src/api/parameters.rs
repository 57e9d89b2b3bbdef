//! Parses and validates the parameters of an API request, from the form and the URL.
use crate::request::{Evaluation, Limit, Lookup};
use crate::timing::{self, TIME_MAX, Timing};
use chrono::{DateTime, Utc};
use metlog_engine::{Error, ErrorKind};

/// Maximum number of `match[]` parameters.
const SELECTORS_MAX: usize = 100;

/// The times that Prometheus's Go client sends for an unbounded range. RFC 3339 cannot represent these years.
const EVER: [(&str, i64); 2] =
    [("-292273086-05-16T16:47:06Z", i64::MIN), ("292277025-08-18T07:12:54.999999999Z", i64::MAX)];

pub(super) struct Parameters(Vec<(String, String)>);

fn invalid(name: &str, why: &str) -> Error {
    Error::new(ErrorKind::Request, format!("invalid parameter \"{name}\": {why}"))
}

/// Parses a number of seconds into milliseconds.
fn milliseconds(text: &str) -> Option<i64> {
    text.parse::<f64>().ok().filter(|seconds| seconds.is_finite()).map(|seconds| (seconds * 1e3).round() as i64)
}

impl Parameters {
    /// Collects the parameters. If a name is in both the form and the URL, the form takes precedence.
    pub(super) fn new(form: &[u8], query: &str) -> Parameters {
        let of_query = form_urlencoded::parse(query.as_bytes()).into_owned();
        Parameters(form_urlencoded::parse(form).into_owned().chain(of_query).collect())
    }

    /// Returns the first value of a parameter. An empty value counts as absent.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()).filter(|value| !value.is_empty())
    }

    fn read<T>(&self, name: &str, expected: &str, parse: impl Fn(&str) -> Option<T>) -> Result<Option<T>, Error> {
        let read = |text| parse(text).ok_or_else(|| invalid(name, &format!("expected {expected}, not {text:?}")));
        self.get(name).map(read).transpose()
    }

    fn time(&self, name: &str) -> Result<Option<i64>, Error> {
        self.read(name, "seconds since 1970 or a time in RFC 3339", |text| {
            let written = || DateTime::parse_from_rfc3339(text).ok().map(|time| time.timestamp_millis());
            let ever = || EVER.iter().find(|(written, _)| *written == text).map(|(_, time)| *time);
            milliseconds(text).or_else(written).or_else(ever)
        })
    }

    /// Parses a duration parameter into milliseconds.
    pub(super) fn duration(&self, name: &str) -> Result<Option<i64>, Error> {
        self.read(name, "seconds or a duration such as 1m30s", |text| {
            milliseconds(text).or_else(|| timing::duration(text)).filter(|length| (0..=TIME_MAX).contains(length))
        })
    }

    /// Parses a limit parameter, where 0 means no limit.
    pub(super) fn limit(&self, name: &str) -> Result<Limit, Error> {
        Ok(self.read(name, "a whole number that is not negative", |text| text.parse().ok())?.filter(|limit| *limit > 0))
    }

    /// Parses a limit of the `metadata` route, where a negative number means no limit and 0 means no results.
    pub(super) fn signed_limit(&self, name: &str) -> Result<Limit, Error> {
        let limit = self.read(name, "a whole number", |text| text.parse::<i64>().ok())?;
        Ok(limit.and_then(|limit| limit.try_into().ok()))
    }

    pub(super) fn instant(&self) -> Result<Evaluation, Error> {
        self.evaluation(Timing::instant(self.time("time")?.unwrap_or_else(|| Utc::now().timestamp_millis()))?)
    }

    pub(super) fn range(&self) -> Result<Evaluation, Error> {
        let required = |name: &str, value: Option<i64>| value.ok_or_else(|| invalid(name, "it is required"));
        let start = required("start", self.time("start")?)?;
        let end = required("end", self.time("end")?)?;
        self.evaluation(Timing::range(start, end, required("step", self.duration("step")?)?)?)
    }

    fn evaluation(&self, timing: Timing) -> Result<Evaluation, Error> {
        Ok(Evaluation {
            expression: self.get("query").ok_or_else(|| invalid("query", "it is required"))?.to_owned(),
            timing,
            lookback: self.duration("lookback_delta")?.filter(|lookback| *lookback > 0),
            limit: self.limit("limit")?,
        })
    }

    pub(super) fn lookup(&self, needs_selector: bool) -> Result<Lookup, Error> {
        let selectors: Vec<String> =
            self.0.iter().filter(|(key, _)| key == "match[]").map(|(_, text)| text.clone()).collect();
        if needs_selector && selectors.is_empty() {
            return Err(invalid("match[]", "it is required"));
        }
        if selectors.len() > SELECTORS_MAX {
            return Err(invalid("match[]", &format!("it is given more than {SELECTORS_MAX} times")));
        }
        let start = self.time("start")?.unwrap_or(i64::MIN);
        let end = self.time("end")?.unwrap_or(i64::MAX);
        Ok(Lookup { selectors, start, end, limit: self.limit("limit")? })
    }
}

/// Decodes a label name from a URL path, where it may be escaped in Prometheus's way. For example, `U__a_2e_b__c`
/// stands for `a.b_c`.
pub(super) fn label_name(segment: &str) -> String {
    let unescape = |mut rest: &str| {
        let mut name = String::new();
        while let Some((plain, after)) = rest.split_once('_') {
            let (code, after) = after.split_once('_')?;
            name.push_str(plain);
            name.push(if code.is_empty() { '_' } else { char::from_u32(u32::from_str_radix(code, 16).ok()?)? });
            rest = after;
        }
        Some(name + rest)
    };
    segment.strip_prefix("U__").and_then(unescape).unwrap_or_else(|| segment.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_and_durations_have_two_forms() {
        let parameters =
            Parameters::new(b"query=a%2Bb&start=1.5", "query=c&end=1970-01-01T01:02:00%2B01:00&step=1m30s&limit=0");
        let Evaluation { expression, timing, limit, .. } = parameters.range().unwrap();
        assert_eq!((&*expression, timing, limit), ("a+b", Timing { start: 1_500, end: 120_000, step: 90_000 }, None));
    }

    #[test]
    fn mistakes_are_explained() {
        for (query, expected) in [
            ("start=0&end=1&step=1", "\"query\": it is required"),
            ("query=a&start=NaN&end=1&step=1", "\"start\": expected seconds"),
            ("query=a&start=0&end=1&step=-1", "\"step\": expected seconds"),
            ("query=a&start=0&end=1&step=0", "at least a millisecond"),
            ("query=a&start=2&end=1&step=1", "must not be before"),
            ("query=a&start=-1e300&end=1e300&step=1", "out of range"),
            ("query=a&start=0&end=11001&step=1", "more than 11,000 points"),
        ] {
            let message = Parameters::new(b"", query).range().unwrap_err().message;
            assert!(message.contains(expected), "{query}: {message}");
        }
    }

    #[test]
    fn escaped_label_names_are_read() {
        assert_eq!(["U__a_2e_b__c", "a_2e_b", "U__a_"].map(label_name), ["a.b_c", "a_2e_b", "U__a_"]);
    }
}
