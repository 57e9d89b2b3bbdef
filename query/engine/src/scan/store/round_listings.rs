//! How the workers of a [`crate::Round`] share the objects that they find, so that the round lists each hour once.
//!
//! This serves where [recent listings](super::shared_listings) do not: for hours that are older, or have many objects.
//! Workers ask through the requests of the object cache, with keys that begin with [`KEY_PREFIX`]. The first to ask for
//! some partitions lists them, and the others wait. The result is kept for as long as the round's view.
use super::QueryStore;
use super::cache::{ENTRY_BYTES_MAX, RangeCache};
use super::key::Key;
use super::listings::{Listing, Partitions, Progress};
use super::recent_listing::Entry;
use async_trait::async_trait;
use bytes::Bytes;
use metlog_catalog::{Contents, Object, Side};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_store::LISTING_REUSE_TIME;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const KEY_PREFIX: &[u8] = b"a round's hours:";
/// The answer to the first query that asks. It must deliver the listings, or nothing if it cannot.
const MAKE: &[u8] = b"make";
/// The answer to the others until then. An empty answer tells them to list for themselves.
const WAIT: &[u8] = b"wait";
/// Queries wait for a listing until it is this old. The query that began it may have been cancelled.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The most that the server keeps for one view.
const BYTES_MAX: usize = 2 * ENTRY_BYTES_MAX;

/// The server's side.
#[derive(Default)]
pub(crate) struct RoundListings(Mutex<HashMap<Key, Attempt>>);

struct Attempt {
    started: Instant,
    delivered: Option<Bytes>,
}

impl RoundListings {
    /// True if a request with this key is not meant for the object cache.
    pub(crate) fn owns(key: &Key) -> bool {
        key.starts_with(KEY_PREFIX)
    }
}

#[async_trait]
impl RangeCache for RoundListings {
    async fn get(&self, key: Key) -> Option<Bytes> {
        let mut attempts = self.0.lock();
        let Some(attempt) = attempts.get(&key) else {
            attempts.insert(key, Attempt { started: Instant::now(), delivered: None });
            return Some(Bytes::from_static(MAKE));
        };
        match &attempt.delivered {
            None if attempt.started.elapsed() < WAIT_MAX => Some(Bytes::from_static(WAIT)),
            delivered => delivered.clone(),
        }
    }

    async fn put(&self, key: Key, bytes: Bytes) {
        let mut attempts = self.0.lock();
        let kept: usize = attempts.values().filter_map(|attempt| attempt.delivered.as_ref()).map(Bytes::len).sum();
        if let Some(attempt) = attempts.get_mut(&key) {
            attempt.delivered = Some(if kept + bytes.len() <= BYTES_MAX { bytes } else { Bytes::new() });
        }
    }
}

impl QueryStore {
    /// The result of `find`, unless another query of the same round has found these partitions.
    pub(crate) async fn once_in_round<E>(
        &self,
        table: Table,
        partitions: &[Partition],
        progress: &Progress,
        find: impl Future<Output = Result<Partitions, E>>,
    ) -> Result<Partitions, E> {
        // After an object was missing, a shared listing may still name it.
        let server = self.shared.ranges.as_ref().filter(|_| !self.shared.catalog.is_distrustful());
        let Some((server, digest)) = server.zip(progress.digest_in_round()) else { return find.await };
        let key = key(table, partitions, digest);
        let mut answer = server.get(key).await.unwrap_or_default();
        while answer == WAIT {
            sleep(POLL_INTERVAL).await;
            answer = server.get(key).await.unwrap_or_default();
        }
        if let Some(found) = decode(&answer, partitions) {
            return Ok(found);
        }
        let found = find.await;
        if answer == MAKE {
            let encoded = found.as_ref().ok().and_then(encode).unwrap_or_default();
            server.put(key, encoded.into()).await;
        }
        found
    }
}

fn key(table: Table, partitions: &[Partition], progress: u64) -> Key {
    let mut key: Key = Sha256::digest(format!("{} {partitions:?} {progress}", table.name())).into();
    key[..KEY_PREFIX.len()].copy_from_slice(KEY_PREFIX);
    key
}

/// [`Partitions`] as they are sent to another process.
#[derive(Serialize, Deserialize)]
struct Sent {
    epoch: u64,
    objects: Vec<SentObject>,
}

#[derive(Serialize, Deserialize)]
struct SentObject {
    path: String,
    meta: Entry,
    /// By the names of their kinds.
    sides: Vec<(String, Entry)>,
    rows: Option<u64>,
    times: Option<(i64, i64)>,
}

/// `None` if they are too large, or have losses or daily objects. Rules seldom meet those.
fn encode(found: &Partitions) -> Option<Vec<u8>> {
    if found.listings.values().any(|listing| !listing.losses.is_empty() || !listing.daily.is_empty()) {
        return None;
    }
    let mut objects = Vec::new();
    for listing in found.listings.values() {
        for object in &listing.objects {
            let contents = listing.contents.get(&object.path);
            objects.push(SentObject {
                path: object.path.key(),
                meta: object.meta.clone().into(),
                sides: object.sides.iter().map(|(side, meta)| (side.name().to_owned(), meta.clone().into())).collect(),
                rows: contents.map(|contents| contents.rows),
                times: contents.and_then(|contents| contents.times),
            });
        }
    }
    serde_json::to_vec(&Sent { epoch: found.epoch, objects }).ok().filter(|bytes| bytes.len() <= ENTRY_BYTES_MAX)
}

fn decode(bytes: &[u8], partitions: &[Partition]) -> Option<Partitions> {
    let Sent { epoch, objects } = serde_json::from_slice(bytes).ok()?;
    let mut listings: HashMap<Partition, Listing> = partitions.iter().map(|at| (*at, Listing::default())).collect();
    for sent in objects {
        let path = ObjectPath::parse(&sent.path)?;
        let mut sides = Vec::new();
        for (name, entry) in &sent.sides {
            sides.push((Side::of(path.table).find(|side| side.name() == name.as_str())?, entry.meta()?));
        }
        let listing = listings.entry(path.partition).or_default();
        if let Some(rows) = sent.rows {
            listing.contents.insert(path.clone(), Contents { rows, times: sent.times });
        }
        listing.objects.push(Arc::new(Object { path, meta: sent.meta.meta()?, sides, is_summary: false }));
    }
    // Their age is unknown, so queries outside the round must take them as too old.
    let made = Instant::now().checked_sub(LISTING_REUSE_TIME)?;
    Some(Partitions { made, epoch, listings })
}

#[cfg(test)]
mod tests {
    use super::*;
    use object_store::ObjectMeta;

    #[test]
    fn listings_arrive_unchanged() {
        let path = ObjectPath::parse("metrics/dt=2012-07-18/hour=21/metlog.merged-000000000007.parquet").unwrap();
        let hour = path.partition;
        let meta = |key: &str| ObjectMeta {
            location: key.into(),
            last_modified: chrono::Utc::now(),
            size: 9,
            e_tag: Some("tag".to_owned()),
            version: None,
        };
        let listing = Listing {
            contents: [(path.clone(), Contents { rows: 5, times: Some((1, 2)) })].into(),
            objects: vec![Arc::new(Object {
                path,
                meta: meta("copy"),
                sides: Side::of(Table::Metrics).map(|side| (side, meta(side.name()))).collect(),
                is_summary: false,
            })],
            ..Listing::default()
        };
        let sent = Partitions { made: Instant::now(), epoch: 3, listings: [(hour, listing)].into() };
        let received = decode(&encode(&sent).unwrap(), &[hour, Partition::Unknown]).unwrap();
        assert_eq!(received.epoch, 3);
        assert_eq!(received.listings[&hour].objects, sent.listings[&hour].objects);
        assert_eq!(received.listings[&hour].contents, sent.listings[&hour].contents);
        assert!(received.listings[&Partition::Unknown].objects.is_empty());
    }

    #[tokio::test(start_paused = true)]
    async fn one_query_lists_and_the_others_wait_for_a_while() {
        let server = RoundListings::default();
        let spans = |progress| key(Table::Spans, &[Partition::Unknown], progress);
        for (progress, expected) in [(1, MAKE), (1, WAIT), (2, MAKE)] {
            assert_eq!(server.get(spans(progress)).await.unwrap(), expected);
        }
        server.put(spans(1), Bytes::from_static(b"found")).await;
        sleep(WAIT_MAX).await;
        assert_eq!(server.get(spans(1)).await.unwrap(), "found");
        assert_eq!(server.get(spans(2)).await, None);
    }
}
