//! Checks that the objects of sealed hours are still there, for a query that counts their rows without opening them.
//!
//! A scan notices a lost object when it reads it, and a directory tells when it has changed. A count in a bucket has
//! neither sign, so it lists its hours: a thousand objects a request. If they are too many even for that, it lists
//! those that have gone unchecked the longest. The oldest come first, since a lifecycle rule deletes those.
use super::{Catalog, Object, TableView};
use crate::catalog::{Detail, OpenDay, fingerprint};
use crate::error::Result;
use crate::layout::{self, COPIES, Day};
use crate::storage::{CONCURRENT_REQUESTS, Listed};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{Hour, MINUTE};
use metlog_runtime::boxed;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, PoisonError};

/// A check holds for this many µs.
const FRESH_MICROS: i64 = MINUTE;
/// A page of a listing has this many objects.
const PAGE_OBJECTS: u64 = 1_000;
/// A query checks all its hours if that takes at most this many pages, and otherwise a sample of about this many.
const PAGES_MAX: u64 = 80;
const SAMPLE_PAGES: u64 = 8;

/// The last check of an hour. Times are in µs.
#[derive(Debug, Clone, Copy)]
enum Check {
    Passed {
        at: i64,
    },
    /// The seal that rests on this listing names an object that is gone or has changed.
    Failed {
        listed_at: i64,
    },
}

/// What a process has found out about the objects of sealed hours.
#[derive(Debug, Default)]
pub(super) struct Presence(Mutex<HashMap<(Table, Hour), Check>>);

impl Presence {
    fn last_check(&self, table: Table, hour: Hour) -> Option<Check> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).get(&(table, hour)).copied()
    }

    fn record(&self, table: Table, hour: Hour, check: Check) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert((table, hour), check);
    }

    fn passed_at(&self, table: Table, hour: Hour) -> Option<i64> {
        match self.last_check(table, hour)? {
            Check::Passed { at } => Some(at),
            Check::Failed { .. } => None,
        }
    }

    /// True if the seal that an hour got at `sealed_at` has turned out to be wrong.
    pub(super) fn refutes(&self, table: Table, hour: Hour, sealed_at: i64) -> bool {
        matches!(self.last_check(table, hour), Some(Check::Failed { listed_at }) if listed_at == sealed_at)
    }
}

/// One listing, and the hours of a day that it checks.
struct Probe {
    day: OpenDay,
    directory: String,
    hours: Vec<Hour>,
    pages: u64,
}

impl Catalog {
    /// True if a count of this hour at `now`, in µs, needs [`TableView::changed_hours`].
    pub fn is_check_due(&self, table: Table, hour: Hour, now: i64) -> bool {
        let is_fresh = self.presence.passed_at(table, hour).is_some_and(|at| (now - at).abs() < FRESH_MICROS);
        self.directory.is_none() && !is_fresh
    }
}

impl TableView {
    /// Those of these sealed hours that must be read instead of counted. Later views do not trust their seals either.
    /// It lists about `objects_max` objects at most.
    ///
    /// # Errors
    /// If the store fails, or a manifest cannot be read.
    #[boxed]
    pub async fn changed_hours(&self, hours: &[Hour], objects_max: u64) -> Result<Vec<Hour>> {
        let mut days: BTreeMap<Day, Vec<Hour>> = BTreeMap::new();
        for hour in hours {
            days.entry(Day::from(*hour)).or_default().push(*hour);
        }
        let mut changed = Vec::new();
        let mut probes = Vec::new();
        for (day, hours) in days {
            let open = self.open(&self.versions, day).await?;
            let mut in_table = Vec::new();
            for hour in hours {
                if !self.trusts_seal(&open.outline, hour) {
                    changed.push(hour);
                } else if open.outline.hour(hour).is_sealed_in_table {
                    in_table.push(hour);
                } else {
                    // Each row is in a copy and in an original, so it outlasts the loss of either.
                    self.presence.record(self.table, hour, Check::Passed { at: self.now });
                }
            }
            probes.extend(self.probes(day, &open, in_table));
        }
        let probes = self.choose_probes(probes, PAGES_MAX.min(objects_max / PAGE_OBJECTS));
        let outcomes = stream::iter(probes).map(|probe| self.run_probe(probe));
        let failed: Vec<Hour> = outcomes.buffer_unordered(CONCURRENT_REQUESTS).try_concat().await?;
        changed.extend(failed);
        Ok(changed)
    }

    /// One probe for a day that fits on a page. Otherwise each hour gets its own, so that they can run side by side.
    fn probes(&self, day: Day, open: &OpenDay, hours: Vec<Hour>) -> Vec<Probe> {
        let root = self.table.name();
        let objects = |hour: Hour| open.outline.head.hour(hour).listed.objects;
        if hours.len() > 1 && day.hours().map(objects).sum::<u64>() <= PAGE_OBJECTS {
            return vec![Probe { day: open.clone(), directory: day.directory(root), hours, pages: 1 }];
        }
        let of_hour = |hour: Hour| Probe {
            day: open.clone(),
            directory: layout::directory(root, hour),
            hours: vec![hour],
            pages: objects(hour).div_ceil(PAGE_OBJECTS),
        };
        hours.into_iter().map(of_hour).collect()
    }

    /// All of the probes if they fit in `pages_max`, or else a sample.
    fn choose_probes(&self, mut probes: Vec<Probe>, pages_max: u64) -> Vec<Probe> {
        if probes.iter().map(|probe| probe.pages).sum::<u64>() <= pages_max {
            return probes;
        }
        probes.sort_by_cached_key(|probe| (self.presence.passed_at(self.table, probe.hours[0]), probe.hours[0]));
        let mut sample = Vec::new();
        let mut pages = 0;
        for probe in probes {
            if pages < SAMPLE_PAGES && pages + probe.pages <= pages_max {
                pages += probe.pages;
                sample.push(probe);
            }
        }
        sample
    }

    /// Returns the hours that fail the check.
    async fn run_probe(&self, probe: Probe) -> Result<Vec<Hour>> {
        let listing = self.storage.list_objects(&probe.directory).await?;
        let mut failed = Vec::new();
        for hour in probe.hours {
            let sealed = probe.day.outline.head.hour(hour);
            let start = listing.partition_point(|object| object.path.partition < Partition::Hour(hour));
            let end = listing.partition_point(|object| object.path.partition <= Partition::Hour(hour));
            let of_hour = &listing[start..end];
            if fingerprint(of_hour) == sealed.listed || self.has_sealed_objects(&probe.day, hour, of_hour).await? {
                self.presence.record(self.table, hour, Check::Passed { at: self.now });
            } else {
                self.presence.record(self.table, hour, Check::Failed { listed_at: sealed.listed_at });
                failed.push(hour);
            }
        }
        Ok(failed)
    }

    /// True if a listing has all that a scan of a sealed hour would read from the table, whatever else has changed.
    async fn has_sealed_objects(&self, day: &OpenDay, hour: Hour, listing: &[Listed]) -> Result<bool> {
        let states = self.manifests.hours(&self.storage, day, &[hour], Detail::Objects).await?;
        let is_listed = |object: Object| {
            let found = listing.binary_search_by(|listed| listed.path.cmp(&object.path));
            found.is_ok_and(|at| listing[at].meta.size == object.meta.size)
        };
        let objects = states.iter().flat_map(|state| self.resolver().sealed(hour, state).objects);
        let mut in_table = objects.filter(|object| !self.storage.key(&object.meta.location).starts_with(COPIES));
        Ok(in_table.all(is_listed))
    }
}
