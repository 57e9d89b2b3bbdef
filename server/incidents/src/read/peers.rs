//! Reads the peers that services call, according to client and producer spans.
//!
//! A host may really be another service. To find out, a few example calls are looked up in their traces, to see whether
//! some service has a server span for them. All other named peers are dependencies.
use super::figures::{self, Counted};
use super::operations::Chosen;
use super::spans::Spans;
use super::warehouse::{Error, Row, Warehouse, one_of, rows, timestamp, within};
use crate::conventions::{Callee, callee_sql};
use crate::judge::figures::Micros;
use crate::judge::system::{Peer, Target};
use crate::requests::CALLS;
use metlog_filter::{Operator, term};
use metlog_model::sql::string;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::ops::Range;

/// The official spellings of common databases, for display.
const STORES: [&str; 8] =
    ["PostgreSQL", "MySQL", "MariaDB", "SQLite", "MongoDB", "Elasticsearch", "Cassandra", "ClickHouse"];
const CACHES: [&str; 3] = ["Redis", "Valkey", "Memcached"];
const QUEUES: [&str; 4] = ["Kafka", "RabbitMQ", "ActiveMQ", "Pulsar"];

/// The name by which a filter compares what a span calls.
const CALLEE: &str = "attribute.callee";

/// The number of calls that are looked up for each host. One would not do, since a trace may lack spans.
const EXAMPLES_PER_HOST: usize = 3;
/// The most calls that are looked up for all hosts together.
const EXAMPLES_MAX: usize = 300;
/// The length of the trace ID in an example call, which is written as the trace ID followed by the span ID.
const TRACE_ID_CHARS: usize = 32;

impl Target {
    /// Reads a target from a row that has the [`target_columns`].
    pub(super) fn from_row(row: &Row<'_>) -> Result<Target, Error> {
        Ok(Target {
            store: row.text("store")?,
            queue: row.text("queue")?,
            host: row.text("host")?,
            port: row.text("port")?,
        })
    }

    fn system(&self) -> &str {
        if self.store.is_empty() { &self.queue } else { &self.store }
    }

    /// Returns the host and port in a form that is the same for all instrumentation libraries.
    fn address(&self) -> String {
        let host = self.host.strip_suffix(&format!(":{}", self.port)).unwrap_or(&self.host);
        let host = if matches!(host, "127.0.0.1" | "::1") { "localhost" } else { host };
        let is_implied = host.is_empty() || matches!(self.port.as_str(), "" | "80" | "443");
        if is_implied { host.to_owned() } else { format!("{host}:{}", self.port) }
    }

    /// Returns what a search for the calls to this target must name.
    fn callees(&self) -> Vec<&str> {
        let port = if matches!(self.port.as_str(), "80" | "443") { "" } else { &self.port };
        [self.system(), &self.host, port].into_iter().filter(|name| !name.is_empty()).collect()
    }

    fn condition(&self) -> String {
        let [store, queue, host, port] = [&self.store, &self.queue, &self.host, &self.port].map(|text| string(text));
        format!("(store = {store} and queue = {queue} and host = {host} and port = {port})")
    }
}

impl Peer {
    /// Picks the times of a few successful calls, by smallest hash. The picks are thus spread over the time range, and
    /// rarely change when the range moves on. The queries about these calls then keep the same text, and can be
    /// answered from the query engine's cache.
    fn example_times(&self) -> Vec<Micros> {
        let mut times = Vec::from_iter(self.successes.iter().copied());
        times.sort_by_cached_key(|time| BuildHasherDefault::<DefaultHasher>::default().hash_one(time));
        times.truncate(EXAMPLES_PER_HOST);
        times
    }

    /// Returns the SQL condition on the [`target_columns`] that selects the calls to this peer.
    pub(super) fn condition(&self) -> String {
        Vec::from_iter(self.targets.iter().map(Target::condition)).join(" or ")
    }

    /// Returns the query for the calls to this peer that meet `condition`.
    pub(super) fn spans(&self, condition: &str) -> String {
        format!("select * from ({})\nwhere {}", calls("*", condition), self.condition())
    }

    /// Returns the filter for the spans that call this peer, as in `attribute.callee=redis`.
    pub fn search(&self) -> String {
        if self.name.is_empty() {
            return format!("(kind=client or kind=producer) {}", term(CALLEE, Operator::NotMatches, "."));
        }

        // A target that says less also finds the calls to those that say more.
        let all = BTreeSet::from_iter(self.targets.iter().map(Target::callees));
        let is_covered = |own: &Vec<&str>| {
            all.iter().any(|other| other.len() < own.len() && other.iter().all(|it| own.contains(it)))
        };
        let search = |own: &Vec<&str>| Vec::from_iter(own.iter().map(|it| term(CALLEE, Operator::Equal, it))).join(" ");

        let each = Vec::from_iter(all.iter().filter(|own| !is_covered(own)).map(search));
        if each.len() == 1 { each.concat() } else { format!("({})", each.join(" or ")) }
    }
}

/// Returns the SQL columns for the parts of a span's [`Target`].
pub(super) fn target_columns() -> String {
    let [store, queue, port] = [Callee::Store, Callee::Queue, Callee::Port].map(|key| callee_sql(&[key]));
    let host = callee_sql(&[Callee::Host, Callee::Url, Callee::Service, Callee::Address]);
    format!("{store} as store,\n  {queue} as queue,\n  {host} as host,\n  {port} as port")
}

/// Returns the query for `columns` and the [`Target`] of each call that meets `condition`.
fn calls(columns: &str, condition: &str) -> String {
    format!("select {columns},\n  {}\nfrom spans where {condition} and {CALLS}", target_columns())
}

/// One service's calls to one target in one bucket of time.
struct Called {
    target: Target,
    counted: Counted,
    first_success: Option<Micros>,
}

/// The services that were found to answer at each host. The pieces of a long range share them, so that a host is looked
/// up again only when a new service appears, which may be the one that answers there.
#[derive(Default)]
pub(crate) struct Answers {
    by_target: BTreeMap<Target, BTreeSet<String>>,
    /// The services that have had spans in any piece so far.
    seen: BTreeSet<String>,
    /// The services that have spans in the current piece.
    present: BTreeSet<String>,
}

impl Answers {
    /// Begins a piece in which these services have spans.
    pub(super) fn next_piece(&mut self, services: &BTreeSet<String>) {
        if !services.is_subset(&self.seen) {
            self.by_target.clear();
            self.seen.extend(services.iter().cloned());
        }
        self.present.clone_from(services);
    }

    /// Gives a peer its services. Returns false if they must be looked up.
    fn recall(&self, peer: &mut Peer) -> bool {
        if peer.successes.is_empty() {
            return true;
        }
        let known: Option<Vec<_>> = peer.targets.iter().map(|target| self.by_target.get(target)).collect();
        let Some(known) = known else { return false };
        peer.services = known.into_iter().flatten().filter(|it| self.present.contains(*it)).cloned().collect();
        true
    }

    fn remember(&mut self, peer: &Peer) {
        self.by_target.extend(peer.targets.iter().map(|target| (target.clone(), peer.services.clone())));
    }
}

/// Reads the peers that one `caller` calls, or that any service calls if `caller` is `None`.
pub(super) async fn read(
    spans: &Spans<'_>,
    caller: Option<&str>,
    chosen: &Chosen,
    bucket: Micros,
    answers: &mut Answers,
) -> Result<Vec<Peer>, Error> {
    let of_caller = caller.map(|name| format!(" and service = {}", string(name))).unwrap_or_default();
    let batches = spans.by_minute(|time| {
        let calls = calls(&figures::of_span("true", chosen), &format!("{time}{of_caller}"));
        figures::sql(&calls, &["store", "queue", "host", "port"], chosen, bucket)
    });
    let rows = rows(&batches.await?, |row| {
        let first_success = row.optional_time("first_success")?;
        Ok(Called { target: Target::from_row(row)?, counted: Counted::from_row(row, chosen)?, first_success })
    })?;
    let names = names(&BTreeSet::from_iter(rows.iter().map(|row| &row.target)).into_iter().cloned().collect());
    let mut peers: BTreeMap<&str, Peer> = BTreeMap::new();
    for Called { target, counted, first_success } in rows {
        let (name, kind) = names.get(&target).map_or(("", ""), |name| (&name.text, name.kind));
        let peer = peers.entry(name).or_insert_with(|| Peer { name: name.to_owned(), kind, ..Peer::default() });
        counted.add_to(peer.calls.entry(counted.service.clone()).or_default());
        peer.targets.insert(target);
        peer.successes.extend(first_success.filter(|_| kind == "host"));
    }
    let mut peers = Vec::from_iter(peers.into_values());
    let unknown = Vec::from_iter((0..peers.len()).filter(|at| !answers.recall(&mut peers[*at])));
    let examples = examples(spans, &format!("{}{of_caller}", within(&spans.time)), &peers, &unknown).await?;
    find_services(spans, &examples, &mut peers).await?;
    for at in unknown {
        answers.remember(&peers[at]);
    }
    Ok(peers)
}

/// Reads the dependencies of one `caller`, or of all services, in `time`. A dependency is a peer that is not a service.
///
/// To tell the two apart, a few calls to each host are looked up in traces. `time` is divided into buckets of length
/// `bucket`, and the candidates are the first successful call in each.
///
/// # Errors
/// If spans cannot be read.
pub async fn dependencies(
    warehouse: &dyn Warehouse,
    time: Range<Micros>,
    caller: Option<&str>,
    bucket: Micros,
) -> Result<Vec<Peer>, Error> {
    let spans = Spans { warehouse, time, digests: None };
    let mut peers = read(&spans, caller, &Chosen::default(), bucket, &mut Answers::default()).await?;
    peers.retain(Peer::is_dependency);
    Ok(peers)
}

#[derive(Debug, PartialEq, Eq)]
struct Name {
    text: String,
    kind: &'static str,
}

/// Maps each target to its peer's name.
///
/// Failed calls often say less than others, and must still map to the same peer. For example, if there is only one
/// Redis server, a span that says only `redis` and one that says only `localhost:6379` both map to "Redis".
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

/// Reads a few successful calls to each of the peers with the indices `wanted`, among the calls that meet `condition`.
/// Maps each call's trace ID and span ID, concatenated, to the index of the peer.
async fn examples(
    spans: &Spans<'_>,
    condition: &str,
    peers: &[Peer],
    wanted: &[usize],
) -> Result<BTreeMap<String, usize>, Error> {
    // If there are too many hosts, prefer those that have successful calls at the most times.
    let mut busiest = Vec::from_iter(wanted.iter().map(|at| &peers[*at]));
    busiest.sort_by_key(|peer| std::cmp::Reverse(peer.successes.len()));
    let times: BTreeSet<Micros> = busiest.into_iter().flat_map(Peer::example_times).take(EXAMPLES_MAX).collect();
    if times.is_empty() {
        return Ok(BTreeMap::new());
    }
    let times = Vec::from_iter(times.into_iter().map(timestamp)).join(", ");
    let wanted = format!("{condition} and timestamp in ({times}) and status != 'error'");
    let calls = calls("timestamp, concat(trace_id, span_id) as example", &wanted);
    let keys = "timestamp, store, queue, host, port";
    let sql = format!("select {keys}, min(example) as example from ({calls}) group by {keys}");
    let examples = rows(&spans.query(&spans.time, sql).await?, |row| {
        let target = Target::from_row(row)?;
        let time = row.time("timestamp")?;
        let place = peers.iter().position(|peer| peer.targets.contains(&target) && peer.successes.contains(&time));
        Ok(Some(row.text("example")?).zip(place))
    });
    Ok(examples?.into_iter().flatten().collect())
}

/// Finds the services that answered the [`examples`] of calls to each host.
async fn find_services(spans: &Spans<'_>, examples: &BTreeMap<String, usize>, peers: &mut [Peer]) -> Result<(), Error> {
    let traces = Vec::from_iter(examples.keys().filter_map(|example| example.get(..TRACE_ID_CHARS)));
    if traces.is_empty() {
        return Ok(());
    }
    let sql = format!(
        "select service, trace_id, span_id, parent_span_id from spans \
         where {} and kind = 'server' and {} group by 1, 2, 3, 4",
        within(&spans.time),
        one_of("trace_id", traces)
    );
    let answers = rows(&spans.query(&spans.time, sql).await?, |row| {
        // A server span usually has the call's span ID as its parent, but in some tracers as its own ID. Try both.
        let trace = row.text("trace_id")?;
        let ids = [row.text("span_id")?, row.text("parent_span_id")?];
        Ok(ids.iter().find_map(|id| examples.get(&format!("{trace}{id}")).copied()).zip(Some(row.text("service")?)))
    });
    for (at, service) in answers?.into_iter().flatten() {
        peers[at].services.insert(service);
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
        let target = |texts: [&str; 4]| {
            let [store, queue, host, port] = texts.map(str::to_owned);
            Target { store, queue, host, port }
        };
        let names = names(&cases.iter().map(|(texts, _)| target(*texts)).collect());
        for (texts, expected) in cases {
            let found = names.get(&target(texts)).map(|name| format!("{} ({})", name.text, name.kind));
            assert_eq!(found.unwrap_or_default(), expected, "{texts:?}");
        }
    }
}
