//! Remembers recently journaled requests, so that a request that is retried after a lost response is not stored twice.
//!
//! A request is identified by a digest of its decompressed body, so neither rules nor a reload change its identity. If
//! rules have changed the request, a [`Note`] in the journal holds the original digest, which a replay restores after a
//! kill. A log shipper's request is always changed, since its lines are journaled as datagrams. Its record therefore
//! holds the digest itself.
//!
//! With privacy rules, the original digest could reveal a removed secret, so it is kept only in memory. After a
//! restart, such a request is identified only by the digests of its journal records.
use ring::digest::{Context, SHA256};
use serde::{Deserialize, Serialize, Serializer};
use std::collections::HashMap;
use std::sync::Arc;

/// The reason under which the items of a retry are counted.
pub(crate) const DUPLICATE: &str = "duplicate";
/// How long a request is remembered: twice as long as the OpenTelemetry Collector retries by default.
const PERIOD_MICROS: u64 = 600_000_000;
/// A request is remembered until at least this many later requests have arrived, and at most twice as many.
const GENERATION_REQUESTS: usize = 65_536;

/// Identifies a request's content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Digest([u8; 16]);

impl Digest {
    /// The digest of a record with this code and payload.
    pub(crate) fn new(code: u8, payload: &[u8]) -> Digest {
        Digest::from_parts(&[&[code], payload])
    }

    /// The digest of a request. Equals the digest of the request's journal record, unless rules change the request.
    pub(crate) fn from_request(code: u8, request: &[u8]) -> Digest {
        // In a record's payload, the request follows its length.
        let length = (request.len() as u32).to_le_bytes();
        Digest::from_parts(&[&[code], &length, request])
    }

    /// The digest of a log shipper's request. `target` is the path and query, which may name an index or a logger.
    pub(crate) fn from_shipper(sender: Digest, target: &str, body: &[u8]) -> Digest {
        Digest::from_parts(&[&sender.0, &(target.len() as u32).to_le_bytes(), target.as_bytes(), body])
    }

    /// The digest with which `bytes` end.
    pub(crate) fn from_end_of(bytes: &[u8]) -> Option<Digest> {
        bytes.last_chunk().copied().map(Digest)
    }

    /// `bytes`, followed by the digest.
    pub(crate) fn after(self, bytes: &[u8]) -> Vec<u8> {
        [bytes, &self.0].concat()
    }

    /// The first 16 bytes of the SHA-256 of the joined parts. Uses `ring`, which is twice as fast as `sha2` on
    /// processors without SHA instructions.
    fn from_parts(parts: &[&[u8]]) -> Digest {
        let mut context = Context::new(&SHA256);
        for part in parts {
            context.update(part);
        }
        let digest = context.finish();
        Digest(std::array::from_fn(|at| digest.as_ref()[at]))
    }

    /// The first 64 bits of the digest, which are enough to tell apart requests that rules have made identical.
    pub(crate) fn short(self) -> u64 {
        u128::from_le_bytes(self.0) as u64
    }
}

/// Identifies a log shipper's request. Two shippers may well send the same lines, so the sender is part of it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shipment {
    /// The digest of who sent the request, which reveals nothing of the content.
    pub sender: Digest,
    pub request: Digest,
}

/// A journal record, in JSON, that holds the original digest of a request that rules have changed. The note follows the
/// request's own records.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Note {
    pub request: Digest,
}

/// What is remembered of a request.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Seen {
    /// In µs since 1970.
    received_at: i64,
    /// The position at which the request's record ends in the journal; 0 if an earlier process wrote the record.
    #[serde(skip)]
    position: u64,
    /// [`Digest::short`] of the request that the record was made from, if this process received it.
    #[serde(skip)]
    original: Option<u64>,
    /// True if the request's digest must not be written to disk.
    #[serde(skip)]
    is_secret: bool,
}

/// Serialises the requests whose digests may be written to disk.
fn without_secrets<S: Serializer>(requests: &Arc<HashMap<Digest, Seen>>, serializer: S) -> Result<S::Ok, S::Error> {
    // Collect first, because postcard needs the length of a map in advance.
    serializer.collect_map(Vec::from_iter(requests.iter().filter(|(_, seen)| !seen.is_secret)))
}

/// The requests that were received from `first_at` to `last_at`, in µs since 1970.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
struct Generation {
    /// Copy-on-write, so that sealing a segment does not wait for a copy.
    #[serde(serialize_with = "without_secrets")]
    requests: Arc<HashMap<Digest, Seen>>,
    first_at: i64,
    last_at: i64,
}

/// Two generations of requests: when the newer is full or old, the older is forgotten as a whole.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct RecentRequests {
    newer: Generation,
    older: Generation,
}

/// True if `then` is within the retry period of `now`, in either direction, since the clock may have been set back.
fn is_recent(then: i64, now: i64) -> bool {
    then.abs_diff(now) <= PERIOD_MICROS
}

impl RecentRequests {
    /// The journal position of a recent request with this digest. `original` is the short digest of the request before
    /// rules, which must match too if one was remembered.
    pub(crate) fn find(&self, digest: Digest, original: Option<u64>, now: i64) -> Option<u64> {
        let seen = self.newer.requests.get(&digest).or_else(|| self.older.requests.get(&digest))?;
        let is_same = seen.original.is_none() || seen.original == original;
        (is_same && is_recent(seen.received_at, now)).then_some(seen.position)
    }

    /// Remembers a request whose record ends at `position`. `original` is the short digest of the request before rules,
    /// which tells apart two requests that rules have turned into the same record.
    pub(crate) fn insert(&mut self, digest: Digest, original: Option<u64>, received_at: i64, position: u64) {
        self.add(digest, Seen { received_at, position, original, is_secret: false });
    }

    /// Remembers a request whose digest must never be written to disk, because the digest could reveal a secret.
    pub(crate) fn insert_secret(&mut self, digest: Digest, received_at: i64, position: u64) {
        self.add(digest, Seen { received_at, position, original: None, is_secret: true });
    }

    fn add(&mut self, digest: Digest, seen: Seen) {
        let received_at = seen.received_at;
        if self.newer.requests.len() >= GENERATION_REQUESTS || !is_recent(self.newer.first_at, received_at) {
            self.older = std::mem::take(&mut self.newer);
            self.newer.first_at = received_at;
        }
        self.newer.last_at = received_at;
        Arc::make_mut(&mut self.newer.requests).insert(digest, seen);
    }

    /// Forgets a request of which nothing was accepted, so that a retry gets the same response.
    pub(crate) fn remove(&mut self, digest: Digest) {
        for generation in [&mut self.newer, &mut self.older] {
            if generation.requests.contains_key(&digest) {
                Arc::make_mut(&mut generation.requests).remove(&digest);
            }
        }
    }

    /// Begins the period anew at a start. A sender whose response was lost in a kill retries until the listener is
    /// back, however long that takes.
    pub(crate) fn resume(&mut self, now: i64) {
        let pause = now.saturating_sub(self.newer.last_at);
        for generation in [&mut self.newer, &mut self.older] {
            if generation.requests.is_empty() {
                continue;
            }
            generation.first_at += pause;
            generation.last_at += pause;
            for seen in Arc::make_mut(&mut generation.requests).values_mut() {
                seen.received_at += pause;
            }
        }
    }

    /// Frees the generations that have no recent request.
    pub(crate) fn expire(&mut self, now: i64) {
        for generation in [&mut self.newer, &mut self.older] {
            if !is_recent(generation.last_at, now) {
                generation.requests = Arc::default();
            }
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.newer.requests.is_empty() && self.older.requests.is_empty()
    }

    /// Approximate memory use.
    pub(crate) fn memory_bytes(&self) -> usize {
        (self.newer.requests.capacity() + self.older.requests.capacity()) * size_of::<(Digest, Seen)>()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PERIOD: i64 = PERIOD_MICROS as i64;

    fn digest(nth: usize) -> Digest {
        Digest((nth as u128).to_le_bytes())
    }

    /// Digests are saved with the journal, so a retry after an upgrade must get the same one.
    #[test]
    fn a_digest_is_the_start_of_the_sha_256_of_the_record() {
        use sha2::{Digest as _, Sha256};
        let expected = Sha256::digest(b"\x32\x03\0\0\0abc");
        assert_eq!(Digest::from_request(50, b"abc").0, expected[..16]);
        assert_eq!(Digest::new(50, b"\x03\0\0\0abc").0, expected[..16]);
    }

    #[test]
    fn remembers_each_request_for_exactly_the_period() {
        let mut recent = RecentRequests::default();
        let at = |nth: usize| 5 * PERIOD + nth as i64 * PERIOD / 4;
        for nth in 0..20 {
            recent.expire(at(nth));
            recent.insert(digest(nth), None, at(nth), nth as u64);
            let found: Vec<u64> = (0..20).filter_map(|other| recent.find(digest(other), None, at(nth))).collect();
            assert_eq!(found, Vec::from_iter(nth.saturating_sub(4) as u64..=nth as u64));
        }
        assert_eq!(recent.find(digest(19), None, at(19) + PERIOD + 1), None);
        recent.expire(at(19) + PERIOD + 1);
        assert!(recent.is_empty());
    }

    #[test]
    fn the_time_without_a_listener_does_not_count() {
        let mut recent = RecentRequests::default();
        recent.insert(digest(1), None, 5 * PERIOD, 1);
        recent.insert(digest(2), None, 7 * PERIOD, 2);
        recent.resume(100 * PERIOD);
        assert_eq!([1, 2].map(|nth| recent.find(digest(nth), None, 101 * PERIOD)), [None, Some(2)]);
        assert_eq!(recent.find(digest(2), None, 101 * PERIOD + 1), None);
    }

    #[test]
    fn a_secret_digest_is_not_saved() {
        let mut recent = RecentRequests::default();
        recent.insert(digest(1), None, 0, 0);
        recent.insert_secret(digest(2), 0, 0);
        let saved: RecentRequests = postcard::from_bytes(&postcard::to_vec(&recent).unwrap()).unwrap();
        let known = |recent: &RecentRequests| [1, 2].map(|nth| recent.find(digest(nth), None, 0).is_some());
        assert_eq!([known(&recent), known(&saved)], [[true, true], [true, false]]);
    }

    #[test]
    fn keeps_between_one_and_two_generations_of_requests() {
        let mut recent = RecentRequests::default();
        for nth in 0..=2 * GENERATION_REQUESTS {
            recent.insert(digest(nth), None, 0, 0);
        }
        assert_eq!(recent.find(digest(GENERATION_REQUESTS), None, 0), Some(0));
        assert_eq!(recent.find(digest(GENERATION_REQUESTS - 1), None, 0), None);
    }
}
