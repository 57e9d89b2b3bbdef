//! The `[query]` section: where queries are served, and per-query limits.
use super::document::{Section, ValueError};
use super::{fleet, values};
use crate::arguments::AddressOptions;
use metlog_fleet::Token;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;
use toml::de::DeValue;

/// The default HTTP port for queries and for the listener's status.
pub const PORT_QUERY: u16 = 5580;
const MIB: u64 = 1 << 20;

/// Per-query limits, and where queries are served.
#[derive(Debug, Clone, PartialEq)]
pub struct QueryConfig {
    /// HTTP addresses, at least one.
    pub listen: Vec<SocketAddr>,
    /// The addresses for Flight SQL, Apache Arrow's query protocol; empty if it is not served.
    pub flight: Vec<SocketAddr>,
    /// Bytes that one query may use for sorting, joining and grouping. With `None`, the memory budget decides.
    pub memory_bytes: Option<usize>,
    /// Bytes that one query may write to disk when its memory is full.
    pub spill_bytes: u64,
    /// The directory for spilled data, if the file sets one.
    pub spill_directory: Option<PathBuf>,
    /// The most queries that run at once. Further queries wait.
    pub concurrency: usize,
    /// The most rows in a result; `usize::MAX` means no limit.
    pub rows_max: usize,
    /// A query that takes longer is cancelled.
    pub time_max: Duration,
    /// How long a query waits for the store to respond.
    pub store_wait: Duration,
    /// Whether a query's partial aggregates over stored files are cached, so that a later query need not read those
    /// files again.
    pub cache: bool,
    /// The size of the cache in memory for data from a remote store.
    pub object_cache_bytes: u64,
    /// The size of the cache on disk for data from a remote store.
    pub disk_cache_bytes: u64,
    /// Whether `metlog serve` divides the work of a large query among all servers that read the same warehouse.
    pub is_distributed: bool,
    /// The secret that signs the calls between servers. With `None`, the token from `[fleet]` signs them.
    pub token: Option<Token>,
    /// The size of the smallest scan that is shared with other servers, if the file sets it.
    pub distribute_from_bytes: Option<u64>,
    /// The label that tells redundant Prometheus servers apart, which scrape the same targets and so send the same
    /// series.
    pub replica_label: Option<String>,
}

/// Parses one address or a list of them, and refuses an empty value.
fn some_addresses(value: &DeValue<'_>) -> Result<Vec<SocketAddr>, ValueError> {
    let addresses = values::addresses(value)?;
    if addresses.is_empty() { values::address(value).map(|address| vec![address]) } else { Ok(addresses) }
}

fn replica_label(value: &DeValue<'_>) -> Result<String, ValueError> {
    match values::any_text(value)? {
        label if ["__name__", "job", "instance"].contains(&label.as_str()) => Err(ValueError::Malformed {
            expected: "an external label in which only the replicas differ, such as \"prometheus_replica\"",
        }),
        label => Ok(label),
    }
}

/// Reads `[query]`. The `--http` flag overrides `listen`.
pub(super) fn read(root: &mut Section<'_>, flags: &AddressOptions, default_ip: IpAddr) -> QueryConfig {
    let mut section = root.section("query");
    let default = || vec![SocketAddr::from((default_ip, PORT_QUERY + flags.listen_offset))];
    let typed = section.read("listen", some_addresses);
    let time_bounds = Duration::from_millis(100)..=Duration::from_secs(86_400);
    let wait_bounds = Duration::from_millis(100)..=Duration::from_secs(3_600);
    let config = QueryConfig {
        listen: flags.http.map(|address| vec![address]).or(typed).unwrap_or_else(default),
        flight: section.read("flight", values::addresses).unwrap_or_default(),
        memory_bytes: section.read("memory", values::size(16 * MIB..=1024 * 1024 * MIB)).map(|bytes| bytes as usize),
        spill_bytes: section.read("spill_max", values::size(0..=1 << 50)).unwrap_or(64 * 1024 * MIB),
        spill_directory: section.read("spill_directory", values::path),
        concurrency: section.read("concurrency", values::integer(1..=1_000)).unwrap_or(4) as usize,
        rows_max: section.read("rows_max", values::integer(1..=1_000_000_000)).map_or(usize::MAX, |rows| rows as usize),
        time_max: section.read("time_max", values::duration(time_bounds)).unwrap_or(Duration::from_secs(30)),
        store_wait: section.read("store_wait", values::duration(wait_bounds)).unwrap_or(Duration::from_secs(5)),
        cache: section.read("cache", values::boolean).unwrap_or(true),
        object_cache_bytes: section.read("object_cache", values::size(0..=1024 * 1024 * MIB)).unwrap_or(64 * MIB),
        disk_cache_bytes: section.read("disk_cache", values::size(0..=1024 * 1024 * MIB)).unwrap_or(0),
        is_distributed: section.read("distributed", values::boolean).unwrap_or(false),
        token: section.read("token", fleet::token),
        distribute_from_bytes: section.read("distribute_from", values::size(0..=1 << 50)),
        replica_label: section.read("replica_label", replica_label),
    };
    section.finish();
    config
}
