//! Usage documentation for metlog's own functions, shown by `SHOW FUNCTIONS` and in call errors.
use datafusion::logical_expr::{DocSection, Documentation};
use std::collections::HashMap;
use std::sync::LazyLock;

/// Each function's name, syntax, and a description of its result.
const OWN: [(&str, &str, &str); 74] = [
    (
        "any_field_matches",
        "any_field_matches(fields, pattern)",
        "True if the pattern matches the value of a field, except for the labels that say where a row comes from.",
    ),
    ("arg_max", "arg_max(x, y)", "The x of the row with the largest y."),
    ("arg_min", "arg_min(x, y)", "The x of the row with the smallest y."),
    ("array_regexp_like", "array_regexp_like(list, pattern)", "True if the pattern matches any string in the list."),
    (
        "attribute_values",
        "attribute_values(events, key)",
        "The values of an attribute across events or links, or of a repeated key in a map, as a list of strings.",
    ),
    ("binned_quantile", "binned_quantile(x, q, weight)", "The weighted q-quantile of the finite values, within 0.4 %."),
    (
        "calendar_bucket",
        "calendar_bucket(interval, timestamp, zone)",
        "Like time_bucket, but by the clocks and the calendar of the time zone, and in that zone.",
    ),
    ("cohorts", "cohorts(hash, period, is_first, is_again)", "The users of each first period, and their return."),
    ("date_add", "date_add(date, days)", "The date that many days later."),
    ("date_sub", "date_sub(date, days)", "The date that many days earlier."),
    ("datediff", "datediff(end, start)", "The number of days from one date to another."),
    ("day", "day(date)", "The day of the month."),
    ("dayofmonth", "dayofmonth(date)", "The day of the month."),
    ("dayofweek", "dayofweek(date)", "The day of the week, from 1 for Sunday to 7 for Saturday."),
    ("duration_bucket", "duration_bucket(nanos)", "The duration, rounded down by less than a tenth."),
    ("event_names", "event_names(events)", "The names of a span's events, as a list of strings."),
    ("exception_fields", "exception_fields(events)", "The attributes of a span's first exception, as a map."),
    (
        "exception_group",
        "exception_group(payload, fields)",
        "The bug behind a message's exception, as JSON with its id, name and type; empty if it has none.",
    ),
    ("exception_message", "exception_message(payload, fields)", "The first line of what a message's exception says."),
    (
        "exception_of",
        "exception_of(payload, fields)",
        "The type and place of a message's exception; empty if it has none.",
    ),
    ("exception_text", "exception_text(fields)", "The values of the fields that describe an exception, as one string."),
    (
        "extract_field",
        "extract_field(text, template)",
        "The part of the text that a template such as 'took <ms:duration>' finds, or null.",
    ),
    (
        "field_matches",
        "field_matches(fields, name, operator, value)",
        "True if any field whose key is the name, or ends in a dot and the name, passes the comparison.",
    ),
    (
        "field_value",
        "field_value(fields, name)",
        "The value of the field whose key is the name, or else ends in a dot and the name.",
    ),
    (
        "funnel_steps",
        "funnel_steps(events, within[, before])",
        "How many steps were taken in order, within a time of the first.",
    ),
    (
        "gauge_points",
        "gauge_points(from, until, interval, zone, statistic, ...)",
        "For a group of the gauges in metrics, a list with the time and the statistics of each bucket.",
    ),
    ("gauge_end", "gauge_end(timestamp)", "When a statsd gauge with reports at these times stops counting."),
    ("hashed_distinct", "hashed_distinct(hash)", "The number of distinct results of text_hash."),
    ("hex", "hex(x)", "The hexadecimal digits of an integer, or of the bytes of a text."),
    ("hour", "hour(time)", "The hour, from 0 to 23."),
    ("json_contains", "json_contains(json, key, …)", "True if the path exists."),
    ("json_get", "json_get(json, key, …)", "The value at the path: strings unquoted, everything else as JSON."),
    ("json_get_array", "json_get_array(json, key, …)", "The items of an array, as JSON."),
    ("json_get_bool", "json_get_bool(json, key, …)", "The boolean at the path."),
    ("json_get_float", "json_get_float(json, key, …)", "The number at the path."),
    ("json_get_int", "json_get_int(json, key, …)", "The integer at the path."),
    ("json_get_json", "json_get_json(json, key, …)", "The value at the path, as JSON."),
    ("json_get_str", "json_get_str(json, key, …)", "The string at the path."),
    ("json_length", "json_length(json, key, …)", "The number of items in an array, or of keys in an object."),
    ("json_object_keys", "json_object_keys(json, key, …)", "The keys of an object."),
    ("last_reports", "last_reports(timestamp)", "The four latest different times, from the latest backwards."),
    ("locate", "locate(part, text[, start])", "The position of the part in the text, from 1; 0 if it is not there."),
    ("left_values", "left_values(map, n)", "The map of strings with each value cut to its first n characters."),
    ("log_pattern", "log_pattern(text)", "The text with its numbers, IDs and addresses replaced by <*>."),
    ("lpad", "lpad(text, length[, filling])", "The text, filled on the left or cut to that many characters."),
    ("map_bytes", "map_bytes(map)", "The bytes of all keys and values of a map of strings."),
    ("md5", "md5(text)", "The MD5 digest, in hexadecimal digits."),
    ("minute", "minute(time)", "The minute, from 0 to 59."),
    ("month", "month(date)", "The month, from 1 to 12."),
    ("parse_url", "parse_url(url, part[, key])", "A part of a URL, such as 'HOST' or 'PATH', or a key of its 'QUERY'."),
    ("quarter", "quarter(date)", "The quarter of the year, from 1 to 4."),
    (
        "regexp_extract",
        "regexp_extract(text, pattern[, group])",
        "The text matched by a group, by default the first; empty if nothing matches.",
    ),
    ("repeat", "repeat(text, count)", "The text, that many times."),
    ("request_failed", "request_failed(name, tags)", "Whether the requests of a series failed; null if unknown."),
    ("rpad", "rpad(text, length[, filling])", "The text, filled on the right or cut to that many characters."),
    ("scaled", "scaled(sum, count, samples)", "A total over a timer's samples, scaled by their sample rate."),
    ("second", "second(time)", "The whole seconds, from 0 to 59."),
    ("service_of", "service_of(logger, fields['service.name'])", "The service of a message."),
    ("services_of", "services_of(name, tags)", "The services that a series belongs to, as a list of strings."),
    ("sha2", "sha2(text, bits)", "The SHA-2 digest of 224, 256, 384 or 512 bits, in hexadecimal digits."),
    ("size", "size(list)", "The number of items in a list or a map; -1 for null."),
    ("sketch_merge", "sketch_merge(sketch)", "Merges sketches into one."),
    ("sketch_quantile", "sketch_quantile(sketch, q)", "The q-quantile of the samples, for q from 0 to 1."),
    ("sketch_scale", "sketch_scale(sketch, factor)", "A sketch of the samples multiplied by the factor."),
    ("split", "split(text, pattern)", "The parts of the text between the matches of a regular expression."),
    ("text_hash", "text_hash(text)", "A 64-bit hash of the text."),
    (
        "time_bucket",
        "time_bucket(interval, timestamp[, origin])",
        "The start of the interval that contains the timestamp.",
    ),
    ("summary_calls", "summary_calls(trace_id, shape, span_ids)", "As trace_calls, from rows of trace_summaries."),
    (
        "trace_calls",
        "trace_calls(trace_id, span_id, parent_span_id, service, kind, status)",
        "Calls between services across traces: parent, child, calls and errors for each pair.",
    ),
    (
        "trace_tree",
        "trace_tree(span_id, parent_span_id, start_unix_nanos, duration_nanos)",
        "The tree of a trace: for each span its position, depth, children, descendants, self_nanos and critical_nanos.",
    ),
    ("unit_ms", "unit_ms(unit)", "The length of a timer's unit in ms: 1 without a unit, null if it measures no time."),
    ("unix_timestamp", "unix_timestamp([time[, pattern]])", "Seconds since 1970. A pattern is like 'yyyy-MM-dd'."),
    ("weekofyear", "weekofyear(date)", "The number of the week, as in ISO 8601."),
    ("year", "year(date)", "The year."),
];

static DOCUMENTS: LazyLock<HashMap<&str, Documentation>> = LazyLock::new(|| {
    let section = DocSection { include: false, label: "metlog", description: None };
    let documents = OWN.map(|(name, form, gives)| (name, Documentation::builder(section.clone(), gives, form).build()));
    documents.into_iter().collect()
});

/// Returns the documentation of one of metlog's own functions, or `None` for any other name.
pub(super) fn of(name: &str) -> Option<&'static Documentation> {
    DOCUMENTS.get(name)
}
