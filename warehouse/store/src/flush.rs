//! The request for a *flush*, in which a listener hands all that it has received to its sinks, and deletes it from its
//! journal. An erasure needs that, since it can change only stored rows.
//!
//! The request is an object in the warehouse, because that is all that every listener can reach, directly or through a
//! gateway. A listener responds in its announcement, with the ID of the request. No clocks are compared.
//!
//! A journal also has the names and tags of the statsd series that its listener *tracks*: those with a recent value. So
//! a request can name series to forget. It does that by their hashes, to be no copy of what is erased.
use crate::Store;
use crate::checksum::{decode_json, encode_json};
use metlog_model::fleet::ANNOUNCEMENTS;
use object_store::ObjectStoreExt;
use object_store::path::Path;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The most series that a request names. This keeps it within what a gateway passes on.
const SERIES_MAX: usize = 100_000;

/// Asks every listener of a warehouse for a flush. A warehouse has at most one request, which a later one replaces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushRequest {
    /// A random ID.
    pub id: String,
    /// Whether the flush waits for the open window of metrics to end, and includes its values.
    pub includes_window: bool,
    /// The series to forget.
    #[serde(default)]
    pub series: ErasedSeries,
}

/// The statsd series of erased rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErasedSeries {
    hashes: BTreeSet<u64>,
    /// True if there are too many to name, so that every series counts as erased.
    is_all: bool,
    /// The time of the latest row in µs, or `None` if there is no series.
    latest: Option<i64>,
}

impl ErasedSeries {
    /// Adds the series of a row with this time.
    pub fn insert(&mut self, hash: u64, time: i64) {
        self.latest = self.latest.max(Some(time));
        self.hashes.insert(hash);
        self.limit();
    }

    /// Adds the series of another erasure.
    pub fn extend(&mut self, other: &ErasedSeries) {
        self.latest = self.latest.max(other.latest);
        self.is_all |= other.is_all;
        self.hashes.extend(&other.hashes);
        self.limit();
    }

    fn limit(&mut self) {
        if self.is_all || self.hashes.len() > SERIES_MAX {
            self.is_all = true;
            self.hashes.clear();
        }
    }

    /// True if there is no series.
    pub fn is_empty(&self) -> bool {
        self.latest.is_none()
    }

    /// True if the series with this hash is to be forgotten.
    pub fn contains(&self, hash: u64) -> bool {
        self.is_all || self.hashes.contains(&hash)
    }

    /// True if this has all series of `other`.
    pub fn covers(&self, other: &ErasedSeries) -> bool {
        self.latest >= other.latest && (self.is_all || (!other.is_all && self.hashes.is_superset(&other.hashes)))
    }

    /// True if a listener with these remains may track one of the series.
    pub fn may_be_in(&self, remains: &Remains) -> bool {
        remains.series_since.is_some_and(|since| self.latest >= Some(since))
    }
}

/// What a listener's data directory holds that a flush does not empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Remains {
    /// True if the directory `set_aside` has files.
    pub has_set_aside: bool,
    /// True if the listener has stopped, and keeps rows for a sink that lacks them.
    pub has_undelivered: bool,
    /// Every tracked series has a row of this time or later, in µs. `None` if no series is tracked.
    pub series_since: Option<i64>,
}

/// What a listener announces about flushes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FlushStatus {
    /// The ID of the last request that the listener has completed.
    pub completed: Option<String>,
    /// How often the listener looks for a request.
    pub poll_seconds: u64,
    /// The length of the listener's windows.
    pub window_seconds: u64,
    /// What the listener holds despite that request.
    pub remains: Remains,
}

impl FlushStatus {
    /// The status of a listener that has completed no request yet.
    pub fn new(poll_interval: Duration, window: Duration) -> FlushStatus {
        FlushStatus {
            poll_seconds: poll_interval.as_secs(),
            window_seconds: window.as_secs(),
            ..FlushStatus::default()
        }
    }

    /// True if an erasure would be misled by the `earlier` status. An earlier [`Remains::series_since`] stays true.
    pub fn outdates(&self, earlier: &FlushStatus) -> bool {
        let series_since = earlier.remains.series_since.filter(|since| Some(*since) <= self.remains.series_since);
        let remains = Remains { series_since: series_since.or(self.remains.series_since), ..self.remains };
        *earlier != FlushStatus { remains, ..self.clone() }
    }

    /// True if the listener has yet to complete this request.
    pub fn lacks(&self, request: &FlushRequest) -> bool {
        self.completed.as_ref() != Some(&request.id)
    }
}

/// The name does not end in `.json`, so it is no listener's announcement.
fn path(store: &Store) -> Path {
    store.path(&format!("{ANNOUNCEMENTS}/flush-request"))
}

impl FlushRequest {
    /// Writes a new request, and returns it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn write(
        store: &Store,
        includes_window: bool,
        series: ErasedSeries,
    ) -> object_store::Result<FlushRequest> {
        let request = FlushRequest { id: format!("{:032x}", rand::random::<u128>()), includes_window, series };
        store.objects.put(&path(store), encode_json(&request).into()).await?;
        Ok(request)
    }

    /// Returns the present request, or `None` if there is none or it is damaged.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn read(store: &Store) -> object_store::Result<Option<FlushRequest>> {
        match store.objects.get(&path(store)).await {
            Ok(object) => Ok(decode_json(&object.bytes().await?).ok()),
            Err(object_store::Error::NotFound { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Deletes this request, unless another has replaced it.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn withdraw(&self, store: &Store) -> object_store::Result<()> {
        if FlushRequest::read(store).await?.as_ref() == Some(self) {
            store.objects.delete(&path(store)).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_series_become_all_series() {
        let mut few = ErasedSeries::default();
        few.insert(u64::MAX, 7);
        let mut many = ErasedSeries::default();
        (0..SERIES_MAX as u64).for_each(|hash| many.insert(hash, 5));
        assert!(!many.contains(u64::MAX) && !many.covers(&few));

        many.extend(&few);
        assert!(many.contains(u64::MAX - 1) && many.covers(&few) && !few.covers(&many));
        assert!(encode_json(&many).len() < 200);
        assert_eq!(decode_json::<ErasedSeries>(&encode_json(&few)).unwrap(), few);
    }

    #[test]
    fn series_that_only_get_newer_need_no_announcement() {
        let since = |series_since| FlushStatus {
            remains: Remains { series_since, ..Remains::default() },
            ..FlushStatus::default()
        };
        let outdates = |now, earlier| since(now).outdates(&since(earlier));
        assert!(!outdates(Some(2), Some(1)) && !outdates(None, None));
        assert!(outdates(Some(1), Some(2)) && outdates(Some(1), None) && outdates(None, Some(1)));
    }
}
