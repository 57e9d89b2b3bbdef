//! Naming conventions that identify request metrics, and the tags that mark a request as failed.
//!
//! Incident detection and the service pages share these tables. The *standard* names are those that OpenTelemetry
//! defines. In Prometheus, they have `_` for each dot.
use crate::constant;
use crate::service::entries;
use arrow::array::{ArrayRef, BooleanArray, StringArray};
use arrow::error::ArrowError;
pub use metlog_search::dimensions::Callee;
use regex::Regex;
use std::sync::LazyLock;

/// OpenTelemetry's histograms of requests and jobs, with current names before older ones. Each is paired with the unit
/// that is appended to the name in Prometheus.
const STANDARD: [(&str, &str); 7] = [
    ("http.server.request.duration", "seconds"),
    ("rpc.server.call.duration", "seconds"),
    ("http.server.duration", "milliseconds"),
    ("http.server.duration", "seconds"),
    ("rpc.server.duration", "milliseconds"),
    ("messaging.process.duration", "seconds"),
    ("faas.invoke_duration", "seconds"),
];
/// The request histograms that common libraries and proxies export to Prometheus.
const OF_LIBRARIES: [&str; 12] = [
    "http_server_requests_seconds",
    "http_request_duration_seconds",
    "http_requests_duration_seconds",
    "flask_http_request_duration_seconds",
    "starlette_request_duration_seconds",
    "django_http_requests_latency_seconds_by_view_method",
    "grpc_server_handling_seconds",
    "caddy_http_request_duration_seconds",
    "traefik_service_request_duration_seconds",
    "nginx_ingress_controller_request_duration_seconds",
    "request_duration_seconds",
    "request_latency_seconds",
];
/// The counters in which libraries count requests by status. They are used when a histogram has no status label.
pub const COUNTERS: [&str; 4] = [
    "http_requests_total",
    "http_server_requests_total",
    "django_http_responses_total_by_status_total",
    "grpc_server_handled_total",
];
/// A timer or counter with a non-standard name is taken to measure requests if the name contains one of these words,
/// unless the name indicates outgoing calls.
const WORDS: [&str; 2] = ["request", "response"];
/// A name's parts are separated by `.` or `_`. A name with one of these parts measures a service's outgoing calls,
/// rather than the requests that it serves.
const OF_CALLEES: [&str; 7] = ["cache", "client", "db", "outgoing", "redis", "sql", "upstream"];
/// The start of the names of OpenTelemetry's metrics of outgoing requests.
const OF_CLIENTS: &str = "http.client.";

/// The SQL that calls [`have_failed`] for a row of `metrics`.
pub const HAS_FAILED: &str = "request_failed(name, tags)";

/// The values of a tag that tell how a request ended, as regular expressions.
struct Statuses {
    /// The server is at fault.
    failed: &'static str,
    /// The request was served, or the client is at fault.
    served: &'static str,
}

/// HTTP status codes, including the form `5xx`, and gRPC codes as the Go library writes them.
const CODES: Statuses = Statuses {
    failed: "5[0-9x][0-9x]|Unknown|DeadlineExceeded|Unimplemented|Internal|Unavailable|DataLoss",
    served: "[1-4][0-9x][0-9x]|OK",
};
/// The tags that hold a request's status. If a series has several, the first in this list decides.
const STATUS_TAGS: [(&str, Statuses); 9] = [
    ("http.response.status_code", CODES),
    ("http.status_code", CODES),
    (
        "rpc.response.status_code",
        Statuses { failed: "UNKNOWN|DEADLINE_EXCEEDED|UNIMPLEMENTED|INTERNAL|UNAVAILABLE|DATA_LOSS", served: ".+" },
    ),
    ("rpc.grpc.status_code", Statuses { failed: "2|4|12|13|14|15", served: ".+" }),
    ("grpc_code", CODES),
    ("status_code", CODES),
    ("status", CODES),
    ("code", CODES),
    ("error.type", Statuses { failed: ".+", served: ".+" }),
];

/// [`Statuses`] as compiled patterns.
struct Outcomes {
    failed: Regex,
    served: Regex,
}

impl Outcomes {
    fn new(statuses: &Statuses) -> Outcomes {
        let whole = |pattern: &str| constant(&format!("^({pattern})$"));
        Outcomes { failed: whole(statuses.failed), served: whole(statuses.served) }
    }

    fn has_failed(&self, value: &str) -> Option<bool> {
        if self.failed.is_match(value) { Some(true) } else { self.served.is_match(value).then_some(false) }
    }
}

/// For each of the [`STATUS_TAGS`]: the label's name in Prometheus, and the patterns for failed and served requests.
static STATUS_LABELS: LazyLock<[(String, Outcomes); STATUS_TAGS.len()]> =
    LazyLock::new(|| STATUS_TAGS.map(|(tag, statuses)| (tag.replace('.', "_"), Outcomes::new(&statuses))));
/// The patterns for a status that is the last part of a metric's name, as in `response.503`.
static AT_END_OF_NAME: LazyLock<Outcomes> = LazyLock::new(|| Outcomes::new(&CODES));

/// The Prometheus names of request histograms, in order of preference for a job that has several. This is a list rather
/// than a pattern, so that a query can skip all other samples.
pub static HISTOGRAMS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let standard = STANDARD.iter().map(|(name, unit)| format!("{}_{unit}", name.replace('.', "_")));
    standard.chain(OF_LIBRARIES.map(str::to_owned)).collect()
});

/// Returns the SQL for the name of a span's *callee*, the system that the span calls.
///
/// Each of the `parts` is a group of attributes that can name a callee. For example, `Callee::Url` is the attributes
/// that hold a URL. The SQL gives the value of the first such attribute that the span has, or else the empty string. Of
/// a URL, only the host and port count.
pub fn callee_sql(parts: &[Callee]) -> String {
    let mut values = String::new();
    for part in parts {
        values.extend(part.keys().map(|key| match part {
            Callee::Url => {
                format!("split_part(split_part(split_part(attributes['{key}'], '/', 3), '?', 1), '@', -1), ")
            }
            _ => format!("attributes['{key}'], "),
        }));
    }
    format!("coalesce({values}'')")
}

/// True for one of OpenTelemetry's histograms of requests and jobs.
pub fn is_standard(name: &str) -> bool {
    STANDARD.iter().any(|(standard, _)| *standard == name)
}

fn standard_names() -> String {
    Vec::from_iter(STANDARD.iter().map(|(name, _)| format!("'{name}'"))).join(", ")
}

/// Returns whether a name begins with a word for outgoing calls, as `redis.request` does.
///
/// Such a name is ambiguous. It can measure calls to Redis, or the requests of a service that is itself named `redis`.
/// It is taken to measure outgoing calls, unless a service of that name is known.
pub fn may_be_callee(name: &str) -> bool {
    name.split(['.', '_']).next().is_some_and(|part| OF_CALLEES.contains(&part))
}

/// Returns whether a series measures outgoing calls. The first part of the name is ignored, because that part may be
/// the service's own name.
pub fn is_of_callee(name: &str) -> bool {
    name.split(['.', '_']).skip(1).any(|part| OF_CALLEES.iter().any(|word| word.eq_ignore_ascii_case(part)))
}

/// Returns whether a timer or counter measures the requests that a service handles.
pub fn is_of_requests(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    (is_standard(&name) || WORDS.iter().any(|word| name.contains(word))) && !is_of_callee(&name)
}

/// Returns an SQL condition that preselects metric names for [`is_of_requests`]. The condition lets through most names
/// of outgoing calls, so the caller must still test each name.
pub fn of_requests_sql() -> String {
    let words = String::from_iter(WORDS.map(|word| format!(" or name ilike '%{word}%'")));
    format!("(name in ({}){words}) and name not like '{OF_CLIENTS}%'", standard_names())
}

/// True for the names that [`of_requests_sql`] selects.
fn may_be_of_requests(name: &str) -> bool {
    let lower_case = name.to_ascii_lowercase();
    (is_standard(name) || WORDS.iter().any(|word| lower_case.contains(word))) && !name.starts_with(OF_CLIENTS)
}

/// Returns the outcome for each row of `metrics`: true if the requests failed, false if they were served, and null if
/// the row has no status or does not measure requests.
///
/// # Errors
/// If the tags are not maps of strings.
pub fn have_failed(names: &StringArray, tags: &ArrayRef) -> Result<BooleanArray, ArrowError> {
    let mut outcomes = Vec::new();
    let mut previous = "";
    let mut is_candidate = false;
    for (name, tags) in names.iter().zip(entries(tags)?) {
        let name = name.unwrap_or_default();
        // Rows usually come sorted by name, so the check is repeated only when the name changes.
        if name != previous {
            previous = name;
            is_candidate = may_be_of_requests(name);
        }
        outcomes.push(if is_candidate { series_has_failed(name, tags) } else { None });
    }
    Ok(BooleanArray::from(outcomes))
}

/// Returns whether the requests of a series failed. Returns `None` if that is unknown.
///
/// A standard histogram always has a status tag for failed requests, so a series of it without such a tag means
/// success. For any other series without a status tag, the status is taken from the end of the name, as in
/// `response.503`.
fn series_has_failed<'t>(name: &str, tags: impl Iterator<Item = (&'t str, &'t str)>) -> Option<bool> {
    let statuses = tags
        .filter(|(_, value)| !value.is_empty())
        .filter_map(|(key, value)| Some((STATUS_TAGS.iter().position(|(tag, _)| *tag == key)?, value)));
    match statuses.min_by_key(|(place, _)| *place) {
        Some((place, value)) => STATUS_LABELS[place].1.has_failed(value),
        None if is_standard(name) => Some(false),
        None => AT_END_OF_NAME.has_failed(name.rsplit('.').next()?),
    }
}

/// Returns the status labels as a comma-separated list, for PromQL's `by`.
pub fn status_labels() -> String {
    Vec::from_iter(STATUS_LABELS.iter().map(|(label, _)| label.as_str())).join(", ")
}

/// Like [`have_failed`], for one Prometheus series. `label` looks up the value of a label.
pub fn has_failed<'l>(name: &str, label: impl Fn(&str) -> Option<&'l str>) -> Option<bool> {
    let Some((value, outcomes)) = STATUS_LABELS.iter().find_map(|(name, all)| Some((label(name)?, all))) else {
        return HISTOGRAMS[..STANDARD.len()].iter().any(|standard| standard == name).then_some(false);
    };
    outcomes.has_failed(value)
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{MapBuilder, StringBuilder};
    use std::sync::Arc;

    #[test]
    fn the_first_tag_with_a_status_decides_and_else_the_name() {
        let cases = [
            ("shop.Request_time", vec![("code", "200"), ("http.status_code", "503")], Some(true)),
            ("shop.Request_time", vec![("http.status_code", ""), ("code", "404")], Some(false)),
            ("shop.Request_time", vec![("status", "paid"), ("code", "500")], None),
            ("shop.Request_time", vec![], None),
            ("shop.orders", vec![("status", "500")], None),
            ("shop.response.503", vec![], Some(true)),
            ("shop.response.2xx", vec![("host", "500")], Some(false)),
            ("rpc.server.duration", vec![("rpc.grpc.status_code", "14")], Some(true)),
            ("messaging.process.duration", vec![("error.type", "KeyError")], Some(true)),
            ("messaging.process.duration", vec![], Some(false)),
            ("http.client.request.duration", vec![("http.response.status_code", "500")], None),
        ];
        let mut maps = MapBuilder::new(None, StringBuilder::new(), StringBuilder::new());
        for (_, tags, _) in &cases {
            for (key, value) in tags {
                maps.keys().append_value(key);
                maps.values().append_value(value);
            }
            maps.append(true).unwrap();
        }
        let names = StringArray::from_iter_values(cases.iter().map(|(name, ..)| name));
        let found = have_failed(&names, &(Arc::new(maps.finish()) as ArrayRef)).unwrap();
        assert_eq!(Vec::from_iter(&found), cases.map(|(.., expected)| expected));
    }

    #[test]
    fn names_tell_requests_from_calls() {
        for name in ["rpc.server.call.duration", "http.server.request.duration", "shop.Request_time", "cache.request"] {
            assert!(is_of_requests(name), "{name}");
        }
        for name in ["rpc.client.call.duration", "http.client.request.duration", "shop.db.request", "shop.render"] {
            assert!(!is_of_requests(name), "{name}");
        }
    }

    #[test]
    fn the_first_label_with_a_status_decides() {
        let outcome = |name: &str, labels: &[(&str, &'static str)]| {
            has_failed(name, |wanted| labels.iter().find(|(label, _)| *label == wanted).map(|(_, value)| *value))
        };
        let grpc = |code| [("rpc_response_status_code", code), ("error_type", code)];
        assert_eq!(outcome("rpc_server_call_duration_seconds", &grpc("INTERNAL")), Some(true));
        assert_eq!(outcome("rpc_server_call_duration_seconds", &grpc("NOT_FOUND")), Some(false));
        assert_eq!(outcome("rpc_server_duration_milliseconds", &[("rpc_grpc_status_code", "14")]), Some(true));
        assert_eq!(outcome("messaging_process_duration_seconds", &[("error_type", "KeyError")]), Some(true));
        assert_eq!(outcome("messaging_process_duration_seconds", &[]), Some(false));
        assert_eq!(outcome("request_duration_seconds", &[("status", "5xx")]), Some(true));
        assert_eq!(outcome("request_duration_seconds", &[("status", "paid")]), None);
        assert_eq!(outcome("request_duration_seconds", &[]), None);
    }
}
