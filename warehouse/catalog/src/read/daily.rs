//! Lets a query read one daily object in place of the many small objects whose rows it repeats.
//!
//! For example, a daily object has one part for each of the hours 0 to 23, and a query needs the hours 6 to 20. The
//! query opens the daily object instead of 15 parts, and keeps only the rows of these hours.
//!
//! **Invariant.** A daily object stands in only for consecutive parts that the query was about to read, and only if the
//! parts are still the versions that it was built from.
use super::{Object, TableView};
use crate::catalog::{DailyKind, Detail, Manifest, Outline, SharedHour, StoredDaily};
use crate::layout::{Day, Side};
use crate::storage::CONCURRENT_REQUESTS;
use futures::{StreamExt, stream};
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use object_store::ObjectMeta;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The cost of opening one part, expressed in bytes read. A daily object may have rows that the query does not need. It
/// is used only if reading those rows costs no more than opening the parts would.
const UNWANTED_BYTES_PER_PART: u64 = 512 << 10;

/// A merged object, summary or rollup whose rows are also in a daily object.
#[derive(Debug, Clone)]
pub struct DailyPart {
    hour: Hour,
    meta: ObjectMeta,
    daily: Arc<Daily>,
}

#[derive(Debug)]
struct Daily {
    object: Object,
    /// The hour of each part, in order.
    hours: Vec<Hour>,
}

/// A daily object that is read in place of some of its parts.
#[derive(Debug, Clone)]
pub struct Substitute {
    /// The daily object. The partition in its path is the hour of its first part.
    pub object: Object,
    /// The hours whose rows may be used, or `None` if all rows may.
    pub hours: Option<Range<Hour>>,
}

impl DailyPart {
    /// The hour of the part's rows.
    pub fn hour(&self) -> Hour {
        self.hour
    }

    /// Returns the daily object, provided that `object` is this part, in the same version.
    pub fn daily_for(&self, object: &Object) -> Option<&Object> {
        (self.meta == object.meta).then_some(&self.daily.object)
    }
}

/// Removes from `objects` the parts that are cheaper to read from daily objects, and returns the daily objects to read
/// instead. `part_of` tells whether an object is a part, and of which daily object.
pub fn substitute_daily<'p, O: Borrow<Object>>(
    objects: &mut Vec<O>,
    part_of: impl Fn(&Object) -> Option<&'p DailyPart>,
) -> Vec<Substitute> {
    let mut wanted = BTreeMap::<_, (&Daily, Vec<(Hour, usize)>)>::new();
    for (at, object) in objects.iter().enumerate() {
        if let Some(DailyPart { hour, daily, .. }) = part_of(object.borrow()) {
            wanted.entry(&daily.object.meta.location).or_insert((daily.as_ref(), Vec::new())).1.push((*hour, at));
        }
    }
    let mut substitutes = Vec::new();
    let mut is_kept = vec![true; objects.len()];
    for (Daily { object, hours: all }, parts) in wanted.into_values() {
        // A daily object's rows can be selected only by time. So an hour can be read from it only if the query wants
        // all that hour's parts. Weigh the costs separately for each run of such hours.
        let lacks_part = |hour: &Hour| {
            parts.iter().filter(|it| it.0 == *hour).count() != all.iter().filter(|it| *it == hour).count()
        };
        for run in all.split(lacks_part) {
            let [first, .., last] = run else { continue };
            let unwanted_bytes = object.meta.size * (all.len() - run.len()) as u64 / all.len() as u64;
            if unwanted_bytes <= UNWANTED_BYTES_PER_PART * (run.len() - 1) as u64 {
                let hours = *first..Hour(last.0 + 1);
                parts.iter().filter(|(hour, _)| hours.contains(hour)).for_each(|(_, at)| is_kept[*at] = false);
                substitutes
                    .push(Substitute { object: object.clone(), hours: (run.len() < all.len()).then_some(hours) });
            }
        }
    }
    let mut is_kept = is_kept.into_iter();
    objects.retain(|_| is_kept.next().unwrap_or(true));
    substitutes
}

impl TableView {
    /// Finds the parts of daily objects among these [objects](TableView::objects) and their summaries and rollups.
    /// Errors are ignored, since a part that is not found is simply read by itself.
    #[boxed]
    pub async fn daily_parts(&self, objects: &[Object]) -> Vec<DailyPart> {
        let day = |object: &Object| object.path.partition.hour().map(Day::from);
        let mut days = Vec::new();
        for objects in objects.chunk_by(|a, b| day(a) == day(b)).filter(|objects| objects.iter().any(Object::is_merged))
        {
            days.extend(day(&objects[0]).map(|day| self.parts_of_day(day, objects)));
        }
        stream::iter(days).buffer_unordered(CONCURRENT_REQUESTS).concat().await
    }

    async fn parts_of_day(&self, day: Day, objects: &[Object]) -> Vec<DailyPart> {
        let mut parts = Vec::new();
        let Ok(open) = self.open(&self.versions, day).await else { return parts };
        let outline = &open.outline;
        let mut hours: Vec<Hour> = objects.iter().filter_map(|object| object.path.partition.hour()).collect();
        hours.dedup();
        hours.retain(|hour| {
            DailyKind::for_table(self.table).any(|it| outline.hour(*hour).daily(self.table, it).marked > 0)
        });
        let Ok(states) = self.manifests.hours(&self.storage, &open, &hours, Detail::Objects).await else {
            return parts;
        };
        let states: Vec<(Hour, SharedHour)> = hours.into_iter().zip(states).collect();
        for kind in DailyKind::for_table(self.table).collect::<Vec<_>>() {
            let Some(stored) = outline.head.daily.get(&kind.name()) else { continue };
            if self.is_stored(&stored.id.daily_key(self.table, day, kind.0), stored.size).await {
                parts.extend(self.parts_of(outline, &states, day, kind, stored, objects).unwrap_or_default());
            }
        }
        parts
    }

    /// Finds the parts of one daily object among `objects`. Returns `None` if the manifest no longer has all the parts
    /// that the daily object was built from.
    fn parts_of(
        &self,
        outline: &Outline,
        states: &[(Hour, SharedHour)],
        day: Day,
        kind: DailyKind,
        stored: &StoredDaily,
        objects: &[Object],
    ) -> Option<Vec<DailyPart>> {
        let name = kind.name();
        let of_hour = |hour: Hour| std::iter::repeat_n(hour, outline.hour(hour).daily(self.table, kind).marked);
        let hours: Vec<Hour> = day.hours().flat_map(of_hour).collect();
        let resolver = self.resolver();
        let mut files =
            stored.files(self.table, day, kind).map(|(key, size)| resolver.meta(stored.created_at, &key, size));
        let path = stored.id.path(self.table, *hours.first()?);
        let meta = files.next()?;
        let object = Object { path, meta, sides: files.map(|meta| (Side::Search, meta)).collect(), is_summary: true };
        let daily = Arc::new(Daily { object, hours });
        let entries = states.iter().flat_map(|(hour, state)| state.merged.iter().map(move |merged| (hour, merged)));
        let parts = entries.filter_map(|(hour, merged)| {
            stored.mark(&name, merged)?;
            let path = merged.id.path(self.table, *hour);
            let object = &objects[objects.binary_search_by(|object| object.path.cmp(&path)).ok()?];
            let meta = object.part(kind).filter(|_| object.meta.size == merged.size)?.clone();
            Some(DailyPart { hour: *hour, meta, daily: Arc::clone(&daily) })
        });
        (daily.hours.len() == stored.parts).then(|| parts.collect())
    }

    /// True if the day has daily objects, and all their files exist in the local directory.
    ///
    /// The caller then skips its check that all copies exist. That check would take longer than the query, which
    /// probably reads the daily objects instead of the copies. The daily objects lie in `merged/` too, so their
    /// presence shows that this directory has not been deleted as a whole. If a single copy is missing after all, the
    /// query starts again.
    pub(super) fn has_daily_objects(&self, manifest: &Manifest, day: Day) -> bool {
        !manifest.daily.is_empty()
            && manifest.daily_files(self.table, day).all(|(key, size)| self.storage.file_size(&key) == Some(size))
    }

    /// True if a daily object exists with this size. In a remote store, the object is assumed to exist, unless some
    /// object has recently been found missing.
    async fn is_stored(&self, key: &str, size: u64) -> bool {
        if self.storage.directory.is_some() {
            return self.storage.file_size(key) == Some(size);
        }
        !self.is_distrustful || self.storage.head(key).await.ok().flatten().is_some_and(|meta| meta.size == size)
    }
}

impl Object {
    /// The file that a daily object of this kind would repeat: this object itself, or one of its side objects.
    pub fn part(&self, kind: DailyKind) -> Option<&ObjectMeta> {
        kind.0.map_or(Some(&self.meta), |side| self.side(side))
    }

    /// True for a [`Substitute`]'s object, which has the rows of several hours.
    pub fn is_daily(&self) -> bool {
        self.meta.location.filename().is_some_and(|name| name.starts_with(crate::layout::DAILY))
    }
}
