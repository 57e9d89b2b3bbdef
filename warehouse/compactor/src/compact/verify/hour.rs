//! Inspects one partition, usually an hour, for `metlog verify`: reads the partition's objects, and compares them with
//! the day's *manifest*, the catalog's record of these objects. The result is a list of problems, each with the fix
//! that a repair would apply. Nothing here writes to the store.
//!
//! A *listener* is a process that receives rows and stores them. An object as a listener has stored it is an
//! *original*.
//!
//! The compactor merges several objects, the *inputs*, into one. The merged object is a *copy* while it lies outside
//! the table. It is a *replacement* once it takes the place of its inputs.
//!
//! During that exchange, rows are in the table twice. So a *guard* file makes other query engines fail instead of
//! miscounting.
//!
//! Some problems and their fixes follow. `Fix::Pass` leaves the problem to a *pass*, an ordinary run of the compactor.
//!
//! ```text
//! web-6 is still there, although it was replaced   Fix::Pass
//! web-7 is missing, but a copy has its rows        Fix::PutBack
//! web-8 is damaged only in its search index        Fix::Rewrite
//! web-9 is missing, and nothing else has its rows  Fix::None
//! ```
//!
//! One partition is not an hour: the *unknown partition* is the directory for rows that have no hour's directory yet. A
//! *move* later takes these rows to their hours, and uses guards too.
use super::content::{Content, Format};
use super::remedy::{Fix, Source};
use super::{ATTEMPTS_MAX, Inspector, Problem, directory};
use crate::catalog::{self, DailyKind, Defect, HourState, Loss, Manifest, Merged, State, Versions};
use crate::compact::context::is_guard;
use crate::compact::integrity::history::read_inventory;
use crate::compact::integrity::moved::{MoveRecord, recorded_sources};
use crate::compact::integrity::notes::may_have_expired;
use crate::error::{Error, Result};
use crate::layout::{self, COPIES, Day, Kind, Side};
use crate::storage::Listed;
use metlog_model::object_path::Partition;
use metlog_model::time::{Hour, SECOND};
use metlog_model::trace_index::UNKNOWN_HOUR;
use metlog_model::trace_summary;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// If a guard is older than this many µs, the work that it guards is taken to have been interrupted. That work is a
/// replacement or a move.
const REPLACING_MICROS_MAX: i64 = 10 * 60 * SECOND;

const NOT_DELETED: &str = "metlog did not delete it";

/// The result of inspecting one partition.
pub(super) struct Inspection {
    pub(super) problems: Vec<Problem>,
    /// The day's manifest, with the hour's state corrected to match the objects. `None` for the unknown partition.
    pub(super) manifest: Option<Manifest>,
    /// The objects that are not damaged.
    pub(super) listing: Vec<Listed>,
    /// The damaged objects of the unknown partition. For an hour, the damage is recorded in `manifest` instead.
    pub(super) damaged: Vec<Listed>,
}

pub(super) fn only(hour: Hour) -> Range<Hour> {
    hour..Hour(hour.0 + 1)
}

impl Inspector<'_> {
    /// Loads a day's newest undamaged manifest.
    pub(super) async fn manifest(&self, day: Day) -> Result<Arc<Manifest>> {
        let storage = &self.context.storage;
        let versions = Versions::list(storage, self.table).await?;
        match self.state.manifests.load(storage, versions.newest(day)).await {
            Err(Error::DamagedManifest(_)) => Ok(Arc::new(catalog::salvage(storage, &versions, day).await?.0)),
            other => other,
        }
    }

    /// Inspects a partition. A compactor that changes the hour meanwhile can make objects seem lost or doubled. So
    /// problems count only if the manifest has not changed, or if a second inspection finds the same ones.
    pub(super) async fn look(&mut self, partition: Partition) -> Result<Inspection> {
        let mut previous = None;
        for _ in 0..ATTEMPTS_MAX {
            let look = match partition {
                Partition::Hour(hour) => Box::pin(self.look_at_hour(hour)).await,
                Partition::Unknown => Box::pin(self.look_at_unpartitioned()).await,
            };
            let look = match look {
                Err(Error::Conflict) => continue,
                other => other?,
            };
            let Some((hour, seen)) = partition.hour().zip(look.manifest.as_ref()) else { return Ok(look) };
            let findings = Some(look.problems.iter().map(|problem| problem.finding.clone()).collect::<Vec<_>>());
            if look.problems.is_empty()
                || previous == findings
                || self.manifest(hour.into()).await?.version == seen.version
            {
                return Ok(look);
            }
            previous = findings;
        }
        Err(Error::Conflict)
    }

    /// Lists and reads the objects of a partition.
    async fn read_partition(&mut self, partition: Partition) -> Result<Vec<Listed>> {
        let listing = self.context.storage.list_with_empty(&directory(self.table, partition)).await?;
        let hour = partition.hour().map_or(UNKNOWN_HOUR, |hour| hour.0);
        let format = if layout::has_traces(self.table) { Format::Spans(hour) } else { Format::Parquet };
        let objects = listing.iter().filter(|object| !matches!(Kind::from(&object.path), Kind::Guard(_)));
        self.read(objects.map(|object| object.meta.clone()).collect(), format).await?;
        Ok(listing)
    }

    /// Inspects the unknown partition.
    async fn look_at_unpartitioned(&mut self) -> Result<Inspection> {
        let mut manifest = Manifest::clone(&*self.manifest(Day::UNPARTITIONED).await?);
        let noted = self.state.noted.get(&Partition::Unknown).cloned().unwrap_or_default();
        self.surveyor.survey_unpartitioned(self.table, &mut manifest, &noted).await?;
        let mut listing = self.read_partition(Partition::Unknown).await?;
        let mut problems = self.look_at_moves(&manifest, &listing).await?;
        listing.retain(|object| manifest.moves.counts(&object.path));
        let missing = manifest.unpartitioned().unpartitioned_losses(&listing).missing;
        let is_troubled = !missing.is_empty() || !problems.is_empty();
        if is_troubled && self.manifest(Day::UNPARTITIONED).await?.version != manifest.version {
            return Err(Error::Conflict);
        }
        problems.extend(self.look_at_traces(&listing).await?);
        for path in missing.paths(self.table, Partition::Unknown) {
            problems.push(Problem::new(&path.key(), Defect::Missing, NOT_DELETED, None, Fix::None));
        }
        problems.extend(self.update_marks(manifest.unpartitioned_mut(), &listing));
        let has_lost_rows = |object: &mut Listed| self.content(&object.meta).is_some_and(Content::has_lost_rows);
        let damaged: Vec<Listed> = listing.extract_if(.., has_lost_rows).collect();
        for object in &damaged {
            let Some(Content { damage: Some(reason), rows, .. }) = self.content(&object.meta) else { continue };
            problems.push(Problem::new(&object.path.key(), Defect::Damaged, reason, None, Fix::None).with_rows(*rows));
        }
        problems.extend(self.look_at_history(Partition::Unknown).await?);
        Ok(Inspection { problems, manifest: None, listing, damaged })
    }

    async fn look_at_hour(&mut self, hour: Hour) -> Result<Inspection> {
        let storage = self.context.storage.clone();
        let table = self.table;
        let stored = self.manifest(hour.into()).await?;
        // List the copies first, and only then the hour's own objects. A copy is written after its inputs, so an input
        // that the later listing lacks is really gone. In the other order, the input could just have been stored after
        // the hour was listed.
        let copies = storage.list(&layout::directory(&format!("{COPIES}/{}", table.name()), hour)).await?;
        // Besides the objects in the manifest, expect those that listeners have reported. If the manifest has never
        // listed the hour, also expect those in the hour's *inventory*, a list in `history/` that survives the loss of
        // the catalog.
        let mut expected = self.state.noted.get(&Partition::Hour(hour)).cloned().unwrap_or_default();
        if stored.hour(hour).listed_at == 0 {
            expected = expected.union(&read_inventory(&self.context.storage, table, hour.into()).await?);
        }
        let all = self.read_partition(hour.into()).await?;
        let mut manifest = Manifest::clone(&stored);
        let state = manifest.hour_mut(hour);
        if !may_have_expired(self.context, &stored, table, hour) {
            state.unmerged = state.unmerged.union(&expected);
        }
        let mut problems = self.update_marks(state, &all);
        problems.extend(self.drop_wrong_counts(state, hour, &all));
        // A copy's footer names its originals. So even a copy that the manifest does not know shows which originals
        // should exist. Ignore such a copy in an expired hour, though. The originals were deleted there on purpose, and
        // the copy may remain only because its upload finished after that deletion.
        let has_expired = all.is_empty() && stored.expired.objects > 0;
        let sizes = copies.into_iter().map(|meta| (meta.location, meta.size)).collect();
        if !has_expired {
            self.surveyor.add_unknown_copies((table, hour), state, &sizes, &all).await?;
        }
        let mut listing = all.clone();
        self.surveyor.survey((table, hour), state, &mut listing, &sizes, &BTreeSet::new()).await?;

        for loss in manifest.hour(hour).losses.iter(table, hour) {
            // The call of `survey` above has recorded the missing and damaged objects in `losses`. It checks footers,
            // so it may have recorded an object whose rows are intact. `update_marks` has already reported such an
            // object with `Fix::Rewrite`, so do not report it again as a loss.
            if problems.iter().all(|problem| !matches!(&problem.fix, Fix::Rewrite(path) if *path == loss.path)) {
                problems.push(self.explain(&loss, &manifest, hour, &all).await?);
            }
        }
        let state = manifest.hour(hour);
        problems.extend(self.look_for_doubles(stored.hour(hour), state, hour, &listing));
        if all.is_empty() && !has_expired && problems.is_empty() && storage.modified_at(table, hour).is_some() {
            let reason = "the directory is empty, as when its objects vanish during a copy";
            let key = directory(table, hour.into());
            problems.push(Problem::new(&key, Defect::Missing, reason, Some(only(hour)), Fix::None));
        }
        let derived = self.derived_files(state, hour).await?;
        problems.extend(self.look_at_derived(derived, only(hour)).await?);
        problems.extend(self.look_at_traces(&listing).await?);
        problems.extend(self.look_at_history(hour.into()).await?);
        Ok(Inspection { problems, manifest: Some(manifest), listing, damaged: Vec::new() })
    }

    /// Updates which objects `state` *marks* as damaged: an object that was read is marked if, and only if, it has lost
    /// rows. Returns the problems that cost no rows: damage outside the rows, and outdated marks.
    fn update_marks(&self, state: &mut HourState, listing: &[Listed]) -> Vec<Problem> {
        let mut problems = Vec::new();
        for object in listing {
            let Some(content) = self.content(&object.meta).filter(|content| !content.is_refused) else { continue };
            if content.has_lost_rows() {
                state.losses.note_damaged(object);
                continue;
            }
            let key = object.path.key();
            let was_marked = state.losses.is_damaged(object);
            state.losses.damaged.remove(&key);
            let (reason, fix) = match &content.damage {
                Some(damage) => (format!("{damage}, but its rows are whole"), Fix::Rewrite(object.path.clone())),
                None if was_marked => ("it is whole again, but the catalog has it as damaged".to_owned(), Fix::Unmark),
                None => continue,
            };
            let hours = object.path.partition.hour().map(only);
            problems.push(Problem::new(&key, Defect::Damaged, &reason, hours, fix).with_rows(content.rows));
        }
        problems
    }

    /// Finds what a move has left behind in the unknown partition: guards, and objects whose rows are already in their
    /// hours. They remain if the move was interrupted, or if a restore from a backup has partly undone it. The steps of
    /// a move are described in [`crate::compact::moves`].
    async fn look_at_moves(&self, manifest: &Manifest, listing: &[Listed]) -> Result<Vec<Problem>> {
        if listing.is_empty() {
            return Ok(Vec::new());
        }
        let begun = recorded_sources(&self.context.storage, self.table, MoveRecord::Begun)
            .await?
            .union(&manifest.moves.finished);
        let now = self.context.now();
        let is_young = |object: &Listed| now - object.meta.last_modified.timestamp_micros() < REPLACING_MICROS_MAX;
        let is_running = manifest.moves.current.is_some() && listing.iter().any(|it| is_guard(it) && is_young(it));
        let problem = |object: &Listed| {
            let reason = match is_guard(object) {
                true => "it guards a move that was interrupted",
                false => begun.contains(&object.path).then_some("its rows have been moved to their hours")?,
            };
            Some(Problem::new(&object.path.key(), Defect::Doubled, reason, None, Fix::Move))
        };
        Ok(listing.iter().filter(|_| !is_running).filter_map(problem).collect())
    }

    /// Describes a loss as a problem, with its fix. `all` is the partition's listing, including the damaged objects.
    async fn explain(&mut self, loss: &Loss, manifest: &Manifest, hour: Hour, all: &[Listed]) -> Result<Problem> {
        let state = manifest.hour(hour);
        let key = loss.path.key();
        let listed = all.binary_search_by(|object| object.path.cmp(&loss.path)).ok();
        let content = listed.and_then(|at| self.content(&all[at].meta)).cloned().unwrap_or_default();
        let rows = state.checked.get(&key).map(|checked| checked.rows).or(content.rows);
        let (reason, fix) = match loss.defect {
            Defect::Doubled => ("another merged object has some of its rows".to_owned(), Fix::Pass),
            _ => {
                let reason = content.damage.unwrap_or_else(|| NOT_DELETED.to_owned());
                (reason, self.find_fix(loss, manifest, hour, all).await?)
            }
        };
        Ok(Problem::new(&key, loss.defect, &reason, Some(only(hour)), fix).with_rows(rows))
    }

    /// Looks for another source of a missing or damaged object's rows: a copy, the object's inputs, or the *daily
    /// object*. That is one file with a duplicate of the rows of the day's small merged objects.
    async fn find_fix(&mut self, loss: &Loss, manifest: &Manifest, hour: Hour, all: &[Listed]) -> Result<Fix> {
        let table = self.table;
        let state = manifest.hour(hour);
        // The *holders* are the manifest's entries for the merged objects that contain the lost rows: the lost object
        // itself if it is a merged one, and any object into which it was merged. Try the holder with the most inputs
        // first.
        let is_itself = |merged: &Merged| Kind::from(&loss.path) == Kind::Replacement(merged.id);
        let entries = state.losses.merged.iter().chain(&state.merged);
        let mut holders: Vec<&Merged> = entries.filter(|it| is_itself(it) || it.cover.contains(&loss.path)).collect();
        holders.sort_by_key(|merged| std::cmp::Reverse(merged.cover.len()));
        for merged in holders {
            let put_back = |source| Fix::PutBack { merged: Box::new(merged.clone()), source };
            // `merged.size` is the merged object's size as it was written, and `checked.size` is its size in the table
            // when its footer was last read. If the two differ, an earlier release has erased rows from the object in
            // place. The copy and the inputs would bring these rows back, so neither may be used.
            let checked = state.checked.get(&merged.id.path(table, hour).key());
            if checked.is_none_or(|checked| checked.size == merged.size) {
                let key = merged.id.copy_key(table, hour);
                if self.is_whole(&key).await? {
                    return Ok(put_back(Source::Copy(key)));
                }
                // If the inputs are all still there, deleting the damaged object is enough: the compactor merges them
                // again.
                let has_inputs = merged.inputs.objects > 0 && !merged.is_filtered && merged.is_intact(all);
                if is_itself(merged) && has_inputs && !merged.inputs_in(all).any(|it| state.losses.is_damaged(it)) {
                    return Ok(Fix::Delete);
                }
            }
            let name = DailyKind(None).name();
            let daily = manifest.daily.get(&name).filter(|daily| daily.mark(&name, merged).is_some());
            if let Some((key, _)) = daily.and_then(|daily| daily.files(table, hour.into(), DailyKind(None)).next())
                && self.is_whole(&key).await?
            {
                return Ok(put_back(Source::Daily(key)));
            }
        }
        Ok(Fix::None)
    }

    async fn is_whole(&mut self, key: &str) -> Result<bool> {
        Ok(self.read_key(key, Format::Parquet).await?.is_some_and(|(_, it)| it.damage.is_none() && !it.is_refused))
    }

    /// Finds guards, on which other engines fail, and replaced inputs, which other engines count twice. Also finds
    /// replacements that the catalog does not know.
    ///
    /// `stored` is the hour's state in the stored manifest, and `state` is the corrected state.
    fn look_for_doubles(&self, stored: &HourState, state: &HourState, hour: Hour, listing: &[Listed]) -> Vec<Problem> {
        let mut problems = Vec::new();
        let replaced = Merged::joint_cover(state.replacements());
        for object in listing.iter().filter(|object| !state.losses.doubled.contains(&object.path)) {
            let rows = self.content(&object.meta).and_then(|content| content.rows);
            let problem = |defect, reason: &str, fix| {
                Problem::new(&object.path.key(), defect, reason, Some(only(hour)), fix).with_rows(rows)
            };
            let find_holder = || state.replacements().find(|merged| merged.cover.contains(&object.path));
            let holder = replaced.contains(&object.path).then(find_holder).flatten();
            let entry = |id| state.merged.iter().chain(&state.losses.merged).find(|merged| merged.id == id);
            problems.extend(match (Kind::from(&object.path), holder) {
                (Kind::Guard(id), _) => {
                    let age = self.context.now() - object.meta.last_modified.timestamp_micros();
                    let fix = match entry(id) {
                        Some(merged) if merged.state == State::Replacing && age < REPLACING_MICROS_MAX => continue,
                        Some(merged) if state.merged.contains(merged) && merged.state != State::Copy => Fix::Pass,
                        // The catalog and the merged object are both gone, so nothing shows whether the interrupted
                        // replacement had deleted originals. Rows may be lost, so the guard stays until the user
                        // accepts the loss.
                        None if stored.listed_at == 0 && state.merged.is_empty() => Fix::None,
                        _ => Fix::Delete,
                    };
                    Some(problem(Defect::Doubled, "it guards a replacement that was interrupted", fix))
                }
                (_, Some(holder)) if holder.state == State::Replaced => {
                    let reason = format!("{} has replaced it", holder.id.path(self.table, hour).key());
                    Some(problem(Defect::Doubled, &reason, Fix::Pass))
                }
                // The object was marked as damaged and is whole again. `update_marks` reports that separately.
                (Kind::Replacement(_), None) if stored.losses.is_damaged(object) => None,
                (Kind::Replacement(id), None) if stored.replacements().all(|merged| merged.id != id) => {
                    let key = format!("the catalog's entry for {}", object.path.key());
                    let reason = "the catalog is older than the table";
                    Some(Problem::new(&key, Defect::Missing, reason, Some(only(hour)), Fix::Pass).with_rows(rows))
                }
                _ => None,
            });
        }
        problems
    }

    /// Returns the keys and formats of the files that are derived from the hour's objects, and that queries may read:
    ///
    /// - copies;
    /// - *summaries*, which describe an object's traces or list its series;
    /// - *rollups*, which have the totals of each metric series by minute or by hour;
    /// - search indexes that earlier releases stored as separate files.
    async fn derived_files(&self, state: &HourState, hour: Hour) -> Result<Vec<(String, Format)>> {
        let storage = &self.context.storage;
        let mut files = Vec::new();
        for merged in &state.merged {
            if merged.state != State::Replaced {
                files.push((merged.id.copy_key(self.table, hour), Format::Parquet));
            }
            for (side, stored) in merged.stored_sides(self.table) {
                let format = if side == Side::Search { Format::SearchIndex } else { Format::Parquet };
                files.push((side.key(self.table, hour, stored.id), format));
            }
        }
        if layout::has_traces(self.table) {
            let summaries = storage.list(&layout::directory(trace_summary::NAME, hour)).await?;
            let keys = summaries.iter().map(|meta| storage.key(&meta.location)).filter(|key| key.ends_with(".parquet"));
            files.extend(keys.map(|key| (key.to_owned(), Format::Parquet)));
        }
        Ok(files)
    }
}
