//! Where spans and messages name the version of their service, and the environment that it runs in.
use metlog_filter::{Operator, environment, term};
use metlog_model::table::Table;

/// The fields in which a message may name its version, with the likeliest first. In order, they are used by: metlog's
/// clients and the Elastic Common Schema; OpenTelemetry; a Kubernetes pod's labels (two fields); clients of the log
/// database Loki; and the log shipper Fluent Bit.
pub const FIELDS: [&str; 6] = [
    "service.version",
    "resource.service.version",
    "label.app.kubernetes.io/version",
    "label.version",
    "service_version",
    "kubernetes.labels.app.kubernetes.io/version",
];

/// The SQL for a span's version. Spans in the format of the Zipkin tracer have no resource attributes, so the span's
/// own attributes are the fallback.
pub const OF_SPAN: &str = "coalesce(resource_attributes['service.version'], attributes['service.version'], '')";
/// The SQL for a span's environment.
pub const ENVIRONMENT_OF_SPAN: &str = "coalesce(resource_attributes['deployment.environment.name'], \
     resource_attributes['deployment.environment'], resource_attributes['k8s.namespace.name'], '')";

/// Returns the SQL for a message's version.
pub fn of_message() -> String {
    first_of("fields", &FIELDS)
}

/// Returns the SQL for a message's environment.
pub fn environment_of_message() -> String {
    first_of("fields", &environment::OF_SHIPPERS)
}

/// Returns the SQL for the environment in which a request counts, for a row of `messages`, `spans` or `metrics`.
pub fn environment_of(table: Table) -> String {
    let (map, keys) = environment::keys(table);
    first_of(map, &keys)
}

/// Returns the filter for the rows whose [`environment_of`] is `name`: the first key that a row has decides.
pub fn in_environment(table: Table, name: &str) -> String {
    let (map, keys) = environment::keys(table);
    let mut filter = String::new();
    for key in keys.iter().rev().map(|key| format!("{map}.{key}")) {
        let is_named = term(&key, Operator::Equal, name);
        filter = if filter.is_empty() {
            is_named
        } else {
            format!("({is_named} or {} {filter})", term(&key, Operator::NotMatches, "."))
        };
    }
    filter
}

/// Returns the SQL for the value of the first of `keys` that a map column has, or else for the empty string.
pub fn first_of(map: &str, keys: &[&str]) -> String {
    format!("coalesce({}'')", String::from_iter(keys.iter().map(|key| format!("{map}['{key}'], "))))
}

/// Returns SQL for a version without the `v` of `v1.2`. A container image's tag often has that prefix while the program
/// in the image does not.
pub fn normalised(version: &str) -> String {
    format!("regexp_replace({version}, '^[vV]([0-9])', '\\1')")
}

/// Removes the `v` of `v1.2` from a version that has already been read, as [`normalised`] does in SQL.
pub(crate) fn without_prefix(version: &str) -> &str {
    let number = version.strip_prefix(['v', 'V']).filter(|rest| rest.starts_with(|first: char| first.is_ascii_digit()));
    number.unwrap_or(version)
}
