//! The columns and fields by which the [tally](crate::tally) of each table counts rows. The lists have everything that
//! the web UI's pages group and filter by.
//!
//! Each tally names its own dimensions, so the lists may change between releases. A page that needs another dimension
//! reads the rows instead.
use crate::tally::Detail;

/// A column, or a key of a map, by which a tally counts rows.
#[derive(Debug, Clone, Copy)]
pub struct Dimension {
    /// The name of the table's column.
    pub column: &'static str,
    /// The key within the map, if `column` is a column of maps.
    pub key: Option<&'static str>,
    /// How much of each value is kept.
    pub detail: Detail,
    /// True if the key describes what a span calls. The value is ignored in server spans, which use the same keys for
    /// their callers, and would make too many groups.
    pub is_of_callee: bool,
}

const fn column(column: &'static str) -> Dimension {
    Dimension { column, key: None, detail: Detail::Whole, is_of_callee: false }
}

const fn entry(map: &'static str, key: &'static str) -> Dimension {
    Dimension { key: Some(key), ..column(map) }
}

const fn callee(key: &'static str) -> Dimension {
    Dimension { is_of_callee: true, ..entry("attributes", key) }
}

/// The dimensions of each table, with the most important first. A dimension is left out of a tally if it would make too
/// many groups.
pub const OF_TABLES: [&[Dimension]; 2] = [MESSAGES, SPANS];

const MESSAGES: &[Dimension] = &[
    column("severity"),
    column("logger"),
    entry("fields", "service.name"),
    // The names under which shippers report the environment.
    entry("fields", "resource.deployment.environment.name"),
    entry("fields", "resource.deployment.environment"),
    entry("fields", "service.environment"),
    entry("fields", "namespace"),
    // The names under which shippers report the service's version.
    entry("fields", "service.version"),
    entry("fields", "resource.service.version"),
    entry("fields", "label.app.kubernetes.io/version"),
    entry("fields", "label.version"),
    entry("fields", "service_version"),
    entry("fields", "kubernetes.labels.app.kubernetes.io/version"),
    column("type"),
    column("hostname"),
];

const SPANS: &[Dimension] = &[
    column("service"),
    entry("resource_attributes", "deployment.environment.name"),
    entry("resource_attributes", "deployment.environment"),
    entry("resource_attributes", "k8s.namespace.name"),
    entry("resource_attributes", "service.version"),
    entry("attributes", "service.version"),
    column("kind"),
    column("status"),
    Dimension { detail: Detail::Connection, ..column("name") },
    Dimension { detail: Detail::Emptiness, ..column("parent_span_id") },
    column("sampling_probability"),
    Dimension { detail: Detail::Bucket, ..column("duration_nanos") },
    callee("db.system.name"),
    callee("db.system"),
    callee("messaging.system"),
    callee("server.address"),
    callee("net.peer.name"),
    callee("peer.hostname"),
    Dimension { detail: Detail::Authority, ..callee("url.full") },
    Dimension { detail: Detail::Authority, ..callee("http.url") },
    callee("peer.service"),
    callee("network.peer.address"),
    callee("net.peer.ip"),
    callee("server.port"),
    callee("net.peer.port"),
    callee("network.peer.port"),
    // Last, since some services put IDs into their operations' names.
    column("name"),
];
