//! *Notices*: markers that keep readers from trusting an hour's seal while its objects are being overwritten.
//!
//! The commit before an erasure unseals the hour, but another compactor may seal it again at once. If the eraser then
//! overwrote an object and died, the catalog and the tallies would go on counting the erased rows.
//!
//! **Invariant.** An object is overwritten only under a notice with at least half of its life ahead. Like any marker,
//! that is deleted after a later listing has been committed, but until it ends, only by the job that wrote it.
use crate::compact::context::Context;
use crate::error::Result;
use bytes::Bytes;
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use metlog_store::late;
use object_store::path::Path;

/// A notice ends this many µs after it was written.
const LIFE_MICROS: i64 = HOUR;
/// A notice is named `<hour>_<LABEL><end>-<random>`.
const LABEL: &str = "metlog.rewriting-";

/// The notices that were written for the objects of one partition.
#[derive(Default)]
pub(in crate::compact) struct Notices {
    pub(in crate::compact) written: Vec<Path>,
    /// When the last one ends, in µs.
    end: i64,
}

impl Notices {
    /// Makes sure that this object may be overwritten now.
    pub(super) async fn announce(&mut self, context: &Context, object: &ObjectPath) -> Result<()> {
        // The unknown partition has no seal, and readers see for themselves that a directory has changed.
        let Some(hour) = object.partition.hour().filter(|_| context.storage.directory.is_none()) else { return Ok(()) };
        let now = context.store_time();
        if now + LIFE_MICROS / 2 <= self.end {
            return Ok(());
        }
        let end = now + LIFE_MICROS;
        let key = format!("{}/{}_{LABEL}{end}-{:08x}", late::directory(object.table), hour.0, context.random::<u32>());
        context.storage.put(&key, Bytes::new()).await?;
        self.written.push(context.storage.path(&key));
        self.end = end;
        Ok(())
    }
}

/// True if a marker is a notice that has not ended by `now`. One from a clock that was far ahead does not count.
pub(in crate::compact) fn is_in_force(marker: &Path, now: i64) -> bool {
    let end = marker.filename().and_then(|name| name.split_once(LABEL)?.1.split_once('-')?.0.parse::<i64>().ok());
    end.is_some_and(|end| (now..now + 2 * LIFE_MICROS).contains(&end))
}
