//! Ends the "damage" of objects whose rows are whole: those that were healed from a backup, and those that are damaged
//! only in what is derived from their rows.
//!
//! A mark of damage names an object's size and ETag. Neither decay nor a restore need change those, so only reading the
//! object again tells whether the mark still holds.
use crate::catalog::Losses;
use crate::codec::Remains;
use crate::compact::context::{Context, SkippedObjects};
use crate::compact::report::Report;
use crate::compact::settings::Mode;
use crate::error::{Error, Result};
use metlog_model::object_path::ObjectPath;
use metlog_store::checksum::Integrity;
use std::collections::BTreeSet;

/// What came of looking at an object that was thought damaged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::compact) enum Health {
    /// It matches its checksums.
    Sound,
    /// It has been written again, with all its rows.
    Mended,
    /// It has lost rows, or nothing proves that it has not.
    Damaged,
}

/// Reads an object of a table, and mends it if its checksums prove all its rows whole.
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
    let Some(remains) = Remains::of(&content).filter(|it| it.lost_rows == 0) else { return Ok(Health::Damaged) };
    let mended = match remains.rebuild(path, context.settings.compression_level) {
        // A newer release may have added a column.
        Err(Error::Parquet(_)) => return Ok(Health::Damaged),
        other => other?,
    };
    match context.storage.update(&meta, mended).await {
        // A store that cannot overwrite on a condition must not stop the other work on this day.
        Err(Error::Store(error)) => {
            tracing::warn!("warehouse: cannot write {} again: {error}", path.key());
            return Ok(Health::Damaged);
        }
        other => other?,
    }
    tracing::warn!("warehouse: {} was damaged outside its rows, and has been written again", path.key());
    Ok(Health::Mended)
}

/// Heals the objects that a manifest has as damaged.
pub(in crate::compact) struct Healer<'a> {
    pub(in crate::compact) context: &'a Context,
    /// The keys and versions of damaged objects that could not be healed.
    pub(in crate::compact) incurable: &'a mut BTreeSet<(String, u32)>,
    pub(in crate::compact) skipped: &'a mut SkippedObjects,
}

impl Healer<'_> {
    /// Heals what it can of the objects that `losses` has as damaged, and returns their keys. A background pass looks
    /// at each only once in this process.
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
