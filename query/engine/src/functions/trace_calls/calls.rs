//! The state of `trace_calls`, the aggregate that counts calls between services. It packs spans into numbers, and finds
//! each span's caller with a hash join.
//!
//! A span is stored as a hash of its trace and span ID, and a `u32` of its service number and flags. The hash assigns
//! the span to one of several *shards*. A span that has a parent is stored a second time, as a child, under its
//! parent's hash. That entry lands in the same shard as the parent, so each shard can be joined separately.
//!
//! ```text
//! span           stored in the shard of hash(1)    stored in the shard of hash(2)
//! 1 of web       spans:    hash(1), web
//! 2 of db,       children: hash(1), db            spans: hash(2), db
//!   child of 1
//! ```
//!
//! Joining `children` with `spans` in the first shard finds the call from `web` to `db`.
//!
//! With some tracing libraries, such as Zipkin's, the client and the server of one call report the same span ID: a
//! *shared span*. The server's caller is then that client, and not the span that the server names as its parent. Server
//! spans are therefore kept apart from other children, and are counted last, once it is known which IDs are shared.
use super::State;
use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use datafusion::common::{Result, exec_datafusion_err};
use hashbrown::DefaultHashBuilder;
use metlog_read::columns::text;
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::BuildHasher;
use std::sync::LazyLock;

/// The number of shards. Dividing the spans helps each shard's hash table to fit in the CPU cache.
const SHARDS: usize = 64;

/// The number of a hash's highest bits that select the shard.
const SHARD_BITS: u32 = SHARDS.trailing_zeros();

/// The flag of a server span.
const SERVER: u32 = 1;
/// The flag of a client span.
const CLIENT: u32 = 2;
/// The flag of a span that failed.
const ERROR: u32 = 4;
/// The number of low bits that hold the flags. The service number is in the bits above them.
const FLAGS_BITS: u32 = 3;

/// Marks an empty table slot.
const EMPTY: u32 = u32::MAX;

/// Maximum distinct services; any others are merged into an unnamed one, which appears in no call.
const SERVICES_MAX: u32 = 1 << 24;

/// One hasher, and so one random seed, for the whole process. States that were built in parallel are merged, so an ID
/// must have the same hash in all of them.
static HASHER: LazyLock<DefaultHashBuilder> = LazyLock::new(DefaultHashBuilder::default);

/// Statistics for one service calling another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Call {
    pub(super) count: u64,
    pub(super) errors: u64,
}

/// The calls between services, keyed by the names of the caller and the callee.
pub(super) type Calls = BTreeMap<(String, String), Call>;

/// The arguments of `trace_calls` for one row.
pub(super) struct Span<'r> {
    pub(super) trace: &'r str,
    pub(super) id: &'r str,
    pub(super) parent: &'r str,
    pub(super) service: &'r str,
    pub(super) kind: &'r str,
    pub(super) is_error: bool,
}

/// A list of spans as two parallel arrays, at 12 bytes per span: `keys` has a hash, and `what` has the service number
/// and flags.
#[derive(Debug, Default)]
struct Pairs {
    keys: Vec<u64>,
    what: Vec<u32>,
}

impl Pairs {
    fn push(&mut self, key: u64, what: u32) {
        reserve(&mut self.keys);
        reserve(&mut self.what);
        self.keys.push(key);
        self.what.push(what);
    }

    fn iter(&self) -> impl Iterator<Item = (u64, u32)> {
        self.keys.iter().copied().zip(self.what.iter().copied())
    }

    fn bytes(&self) -> usize {
        self.keys.capacity() * 8 + self.what.capacity() * 4
    }
}

/// Makes room for one more item. The list grows by an eighth instead of doubling, since these lists take most of the
/// memory.
fn reserve<T>(list: &mut Vec<T>) {
    if list.len() == list.capacity() {
        list.reserve_exact((list.len() / 8).max(64));
    }
}

/// Spans that share a hash prefix.
#[derive(Debug, Default)]
struct Shard {
    /// Every span of the shard, keyed by its own hash.
    spans: Pairs,
    /// The spans that have a parent and are not servers, keyed by the parent's hash.
    children: Pairs,
    /// The server spans that have a parent, keyed by the parent's hash.
    servers: Pairs,
    /// For each of `servers`, the hash of its own ID, which shows whether the server shares that ID with a client.
    own: Vec<u64>,
}

/// Spans from any number of traces.
#[derive(Debug, Default)]
pub(super) struct Spans {
    shards: Vec<Shard>,
    /// The service names, indexed by service number. `numbers` is the reverse mapping.
    names: Vec<String>,
    numbers: HashMap<String, u32>,
    /// The previous row's service number. Rows are sorted by service, so this usually saves a lookup.
    last: Option<u32>,
}

impl Spans {
    pub(super) fn push(&mut self, span: &Span<'_>) {
        let hash = |id: &str| HASHER.hash_one((span.trace, id));
        let flags = match span.kind {
            "server" => SERVER,
            "client" => CLIENT,
            _ => 0,
        };
        let what = self.number(span.service) << FLAGS_BITS | flags | if span.is_error { ERROR } else { 0 };
        let own = hash(span.id);
        self.shard(own).spans.push(own, what);
        if span.parent.is_empty() || span.parent == span.id {
            return;
        }
        let parent = hash(span.parent);
        let shard = self.shard(parent);
        if flags == SERVER {
            shard.servers.push(parent, what);
            reserve(&mut shard.own);
            shard.own.push(own);
        } else {
            shard.children.push(parent, what);
        }
    }

    fn shard(&mut self, hash: u64) -> &mut Shard {
        if self.shards.is_empty() {
            self.shards.resize_with(SHARDS, Shard::default);
        }
        &mut self.shards[(hash >> (u64::BITS - SHARD_BITS)) as usize]
    }

    fn number(&mut self, service: &str) -> u32 {
        if let Some(last) = self.last
            && self.names[last as usize] == service
        {
            return last;
        }
        let number = self.numbers.get(service).copied().unwrap_or_else(|| self.named(service));
        self.last = Some(number);
        number
    }

    fn named(&mut self, service: &str) -> u32 {
        let next = u32::try_from(self.names.len()).unwrap_or(SERVICES_MAX);
        // Beyond the limit, use the number of the unnamed service. That service itself is exempt from the limit.
        if next >= SERVICES_MAX && !service.is_empty() {
            return self.number("");
        }
        self.names.push(service.to_owned());
        self.numbers.insert(service.to_owned(), next);
        next
    }
}

impl State for Spans {
    fn add(&mut self, values: &[ArrayRef]) -> Result<()> {
        let columns: Vec<&StringArray> = values.iter().filter_map(|values| values.as_string_opt()).collect();
        let [traces, ids, parents, services, kinds, statuses] = columns[..] else {
            return Err(exec_datafusion_err!(
                "trace_calls takes a trace, a span, its parent, a service, a kind and a status"
            ));
        };
        for row in 0..traces.len() {
            self.push(&Span {
                trace: text(traces, row),
                id: text(ids, row),
                parent: text(parents, row),
                service: text(services, row),
                kind: text(kinds, row),
                is_error: text(statuses, row) == "error",
            });
        }
        Ok(())
    }

    fn bytes(&self) -> usize {
        let of_shard = |shard: &Shard| {
            shard.spans.bytes() + shard.children.bytes() + shard.servers.bytes() + shard.own.capacity() * 8
        };
        let names: usize = self.names.iter().map(|name| 2 * (name.len() + 48)).sum();
        // Counting calls also needs a table for one shard, with up to four slots for each span.
        let table = self.shards.iter().map(|shard| shard.spans.keys.len()).max().unwrap_or(0) * 4 * 12;
        self.shards.iter().map(of_shard).sum::<usize>() + names + table
    }

    fn written(self) -> Vec<u8> {
        let mut out = Vec::new();
        let length = |out: &mut Vec<u8>, length: usize| out.extend_from_slice(&(length as u64).to_le_bytes());
        length(&mut out, self.names.len());
        for name in &self.names {
            length(&mut out, name.len());
            out.extend_from_slice(name.as_bytes());
        }
        for shard in self.shards {
            for pairs in [&shard.spans, &shard.children, &shard.servers] {
                length(&mut out, pairs.keys.len());
                pairs.keys.iter().for_each(|key| out.extend_from_slice(&key.to_le_bytes()));
                pairs.what.iter().for_each(|what| out.extend_from_slice(&what.to_le_bytes()));
            }
            shard.own.iter().for_each(|key| out.extend_from_slice(&key.to_le_bytes()));
        }
        out
    }

    fn read(&mut self, mut bytes: &[u8]) -> Option<()> {
        let mut numbers = Vec::new();
        for _ in 0..number(&mut bytes)? {
            let length = usize::try_from(number(&mut bytes)?).ok()?;
            let name = std::str::from_utf8(bytes.split_off(..length)?).ok()?;
            numbers.push(self.number(name));
        }
        let renumbered = |what: u32| {
            let service = *numbers.get((what >> FLAGS_BITS) as usize)?;
            Some(service << FLAGS_BITS | what & (SERVER | CLIENT | ERROR))
        };
        let mut at = 0;
        while !bytes.is_empty() {
            let shard = self.shard((at as u64) << (u64::BITS - SHARD_BITS));
            for pairs in [&mut shard.spans, &mut shard.children, &mut shard.servers] {
                let count = usize::try_from(number(&mut bytes)?).ok()?;
                let keys = bytes.split_off(..count.checked_mul(8)?)?;
                let what = bytes.split_off(..count.checked_mul(4)?)?;
                for (key, what) in keys.as_chunks().0.iter().zip(what.as_chunks().0) {
                    pairs.push(u64::from_le_bytes(*key), renumbered(u32::from_le_bytes(*what))?);
                }
            }
            let fresh = shard.servers.keys.len() - shard.own.len();
            let own = bytes.split_off(..fresh * 8)?;
            shard.own.extend(own.as_chunks().0.iter().map(|key| u64::from_le_bytes(*key)));
            at += 1;
        }
        // A state has all shards once it has a span, so any other count means that bytes are missing.
        (at == if numbers.is_empty() { 0 } else { SHARDS }).then_some(())
    }

    fn calls(mut self) -> Calls {
        let mut counted: HashMap<(u32, u32), Call> = HashMap::new();
        let mut count = |parent: u32, child: u32| {
            let call = counted.entry((parent >> FLAGS_BITS, child >> FLAGS_BITS)).or_default();
            call.count += 1;
            call.errors += u64::from(child & ERROR != 0);
        };
        let mut table = Table::default();
        let mut shared = HashSet::new();
        for shard in &mut self.shards {
            table.fill(&shard.spans);
            for (key, what) in shard.spans.iter().filter(|(_, what)| what & SERVER != 0) {
                if let Some(client) = table.client(key) {
                    shared.insert(key);
                    // Milo gives both sides of a shared span the called service's name. Do not count that as a call of
                    // the service to itself: the real caller is the client's parent.
                    if client >> FLAGS_BITS != what >> FLAGS_BITS {
                        count(client, what);
                    }
                }
            }
            for (parent, child) in shard.children.iter() {
                if let Some(parent) = table.parent(parent) {
                    count(parent, child);
                }
            }
            // Look up each server's parent while this shard's table is filled, and store the parent's service and flags
            // in place of its hash. The call cannot be counted yet, because a later shard may show that the server
            // shares its ID with a client. That client would then be the caller, instead of the parent.
            for key in &mut shard.servers.keys {
                *key = u64::from(table.parent(*key).unwrap_or(EMPTY));
            }
        }
        for shard in &self.shards {
            for ((parent, child), own) in shard.servers.iter().zip(&shard.own) {
                let parent = u32::try_from(parent).unwrap_or(EMPTY);
                if parent != EMPTY && !shared.contains(own) {
                    count(parent, child);
                }
            }
        }
        named(counted, &self.names)
    }
}

/// Replaces service numbers with names, and drops the calls that involve an unnamed service.
pub(super) fn named(counted: impl IntoIterator<Item = ((u32, u32), Call)>, names: &[String]) -> Calls {
    let name = |number: u32| names[number as usize].clone();
    let named = counted.into_iter().map(|((parent, child), call)| ((name(parent), name(child)), call));
    named.filter(|((parent, child), _)| !parent.is_empty() && !child.is_empty()).collect()
}

fn number(bytes: &mut &[u8]) -> Option<u64> {
    let (first, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(u64::from_le_bytes(*first))
}

/// An open-addressing hash table of one shard's spans. Each hash has room for a client span and one other span.
#[derive(Debug, Default)]
struct Table {
    keys: Vec<u64>,
    /// The packed service and flags of the client span, and of the other span.
    slots: Vec<[u32; 2]>,
}

impl Table {
    fn fill(&mut self, spans: &Pairs) {
        let size = (spans.keys.len() * 2).next_power_of_two();
        self.keys.clear();
        self.keys.resize(size, 0);
        self.slots.clear();
        self.slots.resize(size, [EMPTY; 2]);
        for (key, what) in spans.iter() {
            let slot = self.slot(key);
            self.keys[slot] = key;
            // Keep only one of any duplicate spans.
            let place = &mut self.slots[slot][usize::from(what & CLIENT == 0)];
            *place = (*place).min(what);
        }
    }

    /// Returns the slot that holds `key`, or the free slot where it belongs. The search ends, because at least half of
    /// the slots are free.
    fn slot(&self, key: u64) -> usize {
        let mask = self.keys.len() - 1;
        let mut slot = key as usize & mask;
        while self.slots[slot] != [EMPTY; 2] && self.keys[slot] != key {
            slot = (slot + 1) & mask;
        }
        slot
    }

    /// Returns the client span with this hash, if there is one.
    fn client(&self, key: u64) -> Option<u32> {
        let client = self.slots[self.slot(key)][0];
        (client != EMPTY).then_some(client)
    }

    /// Returns the parent for a child whose parent ID has this hash. If a client and a server share that ID, the server
    /// is the parent.
    fn parent(&self, key: u64) -> Option<u32> {
        let [client, other] = self.slots[self.slot(key)];
        let parent = if other == EMPTY { client } else { other };
        (parent != EMPTY).then_some(parent)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::sample::Index;

    /// A reference implementation that checks every pair.
    fn slowly(spans: &[Row]) -> Calls {
        let mut out = Calls::new();
        let mut count = |parent: &Row, child: &Row| {
            let call = out.entry((parent.3.clone(), child.3.clone())).or_default();
            call.count += 1;
            call.errors += u64::from(child.5);
        };
        let same = |a: &Row, trace: &str, id: &str| a.0 == trace && a.1 == id;
        let client = |of: &Row| spans.iter().find(|span| same(span, &of.0, &of.1) && span.4 == "client");
        for child in spans {
            if child.4 == "server"
                && let Some(client) = client(child)
            {
                count(client, child);
                continue;
            }
            if child.2.is_empty() || child.2 == child.1 {
                continue;
            }
            let parents = || spans.iter().filter(|span| same(span, &child.0, &child.2));
            if let Some(parent) = parents().find(|span| span.4 != "client").or_else(|| parents().next()) {
                count(parent, child);
            }
        }
        out.retain(|(parent, child), _| !parent.is_empty() && !child.is_empty());
        out
    }

    /// A span's trace ID, own ID, parent ID, service and kind, and whether the span failed.
    type Row = (String, String, String, String, &'static str, bool);

    fn of(rows: &[Row]) -> Spans {
        let mut spans = Spans::default();
        for (trace, id, parent, service, kind, is_error) in rows {
            spans.push(&Span { trace, id, parent, service, kind, is_error: *is_error });
        }
        spans
    }

    /// A span's service is derived from its id and kind, so it does not matter which duplicate is kept.
    fn row() -> impl Strategy<Value = Row> {
        let kind = prop::sample::select(vec!["server", "client", ""]);
        (0..3_u8, 1..9_u8, 0..9_u8, kind, any::<bool>()).prop_map(|(trace, id, parent, kind, is_error)| {
            let of_client = if kind == "client" { "client-" } else { "" };
            let service = if id == 8 { String::new() } else { format!("{of_client}{}", id % 4) };
            let parent = if parent == 0 { String::new() } else { format!("{parent:016x}") };
            (format!("{trace:032x}"), format!("{id:016x}"), parent, service, kind, is_error)
        })
    }

    proptest! {
        #[test]
        fn calls_are_those_of_every_pair(rows in prop::collection::vec(row(), 0..60), cut in 0..60_usize) {
            let expected = slowly(&rows);
            prop_assert_eq!(of(&rows).calls(), expected.clone());
            // Merging the states of two partitions must give the same calls.
            let (first, second) = rows.split_at(cut.min(rows.len()));
            let mut both = of(first);
            both.read(&of(second).written()).unwrap();
            prop_assert_eq!(both.calls(), expected);
        }

        #[test]
        fn what_is_cut_off_is_refused(rows in prop::collection::vec(row(), 0..20), cut in any::<Index>()) {
            let written = of(&rows).written();
            prop_assert_eq!(Spans::default().read(&written), Some(()));
            // An empty last shard is three lengths, so that cut is at a boundary between shards.
            for kept in [cut.index(written.len()), written.len().saturating_sub(3 * 8)] {
                prop_assert_eq!(Spans::default().read(&written[..kept]), None, "{} of {}", kept, written.len());
            }
        }
    }

    #[test]
    fn memory_is_what_is_there() {
        let rows: Vec<Row> = (0..20_000)
            .map(|n| (format!("{n:032x}"), format!("{n:016x}"), format!("{:016x}", n / 2), "a".into(), "", false))
            .collect();
        let spans = of(&rows);
        let least = rows.len() * 24;
        assert!((least..least * 2).contains(&spans.bytes()), "{}", spans.bytes());
    }
}
