//! Finds the objects of `spans` that contain a trace, by looking in the trace index. This avoids listing the table and
//! reading unrelated objects.
//!
//! The index consists of Parquet objects whose rows are sorted by trace id. Each index row says in which hour and
//! segment a trace has spans. The segment's object may since have been merged into a larger one. So a lookup then asks
//! the catalog which object holds these spans now. If the index is unusable, the query scans all spans instead.
//!
//! Each listener writes index objects of its own. These may later be merged into shards. Merging goes on during
//! lookups, so a lookup checks its listing against what the catalog expects, and tries again if an object is missing.
mod digest;
mod rows;

use crate::scan::objects::Object;
use crate::scan::predicate::{Op, Predicate, Subject, as_text};
use crate::scan::warehouse::Warehouse;
use arrow::array::AsArray;
use arrow::datatypes::Int64Type;
use datafusion::catalog::Session;
use datafusion::common::runtime::SpawnedTask;
use datafusion::common::{ScalarValue, exec_datafusion_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::logical_expr::Operator;
use digest::Digest;
use futures::{StreamExt, TryStreamExt};
use metlog_catalog::catalog::{IndexScope, IndexedSegments};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_model::trace_index::{self, IndexPath, UNKNOWN_HOUR};
use object_store::ObjectMeta;
use parquet::arrow::ParquetRecordBatchStreamBuilder;
use parquet::arrow::arrow_reader::{
    ArrowReaderMetadata, ArrowReaderOptions, RowSelection, RowSelectionPolicy, RowSelector,
};
use parquet::arrow::async_reader::AsyncFileReader;
use parquet::file::metadata::ParquetMetaData;
use parquet::file::page_index::column_index::ColumnIndexMetaData;
use std::collections::BTreeSet;
use std::sync::Arc;

const COLUMN: &str = "trace_id";
/// The most rows in an index object that gets a digest. A lookup that needs at least a quarter of such an object reads
/// the whole object, to build the digest.
const DIGEST_ROWS_MAX: usize = 128 * 1024;
/// The number of index rows decoded at a time. Small batches let decoding stop soon after the last wanted id.
const BATCH_ROWS: usize = 512;
/// Maximum number of traces to look up; beyond that, the table is listed.
const TRACES_MAX: usize = 1_000;
/// A lookup is tried at most this often while the index keeps changing.
const ATTEMPTS_MAX: usize = 8;
/// Maximum number of concurrent object requests.
const REQUESTS_AT_ONCE: usize = 32;

/// Returns the traces to which the predicates restrict the rows, by `trace_id = '…'` or `trace_id in (…)`. Returns
/// `None` if there is no such restriction, or if there are too many traces.
pub(crate) fn wanted(predicates: &[Predicate]) -> Option<BTreeSet<String>> {
    predicates.iter().find_map(named_ids).filter(|ids| ids.len() <= TRACES_MAX)
}

/// Returns true for a predicate that only names traces, and so cannot fail.
pub(crate) fn is_only_ids(predicate: &Predicate) -> bool {
    match predicate {
        Predicate::Or(sides) => sides.iter().all(is_only_ids),
        Predicate::Test(Subject::Column(_), _) => named_ids(predicate).is_some(),
        _ => false,
    }
}

/// Returns the ids that a row may have if it satisfies the predicate, or `None` if any id is possible.
fn named_ids(predicate: &Predicate) -> Option<BTreeSet<String>> {
    let id = |constant: &ScalarValue| as_text(constant).map(str::to_owned);
    match predicate {
        Predicate::And(sides) => sides.iter().find_map(named_ids),
        Predicate::Or(sides) => {
            let [left, right] = &**sides;
            let mut ids = named_ids(left)?;
            ids.append(&mut named_ids(right)?);
            Some(ids)
        }
        Predicate::Test(subject, op) if is_trace_id(subject) => match op {
            Op::Compare(Operator::Eq, constant) => Some(BTreeSet::from([id(constant)?])),
            Op::In(constants) => constants.iter().map(id).collect(),
            _ => None,
        },
        _ => None,
    }
}

fn is_trace_id(subject: &Subject) -> bool {
    match subject {
        Subject::Column(column) => column == COLUMN,
        Subject::Cast { of, can_fail: true, .. } => is_trace_id(of),
        _ => false,
    }
}

impl Warehouse {
    /// Returns the objects with spans of these traces, or `None` if the index is missing, incomplete or unreadable.
    ///
    /// # Errors
    /// Store errors, if the query is strict.
    pub(crate) async fn with_traces(&self, state: &dyn Session, ids: &BTreeSet<String>) -> Result<Option<Vec<Object>>> {
        // The index objects that matter: the shards of these traces, and all listeners' own objects.
        let scope = IndexScope::new(ids);
        let mut previous = None;
        let mut attempts = 0;
        loop {
            // `demands` says which index objects should exist according to the catalog.
            let demands = self.index_demands().await;
            let mut listed = self.indexes().await?;
            if listed.is_empty() && !demands.as_ref().is_ok_and(|demands| demands.segments.has_shards()) {
                return Ok(None);
            }
            let paths: Vec<IndexPath> = listed.iter().map(|(path, _)| path.clone()).collect();
            listed.retain(|(path, _)| scope.includes(&path.listener));
            attempts += 1;
            // If the listing is the same as last time, no merge caused the failure, and further tries would not help.
            let is_last_try = attempts == ATTEMPTS_MAX || previous.as_ref() == Some(&paths);
            let lookup = async {
                let demands = demands?;
                self.check_listing(&demands.segments, &paths, &scope).await?;
                let (current, _) = trace_index::current(listed, |(path, _): &(IndexPath, ObjectMeta)| path);
                Result::<_>::Ok((demands.epoch, self.look_up(state, current, ids).await?))
            };
            let error = match lookup.await {
                Ok((epoch, originals)) => match self.locate_within(epoch, originals).await {
                    Ok(objects) => return Ok(Some(objects)),
                    Err(error) if is_last_try && self.gaps().is_strict() => return Err(error),
                    Err(error) => error,
                },
                Err(error) => error,
            };
            if is_last_try {
                tracing::warn!("warehouse: cannot use the trace index, so all spans are searched: {error}");
                return Ok(None);
            }
            // A merge may have deleted a listed index object. List again, to find the merged object that replaces it.
            self.forget_files(trace_index::FOLDER);
            previous = Some(paths);
        }
    }

    /// Fails unless `listed` has every index object that the lookup needs. `before` is what the catalog said before the
    /// listing was made.
    async fn check_listing(&self, before: &IndexedSegments, listed: &[IndexPath], scope: &IndexScope) -> Result<()> {
        if before.misses_object(listed, scope) {
            return Err(exec_datafusion_err!("one of its objects is missing; run `metlog verify --repair`"));
        }
        // If a listener's index object was merged into a shard during the listing, the listing may have neither the old
        // object nor the new shard. So ask the catalog again which shards should exist.
        if before.may_be_sharding(listed) && self.current_index_demands().await?.segments.misses_shard(listed, scope) {
            return Err(exec_datafusion_err!("it is being merged"));
        }
        Ok(())
    }

    /// Finds the objects that now hold the rows of `originals`.
    ///
    /// Imported rows may at first be stored in the unknown partition, and be moved to the directories of their hours
    /// later. Each such move changes the catalog's epoch. `epoch` is the one in which the index was listed, and the
    /// call fails if the wanted rows may have been moved since.
    async fn locate_within(&self, epoch: u64, originals: BTreeSet<ObjectPath>) -> Result<Vec<Object>> {
        let may_move = originals.iter().any(|path| path.partition == Partition::Unknown);
        let objects = self.locate(originals).await?;
        if may_move && self.current_index_demands().await?.epoch != epoch {
            return Err(exec_datafusion_err!("{}", metlog_catalog::Error::Moved(Table::Spans)));
        }
        Ok(objects)
    }

    /// Lists all objects of the trace index.
    async fn indexes(&self) -> Result<Vec<(IndexPath, ObjectMeta)>> {
        let files = self.files(&[trace_index::FOLDER.to_owned()]).await?;
        let parsed = files.iter().filter_map(|meta| {
            let name = meta.location.filename()?;
            Some((IndexPath::parse(&format!("{}/{name}", trace_index::FOLDER))?, meta.clone()))
        });
        Ok(parsed.collect())
    }

    async fn look_up(
        &self,
        state: &dyn Session,
        indexes: Vec<(IndexPath, ObjectMeta)>,
        ids: &BTreeSet<String>,
    ) -> Result<BTreeSet<ObjectPath>> {
        let ids: Arc<[String]> = ids.iter().cloned().collect();
        let mut searches = Vec::new();
        for (path, meta) in indexes {
            let digest =
                Digest { cache: state.runtime_env().cache_manager.get_file_metadata_cache(), object: meta.clone() };
            let (ids, digest) = match digest.candidates(&ids) {
                Some(candidates) => (candidates, None),
                None => (Arc::clone(&ids), Some(digest)),
            };
            if !ids.is_empty() {
                searches.push(spawned(search(path, self.open(meta).reader(), ids, digest)));
            }
        }
        let found = futures::stream::iter(searches).buffer_unordered(REQUESTS_AT_ONCE).try_concat().await?;
        Ok(found.into_iter().collect())
    }
}

/// Returns the objects of `spans` that one index object names for the sorted `ids`. Only the pages whose range of ids
/// includes a wanted id are read, unless the whole object is read to build its digest.
async fn search(
    index: IndexPath,
    mut file: Box<dyn AsyncFileReader>,
    ids: Arc<[String]>,
    digest: Option<Digest>,
) -> Result<Vec<ObjectPath>> {
    let footer = file.get_metadata(None).await?;
    let selection = (0..footer.num_row_groups()).flat_map(|group| {
        pages_with(&footer, group, &ids)
            .unwrap_or_else(|| vec![RowSelector::select(footer.row_group(group).num_rows() as usize)])
    });
    let selection: RowSelection = selection.collect();
    let all = selection.row_count() + selection.skipped_row_count();
    let digest = digest.filter(|_| all <= DIGEST_ROWS_MAX.min(4 * selection.row_count()));
    let selection = if digest.is_some() { vec![RowSelector::select(all)].into() } else { selection };
    let footer = ArrowReaderMetadata::try_new(footer, ArrowReaderOptions::new().with_skip_arrow_metadata(true))?;
    if !footer.schema().fields().starts_with(trace_index::schema().fields()) {
        return Err(exec_datafusion_err!("{} does not have the columns of the trace index", index.key()));
    }
    let mut batches = ParquetRecordBatchStreamBuilder::new_with_metadata(file, footer)
        .with_batch_size(BATCH_ROWS)
        .with_row_selection(selection)
        .with_row_selection_policy(RowSelectionPolicy::Selectors)
        .build()?;
    let mut found = Vec::new();
    let mut endings = Vec::new();
    let mut left = &ids[..];
    while (digest.is_some() || !left.is_empty())
        && let Some(rows) = batches.try_next().await?
    {
        // The first three columns are the trace id, the segment and the hour.
        let number = |column: usize, row| rows.column(column).as_primitive::<Int64Type>().value(row);
        // Only shards have this column. Any other index object belongs to a single listener.
        let listeners = rows.column_by_name("listener").and_then(|column| column.as_string_opt::<i32>());
        for (row, id) in rows.column(0).as_string::<i32>().iter().flatten().enumerate() {
            // The rows and the wanted ids are both sorted, so one pass over each is enough.
            left = &left[left.iter().take_while(|wanted| wanted.as_str() < id).count()..];
            endings.extend(digest.is_some().then(|| digest::ending(id)));
            if left.first().is_some_and(|next| next == id) {
                let partition = match number(2, row) {
                    UNKNOWN_HOUR => Partition::Unknown,
                    hour => Partition::Hour(Hour(hour)),
                };
                let listener = listeners.map_or(index.listener.as_str(), |names| names.value(row)).to_owned();
                let segment = number(1, row).cast_unsigned();
                found.push(ObjectPath { table: Table::Spans, partition, listener, segment });
            }
        }
    }
    if let Some(digest) = digest {
        digest.keep(endings);
    }
    Ok(found)
}

/// Runs `work` as a task on any of the query's threads. The task starts on the first poll, and is cancelled when the
/// future is dropped.
async fn spawned<T: Send + 'static>(work: impl Future<Output = Result<T>> + Send + 'static) -> Result<T> {
    SpawnedTask::spawn(work).await.map_err(|error| DataFusionError::ExecutionJoin(error.into()))?
}

/// Returns a selector for each page of a row group, which skips the page unless the page may hold one of the sorted
/// `ids`. Returns `None` without a page index.
fn pages_with(footer: &ParquetMetaData, group: usize, ids: &[String]) -> Option<Vec<RowSelector>> {
    let ColumnIndexMetaData::BYTE_ARRAY(bounds) = footer.column_index()?.get(group)?.first()? else { return None };
    let pages = footer.offset_index()?.get(group)?.first()?.page_locations();
    let selector = |page: usize| {
        let end = pages.get(page + 1).map_or(footer.row_group(group).num_rows(), |next| next.first_row_index);
        let min = bounds.min_value(page)?;
        let max = bounds.max_value(page)?;
        let next = ids.get(ids.partition_point(|id| id.as_bytes() < min));
        let row_count = usize::try_from(end - pages[page].first_row_index).ok()?;
        Some(RowSelector { row_count, skip: next.is_none_or(|id| id.as_bytes() > max) })
    };
    (0..pages.len()).map(selector).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use datafusion::logical_expr::{col, lit};

    #[test]
    fn filters_that_name_traces_are_found() {
        let is = |id: &str| col(COLUMN).eq(lit(id));
        let ids = |of: &[&str]| Some(of.iter().map(|id| (*id).to_owned()).collect::<BTreeSet<_>>());
        let other = || col("name").eq(lit("x"));
        for (filters, expected) in [
            (vec![other(), is("a")], ids(&["a"])),
            (vec![lit("a").eq(col(COLUMN))], ids(&["a"])),
            (vec![is("a").or(is("b"))], ids(&["a", "b"])),
            (vec![is("a").and(other())], ids(&["a"])),
            (vec![col(COLUMN).in_list(vec![lit("a"), lit("b")], false)], ids(&["a", "b"])),
            (vec![is("a").or(other())], None),
            (vec![col(COLUMN).in_list(vec![lit("a")], true)], None),
            (vec![col(COLUMN).not_eq(lit("a"))], None),
            (vec![col(COLUMN).eq(col("name"))], None),
            (vec![], None),
        ] {
            assert_eq!(wanted(&Predicate::of_filters(&filters)), expected, "{filters:?}");
        }
    }
}
