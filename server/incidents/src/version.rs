//! Where spans and messages name the version of their service, and the environment that it runs in.
use metlog_filter::{Operator, term};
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
const ENVIRONMENT_FIELDS: [&str; 4] =
    ["resource.deployment.environment.name", "resource.deployment.environment", "service.environment", "namespace"];
/// Further fields in which a request in an access log may name its environment. The counts that are stored with
/// messages lack them, so a query about all messages would have to read each row.
const ACCESS_FIELDS: [&str; 5] =
    ["deployment.environment.name", "deployment.environment", "environment", "env", "resource.k8s.namespace.name"];
const ENVIRONMENT_ATTRIBUTES: [&str; 3] =
    ["deployment.environment.name", "deployment.environment", "k8s.namespace.name"];
/// The labels in which a Prometheus series may name its environment, with the likeliest first.
pub(crate) const ENVIRONMENT_LABELS: [&str; 4] =
    ["deployment_environment_name", "deployment_environment", "environment", "env"];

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
    first_of("fields", &ENVIRONMENT_FIELDS)
}

/// Returns the map column, and the keys in it that may name a row's environment, with the likeliest first.
fn environment_keys(table: Table) -> (&'static str, Vec<&'static str>) {
    if table == Table::Messages {
        ("fields", [&ENVIRONMENT_FIELDS[..], &ACCESS_FIELDS].concat())
    } else if table == Table::Spans {
        ("resource_attributes", ENVIRONMENT_ATTRIBUTES.into())
    } else {
        let (named, namespace) = ENVIRONMENT_ATTRIBUTES.split_at(2);
        ("tags", [named, &ENVIRONMENT_LABELS, namespace].concat())
    }
}

/// Returns the SQL for the environment in which a request counts, for a row of `messages`, `spans` or `metrics`.
pub fn environment_of(table: Table) -> String {
    let (map, keys) = environment_keys(table);
    first_of(map, &keys)
}

/// Returns the filter for the rows whose [`environment_of`] is `name`: the first key that a row has decides.
pub fn in_environment(table: Table, name: &str) -> String {
    let (map, keys) = environment_keys(table);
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
