//! Regular expressions for text logs of requests, whose groups become fields.
//!
//! To support another log, add a row to [`PATTERNS`] and a sample to `fixtures/patterns.txt`.
use super::{Unit, add_duration, milliseconds, parts_of, without_query};
use crate::record::Fields;
use regex::{CaptureLocations, Regex, RegexSet};
use std::sync::{LazyLock, OnceLock};

/// The layout of a log of requests.
pub(crate) struct Pattern {
    pub name: &'static str,
    /// Named groups become fields, except `time`, `utc`, `epoch` and `duration`. The group `utc` is a time in UTC that
    /// is written without a zone. The group `request` is split into method, path and protocol. `\q` matches one
    /// character of a quoted string.
    regex: &'static str,
    /// The groups whose sum is the duration.
    durations: &'static [&'static str],
    unit: Unit,
}

/// The known layouts, each below an example of what it matches. The first pattern that matches a line is used.
pub(crate) static PATTERNS: [Pattern; 8] = [
    // http TIME app/shop 10.0.0.1:2817 10.0.0.2:80 0.001 0.25 0.001 200 200 34 512 "GET / HTTP/1.1"
    Pattern {
        name: "AWS load balancer",
        regex: concat!(
            r"^(?:(?<scheme>https?|h2|grpcs|wss?) )?(?<time>\d{4}-\S+Z) (?<elb>\S+) (?<client>\S+):\d+ (?<target>\S+) ",
            r"(?<request_processing_time>[-.0-9]+) (?<target_processing_time>[-.0-9]+) ",
            r"(?<response_processing_time>[-.0-9]+) (?<status>\d+|-) (?<target_status>\d+|-) ",
            r#"(?<received_bytes>\d+) (?<bytes>\d+) "(?<request>\q*)"(?: "(?<user_agent>\q*)")?"#,
            r#"(?: (?<ssl_cipher>\S+) (?<ssl_protocol>\S+))?(?: (?<target_group>\S+) "(?<amzn_trace_id>\q*)")?"#,
        ),
        durations: &["request_processing_time", "target_processing_time", "response_processing_time"],
        unit: Unit::Seconds,
    },
    // tls 2.0 2025-03-04T05:06:07 net/shop g3d4 10.0.0.1:2817 10.0.0.2:443 250 2 34 512
    Pattern {
        name: "AWS network load balancer",
        regex: concat!(
            r"^(?<scheme>tls) \d\.\d (?<utc>\d{4}-[-:.T0-9]+)Z? (?<elb>\S+) (?<listener>\S+) (?<client>\S+):\d+ ",
            r"(?<destination>\S+) (?<duration>\d+|-) (?<tls_handshake_time>\d+|-) (?<received_bytes>\d+) ",
            r"(?<bytes>\d+)(?: (?<tls_alert>\S+) \S+ \S+ (?<ssl_cipher>\S+) (?<ssl_protocol>\S+) \S+ (?<vhost>\S+))?",
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // OWNER_ID shop [04/Mar/2025:05:06:07 +0000] 10.0.0.1 ann 3E57 REST.GET.OBJECT a "GET /a" 200 - 512 512 7
    Pattern {
        name: "Amazon S3",
        regex: concat!(
            r"^[0-9a-f]{64} (?<bucket>\S+) \[(?<time>\S+ \S+)\] (?<client>\S+) (?<user>\S+) (?<request_id>\S+) ",
            r#"(?<operation>\S+) (?<key>\S+) (?:"(?<request>\q*)"|-) (?<status>\d+|-) (?<error_code>\S+) "#,
            r#"(?<bytes>\d+|-) \S+ (?<duration>\d+|-)(?: \S+ "(?<referer>\q*)" "(?<user_agent>\q*)")?"#,
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // [2025-03-04T05:06:07.123Z] "GET / HTTP/1.1" 200 - 34 512 250 249 "-" "curl" "cc21" "shop" "10.0.0.2:80"
    Pattern {
        name: "Envoy",
        regex: concat!(
            r#"^\[(?<time>\d{4}-\S+)\] "(?<request>\q*)" (?<status>\d+) (?<response_flags>\S+) "#,
            // Istio adds these columns to Envoy's format.
            r#"(?:(?<response_code_details>\S+) \S+ "\q*" )?"#,
            r#"(?<received_bytes>\d+) (?<bytes>\d+) (?<duration>\d+) \S+ "(?<forwarded_for>\q*)" "#,
            r#""(?<user_agent>\q*)" "(?<request_id>\q*)" "(?<vhost>\q*)" "(?<target>\q*)""#,
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // 10.0.0.1:2817 [04/Mar/2025:05:06:07.123] www shop/web1 1/0/2/9/12 200 512 - - ---- 1/1/1/1/0 0/0 "GET /"
    Pattern {
        name: "HAProxy",
        regex: concat!(
            r"^(?<client>\S+):\d+ \[(?<time>\S+)\] (?<frontend>\S+) (?<backend>[^ /]+)/(?<target>\S+) ",
            r"(?:-?\d+/){4}\+?(?<duration>-?\d+) (?<status>-?\d+) \+?(?<bytes>\d+) \S+ \S+ ",
            r#"(?<termination_state>\S{4}) \S+ \S+ (?:\{[^}]*\} )*"(?<request>\q*)"#,
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // [pid: 7|app: 0|req: 1/1] 10.0.0.1 () {30 vars} [TIME] GET / => generated 5 bytes in 2 msecs (HTTP/1.1 200)
    Pattern {
        name: "uWSGI",
        regex: concat!(
            r"^(?:\{[^}]*\} )*\[pid: (?<worker_pid>\d+)\|app: \S+ \S+\] (?<client>\S*) \((?<user>[^)]*)\) \{[^}]*\} ",
            r"\[(?<time>[^\]]+)\] (?<method>\S+) (?<path>.*) => generated (?<bytes>\d+) bytes ",
            r"in (?<duration>\d+ [a-z]+).*?\((?<protocol>\S*) (?<status>\d+)\)",
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // [GIN] 2025/03/04 - 05:06:07 | 200 |   1.25ms |   10.0.0.1 | GET      "/cart"
    Pattern {
        name: "Gin",
        regex: concat!(
            r"^\[GIN\] (?<time>\S+ - \S+) \| +(?<status>\d+) +\| +(?<duration>\S+) \| +(?<client>\S+) \| +",
            r#"(?<method>[A-Z]+) +"(?<path>\q*)""#,
        ),
        durations: &["duration"],
        unit: Unit::Milliseconds,
    },
    // # User@Host: ann[ann] @ web1 [10.0.0.1]
    // # Query_time: 2.5  Lock_time: 0.001 Rows_sent: 1  Rows_examined: 900
    // SET timestamp=1741064767;
    Pattern {
        name: "MySQL's slow log",
        regex: concat!(
            r"^(?:# Time: (?<time>.+)\n)?# User@Host: (?<user>[^\[\n]*)\[[^\]\n]*\] @ (?<client_host>\S*) ",
            r"\[(?<client>\S*)\].*\n(?:#.*\n)*?# Query_time: (?<duration>\S+) +Lock_time: (?<lock_time>\S+) +",
            r"Rows_sent: (?<rows_sent>\d+) +Rows_examined: (?<rows_examined>\d+).*",
            r"(?:\n(?:#.*\n)*(?:use (?<database>.*);\n)?SET (?:\S*,)?timestamp=(?<epoch>[.0-9]+);)?",
        ),
        durations: &["duration"],
        unit: Unit::Seconds,
    },
];

/// All patterns at once. Most lines match none, and a single pass shows that.
static ANY: LazyLock<RegexSet> =
    LazyLock::new(|| RegexSet::new(PATTERNS.iter().map(Pattern::expanded)).expect("the constant patterns are valid"));
/// Each pattern with its groups, compiled when it is first tried.
static REGEXES: [OnceLock<Regex>; PATTERNS.len()] = [const { OnceLock::new() }; PATTERNS.len()];

impl Pattern {
    fn expanded(&self) -> String {
        // ASCII character classes compile much faster than Unicode's, and to a smaller program.
        self.regex.replace(r"\S", r"[^ \n]").replace(r"\d", "[0-9]").replace(r"\q", r#"(?:[^"\\\n]|\\.)"#)
    }
}

/// The name of the pattern that matched a message, and the message's timestamps.
pub(crate) struct Matched<'t> {
    pub name: &'static str,
    pub time: Option<&'t str>,
    /// Whether `time` is in UTC although it is written without a zone.
    pub is_utc: bool,
    /// A second timestamp, in seconds since 1970. Callers prefer it to a `time` without a zone.
    pub epoch: Option<&'t str>,
}

/// Reusable buffers for the capture groups of each pattern.
#[derive(Debug, Default)]
pub(crate) struct Groups([Option<CaptureLocations>; PATTERNS.len()]);

/// Adds the groups of the first matching pattern to `fields`. Returns `None`, and adds nothing, if no pattern matches.
pub(crate) fn read<'t>(text: &'t str, groups: &mut Groups, fields: &mut Fields) -> Option<Matched<'t>> {
    if !ANY.is_match(text) {
        return None;
    }
    // Each pattern is anchored, so the wrong ones fail early. `ANY.matches` would read the whole line again.
    let (pattern, regex, groups) =
        PATTERNS.iter().zip(&REGEXES).zip(&mut groups.0).find_map(|((pattern, regex), groups)| {
            let regex = regex.get_or_init(|| Regex::new(&pattern.expanded()).expect("a constant pattern is valid"));
            let groups = groups.get_or_insert_with(|| regex.capture_locations());
            regex.captures_read(groups, text).map(|_| (pattern, regex, &*groups))
        })?;
    let value = |name: &str| group_text(text, groups, regex.capture_names().position(|known| known == Some(name))?);
    for (at, name) in regex.capture_names().enumerate() {
        let Some(name) = name else { continue };
        match (name, group_text(text, groups, at)) {
            ("time" | "utc" | "epoch" | "duration", _) | (_, None) => (),
            ("request", Some(request)) => add_request(request, fields),
            ("path", Some(target)) => fields.push(name, without_query(target)),
            (name, Some(value)) => fields.push(name, value),
        }
    }
    // The sum is `None` if any of its parts is missing.
    let duration = pattern.durations.iter().map(|name| milliseconds(value(name)?, pattern.unit)).sum();
    add_duration(duration, fields);
    let utc = value("utc");
    Some(Matched { name: pattern.name, time: value("time").or(utc), is_utc: utc.is_some(), epoch: value("epoch") })
}

/// The text of the group with this index. Returns `None` if the group is unmatched, empty, or the placeholder `-`.
fn group_text<'t>(text: &'t str, groups: &CaptureLocations, index: usize) -> Option<&'t str> {
    let (start, end) = groups.get(index)?;
    match &text[start..end] {
        "" | "-" => None,
        value => Some(value),
    }
}

/// Adds the method, path and protocol of a request such as `GET /cart HTTP/1.1`.
fn add_request(request: &str, fields: &mut Fields) {
    for (key, mut value) in parts_of(request).into_iter().flatten() {
        // A proxy may log the whole URL.
        if key == "path"
            && !value.starts_with('/')
            && let Some((_, address)) = value.split_once("://")
        {
            let (host, path) = address.split_at(address.find('/').unwrap_or(address.len()));
            fields.push("vhost", host);
            value = path;
        }
        fields.push(key, value);
    }
}
