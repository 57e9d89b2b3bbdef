//! The names by which metrics say that they measure requests, and that some of these failed.
//!
//! Incidents and the pages of services both go by these tables. Names are OpenTelemetry's; Prometheus has the same ones
//! with `_` for each dot.
use regex::Regex;
use std::sync::LazyLock;

/// OpenTelemetry's histograms of requests and jobs, today's first, each with the unit in its name in Prometheus.
const STANDARD: [(&str, &str); 7] = [
    ("http.server.request.duration", "seconds"),
    ("rpc.server.call.duration", "seconds"),
    ("http.server.duration", "milliseconds"),
    ("http.server.duration", "seconds"),
    ("rpc.server.duration", "milliseconds"),
    ("messaging.process.duration", "seconds"),
    ("faas.invoke_duration", "seconds"),
];
/// The histograms of common libraries and proxies for Prometheus.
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
/// Where such libraries count statuses if their histogram has none.
pub(crate) const COUNTERS: [&str; 4] = [
    "http_requests_total",
    "http_server_requests_total",
    "django_http_responses_total_by_status_total",
    "grpc_server_handled_total",
];
/// Any other timer or counter is about requests if its name has one of these words.
const WORDS: [&str; 2] = ["request", "response"];
/// A name with one of these parts is about what a service calls.
const OF_CALLEES: [&str; 7] = ["cache", "client", "db", "outgoing", "redis", "sql", "upstream"];

/// The values of a tag that tell how a request ended, as regular expressions.
struct Statuses {
    /// The server is at fault.
    failed: &'static str,
    /// The request was served, or its client is at fault.
    served: &'static str,
}

/// HTTP's codes, also as `5xx`, and gRPC's as its Go library writes them.
const CODES: Statuses = Statuses {
    failed: "5[0-9x][0-9x]|Unknown|DeadlineExceeded|Unimplemented|Internal|Unavailable|DataLoss",
    served: "[1-4][0-9x][0-9x]|OK",
};
/// The first of these tags that a series has decides.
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

/// For each of the [`STATUS_TAGS`], its label in Prometheus and what failed and served requests have there.
static STATUS_LABELS: LazyLock<[(String, [Regex; 2]); STATUS_TAGS.len()]> = LazyLock::new(|| {
    let whole = |pattern: &str| Regex::new(&format!("^({pattern})$")).expect("a constant pattern is valid");
    STATUS_TAGS.map(|(tag, statuses)| (tag.replace('.', "_"), [statuses.failed, statuses.served].map(whole)))
});

/// Prometheus's histograms of requests. A job's first one counts. Unlike a pattern, a list of names lets a query skip
/// all other samples.
pub(crate) static HISTOGRAMS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let standard = STANDARD.iter().map(|(name, unit)| format!("{}_{unit}", name.replace('.', "_")));
    standard.chain(OF_LIBRARIES.map(str::to_owned)).collect()
});

pub(crate) fn is_standard(name: &str) -> bool {
    STANDARD.iter().any(|(standard, _)| *standard == name)
}

fn standard_names() -> String {
    Vec::from_iter(STANDARD.iter().map(|(name, _)| format!("'{name}'"))).join(", ")
}

/// True if a name begins like that of a call. Unless such a service is known, `redis.request` is about calls to Redis.
pub(crate) fn may_be_callee(name: &str) -> bool {
    name.split(['.', '_']).next().is_some_and(|part| OF_CALLEES.contains(&part))
}

/// True if a series is about what its service calls. The first part of its name may be the service.
pub fn is_of_callee(name: &str) -> bool {
    name.split(['.', '_']).skip(1).any(|part| OF_CALLEES.iter().any(|word| word.eq_ignore_ascii_case(part)))
}

/// True if a timer or counter is about its service's requests.
pub fn is_of_requests(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    (is_standard(&name) || WORDS.iter().any(|word| name.contains(word))) && !is_of_callee(&name)
}

/// The SQL condition for the names that [`is_of_requests`] may accept.
pub(crate) fn of_requests_sql() -> String {
    let words = String::from_iter(WORDS.map(|word| format!(" or name ilike '%{word}%'")));
    format!("(name in ({}){words}) and name not like 'http.client.%'", standard_names())
}

/// SQL for a row of `metrics`: true if its requests failed, false if they were served, and null if it does not say or
/// is not about requests. Without a tag, the end of its name may say, as in `response.503`. A standard histogram has a
/// tag whenever a request failed.
pub fn has_failed_sql() -> String {
    let outcome = |value: &str, Statuses { failed, served }: &Statuses| {
        format!("case when {value} ~ '^({failed})$' then true when {value} ~ '^({served})$' then false end")
    };
    let tagged = STATUS_TAGS.iter().map(|(tag, statuses)| {
        let value = format!("tags['{tag}']");
        format!("when {value} != '' then {} ", outcome(&value, statuses))
    });
    format!(
        "case when not ({}) then null {}when name in ({}) then false else {} end",
        of_requests_sql(),
        String::from_iter(tagged),
        standard_names(),
        outcome("split_part(name, '.', -1)", &CODES)
    )
}

/// The labels that tell how requests ended, for PromQL's `by`.
pub(crate) fn status_labels() -> String {
    Vec::from_iter(STATUS_LABELS.iter().map(|(label, _)| label.as_str())).join(", ")
}

/// Like [`has_failed_sql`], for a series of Prometheus's with this name and these labels.
pub(crate) fn has_failed<'l>(name: &str, label: impl Fn(&str) -> Option<&'l str>) -> Option<bool> {
    let Some((value, [failed, served])) = STATUS_LABELS.iter().find_map(|(name, all)| Some((label(name)?, all))) else {
        return HISTOGRAMS[..STANDARD.len()].iter().any(|standard| standard == name).then_some(false);
    };
    if failed.is_match(value) { Some(true) } else { served.is_match(value).then_some(false) }
}

#[cfg(test)]
mod tests {
    use super::*;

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
