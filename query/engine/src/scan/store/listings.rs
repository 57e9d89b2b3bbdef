//! A short-lived cache of store listings.
//!
//! A listener stores its segments in order. A query first fixes its hot rows, which it reads from the listener. These
//! start at some segment, and all earlier segments are in the store. The query lists the store only afterwards, so the
//! listing includes the objects of all earlier segments. The listing is therefore also complete for any later query
//! whose hot rows start at the same segments of the same listeners:
//!
//! | query | hot rows start at | listing |
//! |---|---|---|
//! | first | segment 7 | made, and has segments up to 6 |
//! | second | segment 7 | reused |
//! | third | segment 8 | made again, because segment 7 may be missing |
//!
//! Objects of listeners that the query does not know can appear at any time, and become visible within
//! [`LISTING_REUSE_TIME`]. A query without a listener of its own reuses no listings, except in a round (see below). If
//! the store fails, any query may use a stale listing, which is better than none. The result is then marked as partial.
//!
//! The queries of a [`crate::Round`], such as those of one web page or of the alert rules that are due together, need
//! no rows from after the round began. These queries reuse each other's listings, with or without a listener, for as
//! long as they share a basis.
use metlog_catalog::tally::BUSY_OBJECTS_MIN;
use metlog_catalog::{
    BusyHours, Contents, DailyPart, Day, FoundObjects, Hot, IndexDemands, Loss, Lru, Object, TableView,
};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_store::LISTING_REUSE_TIME;
use object_store::ObjectMeta;
use object_store::path::Path;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::time::Instant;

/// Maximum number of cached objects and directories across all listings.
const ENTRIES_MAX: usize = 100_000;

/// What a listing covers, which is also the listing's key in the cache.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Of {
    /// The directories in a directory.
    Directories(Path),
    /// All objects under a directory.
    Files(Path),
    /// The current objects of a partition, according to the catalog.
    Partition(Table, Partition),
    /// The busy hours of a day, whose row counts the catalog records.
    Busy(Table, Day),
    /// What a listing of the trace index, which maps trace ids to objects, must contain to be complete.
    IndexDemands,
}

/// A table's epoch. Listings from different epochs may show the same rows in different places, and must not be
/// combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TableEpoch {
    pub(crate) table: Table,
    pub(crate) number: u64,
}

/// The result of a listing. Which fields are filled depends on the kind of [`Of`].
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) directories: Vec<Path>,
    pub(crate) files: Vec<ObjectMeta>,
    pub(crate) objects: Vec<Arc<Object>>,
    /// The daily objects that can be read in place of some of `objects`, or of their summaries and rollups.
    pub(crate) daily: Vec<DailyPart>,
    /// What the catalog knows about the rows of `objects`, if the hour is busy.
    pub(crate) contents: BTreeMap<ObjectPath, Contents>,
    pub(crate) busy: BusyHours,
    /// The objects that belong in `objects`, but are missing or damaged.
    pub(crate) losses: Vec<Loss>,
    pub(crate) index_demands: Option<Arc<IndexDemands>>,
    /// For a listing of a table, the `TableView::epoch` at the time of the listing.
    pub(crate) epoch: Option<TableEpoch>,
}

impl Listing {
    /// Returns the listing's weight in the cache. An empty listing takes room too.
    fn entries(&self) -> usize {
        1 + self.directories.len() + self.files.len() + self.objects.len()
    }
}

/// The listings of some partitions of a table, all from the same reading of the catalog.
pub(crate) struct Partitions {
    /// When the first request for these listings began.
    pub(crate) made: Instant,
    pub(crate) epoch: u64,
    pub(crate) listings: HashMap<Partition, Listing>,
}

impl Partitions {
    pub(crate) async fn find(
        view: &TableView,
        made: Instant,
        partitions: &[Partition],
    ) -> Result<Partitions, metlog_catalog::Error> {
        let mut listings: HashMap<Partition, Listing> = partitions.iter().map(|at| (*at, Listing::default())).collect();
        let FoundObjects { objects, losses, contents, .. } = view.find(partitions).await?;
        for loss in losses {
            listings.entry(loss.path.partition).or_default().losses.push(loss);
        }
        for part in view.daily_parts(&objects).await {
            listings.entry(part.hour().into()).or_default().daily.push(part);
        }
        for object in objects {
            listings.entry(object.path.partition).or_default().objects.push(Arc::new(object));
        }
        for (path, contents) in contents {
            let listing = listings.entry(path.partition).or_default();
            if listing.objects.len() as u64 >= BUSY_OBJECTS_MIN {
                listing.contents.insert(path, contents);
            }
        }
        Ok(Partitions { made, epoch: view.epoch(), listings })
    }
}

/// How far each listener has stored its rows, as a query knows before listing anything.
#[derive(Debug)]
pub(crate) struct Progress {
    /// The segments that the query reads from listeners instead of from the store.
    pub(crate) hot: Hot,
    /// A hash of the listeners' progress, which is equal for queries that may share listings. `None` if this query
    /// shares no listings.
    pub(crate) digest: Option<u64>,
    basis_number: Option<u64>,
}

impl Progress {
    /// `own` and `peers` give the name and the first hot segment of this process's listener and of the other listeners
    /// that the query reads from. `others` is a number that changes when a listener outside these is known to have
    /// stored something; see [`crate::peers::Coverage::others`]. `basis_number` identifies the basis that the query
    /// shares with other queries of a round.
    pub(crate) fn new(
        own: Option<(String, u64)>,
        peers: impl Iterator<Item = (String, u64)>,
        others: u64,
        basis_number: Option<u64>,
    ) -> Arc<Self> {
        let has_own = own.is_some();
        let hot: Hot = peers.chain(own).collect();
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        // A query without a listener of its own may reuse only the listings of its round, so the basis's number becomes
        // part of its digest.
        let only_on_basis = basis_number.filter(|_| !has_own);
        let digest = (has_own || basis_number.is_some()).then(|| hasher.hash_one((&hot, others, only_on_basis)));
        Arc::new(Progress { hot, digest, basis_number })
    }

    /// Returns the digest, if the query belongs to a round.
    pub(super) fn digest_in_round(&self) -> Option<u64> {
        self.basis_number.and(self.digest)
    }
}

/// A cached listing, with what is needed to decide whether a later query may reuse it.
#[derive(Debug, Clone)]
struct Kept {
    made: Instant,
    /// The listeners' progress when the listing was made.
    progress: Arc<Progress>,
    listing: Arc<Listing>,
}

/// An LRU cache of listings, which all queries of an engine share.
#[derive(Debug)]
pub(crate) struct Listings(Mutex<Lru<Of, Kept>>);

impl Default for Listings {
    fn default() -> Listings {
        Listings(Mutex::new(Lru::new(ENTRIES_MAX as u64)))
    }
}

impl Listings {
    /// Returns a cached listing that is still complete and recent enough for a query with this `progress`.
    pub(crate) fn fresh(&self, of: &Of, progress: &Progress, now: Instant) -> Option<Arc<Listing>> {
        let found = self.0.lock().get(of)?;
        let is_fresh = progress.digest.is_some() && found.progress.digest == progress.digest;
        let is_of_basis = progress.basis_number.is_some() && found.progress.basis_number == progress.basis_number;
        let is_recent = now.duration_since(found.made) < LISTING_REUSE_TIME;
        (is_fresh && (is_of_basis || is_recent)).then_some(found.listing)
    }

    /// Returns the latest listing, however old. Returns `None` if that listing may have objects whose rows this query
    /// reads from a listener, since these rows would be read twice.
    pub(crate) fn last(&self, of: &Of, progress: &Progress) -> Option<Arc<Listing>> {
        let found = self.0.lock().get(of)?;
        found.progress.hot.includes(&progress.hot).then_some(found.listing)
    }

    /// Caches a listing that was started at `made`, after the hot rows were taken.
    pub(crate) fn keep(&self, of: Of, made: Instant, progress: &Arc<Progress>, listing: Listing) -> Arc<Listing> {
        let listing = Arc::new(listing);
        let kept = Kept { made, progress: Arc::clone(progress), listing: Arc::clone(&listing) };
        self.0.lock().insert_if_fits(of, kept, listing.entries() as u64);
        listing
    }

    /// Clears the cache because a listed object no longer exists.
    pub(crate) fn clear(&self) {
        *self.0.lock() = Lru::new(ENTRIES_MAX as u64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own(first_segment: Option<u64>) -> Arc<Progress> {
        Progress::new(first_segment.map(|first| ("a".to_owned(), first)), std::iter::empty(), 0, None)
    }

    #[test]
    fn a_listing_is_not_reused_after_a_peer_has_changed() {
        let listings = Listings::default();
        let of = Of::Directories(Path::from("messages"));
        let made = Instant::now();
        let with = |peers: &[(&str, u64)], others| {
            let peers = peers.iter().map(|(name, first)| ((*name).to_owned(), *first));
            Progress::new(Some(("a".to_owned(), 7)), peers, others, None)
        };
        listings.keep(of.clone(), made, &with(&[("b", 3)], 0), Listing::default());
        assert!(listings.fresh(&of, &with(&[("b", 3)], 0), made).is_some());
        for changed in [with(&[("b", 4)], 0), with(&[], 0), with(&[("b", 3), ("c", 1)], 0), with(&[("b", 3)], 1)] {
            assert!(listings.fresh(&of, &changed, made).is_none(), "{changed:?}");
        }
        assert!(listings.last(&of, &with(&[("b", 4)], 0)).is_some());
        assert!(listings.last(&of, &with(&[("c", 1)], 0)).is_none(), "it may have rows that now come from c");
    }

    #[test]
    fn a_listing_is_used_again_while_it_is_complete() {
        let listings = Listings::default();
        let of = Of::Directories(Path::from("messages"));
        let made = Instant::now();
        let kept = |first_segment, now| listings.fresh(&of, &own(first_segment), now).is_some();
        listings.keep(of.clone(), made, &own(Some(7)), Listing::default());
        assert!(kept(Some(7), made));
        assert!(!kept(Some(8), made), "one more is stored");
        assert!(!kept(None, made), "nobody knows what is stored");
        assert!(!kept(Some(7), made + LISTING_REUSE_TIME), "others may have stored something");
        assert!(listings.last(&of, &own(Some(8))).is_some());
        assert!(listings.last(&of, &own(Some(6))).is_none(), "it may have rows that are hot again");
        listings.clear();
        assert!(listings.last(&of, &own(Some(8))).is_none());
    }

    #[test]
    fn a_server_without_a_listener_reuses_a_listing_only_within_a_basis() {
        let listings = Listings::default();
        let of = Of::Directories(Path::from("messages"));
        let made = Instant::now();
        let with = |first, basis| Progress::new(None, std::iter::once(("b".to_owned(), first)), 0, basis);
        listings.keep(of.clone(), made, &with(3, Some(1)), Listing::default());
        assert!(listings.fresh(&of, &with(3, Some(1)), made + 2 * LISTING_REUSE_TIME).is_some());
        for other in [with(4, Some(1)), with(3, Some(2)), with(3, None)] {
            assert!(listings.fresh(&of, &other, made).is_none(), "{other:?}");
        }
    }

    #[test]
    fn a_full_cache_evicts_the_oldest_listing_and_refuses_an_oversized_one() {
        let listings = Listings::default();
        let of = |name: &str| Of::Directories(Path::from(name));
        for (name, entries) in [("a", ENTRIES_MAX / 2 - 1), ("b", ENTRIES_MAX / 2 - 1), ("c", 1), ("d", ENTRIES_MAX)] {
            let listing = Listing { directories: vec![Path::default(); entries], ..Listing::default() };
            listings.keep(of(name), Instant::now(), &own(None), listing);
        }
        let is_kept = ["a", "b", "c", "d"].map(|name| listings.last(&of(name), &own(None)).is_some());
        assert_eq!(is_kept, [false, true, true, false]);
    }
}
