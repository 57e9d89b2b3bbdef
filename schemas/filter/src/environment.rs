//! The keys in which a row names its environment. Pages and incidents take the first one that a row has.
use crate::{Operator, short_name, term};
use metlog_model::table::Table;

/// The fields in which shippers name a message's environment. The counts that are stored with messages have them.
pub const OF_SHIPPERS: [&str; 4] =
    ["resource.deployment.environment.name", "resource.deployment.environment", "service.environment", "namespace"];
/// Further fields in which a request in an access log may name its environment. The counts that are stored with
/// messages lack them, so a query about all messages would have to read each row.
const OF_ACCESSES: [&str; 5] =
    ["deployment.environment.name", "deployment.environment", "environment", "env", "resource.k8s.namespace.name"];
const ATTRIBUTES: [&str; 3] = ["deployment.environment.name", "deployment.environment", "k8s.namespace.name"];
/// The labels in which a Prometheus series may name its environment, with the likeliest first.
pub const LABELS: [&str; 4] = ["deployment_environment_name", "deployment_environment", "environment", "env"];

/// Returns the map column, and the keys in it that may name a row's environment, with the likeliest first.
pub fn keys(table: Table) -> (&'static str, Vec<&'static str>) {
    if table == Table::Messages {
        ("fields", [&OF_SHIPPERS[..], &OF_ACCESSES].concat())
    } else if table == Table::Spans {
        ("resource_attributes", ATTRIBUTES.into())
    } else {
        let (named, namespace) = ATTRIBUTES.split_at(2);
        ("tags", [named, &LABELS, namespace].concat())
    }
}

/// True for a key that names a Kubernetes namespace, which only stands in for an environment.
pub(crate) fn is_namespace(key: &str) -> bool {
    key.contains("namespace")
}

/// Returns the filter that `env:name` is written out as.
pub fn search(table: Table, name: &str) -> String {
    term(&short_name::column(table, "env").unwrap_or_default(), Operator::Equal, name)
}

/// True if a filter's column, such as `field.env` or `fields.service.environment`, always holds an environment.
pub fn is_column(table: Table, column: &str) -> bool {
    matches!(short_name::in_column(table, column), Some("env" | "environment"))
        || short_name::standard("env").contains(&column)
}
