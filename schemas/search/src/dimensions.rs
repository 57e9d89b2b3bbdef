//! The columns and fields by which the [tally](crate::tally) of each table counts rows. A tally has precomputed counts
//! for each group of rows that agree in all these *dimensions*. The lists have everything that the web UI's pages group
//! and filter by.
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
    /// True if the key describes the span's callee. The tally ignores the value in server spans: there the same keys
    /// describe the callers, which would make too many groups.
    pub is_of_callee: bool,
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
        self.key_list().iter().copied()
    }

    const fn key_list(self) -> &'static [&'static str] {
        match self {
            Callee::Store => &["db.system.name", "db.system"],
            Callee::Queue => &["messaging.system"],
            Callee::Host => &["server.address", "net.peer.name", "peer.hostname"],
            Callee::Url => &["url.full", "http.url"],
            Callee::Service => &["service.peer.name", "peer.service"],
            Callee::Address => &["network.peer.address", "net.peer.ip"],
            Callee::Port => &["server.port", "net.peer.port", "network.peer.port"],
        }
    }
}

const fn column(column: &'static str) -> Dimension {
    Dimension { column, key: None, detail: Detail::Whole, is_of_callee: false }
}

const fn entry(map: &'static str, key: &'static str) -> Dimension {
    Dimension { key: Some(key), ..column(map) }
}

/// The dimension for the attribute whose key is the `nth` of `part.keys()`.
const fn callee(part: Callee, nth: usize) -> Dimension {
    Dimension { is_of_callee: true, ..entry("attributes", part.key_list()[nth]) }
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
    callee(Callee::Store, 0),
    callee(Callee::Store, 1),
    callee(Callee::Queue, 0),
    callee(Callee::Host, 0),
    callee(Callee::Host, 1),
    callee(Callee::Host, 2),
    Dimension { detail: Detail::Authority, ..callee(Callee::Url, 0) },
    Dimension { detail: Detail::Authority, ..callee(Callee::Url, 1) },
    callee(Callee::Service, 0),
    callee(Callee::Service, 1),
    callee(Callee::Address, 0),
    callee(Callee::Address, 1),
    callee(Callee::Port, 0),
    callee(Callee::Port, 1),
    callee(Callee::Port, 2),
    // The whole name comes last, since some services put IDs into their spans' names, which makes too many groups.
    column("name"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_counted_by_every_key_of_a_callee() {
        let parts =
            [Callee::Store, Callee::Queue, Callee::Host, Callee::Url, Callee::Service, Callee::Address, Callee::Port];
        let counted = SPANS.iter().filter(|it| it.is_of_callee).filter_map(|it| it.key);
        assert_eq!(Vec::from_iter(counted), Vec::from_iter(parts.into_iter().flat_map(Callee::keys)));
    }
}
