//! Finds the objects that hold the rows of given originals, for lookups through the trace index.
//!
//! The index names originals. An original may have been merged since. An hour is listed only if the catalog's manifest
//! cannot explain where an original has gone.
//!
//! ```text
//! web-7 exists                                   read web-7
//! web-7 is gone, and M is known to replace it    read the merged object M
//! web-7 is gone for no known reason              list the hour, and read all its objects
//! ```
use super::{Catalog, FoundObjects, Hot, Object, Resolver};
use crate::catalog::{Detail, HourState, State, Versions};
use crate::error::{Error, Result};
use crate::storage::CONCURRENT_REQUESTS;
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use object_store::ObjectStore;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Catalog {
    /// Like [`Catalog::find_originals`], but does not report the objects that are missing or damaged.
    ///
    /// # Errors
    /// Same as [`Catalog::find_originals`].
    #[boxed]
    pub async fn locate(
        &self,
        store: Arc<dyn ObjectStore>,
        paths: BTreeSet<ObjectPath>,
        hot: Option<&Hot>,
    ) -> Result<Vec<Object>> {
        Ok(self.find_originals(store, paths, hot).await?.objects)
    }

    /// Returns the objects that hold the rows of these originals, which must be of one table.
    ///
    /// Expired originals are left out. So are those in `hot`, whose rows the query has already fetched from a running
    /// listener. The objects may hold other rows too.
    ///
    /// # Errors
    /// If the store fails, or a manifest cannot be read.
    #[boxed]
    pub async fn find_originals(
        &self,
        store: Arc<dyn ObjectStore>,
        mut paths: BTreeSet<ObjectPath>,
        hot: Option<&Hot>,
    ) -> Result<FoundObjects> {
        let Some(table) = paths.first().map(|path| path.table) else { return Ok(FoundObjects::default()) };
        let storage = &self.storage(store);
        let resolver = Resolver { storage, table, hot };
        paths.retain(|path| !resolver.is_hot(path));
        // `unexplained` collects the partitions that must be listed. That always includes the unknown partition,
        // because its rows may have been moved to their hours since.
        let mut unexplained = Vec::new();
        if paths.iter().any(|path| path.partition == Partition::Unknown) {
            paths.retain(|path| path.partition != Partition::Unknown);
            unexplained.push(Partition::Unknown);
        }
        let heads = stream::iter(paths).map(|path| async move { Result::Ok((storage.head(&path.key()).await?, path)) });
        let heads: Vec<_> = heads.buffered(CONCURRENT_REQUESTS).try_collect().await?;
        let mut found = FoundObjects::default();
        let mut missing = BTreeMap::<Hour, Vec<ObjectPath>>::new();
        for (meta, path) in heads {
            if let Some(meta) = meta.filter(|meta| meta.size > 0) {
                found.objects.push(Object { path, meta, sides: Vec::new(), is_summary: false });
            } else if let Some(hour) = path.partition.hour() {
                missing.entry(hour).or_default().push(path);
            }
        }
        // A compactor commits a replacement before deleting its inputs, so manifests that are listed now know where the
        // rows went.
        let versions = if missing.is_empty() { Versions::default() } else { Versions::list(storage, table).await? };
        for (hour, paths) in missing {
            let day = self.manifests.open(storage, table, hour.into(), &versions).await?;
            let states = self.manifests.hours(storage, &day, &[hour], Detail::Covers).await?;
            if !resolver.add_replacements(hour, &states[0], &paths, &mut found.objects).await? {
                unexplained.push(hour.into());
            }
        }
        if !unexplained.is_empty() {
            // A view skips listing an hour only if the manifest's record of it is recent. Pass the end of time as
            // `now`, so that no record is recent, and the view lists the hours.
            let view = self.view(storage.clone(), table, hot.cloned(), i64::MAX).await?;
            found.objects.retain(|object| !unexplained.contains(&object.path.partition));
            found.append(view.find(&unexplained).await?);
        }
        found.objects.sort_by(|a, b| a.path.cmp(&b.path));
        Ok(found)
    }
}

impl Resolver<'_> {
    /// Adds to `objects` the merged objects that have replaced the `missing` originals. Returns false if a replacement
    /// cannot be found or the hour has missing or damaged objects, and the caller must then list the hour.
    async fn add_replacements(
        &self,
        hour: Hour,
        state: &HourState,
        missing: &[ObjectPath],
        objects: &mut Vec<Object>,
    ) -> Result<bool> {
        let is_replaced = |path| state.replacements().any(|merged| merged.cover.contains(path));
        if !missing.iter().all(is_replaced) || !state.losses.is_empty() {
            return Ok(false);
        }
        for merged in &state.merged {
            if merged.state == State::Copy || !missing.iter().any(|path| merged.cover.contains(path)) {
                continue;
            }
            if self.has_hot_rows(merged) {
                return Err(Error::Redelivery(self.table));
            }
            let mut object = self.copy(hour, merged);
            if merged.state == State::Replaced {
                let meta = self.storage.head(&object.path.key()).await?;
                let Some(meta) = meta.filter(|meta| meta.size > 0) else { return Ok(false) };
                object = self.stored_at(hour, merged, meta);
            }
            objects.retain(|it| it.path.partition != hour.into() || !merged.cover.contains(&it.path));
            objects.push(object);
        }
        Ok(true)
    }
}
