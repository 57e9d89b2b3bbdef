//! Says which fields a *short name* stands for. The term `field.route=/pay` compares every field of a row whose key is
//! `route` or ends in `.route`, and holds if any of them passes. As `token` is one of the `tokens`, the term's prefix
//! is the singular of the table's map: `field`, `attribute` or `tag`.
//!
//! **Invariant.** Only the name and the key decide, so a term means the same for any rows. Saved filters have such
//! terms, so these rules must not change.
use crate::column;
use metlog_model::table::Table;

/// The names that access logs, OpenTelemetry and pino give to a response's status.
const OF_STATUS: [&str; 3] = ["status", "status_code", "statusCode"];
/// With one of these in its key, a version is not that of the service.
const OF_PLATFORM: [&str; 6] = ["telemetry.", "scope.", "runtime.", "os.", "protocol.", "http."];

/// Returns the column that a filter names for a short name: `field.user` for `user`.
pub(crate) fn column(table: Table, name: &str) -> Option<String> {
    Some(format!("{}.{name}", column::maps(table).first()?.strip_suffix('s')?))
}

/// Returns the short name in such a column.
pub(crate) fn in_column(table: Table, text: &str) -> Option<&str> {
    text.strip_prefix(&column(table, "")?).filter(|name| !name.is_empty())
}

/// Returns a key without the numbers that tell its repetitions apart: `user` for `user#2`.
pub(crate) fn unnumbered(mut key: &str) -> &str {
    while key.ends_with(|c: char| c.is_ascii_digit())
        && let Some(rest) = key.trim_end_matches(|c: char| c.is_ascii_digit()).strip_suffix('#')
    {
        key = rest;
    }
    key
}

/// True if a short name stands for the field with this key.
pub(crate) fn is_named(name: &str, key: &str) -> bool {
    let key = unnumbered(key);
    let ends_in = |name: &str| key.strip_suffix(name).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    match name {
        "status" => OF_STATUS.into_iter().any(ends_in),
        // `db.host` and `peer.hostname` are not where the row comes from.
        "host" | "hostname" => key.strip_prefix("resource.").unwrap_or(key) == name,
        "version" => ends_in(name) && !OF_PLATFORM.iter().any(|part| key.contains(part)),
        _ => ends_in(name),
    }
}

/// A map, and the short name that is looked for among its keys.
pub(crate) struct Sought {
    pub(crate) map: String,
    pub(crate) name: String,
}

/// Returns where a table's rows have the fields of a short name, apart from its [`standard`] places.
pub(crate) fn sought(table: Table, name: &str) -> Vec<Sought> {
    // Spans have a third map, with the attributes of the instrumentation library, which is left out.
    let maps = column::maps(table).into_iter().take(2);
    let mut all = Vec::from_iter(maps.map(|map| Sought { map, name: name.to_owned() }));
    if let Some(key) = name.strip_prefix("resource.").filter(|_| table == Table::Spans) {
        all.push(Sought { map: "resource_attributes".to_owned(), name: key.to_owned() });
    }
    // Prometheus writes OpenTelemetry's names with `_` for each dot.
    if table == Table::Metrics && name.contains('.') {
        all.push(Sought { map: "tags".to_owned(), name: name.replace('.', "_") });
    }
    all
}

/// True if a field such as `fields.http.route` is among those that are [`sought`].
pub(crate) fn is_sought(sought: &[Sought], field: &str) -> bool {
    field.split_once('.').is_some_and(|(map, key)| sought.iter().any(|it| it.map == map && is_named(&it.name, key)))
}

/// True if a short name stands for a column, or for a field such as `fields.http.route`.
pub(crate) fn covers(table: Table, name: &str, place: &str) -> bool {
    standard(name).contains(&place) || is_sought(&sought(table, name), place)
}

/// Returns the places, across all tables, in which senders usually put the host, the version or the environment. Some
/// appear twice, because Prometheus writes OpenTelemetry's names with `_` for each dot.
pub(crate) fn standard(name: &str) -> &'static [&'static str] {
    match name {
        "host" | "hostname" | "host.name" => {
            &["hostname", "resource_attributes.host.name", "resource_attributes.hostname", "attributes.host.name"]
        }
        "version" => &[
            "fields.service.version",
            "fields.resource.service.version",
            "fields.label.app.kubernetes.io/version",
            "fields.label.version",
            "fields.service_version",
            "fields.kubernetes.labels.app.kubernetes.io/version",
            "resource_attributes.service.version",
            "attributes.service.version",
            "tags.service.version",
            "tags.service_version",
        ],
        "service.version" => &["tags.service_version"],
        "environment" | "env" => &[
            "fields.resource.deployment.environment.name",
            "fields.resource.deployment.environment",
            "fields.deployment.environment.name",
            "fields.deployment.environment",
            "fields.service.environment",
            "fields.environment",
            "fields.env",
            "resource_attributes.deployment.environment.name",
            "resource_attributes.deployment.environment",
            "resource_attributes.environment",
            "resource_attributes.env",
            "attributes.environment",
            "attributes.env",
            "tags.deployment.environment.name",
            "tags.deployment.environment",
            "tags.deployment_environment_name",
            "tags.deployment_environment",
            "tags.environment",
            "tags.env",
        ],
        _ => &[],
    }
}
