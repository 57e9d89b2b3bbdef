//! Heals objects that are marked as damaged although all their rows are intact. There are two cases:
//!
//! - The object has been restored from a backup, so only the mark is removed.
//! - The damage is in data derived from the rows, such as the search index, so the object is written again.
//!
//! The day's manifest marks a damaged object by its size and ETag. Both can stay the same when bits flip on a disk or a
//! backup is restored. So only reading the object again tells whether the mark still holds.
use crate::catalog::Losses;
use crate::codec::Remains;
use crate::compact::context::{Context, SkippedObjects};
use crate::compact::report::Report;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use metlog_model::object_path::ObjectPath;
use metlog_store::checksum::Integrity;
use std::collections::BTreeSet;

/// The result of reading an object that was thought to be damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::compact) enum Health {
    /// The object matches its checksums.
    Sound,
    /// The object has been written again, with all its rows.
    Mended,
    /// The object has lost rows, or cannot be proved complete.
    Damaged,
}

/// Reads an object of a table, and mends the object if its checksums prove that all rows are intact.
pub(in crate::compact) async fn heal_object(context: &Context, path: &ObjectPath) -> Result<Health> {
    let meta = if context.reads_footers { context.storage.head(&path.key()).await? } else { None };
    let Some(meta) = meta.filter(|meta| meta.size > 0) else { return Ok(Health::Damaged) };
    let Some(content) = context.skip_refused(context.storage.get(&meta.location).await)? else {
        return Ok(Health::Damaged);
    };
    let content = content.ok_or(Error::Conflict)?;
    if matches!(context.codec.check(&content), Ok(Integrity::Verified)) {
        return Ok(Health::Sound);
    }
    let Some(remains) = Remains::from_damaged(&content).filter(|it| it.lost_rows == 0) else {
        return Ok(Health::Damaged);
    };
    let mended = match remains.rebuild(path, context.settings.compression_level) {
        // This release cannot rewrite the object, perhaps because a newer release has added a column.
        Err(Error::Parquet(_)) => return Ok(Health::Damaged),
        other => other?,
    };
    match context.storage.update(&meta, mended).await {
        // Some stores cannot overwrite conditionally. That must not stop the other work on this day.
        Err(Error::Store(error)) => {
            tracing::warn!("warehouse: cannot write {} again: {error}", path.key());
            return Ok(Health::Damaged);
        }
        other => other?,
    }
    tracing::warn!("warehouse: {} was damaged outside its rows, and has been written again", path.key());
    Ok(Health::Mended)
}

/// Heals the objects that a manifest marks as damaged.
pub(in crate::compact) struct Healer<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The keys and versions of damaged objects that could not be healed. A *version* is a checksum of size and ETag.
    pub(in crate::compact) incurable: &'a mut BTreeSet<(String, u32)>,
    pub(in crate::compact) skipped: &'a mut SkippedObjects,
}

impl Healer<'_> {
    /// Tries to heal each object that `losses` marks as damaged, and returns the keys of the healed objects. The
    /// compactor's periodic runs try each version of an object only once in the life of the process.
    pub(in crate::compact) async fn heal_all(
        &mut self,
        losses: &Losses,
        mode: Mode,
        report: &mut Report,
    ) -> Result<Vec<String>> {
        let mut healed = Vec::new();
        for (key, version) in losses.damaged.iter().filter(|_| mode != Mode::DryRun) {
            let marked = (key.clone(), *version);
            let is_due = mode == Mode::Complete || !self.incurable.contains(&marked);
            let Some(path) = ObjectPath::parse(key).filter(|_| is_due) else { continue };
            if heal_object(self.context, &path).await? == Health::Damaged {
                self.incurable.insert(marked);
                continue;
            }
            report.unreadable.remove(key);
            self.skipped.retain(|(skipped, _)| skipped != key);
            healed.push(key.clone());
        }
        Ok(healed)
    }
}
