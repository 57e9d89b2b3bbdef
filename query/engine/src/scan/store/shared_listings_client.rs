//! Lets a worker use [listings of the store that are shared](super::shared_listings) with other workers. The worker
//! asks its server for a listing, and makes the listing itself if told to.
use super::key::Key;
use super::listings::{Listing, Partitions, Progress};
use super::recent_listing::{Entry, RecentListing};
use super::shared_listings::{Answer, Delivery, LISTING_BYTES_MAX, ListingServer, Request, Subject};
use super::{Bounded, QueryStore};
use metlog_catalog::{Contents, Object, Side};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_store::LISTING_REUSE_TIME;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::sync::Arc;
use tokio::time::Instant;

impl QueryStore {
    /// Returns the server to ask. Returns `None` for a while after an object was found missing, since a shared listing
    /// may still name that object.
    fn listing_server(&self) -> Option<&Arc<dyn ListingServer>> {
        self.shared.listing_server.as_ref().filter(|_| !self.shared.catalog.is_distrustful())
    }

    /// Returns a listing of the table's last few hours, and the time when the listing began. The listing is complete
    /// for a query with this `progress`, a hash of how far each listener has stored its rows. On `None`, the caller
    /// lists the store directly, and reports any failure then.
    pub(crate) async fn recent_listing(
        self: &Arc<Self>,
        table: Table,
        progress: u64,
    ) -> Option<(Arc<RecentListing>, Instant)> {
        let server = self.listing_server()?;
        let asked = Instant::now();
        match server.ask(Request { subject: Subject::Recent(table as usize), progress }).await {
            Answer::Ready { json, age } => Some((serde_json::from_str(&json).ok()?, asked.checked_sub(age)?)),
            Answer::List { ticket, earlier_digest } => {
                let store = Bounded::new(Arc::clone(self));
                let made = RecentListing::make(&store, &self.shared.prefix, table, earlier_digest).await;
                let recent = made.ok().flatten();
                let manifests_digest = recent.as_ref().map(|recent| recent.manifests_digest);
                server.deliver(Delivery { ticket, json: recent.as_ref().and_then(to_json), manifests_digest }).await;
                Some((Arc::new(recent?), asked))
            }
            Answer::Unavailable => None,
        }
    }

    /// Runs `find`, unless another query of the same [`crate::Round`] has already listed these partitions. A round is a
    /// group of queries that share listings, such as those of one web page. This method shares the listings that
    /// [`QueryStore::recent_listing`] cannot: those of older hours, and hours with many objects.
    pub(crate) async fn once_in_round<E>(
        &self,
        table: Table,
        partitions: &[Partition],
        progress: &Progress,
        find: impl Future<Output = Result<Partitions, E>>,
    ) -> Result<Partitions, E> {
        let Some((server, progress)) = self.listing_server().zip(progress.digest_in_round()) else { return find.await };
        // The server keeps one listing per key. The key includes the progress, so that a query with different progress
        // does not replace this listing.
        let key: Key = Sha256::digest(format!("{} {partitions:?} {progress}", table.name())).into();
        let answer = server.ask(Request { subject: Subject::InRound(key), progress }).await;
        if let Answer::Ready { json, .. } = &answer
            && let Some(found) = decode(json, partitions)
        {
            return Ok(found);
        }
        let found = find.await;
        if let Answer::List { ticket, .. } = answer {
            let json = found.as_ref().ok().and_then(encode);
            server.deliver(Delivery { ticket, json, manifests_digest: None }).await;
        }
        found
    }
}

fn to_json(listing: &impl Serialize) -> Option<Arc<str>> {
    serde_json::to_string(listing).ok().filter(|json| json.len() <= LISTING_BYTES_MAX).map(Arc::from)
}

/// [`Partitions`] in the form that is sent to another process.
#[derive(Serialize, Deserialize)]
struct Sent {
    epoch: u64,
    objects: Vec<SentObject>,
}

#[derive(Serialize, Deserialize)]
struct SentObject {
    path: String,
    meta: Entry,
    /// The object's side objects, such as summaries and rollups, each with the name of its kind.
    sides: Vec<(String, Entry)>,
    rows: Option<u64>,
    times: Option<(i64, i64)>,
}

/// Serialises listings for other workers. Returns `None` if the listings are too large, or have something that [`Sent`]
/// cannot express: a lost object, or a daily object. Each query of the round then lists these partitions itself.
fn encode(found: &Partitions) -> Option<Arc<str>> {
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
    to_json(&Sent { epoch: found.epoch, objects })
}

fn decode(json: &str, partitions: &[Partition]) -> Option<Partitions> {
    let Sent { epoch, objects } = serde_json::from_str(json).ok()?;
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
    // The query that made these listings may have read the catalog well before, so their true age is unknown. Within
    // the round, age does not matter. Backdate the listings, so that this worker's cache treats them as expired for
    // queries outside the round.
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
}
