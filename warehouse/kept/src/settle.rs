//! Settles a table, and deletes its periods when they expire.
use crate::bundle::{self, Bundle};
use crate::column::Column;
use crate::error::{Error, Result};
use crate::record::{self, Entry, Record};
use crate::view::View;
use crate::{Kept, object, until_unopposed};
use arrow::array::{Array, RecordBatch};
use bytes::Bytes;
use futures::StreamExt;
use metlog_runtime::boxed;
use std::collections::BTreeSet;

impl Kept {
    /// Deletes the periods of all tables that ended longer than their `keep` before `now`, and settles the tables.
    /// Returns the number of periods deleted.
    ///
    /// # Errors
    /// The first failure, after all tables have been tried.
    #[boxed]
    pub async fn expire(&self, now: i64) -> Result<u64> {
        let mut outcomes = Vec::new();
        for name in self.names().await? {
            outcomes.push(self.expire_table(&name, now).await);
        }
        outcomes.into_iter().sum()
    }

    /// Returns the number of periods that [`Kept::expire`] would delete.
    ///
    /// # Errors
    /// If the store fails, or a record is damaged.
    #[boxed]
    pub async fn count_expired(&self, now: i64) -> Result<u64> {
        let mut count = 0;
        for name in self.names().await? {
            count += View::from_record(&self.storage, &name).await?.expired(now).len() as u64;
        }
        Ok(count)
    }

    async fn expire_table(&self, name: &str, now: i64) -> Result<u64> {
        let view = View::from_listing(&self.storage, name).await?;
        let expired = view.expired(now);
        if !expired.is_empty() {
            let horizon = now.saturating_sub(view.record.definition.terms.keep);
            let forget = |record: &mut Record| {
                record.periods.retain(|start, _| !expired.contains(start));
                let first = record.periods.keys().next().map_or(horizon, |start| horizon.min(*start));
                record.erased.retain(|erased| erased.at > first);
            };

            // The first change keeps readers from missing the objects. The second one undoes the work of a process that
            // has settled the table in between.
            let keys = Vec::from_iter(expired.iter().map(|start| view.key(*start)));
            record::change(&self.storage, name, &forget).await?;
            self.storage.delete(keys.iter().map(|key| self.storage.path(key)).collect()).await?;
            record::change(&self.storage, name, &forget).await?;
            self.remove_empty_directories(&keys);
        }
        self.settle(name).await?;
        Ok(expired.len() as u64)
    }

    /// Removes the local directories of deleted objects, unless they have others.
    fn remove_empty_directories(&self, keys: &[String]) {
        let Some(root) = &self.storage.directory else { return };
        for (directory, _) in keys.iter().filter_map(|key| key.rsplit_once('/')) {
            let _ = std::fs::remove_dir(root.join(directory));
        }
    }

    /// Enters the new and changed objects in the record, removes erased rows from them, and rebuilds the bundle.
    pub(crate) async fn settle(&self, name: &str) -> Result<()> {
        until_unopposed!(self.try_to_settle(name).await)
    }

    async fn try_to_settle(&self, name: &str) -> Result<()> {
        let mut view = View::from_listing(&self.storage, name).await?;
        let mut record = view.record.clone();
        let changed = Vec::from_iter(view.listed.keys().copied().filter(|it| view.periods[it].version.is_none()));
        let mut objects = view.fetch(changed);
        let mut has_rewritten = false;
        while let Some((start, bytes)) = objects.next().await {
            match enter(&view, &mut record, start, bytes) {
                Ok(None) => (),
                Ok(Some(rest)) => {
                    self.storage.update(&view.listed[&start], rest).await?;
                    has_rewritten = true;
                }
                Err(Error::Missing(_)) => return Err(Error::Conflict),
                // Queries must know of the period, to fail on it. An earlier entry stays, since the bundle may have its rows.
                Err(Error::Damaged { .. }) => {
                    record.periods.entry(start).or_insert_with(|| view.periods[&start].clone());
                }
                Err(error) => return Err(error),
            }
        }
        // A rewritten object has a version that only the next listing tells.
        if has_rewritten {
            return Err(Error::Conflict);
        }

        let is_changed = record != view.record;
        view.periods = record.periods.clone();
        view.record = record;
        // The commit comes last, and fails if an erasure has begun meanwhile. The next attempt then replaces the bundle.
        if self.rebuild_bundle(&view).await? || is_changed {
            view.records.commit(&view.record).await?;
        }
        view.records.discard(view.records.markers.clone()).await;
        Ok(())
    }

    /// Makes the bundle have the periods that it should. Returns true if it was written.
    async fn rebuild_bundle(&self, view: &View) -> Result<bool> {
        let key = view.records.bundle_key();
        let mut versions = bundle::choose(&view.record);
        let old = view.sound_bundle().await?;
        if old.as_ref().map_or(versions.is_empty() && !view.records.has_bundle, |old| old.versions == versions) {
            return Ok(false);
        }

        let schema = view.stored_schema();
        let is_bundled = |start: &i64| old.as_ref().is_some_and(|old| old.has(*start, versions.get(start)));
        let (bundled, others): (BTreeSet<i64>, BTreeSet<i64>) = versions.keys().copied().partition(is_bundled);
        let mut batches = old.map_or(Ok(Vec::new()), |old| old.rows(&bundled, &schema))?;
        let mut objects = view.fetch(Vec::from_iter(others));
        while let Some((start, bytes)) = objects.next().await {
            match bytes.and_then(|bytes| view.decode(start, bytes, &schema)) {
                Ok(rows) => batches.extend(rows),
                Err(error) if error.is_loss() => drop(versions.remove(&start)),
                Err(error) => return Err(error),
            }
        }
        self.storage.put(&key, Bundle::encode(&schema, &batches, &versions)?).await?;
        Ok(true)
    }
}

impl View {
    /// The starts of the periods that have expired at `now`.
    fn expired(&self, now: i64) -> BTreeSet<i64> {
        let keep = self.record.definition.terms.keep;
        self.periods().filter(|(period, _)| period.end.saturating_add(keep) <= now).map(|(it, _)| it.start).collect()
    }
}

/// Enters a listed object in `record`. If it has erased rows, returns the object without them instead.
fn enter(view: &View, record: &mut Record, start: i64, bytes: Result<Bytes>) -> Result<Option<Bytes>> {
    let key = view.key(start);
    let (schema, batches) = object::decode(&key, bytes?, &|_| true)?;
    // Only a record that was rebuilt, or an object that another program wrote, makes a difference here.
    let added = Column::from_fields(schema.fields()).and_then(|columns| record.definition.add_columns(&columns));
    added.map_err(|error| Error::damaged(&key, &error))?;

    let rows = object::row_count(&batches);
    let left = batches.into_iter().map(|rows| record.without_erased(rows)).collect::<Result<Vec<_>>>()?;
    if object::row_count(&left) < rows {
        return object::encode(&schema, &left, &[]).map(Some);
    }

    let columns = left.iter().flat_map(RecordBatch::columns);
    let bytes = columns.map(|column| column.to_data().get_slice_memory_size().unwrap_or(0) as u64).sum();
    let version = Some(object::version(&view.listed[&start]));
    record.periods.insert(start, Entry { version, bytes, ..view.periods[&start].clone() });
    Ok(None)
}
