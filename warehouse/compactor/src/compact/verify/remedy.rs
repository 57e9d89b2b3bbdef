//! The changes that `metlog verify` makes directly: recording losses, putting objects back, and removing damaged
//! objects. All other repairs are left to a pass.
//!
//! The rows of a lost object may survive in a copy, or in a daily object. For example, with two originals:
//!
//! ```text
//! found     a copy of web-7 and web-8; web-7 is intact, and web-8 is missing
//! repair    store the copy's rows, less those of web-7, as a merged object that replaces web-8
//! ```
use super::partition::Inspection;
use super::{ATTEMPTS_MAX, Problem, Verifier};
use crate::catalog::{Cover, Defect, HourState, Manifest, Merged, State};
use crate::codec::{Remains, Rewritten, RowFilter};
use crate::compact::integrity::heal::heal_object;
use crate::compact::integrity::history;
use crate::compact::integrity::rows::{RowSet, rows_of};
use crate::compact::moves::Extent;
use crate::compact::report::Report;
use crate::error::{Error, Result};
use crate::layout::{self, COPIES, Day, Kind, MergedId};
use crate::read::Resolver;
use crate::storage::{Listed, Storage};
use arrow::array::{AsArray, BooleanArray, RecordBatch};
use arrow::datatypes::TimestampMicrosecondType;
use arrow::error::ArrowError;
use bytes::Bytes;
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::time::Hour;
use metlog_model::trace_summary;
use metlog_store::checksum::{Integrity, check_parquet};
use std::collections::BTreeSet;

/// The directory to which damaged objects are moved when their loss is accepted. Other tools may still get most of the
/// rows out.
const DAMAGED: &str = "damaged";

/// How a repair mends a problem.
pub(super) enum Fix {
    /// No repair can mend the problem.
    None,
    /// An ordinary pass mends the problem.
    Pass,
    /// The object is deleted, and a pass builds it again if necessary.
    Delete,
    /// The object is written again from its own rows.
    Rewrite(ObjectPath),
    /// The catalog marks the object as damaged, but it is whole again. The inspection removes the mark from its
    /// *corrected manifest*, a private version of the catalog's record of the day. The fix is to commit that version.
    Unmark,
    /// An interrupted move is finished.
    Move,
    /// The rows are taken from `source`, and stored in the table as a merged object.
    PutBack { merged: Box<Merged>, source: Source },
    /// These traces are added to the trace index, for this hour.
    Index { traces: Vec<String>, hour: i64 },
}

/// The key of a copy or a daily object that has all rows of a merged object.
pub(super) enum Source {
    Copy(String),
    Daily(String),
}

/// This filter matches a daily object's rows that are not in the part to be restored: the rows of other hours, and of
/// the hour's other objects.
struct OtherParts<'o, F> {
    time: &'o str,
    hour: Hour,
    /// Matches the rows that the hour's other merged objects have.
    repeats: F,
}

impl<F: RowFilter> RowFilter for OtherParts<'_, F> {
    fn matches(&self, rows: &RecordBatch) -> std::result::Result<BooleanArray, ArrowError> {
        let times = rows.column_by_name(self.time).and_then(|it| it.as_primitive_opt::<TimestampMicrosecondType>());
        let times = times.ok_or_else(|| ArrowError::SchemaError(format!("no column {}", self.time)))?;
        let of_other_hours = BooleanArray::from_unary(times, |time| Hour::of(time) != self.hour);
        arrow::compute::or(&of_other_hours, &self.repeats.matches(rows)?)
    }
}

/// True if carrying out moves may mend a problem.
///
/// That holds for `Fix::Move`, and for a missing piece. The piece's rows came from objects of the unknown partition. If
/// those have been restored, moving them again brings the rows back.
fn may_need_move(Problem { finding, fix }: &Problem) -> bool {
    let is_piece = || ObjectPath::parse(&finding.key).is_some_and(|path| path.listener == metlog_store::MOVED);
    matches!(fix, Fix::Move) || (matches!((fix, finding.defect), (Fix::None, Defect::Missing)) && is_piece())
}

pub(super) async fn move_aside(storage: &Storage, key: &str) -> Result<()> {
    if let Some(content) = storage.get(&storage.path(key)).await?.filter(|content| !content.is_empty()) {
        storage.put(&format!("{DAMAGED}/{key}"), content).await?;
    }
    storage.delete(vec![storage.path(key)]).await
}

impl Verifier<'_> {
    /// In a repair, applies the fixes `Delete`, `Index` and `Rewrite`, and finishes moves if that can help. Does
    /// nothing unless the scope asks for repairs.
    pub(super) async fn mend(&mut self, problems: &[Problem]) -> Result<()> {
        let storage = self.compactor.context.storage.clone();
        for Problem { finding, fix } in problems.iter().filter(|_| self.scope.repairs) {
            match fix {
                Fix::Delete => storage.delete(vec![storage.path(&finding.key)]).await?,
                Fix::Index { traces, hour } => self.add_to_index(traces, *hour).await?,
                Fix::Rewrite(path) => drop(heal_object(&self.compactor.context, path).await?),
                Fix::None | Fix::Pass | Fix::Unmark | Fix::Move | Fix::PutBack { .. } => (),
            }
        }
        if self.scope.repairs && problems.iter().any(may_need_move) {
            match self.compactor.mover().move_rows(self.table, Extent::Unfinished, &mut Report::default()).await {
                Err(error @ Error::Store(_)) => return Err(error),
                // Other errors are only logged, because the second inspection shows what the move has left undone.
                Err(error) => tracing::warn!("warehouse: cannot finish moving rows of {}: {error}", self.table.name()),
                Ok(()) => (),
            }
        }
        Ok(())
    }

    /// Records a partition's problems and applies their fixes. Returns true if the repair tried to put back or rewrite
    /// an object.
    pub(super) async fn repair(&mut self, partition: Partition) -> Result<bool> {
        let look = self.record(partition, |_| ()).await?;
        self.mend(&look.problems).await?;
        let has_rewritten = look.problems.iter().any(|problem| matches!(problem.fix, Fix::Rewrite(_)));
        if has_rewritten {
            // Forget the cached results of the rewritten objects. A rewritten object may keep its size and ETag, so the
            // cache would not notice the change.
            self.state.contents.retain(|_, content| !content.has_whole_rows);
        }
        let Some((hour, manifest)) = partition.hour().zip(look.manifest) else {
            // `mend` may just have deleted a damaged inventory, so have the unknown partition's written again.
            self.compactor
                .unpartitioned()
                .update(self.table, &Cover::default(), |state| state.inventory = None)
                .await?;
            return Ok(has_rewritten);
        };
        let storage = self.compactor.context.storage.clone();
        let mut done = BTreeSet::new();
        for problem in &look.problems {
            let Fix::PutBack { merged, source } = &problem.fix else { continue };
            let (Source::Copy(key) | Source::Daily(key)) = source;
            if !done.insert(merged.id) {
                continue;
            }
            let bytes = storage.get(&storage.path(key)).await?.ok_or(Error::Conflict)?;
            let object = match source {
                Source::Copy(_) => Some(bytes),
                Source::Daily(_) => self.cut_from_daily(bytes, merged, (&manifest, hour), &look.listing).await?,
            };
            if let Some(object) = object {
                self.put_back(object, merged, (&manifest, hour), &look.listing).await?;
            }
        }
        Ok(has_rewritten || !done.is_empty())
    }

    /// Stores the rows of a merged object in the table. If the object is a copy that has not begun to replace its
    /// originals, and some of its originals are intact, only the rows of the lost originals are stored.
    async fn put_back(
        &self,
        object: Bytes,
        merged: &Merged,
        (manifest, hour): (&Manifest, Hour),
        listing: &[Listed],
    ) -> Result<()> {
        let context = &self.compactor.context;
        let is_copy = merged.state == State::Copy && merged.joined().next().is_none();
        let intact: Vec<&Listed> = merged.inputs_in(listing).filter(|_| is_copy).collect();
        if intact.is_empty() {
            return context.storage.put(&merged.id.path(self.table, hour).key(), object).await;
        }
        let path = MergedId::new(manifest.version, context.random()).path(self.table, hour);
        let kept = rows_of(context, self.table, intact.iter().map(|input| input.meta.clone()).collect()).await?;
        let rest = context.codec.erase(&path, object, &kept.repeats())?.object;
        let lost = merged.cover.without(&intact.iter().map(|input| &input.path).collect());
        context.storage.put(&path.key(), context.codec.with_cover(rest, &lost)?).await
    }

    /// Extracts the rows of one part from a daily object. Returns `None` if these rows cannot be told apart from the
    /// rows of other parts.
    async fn cut_from_daily(
        &self,
        daily: Bytes,
        part: &Merged,
        (manifest, hour): (&Manifest, Hour),
        listing: &[Listed],
    ) -> Result<Option<Bytes>> {
        let state = manifest.hour(hour);
        let path = part.id.path(self.table, hour);
        let resolver = Resolver { storage: &self.compactor.context.storage, table: self.table, hot: None };
        let others = resolver.resolve(manifest, hour, listing, |_| true)?.into_iter().filter(|it| it.is_merged());
        let others: RowSet = rows_of(&self.compactor.context, self.table, others.map(|it| it.meta).collect()).await?;
        let filter = OtherParts { time: self.table.definition().time, hour, repeats: others.repeats() };
        let Rewritten { object, rows } = self.compactor.context.codec.erase(&path, daily, &filter)?;
        // Trust the result only if it has as many rows as the manifest records for the part. If the manifest has no
        // count, the part must be the hour's only lost merged object: the filter cannot match the rows of other lost
        // objects, so they would be in the result too.
        if !state.checked.get(&path.key()).map_or(state.losses.merged.len() == 1, |checked| checked.rows == rows) {
            tracing::warn!("warehouse: the rows of {} cannot be told apart in its daily object", path.key());
            return Ok(None);
        }
        self.compactor.context.codec.with_cover(object, &part.cover).map(Some)
    }

    /// Accepts the loss of a partition's missing and damaged objects. From then on, query results count as complete
    /// without these objects.
    pub(super) async fn accept(&mut self, partition: Partition) -> Result<()> {
        let storage = self.compactor.context.storage.clone();
        let look = self.inspector().look(partition).await?;
        // Accept nothing while the store refuses to deliver a copy or a daily object of this day, because that object
        // may still have the rows.
        let copies = partition.hour().map(|hour| Day::from(hour).directory(&format!("{COPIES}/{}", self.table.name())));
        if copies.is_some_and(|copies| self.compactor.context.refusals.has_any_below(&copies)) {
            return Ok(());
        }
        let mut given_up = Vec::new();
        let accepted_before = self.accepted.len();
        // Rows that could be restored from a copy are given up only if a repair has been tried.
        let hopeless = look.problems.iter().filter(|it| self.scope.repairs || matches!(it.fix, Fix::None));
        for Problem { finding, fix } in hopeless {
            let path = ObjectPath::parse(&finding.key);
            let kind = path.as_ref().map(Kind::from);
            match (kind, finding.defect, fix) {
                (Some(Kind::Guard(_)), _, Fix::None) => storage.delete(vec![storage.path(&finding.key)]).await?,
                (_, _, Fix::Rewrite(_) | Fix::Unmark) => continue,
                (Some(_), Defect::Damaged, _) if self.keep_whole_groups(&finding.key).await? => {
                    self.accepted.insert(finding.key.clone());
                    continue;
                }
                (Some(_), Defect::Damaged, _) => move_aside(&storage, &finding.key).await?,
                (Some(_), Defect::Missing, _) | (None, _, Fix::None) => (),
                _ => continue,
            }
            self.accepted.insert(finding.key.clone());
            given_up.extend(path);
        }
        // Commit nothing unless a loss was accepted or an object is whole again. The corrected manifest also marks the
        // damaged objects that a repair could still mend from a copy. If that manifest were committed, queries would
        // stop reading the copy, and would lack these rows until the repair.
        let has_healed = look.problems.iter().any(|problem| matches!(problem.fix, Fix::Unmark));
        if self.accepted.len() == accepted_before && !has_healed {
            return Ok(());
        }
        let table = self.table;
        let accepted: Cover = given_up.iter().collect();
        let Some((hour, manifest)) = partition.hour().zip(look.manifest) else {
            self.record(partition, |_| ()).await?;
            return self
                .compactor
                .unpartitioned()
                .update(table, &Cover::default(), |state| state.release(&accepted))
                .await;
        };
        // Delete the copies of the accepted objects. A copy's footer names its inputs, so if the copy stayed, a later
        // inspection would report the loss again. No rows are lost by that: such a copy is either damaged too, or a
        // repair has already used it.
        let is_useless =
            |merged: &&Merged| accepted.contains(&merged.id.path(table, hour)) || merged.cover.overlaps(&accepted);
        let useless = manifest.hour(hour).losses.merged.iter().filter(is_useless);
        storage.delete(useless.map(|it| storage.path(&it.id.copy_key(table, hour))).collect()).await?;
        let forget = |manifest: &mut Manifest| {
            let state = manifest.hour_mut(hour);
            state.unmerged = state.unmerged.without(&accepted);
            state.losses.forget(&accepted, table, hour);
        };
        self.record(partition, forget).await?;
        // The inventory still names the accepted objects. The pass that follows writes a new one.
        storage.delete(vec![storage.path(&history::inventory_key(table, hour))]).await?;
        if let Some(root) = &storage.directory {
            // `remove_dir` fails unless the directory is empty, which is the intent.
            let _ = std::fs::remove_dir(root.join(super::directory(table, partition)));
        }
        Ok(())
    }

    /// Rewrites a damaged object with only its intact row groups, and keeps the whole damaged object in `damaged/`.
    /// Returns false if no row group is intact.
    async fn keep_whole_groups(&mut self, key: &str) -> Result<bool> {
        let storage = &self.compactor.context.storage;
        let Some((path, meta)) = ObjectPath::parse(key).zip(storage.head(key).await?) else { return Ok(false) };
        let content = storage.get(&meta.location).await?.ok_or(Error::Conflict)?;
        // The object may have been healed since the inspection.
        if check_parquet(&content) == Ok(Integrity::Verified) {
            self.state.contents.clear();
            return Ok(true);
        }
        let Some(remains) = Remains::from_damaged(&content).filter(|remains| remains.whole_rows > 0) else {
            return Ok(false);
        };
        tracing::warn!("warehouse: {key} keeps {} rows, and loses {}", remains.whole_rows, remains.lost_rows);
        let rest = remains.rebuild(&path, self.compactor.context.settings.compression_level)?;
        storage.put(&format!("{DAMAGED}/{key}"), content).await?;
        if layout::has_traces(self.table) {
            storage.delete(vec![storage.path(&trace_summary::key(&path))]).await?;
        }
        storage.update(&meta, rest).await.map(|()| true)
    }

    /// Inspects a partition, applies `change` to the corrected manifest, and commits the result, so that queries and
    /// passes know of the damage too.
    async fn record(&mut self, partition: Partition, change: impl Fn(&mut Manifest)) -> Result<Inspection> {
        for _ in 0..ATTEMPTS_MAX {
            let mut look = self.inspector().look(partition).await?;
            let Some((hour, manifest)) = partition.hour().zip(look.manifest.as_mut()) else {
                let note = |state: &mut HourState| {
                    for object in &look.listing {
                        state.losses.damaged.remove(&object.path.key());
                    }
                    look.damaged.iter().for_each(|object| state.losses.note_damaged(object));
                };
                self.compactor.unpartitioned().update(self.table, &Cover::default(), note).await?;
                return Ok(look);
            };
            change(manifest);
            let state = manifest.hour_mut(hour);
            state.unseal();
            // Mark the hour as pending, so that any pass finishes the work if this repair is interrupted.
            state.pending_since = Some(self.compactor.context.now());
            match self.compactor.context.commit(self.table, hour.into(), manifest).await {
                Err(Error::Conflict) => (),
                other => return other.map(|_| look),
            }
        }
        Err(Error::Conflict)
    }
}
