//! Finds the objects of a partition that are missing or damaged.
//!
//! A *survey* compares a listing with what the manifest expects. Readers make the same comparison, through
//! `catalog::survey`. The compactor also reads the footers of some objects, to find the objects that are cut short.
//!
//! For an hour in which the manifest expects three originals:
//!
//! ```text
//! web-7    listed, with a valid footer    whole
//! web-8    listed, with the size 0        damaged
//! web-9    not listed                     missing
//! ```
use super::history::{read_inventory, with_erased};
use super::moved::{MoveRecord, recorded_sources};
use super::rows::rows_of;
use crate::catalog::{self, Checked, Cover, HourState, Manifest, Merged, State};
use crate::codec::lacks_index;
use crate::compact::context::{Context, download};
use crate::error::{Error, Result};
use crate::layout::{self, Kind, MergedId};
use crate::storage::{CONCURRENT_REQUESTS, Listed};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::object_path::{ObjectPath, Partition};
use metlog_model::table::Table;
use metlog_model::time::Hour;
use object_store::ObjectMeta;
use object_store::path::Path;
use parquet::basic::ConvertedType;
use parquet::file::metadata::ParquetMetaData;
use std::collections::{BTreeMap, BTreeSet};

/// If an hour has at most this many unmerged originals, their footers are checked. Damage is normally noticed by the
/// merge that reads an original, but so few originals may never be merged.
const FEW_ORIGINALS: usize = 2;

/// Compares listings with manifests, to find the objects that are missing or damaged.
pub(in crate::compact) struct Surveyor<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The objects that were deleted to make room on a full volume, before a commit could record that. These objects
    /// must not be reported as lost.
    pub(in crate::compact) freed: &'a BTreeSet<Path>,
}

impl Surveyor<'_> {
    /// Brings `state` up to date with a listing, and removes the damaged objects from the listing.
    ///
    /// The listing must include files of size 0. `copies` has the paths and sizes of the stored copies, and
    /// `unreadable` has the keys of the objects that could not be decoded.
    pub(in crate::compact) async fn survey(
        &self,
        (table, hour): (Table, Hour),
        state: &mut HourState,
        listing: &mut Vec<Listed>,
        copies: &BTreeMap<Path, u64>,
        unreadable: &BTreeSet<String>,
    ) -> Result<()> {
        let covered = state.covered();
        if self.context.reads_footers && !state.is_expired {
            self.check_footers(state, &covered, listing, unreadable).await?;
        }
        // The replacements that are in the table, but not in the manifest.
        let mut unknown = state.find_unknown(&self.context.storage, listing).await?;
        // A replacement written by an earlier release does not name its inputs. If the inputs return, as from a backup,
        // they look like new originals. So when new originals appear, compare their rows with such a replacement's, and
        // add the originals that it already holds to its cover.
        let is_new = |path| !state.unmerged.contains(path) && !covered.contains(path);
        let has_new = state.merged.iter().any(|merged| !merged.knows_originals())
            && listing.iter().any(|object| Kind::from(&object.path) == Kind::Original && is_new(&object.path));
        let known = state.merged.iter_mut().filter(|_| has_new);
        let is_expired = state.is_expired;
        for merged in known.chain(&mut unknown).filter(|merged| !merged.knows_originals() && !is_expired) {
            let Some(replacement) = merged.replacement_in(listing) else { continue };
            merged.cover = merged.cover.union(&self.originals_within(replacement, hour, listing).await?);
            state.epoch += u64::from(merged.knows_originals());
        }
        let has_copy =
            |it: &Merged| copies.get(&self.context.storage.path(&it.id.copy_key(table, hour))) == Some(&it.size);
        state.survey((table, hour), listing, unknown, has_copy);
        if !self.freed.is_empty() {
            let missing = state.losses.missing.paths(table, hour);
            let freed: Vec<_> =
                missing.filter(|path| self.freed.contains(&self.context.storage.path(&path.key()))).collect();
            state.losses.forget(&freed.iter().collect(), table, hour);
        }
        // `checked` caches what was read from footers. Drop the entries of the objects that were deleted on purpose.
        if !state.checked.is_empty() {
            let lost = state.losses.iter(table, hour).map(|loss| loss.path.key());
            let copied = state.merged.iter().filter(|merged| merged.state != State::Replaced);
            let copied = copied.map(|merged| merged.id.copy_key(table, hour));
            let keys: BTreeSet<String> = listing.iter().map(|it| it.path.key()).chain(lost).chain(copied).collect();
            // While a merged object or one of its inputs is lost, also keep the entries of objects without rows. Such
            // an object may be one of the inputs, and only its entry shows that no rows were lost with it.
            let has_losses = !state.losses.merged.is_empty();
            state.checked.retain(|key, checked| keys.contains(key) || (has_losses && checked.rows == 0));
        }
        Ok(())
    }

    /// Adds to `state` the hour's copies that the manifest does not know, as after the loss of the catalog.
    ///
    /// The footer of such a copy still says which originals there were. The next survey keeps the copies whose
    /// originals are lost.
    pub(in crate::compact) async fn add_unknown_copies(
        &self,
        (table, hour): (Table, Hour),
        state: &mut HourState,
        copies: &BTreeMap<Path, u64>,
        listing: &[Listed],
    ) -> Result<()> {
        for (path, size) in copies.iter().filter(|(_, size)| self.context.reads_footers && **size > 0) {
            let id = path.filename().and_then(MergedId::parse);
            let Some(id) = id.filter(|id| self.context.storage.key(path) == id.copy_key(table, hour)) else { continue };
            let is_known = state.merged.iter().chain(&state.losses.merged).any(|merged| merged.id == id);
            if is_known || listing.iter().any(|object| Kind::from(&object.path) == Kind::Replacement(id)) {
                continue;
            }
            let last_modified = Default::default();
            let meta = ObjectMeta { location: path.clone(), size: *size, last_modified, e_tag: None, version: None };
            let footer = match self.context.storage.footer(&meta).await {
                Err(Error::Refused { .. }) if state.is_expired => None,
                other => other?,
            };
            state.losses.merged.extend(footer.map(|footer| Merged::from_footer(id, State::Copy, &meta, &footer)));
        }
        Ok(())
    }

    /// Surveys the unknown partition, and updates its newest `manifest`.
    ///
    /// Returns the listed objects that readers use, including files of size 0. `noted` has the objects that listeners
    /// say they have stored (see `notes`). The notes must have been read before this call, so that the listing has
    /// these objects unless they are lost.
    pub(in crate::compact) async fn survey_unpartitioned(
        &self,
        table: Table,
        manifest: &mut Manifest,
        noted: &Cover,
    ) -> Result<Vec<Listed>> {
        let mut listing =
            self.context.storage.list_with_empty(&layout::directory(table.name(), Partition::Unknown)).await?;
        listing.retain(|object| manifest.moves.counts(&object.path));
        let listed: Cover = listing.iter().map(|object| &object.path).collect();
        manifest.moves.staying = manifest.moves.staying.intersection(&listed);
        let is_moving = manifest.moves.current.is_some();
        let state = manifest.unpartitioned_mut();
        // Read the footers of the new objects, or of all objects if the known ones have changed in name or size.
        let known = listing.iter().filter(|object| state.unmerged.contains(&object.path));
        let is_unchanged = catalog::fingerprint(known) == state.listed;
        let is_suspect = |object: &&Listed| {
            self.context.reads_footers
                && object.meta.size > 0
                && !(is_unchanged && state.unmerged.contains(&object.path))
        };
        let check =
            async |object| Result::Ok((object, self.context.skip_refused(self.check_whole(object, false).await)?));
        let checks = stream::iter(listing.iter().filter(is_suspect)).map(&check).buffered(CONCURRENT_REQUESTS / 8);
        let checks: Vec<(&Listed, Option<Option<Checked>>)> = checks.try_collect().await?;
        for (object, checked) in checks {
            match checked {
                Some(None) => state.losses.note_damaged(object),
                Some(Some(checked)) if checked.rows == 0 => drop(state.checked.insert(object.path.key(), checked)),
                _ => drop(state.checked.remove(&object.path.key())),
            }
        }

        // `unmerged` becomes the set of objects that should exist. Objects that were deleted on purpose (`released`) or
        // that had no rows are not expected back.
        let mut expected = state.unmerged.union(noted).union(&listed);
        if state.inventory.is_none() {
            expected = expected.union(&read_inventory(&self.context.storage, table, Partition::Unknown).await?);
        }
        state.unmerged = expected.without(&state.released).without(&state.rowless().without(&listed));
        state.checked.retain(|key, _| ObjectPath::parse(key).is_some_and(|path| listed.contains(&path)));
        // A missing object may have been deleted after its rows were moved to their hours (see `moves`). A restored
        // manifest does not know of that move, so look the object up among the finished moves in `history/`.
        let missing = state.unmerged.without(&listed);
        if !missing.is_empty() && !is_moving {
            let moved =
                recorded_sources(&self.context.storage, table, MoveRecord::Finished).await?.intersection(&missing);
            if !moved.is_empty() {
                state.release(&moved);
            }
        }
        if !self.freed.is_empty() {
            let paths = state.unmerged.paths(table, Partition::Unknown);
            let freed: Vec<_> =
                paths.filter(|path| self.freed.contains(&self.context.storage.path(&path.key()))).collect();
            state.release(&freed.iter().collect());
        }
        Ok(listing)
    }

    /// Returns the listed originals whose rows are all in `replacement`, for a replacement that does not name its
    /// inputs.
    async fn originals_within(&self, replacement: &Listed, hour: Hour, listing: &[Listed]) -> Result<Cover> {
        let table = replacement.path.table;
        let originals: Vec<&Listed> =
            listing.iter().filter(|it| Kind::from(&it.path) == Kind::Original && it.meta.size > 0).collect();
        if originals.is_empty() {
            return Ok(Cover::default());
        }
        let rows = match rows_of(self.context, table, vec![replacement.meta.clone()]).await {
            Err(Error::Parquet(_)) => return Ok(Cover::default()),
            other => with_erased(&self.context.storage, other?, table, hour).await?,
        };
        let mut within = Vec::new();
        let mut downloads =
            std::pin::pin!(download(&self.context.storage, originals.iter().map(|it| it.meta.clone()).collect()));
        for original in originals {
            let (_, bytes) = downloads.try_next().await?.ok_or(Error::Conflict)?;
            let repeats = rows.repeats();
            let is_within = self.context.codec.erase(&original.path, bytes, &repeats).is_ok_and(|rest| rest.rows == 0);
            within.extend((is_within && repeats.has_matched()).then_some(&original.path));
        }
        Ok(within.into_iter().collect())
    }

    /// Reads the footers of the objects that have changed or that no merge will read, and records each object in
    /// `state` as checked or damaged. An object that was unreadable or damaged before is read whole.
    async fn check_footers(
        &self,
        state: &mut HourState,
        covered: &Cover,
        listing: &[Listed],
        unreadable: &BTreeSet<String>,
    ) -> Result<()> {
        let is_unmerged = |object: &Listed| !covered.contains(&object.path);
        let originals = listing.iter().filter(|it| Kind::from(&it.path) == Kind::Original && is_unmerged(it));
        let has_few_originals = originals.count() <= FEW_ORIGINALS;
        let copies = state.merged.iter().filter(|merged| merged.state == State::Copy);
        // If a copy's inputs no longer have the names and sizes that were merged, all its inputs are checked.
        let changed = Merged::joint_cover(copies.filter(|copy| !copy.is_intact(listing)));
        let mut suspects = Vec::new();
        for object in listing.iter().filter(|object| object.meta.size > 0 && !state.losses.is_damaged(object)) {
            let key = object.path.key();
            let is_read_whole = unreadable.contains(&key) || state.losses.damaged.contains_key(&key);
            let is_suspect = match (state.checked.get(&key), Kind::from(&object.path)) {
                (Some(checked), _) => checked.size != object.meta.size,
                (None, Kind::Original) if is_unmerged(object) => has_few_originals || self.context.may_stay(object),
                (None, Kind::Original) => changed.contains(&object.path),
                (None, Kind::Replacement(_)) => is_unmerged(object),
                (None, Kind::Guard(_)) => false,
            };
            suspects.extend((is_suspect || is_read_whole).then_some((object, is_read_whole)));
        }
        let check =
            async |(object, is_read_whole)| self.context.skip_refused(self.check_whole(object, is_read_whole).await);
        let checks = stream::iter(suspects.clone()).map(&check).buffered(CONCURRENT_REQUESTS / 8);
        let checks: Vec<Option<Option<Checked>>> = checks.try_collect().await?;
        for ((object, _), checked) in suspects.into_iter().zip(checks) {
            match checked {
                Some(Some(checked)) => drop(state.checked.insert(object.path.key(), checked)),
                Some(None) => state.losses.note_damaged(object),
                None => (),
            }
        }
        Ok(())
    }

    /// Reads an object's footer, and returns the entry for the manifest, or `None` if the object is damaged. With
    /// `is_read_whole`, the object's whole content is checked too.
    pub(in crate::compact) async fn check_whole(
        &self,
        object: &Listed,
        is_read_whole: bool,
    ) -> Result<Option<Checked>> {
        if is_read_whole && self.context.storage.check_parquet(&object.meta).await?.is_err() {
            return Ok(None);
        }
        Ok(self.context.storage.footer(&object.meta).await?.map(|footer| Checked {
            size: object.meta.size,
            rows: footer.file_metadata().num_rows().unsigned_abs(),
            is_indexed: self.context.may_stay(object) && !lacks_index(&footer),
            times: times_in(&footer, object.path.table),
            tag: None,
        }))
    }
}

/// Returns the first and the last time of an object's rows. Returns `None` if the times may be null or are not in µs,
/// as in an object that another program has written.
fn times_in(footer: &ParquetMetaData, table: Table) -> Option<(i64, i64)> {
    let time = table.definition().time;
    let column = footer.file_metadata().schema_descr().columns().iter().find(|it| it.path().parts() == [time])?;
    let is_plain = column.converted_type() == ConvertedType::TIMESTAMP_MICROS && column.max_def_level() == 0;
    catalog::time_range(footer, time).filter(|_| is_plain)
}
