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
    /// What the key says about a span's callee, if anything. Such a value is ignored in server spans, which use the
    /// same keys for their callers, and would make too many groups.
    pub of_callee: Option<Callee>,
}

/// What an attribute says about the callee of a span.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Callee {
    /// The kind of database or cache.
    Store,
    /// The kind of message queue.
    Queue,
    /// The host's name.
    Host,
    /// The whole URL.
    Url,
    /// The name of the service.
    Service,
    /// The IP address.
    Address,
    /// The port.
    Port,
}

impl Callee {
    /// Returns the keys of the attributes, with OpenTelemetry's current name before the older ones.
    pub fn keys(self) -> impl Iterator<Item = &'static str> {
        SPANS.iter().filter(move |it| it.of_callee == Some(self)).filter_map(|it| it.key)
    }
}

const fn column(column: &'static str) -> Dimension {
    Dimension { column, key: None, detail: Detail::Whole, of_callee: None }
}

const fn entry(map: &'static str, key: &'static str) -> Dimension {
    Dimension { key: Some(key), ..column(map) }
}

const fn callee(part: Callee, key: &'static str) -> Dimension {
    Dimension { of_callee: Some(part), ..entry("attributes", key) }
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
    callee(Callee::Store, "db.system.name"),
    callee(Callee::Store, "db.system"),
    callee(Callee::Queue, "messaging.system"),
    callee(Callee::Host, "server.address"),
    callee(Callee::Host, "net.peer.name"),
    callee(Callee::Host, "peer.hostname"),
    Dimension { detail: Detail::Authority, ..callee(Callee::Url, "url.full") },
    Dimension { detail: Detail::Authority, ..callee(Callee::Url, "http.url") },
    callee(Callee::Service, "service.peer.name"),
    callee(Callee::Service, "peer.service"),
    callee(Callee::Address, "network.peer.address"),
    callee(Callee::Address, "net.peer.ip"),
    callee(Callee::Port, "server.port"),
    callee(Callee::Port, "net.peer.port"),
    callee(Callee::Port, "network.peer.port"),
    // Last, since some services put IDs into their operations' names.
    column("name"),
];
