//! Rescues rows from leftovers. A *leftover* is an object that is still, or again, stored under the name of one of a
//! replacement's inputs.
//!
//! A leftover usually repeats rows that the replacement has, and is simply deleted. But the name proves nothing. A
//! listener numbers its objects. If its disk is restored from a backup, it uses the same numbers again, for other rows.
//! So the rows are compared first.
//!
//! For example, a replacement has the row `a` from `web-8`, and `web-8` returns with the rows `a` and `x`. The row `x`
//! is stored as `metlog.kept_<checksum>-8`, and only then is `web-8` deleted.
use super::history::with_erased;
use super::indexed::IndexKeeper;
use super::rows::rows_of;
use crate::catalog::{Manifest, Merged, State};
use crate::codec::Rewritten;
use crate::compact::action::Action;
use crate::compact::context::{Context, download};
use crate::compact::report::Report;
use crate::compact::traces::traces_in;
use crate::error::{Error, Result};
use crate::layout::{self, Kind};
use crate::read::Resolver;
use crate::storage::Listed;
use futures::TryStreamExt;
use metlog_model::object_path::ObjectPath;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use std::collections::BTreeSet;

/// The prefix of the listener name under which rescued rows are stored.
const KEPT: &str = "metlog.kept_";

/// Saves the rows that deleting a table's leftovers would lose.
pub(in crate::compact) struct RowRescuer<'a> {
    pub(in crate::compact) context: &'a Context,
    pub(in crate::compact) table: Table,
    pub(in crate::compact) index: IndexKeeper<'a>,
    pub(in crate::compact) report: &'a mut Report,
}

impl RowRescuer<'_> {
    /// Looks at the inputs that `action` is about to delete, and stores under new names any rows that no other object
    /// has.
    pub(in crate::compact) async fn keep_unique_rows(
        &mut self,
        manifest: &Manifest,
        hour: Hour,
        action: &Action,
    ) -> Result<()> {
        let state = manifest.hour(hour);
        match action {
            // Rows are compared only if the listed inputs differ from the recorded ones in their names or sizes.
            // Otherwise the inputs are the very objects that were merged, and have no other rows.
            Action::Replace(listing, due) => {
                for merged in state.merged.iter().filter(|it| due.contains(&it.id) && !it.is_intact(listing)) {
                    let originals = merged.inputs_in(listing).filter(|it| Kind::from(&it.path) == Kind::Original);
                    self.keep_rows_beyond(manifest, (hour, merged), originals.collect(), listing).await?;
                }
            }
            Action::Delete(leftovers) => {
                let storage = &self.context.storage;
                let paths = leftovers.iter().filter_map(|path| ObjectPath::parse(storage.key(path)));
                let paths: BTreeSet<_> = paths.filter(|path| !matches!(Kind::from(path), Kind::Guard(_))).collect();
                if paths.is_empty() {
                    return Ok(());
                }
                let listing = storage.list_objects(&layout::directory(self.table.name(), hour)).await?;
                for merged in state.merged.iter().filter(|merged| merged.state == State::Replaced) {
                    let inputs = merged.inputs_in(&listing).filter(|input| paths.contains(&input.path));
                    self.keep_rows_beyond(manifest, (hour, merged), inputs.collect(), &listing).await?;
                }
            }
            Action::Expire(_) => (),
        }
        Ok(())
    }

    /// Stores under new names the rows of `inputs` that are neither in `merged` nor elsewhere in the hour, and were not
    /// erased.
    async fn keep_rows_beyond(
        &mut self,
        manifest: &Manifest,
        (hour, merged): (Hour, &Merged),
        inputs: Vec<&Listed>,
        listing: &[Listed],
    ) -> Result<()> {
        if inputs.is_empty() {
            return Ok(());
        }
        let storage = self.context.storage.clone();
        let resolver = Resolver { storage: &storage, table: self.table, hot: None };
        let holder =
            merged.replacement_in(listing).map_or_else(|| resolver.copy(hour, merged).meta, |it| it.meta.clone());
        let is_doubled = |input: &Listed| manifest.hour(hour).losses.doubled.contains(&input.path);
        let rows = match rows_of(self.context, self.table, vec![holder.clone()]).await {
            // The merged object is damaged. No rescue is needed, because `replace::swap` checks the object too, and
            // then deletes no input.
            Err(Error::Parquet(_)) if merged.state == State::Replacing => return Ok(()),
            Err(error @ Error::Refused { .. }) => return Err(error),
            // If the replacement cannot be decoded, the inputs are the last good source of its rows. Report a conflict,
            // so that the hour is planned again and the damage is recorded.
            rows => self.context.skip_unreadable(&holder, rows, self.report)?.ok_or(Error::Conflict)?,
        };
        let mut rows = with_erased(&self.context.storage, rows, self.table, hour).await?;
        // Rescue nothing if two things hold: retention or an erasure has removed rows from the merged object, and the
        // listed inputs are the very ones that were merged. Any rows that only the inputs have were then removed on
        // purpose, even if `history/` has no record of that.
        if (merged.is_filtered || holder.size != merged.size) && merged.is_intact(listing) {
            return Ok(());
        }
        // Two kinds of input can have unexpected rows: a listener's object, whose name may have been used again, and a
        // doubled object, a replacement that shares only some of its inputs with another. Any other input is an earlier
        // replacement, whose name is never used twice.
        let doubtful = inputs.into_iter().filter(|it| Kind::from(&it.path) == Kind::Original || is_doubled(it));
        let doubtful: Vec<&Listed> = doubtful.collect();
        let mut downloads = std::pin::pin!(download(&storage, doubtful.iter().map(|it| it.meta.clone()).collect()));
        let mut has_whole_hour = false;
        for input in doubtful {
            let (meta, bytes) = downloads.try_next().await?.ok_or(Error::Conflict)?;
            let path = ObjectPath { listener: format!("{KEPT}{:08x}", crc32c::crc32c(&bytes)), ..input.path.clone() };
            // Remove the rows that are known already. What is left are the rows to rescue.
            let mut rest = self.context.codec.erase(&input.path, bytes.clone(), &rows.repeats());
            // Rows that the replacement lacks may have been rescued before, or belong to another replacement. So
            // compare with all objects of the hour before storing anything.
            if matches!(rest, Ok(Rewritten { rows: 1.., .. })) && !std::mem::replace(&mut has_whole_hour, true) {
                let needs_copy = |it: &Merged| it.state == State::Replacing && it.replacement_in(listing).is_none();
                let objects = resolver.resolve(manifest, hour, listing, needs_copy)?;
                rows = rows_of(self.context, self.table, objects.into_iter().map(|it| it.meta).collect()).await?;
                rows = with_erased(&self.context.storage, rows, self.table, hour).await?;
                rest = self.context.codec.erase(&input.path, bytes, &rows.repeats());
            }
            let Rewritten { object: rest, rows: count } = match rest {
                Ok(Rewritten { rows: 0, .. }) | Err(Error::Parquet(_)) => continue,
                other => other?,
            };
            tracing::warn!(
                "warehouse: {} has {count} rows that its replacement lacks; they are kept in {}",
                storage.key(&meta.location),
                path.key()
            );
            storage.put(&path.key(), rest.clone()).await?;
            if layout::has_traces(self.table) {
                let traces = traces_in(self.context, rest)?;
                self.index.index_traces(traces.into_iter().map(|trace| (trace, hour.0)).collect()).await?;
            }
        }
        Ok(())
    }
}
