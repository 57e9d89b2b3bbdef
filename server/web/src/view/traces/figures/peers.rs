//! What services call, according to their client and producer spans: databases, caches, queues and hosts.
//!
//! A host is another service if one answered there, which a few traces tell. All other peers are dependencies.
use super::{MINUTE, Minutes, query};
use crate::part::measure;
use crate::query::{Row, ViewError};
use crate::request::RequestContext;
use metlog_model::sql::string;
use metlog_model::time::SECOND;
use metlog_reports::range::{Micros, Range, timestamp};
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// The spans that are calls. Node reports a client that cannot connect only with a root span of its own.
const CALLS: &str =
    "(kind in ('client', 'producer') or (name = 'tcp.connect' and parent_span_id = '' and status = 'error'))";
/// Where a span says what it calls, in today's conventions of OpenTelemetry and in older ones.
const STORE: &str = "coalesce(attributes['db.system.name'], attributes['db.system'], '')";
const QUEUE: &str = "coalesce(attributes['messaging.system'], '')";
const HOST: &str = "coalesce(attributes['server.address'], attributes['net.peer.name'], attributes['peer.hostname'], \
     split_part(split_part(coalesce( \
       split_part(attributes['url.full'], '/', 3), split_part(attributes['http.url'], '/', 3)), '?', 1), '@', -1), \
     attributes['peer.service'], attributes['network.peer.address'], attributes['net.peer.ip'], '')";
const PORT: &str =
    "coalesce(attributes['server.port'], attributes['net.peer.port'], attributes['network.peer.port'], '')";

/// How their makers write the names of common systems.
const STORES: [&str; 8] =
    ["PostgreSQL", "MySQL", "MariaDB", "SQLite", "MongoDB", "Elasticsearch", "Cassandra", "ClickHouse"];
const CACHES: [&str; 3] = ["Redis", "Valkey", "Memcached"];
const QUEUES: [&str; 4] = ["Kafka", "RabbitMQ", "ActiveMQ", "Pulsar"];

/// So many calls to each host are looked up, since a trace may lack spans, and so many in all.
const EXAMPLES_PER_HOST: usize = 3;
const EXAMPLES_MAX: usize = 300;
/// An example is a trace's ID followed by a span's.
const TRACE_ID_CHARS: usize = 32;
/// Each bucket of time offers one example, so a time range is cut into about so many.
const BUCKETS: i64 = 16;

/// What a span says about its peer. Any part may be empty.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Target {
    store: String,
    queue: String,
    host: String,
    port: String,
}

impl Target {
    fn of(row: &Row<'_>) -> Target {
        let [store, queue, host, port] = ["store", "queue", "host", "port"].map(|name| row[name].text());
        Target { store, queue, host, port }
    }

    fn system(&self) -> &str {
        if self.store.is_empty() { &self.queue } else { &self.store }
    }

    /// Host and port, written alike for all libraries.
    fn address(&self) -> String {
        let host = self.host.strip_suffix(&format!(":{}", self.port)).unwrap_or(&self.host);
        let host = if matches!(host, "127.0.0.1" | "::1") { "localhost" } else { host };
        let is_implied = host.is_empty() || matches!(self.port.as_str(), "" | "80" | "443");
        if is_implied { host.to_owned() } else { format!("{host}:{}", self.port) }
    }

    fn condition(&self) -> String {
        let [store, queue, host, port] = [&self.store, &self.queue, &self.host, &self.port].map(|text| string(text));
        format!("(store = {store} and queue = {queue} and host = {host} and port = {port})")
    }
}

/// Something that is called.
#[derive(Debug, Clone, Default)]
pub(in crate::view) struct Peer {
    pub(in crate::view) name: String,
    /// `database`, `cache`, `queue` or `host`.
    pub(in crate::view) kind: &'static str,
    /// The services that answer at its address. A dependency has none.
    pub(in crate::view) services: BTreeSet<String>,
    /// The calls of each service.
    pub(in crate::view) callers: BTreeMap<String, Minutes>,
    /// Which of the [`calls`] are to it, in SQL.
    conditions: BTreeSet<String>,
    /// The times of some of them that succeeded.
    successes: BTreeSet<Micros>,
}

impl Peer {
    pub(in crate::view) fn is_dependency(&self) -> bool {
        self.services.is_empty()
    }

    /// The successes with the least hashes. They are spread over the time range and rarely change, so the cache of
    /// aggregates serves the queries about them too.
    fn example_times(&self) -> Vec<Micros> {
        let mut times = Vec::from_iter(self.successes.iter().copied());
        times.sort_by_cached_key(|time| BuildHasherDefault::<DefaultHasher>::default().hash_one(time));
        times.truncate(EXAMPLES_PER_HOST);
        times
    }

    /// The query for its spans that meet a condition.
    pub(in crate::view) fn spans(&self, condition: &str) -> String {
        let own = Vec::from_iter(self.conditions.iter().map(String::as_str)).join(" or ");
        format!("select * from ({})\nwhere {own}", calls("*", condition))
    }

    /// The URL that lists its spans in a range. `more` is empty, or SQL that begins with `and`.
    pub(in crate::view) fn link(&self, request: &RequestContext, range: &Range, more: &str) -> String {
        let sql = format!(
            "select timestamp, trace_id, service, name, status, status_message, duration_nanos / 1e6 as duration_ms\n\
             from ({})\norder by timestamp desc limit 1000",
            self.spans(&format!("timestamp >= :from and timestamp < :to {more}"))
        );
        measure::link(request, range, "/explore", &[("sql", &sql)])
    }
}

/// The query for some columns of the calls that meet a condition, and for the parts of their [`Target`].
fn calls(columns: &str, condition: &str) -> String {
    format!(
        "select {columns},\n  {STORE} as store,\n  {QUEUE} as queue,\n  {HOST} as host,\n  {PORT} as port\n\
         from spans where {condition} and {CALLS}"
    )
}

/// The query for the figures of each service's calls to each [`Target`], in buckets of so many seconds.
pub(in crate::view) fn figures(condition: &str, seconds: i64) -> String {
    let rows = calls(&format!("service, {}", query::of_span("true")), condition);
    query::sql(&rows, "service, store, queue, host, port", seconds)
}

/// The peers of the spans in a time range, given as SQL, with figures for buckets of so many seconds. They are those of
/// one `caller`, or of all.
pub(in crate::view) async fn read(
    request: &RequestContext,
    time: &str,
    caller: Option<&str>,
    seconds: i64,
) -> Result<Vec<Peer>, ViewError> {
    let of_caller = caller.map(|name| format!(" and service = {}", string(name))).unwrap_or_default();
    let condition = format!("{time}{of_caller}");
    let rows = request.query(&figures(&condition, seconds)).await?;
    let names = names(&rows.rows().map(|row| Target::of(&row)).collect());
    let mut peers: BTreeMap<&str, Peer> = BTreeMap::new();
    for row in rows.rows() {
        let target = Target::of(&row);
        let Some(Name { text, kind }) = names.get(&target) else { continue };
        let peer = peers.entry(text).or_insert_with(|| Peer { name: text.clone(), kind, ..Peer::default() });
        let minutes = peer.callers.entry(row["service"].text()).or_default();
        minutes.entry(row["at"].time().unwrap_or_default()).or_default().add(&query::figures(&row));
        peer.conditions.insert(target.condition());
        peer.successes.extend(row["first_success"].time().filter(|_| *kind == "host"));
    }
    let mut peers = Vec::from_iter(peers.into_values());
    let examples = examples(request, &condition, &peers).await?;
    find_services(request, time, &examples, &mut peers).await?;
    Ok(peers)
}

/// The peers in a time range that are no services, with figures in buckets of whole minutes.
pub(in crate::view) async fn dependencies(
    request: &RequestContext,
    range: &Range,
    caller: Option<&str>,
) -> Result<Vec<Peer>, ViewError> {
    let seconds = range.bucket_seconds(BUCKETS).max(MINUTE / SECOND);
    let mut peers = read(request, &range.condition("timestamp"), caller, seconds).await?;
    peers.retain(Peer::is_dependency);
    Ok(peers)
}

#[derive(Debug, PartialEq, Eq)]
struct Name {
    text: String,
    kind: &'static str,
}

/// The peer of each target that names one. Failed calls often say less than others: they may lack the address of the
/// only server of their system, or have only its address.
fn names(targets: &BTreeSet<Target>) -> BTreeMap<Target, Name> {
    let mut addresses: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
    let mut systems: BTreeMap<String, &Target> = BTreeMap::new();
    for target in targets.iter().filter(|target| !target.system().is_empty() && !target.host.is_empty()) {
        addresses.entry(target.system()).or_default().insert(target.address());
        systems.insert(target.address(), target);
    }
    let name = |target: &Target| {
        let address = target.address();
        let known = if target.system().is_empty() { systems.get(&address).copied() } else { Some(target) };
        let Some(known) = known else {
            return (!address.is_empty()).then_some(Name { text: address, kind: "host" });
        };
        let system = known.system();
        let spelled = STORES.into_iter().chain(CACHES).chain(QUEUES).find(|name| name.eq_ignore_ascii_case(system));
        let spelled = spelled.unwrap_or(system);
        let is_one_of_several = !address.is_empty() && addresses.get(system).is_some_and(|all| all.len() > 1);
        let text = if is_one_of_several { format!("{spelled} at {address}") } else { spelled.to_owned() };
        let kind = match known.store.is_empty() {
            true => "queue",
            false if CACHES.contains(&spelled) => "cache",
            false => "database",
        };
        Some(Name { text, kind })
    };
    targets.iter().filter_map(|target| Some((target.clone(), name(target)?))).collect()
}

/// Some successful calls to each host, among those that meet a condition. Each is its trace's ID followed by its own,
/// with the place of its peer.
async fn examples(
    request: &RequestContext,
    condition: &str,
    peers: &[Peer],
) -> Result<BTreeMap<String, usize>, ViewError> {
    // If there are too many hosts, those that are called most often come first.
    let mut busiest = Vec::from_iter(peers);
    busiest.sort_by_key(|peer| std::cmp::Reverse(peer.successes.len()));
    let times: BTreeSet<Micros> = busiest.into_iter().flat_map(Peer::example_times).take(EXAMPLES_MAX).collect();
    if times.is_empty() {
        return Ok(BTreeMap::new());
    }
    let times = Vec::from_iter(times.into_iter().map(timestamp)).join(", ");
    let wanted = format!("{condition} and timestamp in ({times}) and status != 'error'");
    let rows = calls("timestamp, concat(trace_id, span_id) as example", &wanted);
    let keys = "timestamp, store, queue, host, port";
    let rows = request.query(&format!("select {keys}, min(example) as example from ({rows}) group by {keys}")).await?;
    let example = |row: Row<'_>| {
        let target = Target::of(&row).condition();
        let time = row["timestamp"].time()?;
        let place =
            peers.iter().position(|peer| peer.conditions.contains(&target) && peer.successes.contains(&time))?;
        Some((row["example"].text(), place))
    };
    Ok(rows.rows().filter_map(example).collect())
}

/// Finds the services that answered the [`examples`] of calls to each host.
async fn find_services(
    request: &RequestContext,
    time: &str,
    examples: &BTreeMap<String, usize>,
    peers: &mut [Peer],
) -> Result<(), ViewError> {
    let traces = Vec::from_iter(examples.keys().filter_map(|example| example.get(..TRACE_ID_CHARS)).map(string));
    if traces.is_empty() {
        return Ok(());
    }
    let sql = format!(
        "select service, trace_id, span_id, parent_span_id from spans \
         where {time} and kind = 'server' and trace_id in ({}) group by 1, 2, 3, 4",
        traces.join(", ")
    );
    for row in request.query(&sql).await?.rows() {
        // A client and its server may share a span ID.
        let call = ["span_id", "parent_span_id"].map(|id| row["trace_id"].text() + &row[id].text());
        if let Some(at) = call.iter().find_map(|call| examples.get(call)) {
            peers[*at].services.insert(row["service"].text());
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_that_say_less_belong_to_the_same_peer() {
        let cases = [
            (["redis", "", "localhost", "6379"], "Redis (cache)"),
            (["redis", "", "", ""], "Redis (cache)"),
            (["", "", "127.0.0.1", "6379"], "Redis (cache)"),
            (["postgresql", "", "a", "5432"], "PostgreSQL at a:5432 (database)"),
            (["postgresql", "", "b", "5432"], "PostgreSQL at b:5432 (database)"),
            (["", "nats", "c", ""], "nats (queue)"),
            (["", "", "pay.example", "443"], "pay.example (host)"),
            (["", "", "stock:8080", "8080"], "stock:8080 (host)"),
            (["", "", "", ""], ""),
        ];
        let target = |parts: [&str; 4]| {
            let [store, queue, host, port] = parts.map(str::to_owned);
            Target { store, queue, host, port }
        };
        let names = names(&cases.iter().map(|(parts, _)| target(*parts)).collect());
        for (parts, expected) in cases {
            let found = names.get(&target(parts)).map(|name| format!("{} ({})", name.text, name.kind));
            assert_eq!(found.unwrap_or_default(), expected, "{parts:?}");
        }
    }
}
