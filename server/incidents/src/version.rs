//! Where spans and messages name the version of their service, and the environment that it runs in.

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

/// The SQL for a span's version. Spans in the format of the Zipkin tracer have no resource attributes, so the span's
/// own attributes are the fallback.
pub const OF_SPAN: &str = "coalesce(resource_attributes['service.version'], attributes['service.version'], '')";
/// The SQL for a span's environment.
pub const ENVIRONMENT_OF_SPAN: &str = "coalesce(resource_attributes['deployment.environment.name'], \
     resource_attributes['deployment.environment'], resource_attributes['k8s.namespace.name'], '')";

/// Returns the SQL for a message's version.
pub fn of_message() -> String {
    first_of(&FIELDS)
}

/// Returns the SQL for a message's environment.
pub fn environment_of_message() -> String {
    first_of(&ENVIRONMENT_FIELDS)
}

fn first_of(fields: &[&str]) -> String {
    format!("coalesce({}'')", fields.iter().map(|key| format!("fields['{key}'], ")).collect::<String>())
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
