//! Reads and writes `receipts.json`, which records the last segment that each sink has. A lost file is rebuilt from the
//! journal.
use crate::journal;
use crate::journal::begin::Begin;
use crate::ledger::Receipts;
use metlog_sink::STORES;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

fn path(data: &Path) -> PathBuf {
    data.join("receipts.json")
}

/// Replaces the receipts file atomically.
///
/// # Errors
/// On a disk error; see [`journal::replace`] for the state of the file afterwards.
pub(crate) fn write_receipts(data: &Path, receipts: &Receipts) -> io::Result<()> {
    journal::replace(&path(data), &serde_json::to_vec_pretty(receipts)?)
}

/// Reads the receipts; `None` if the file is missing or invalid. An invalid file is moved to `set_aside`.
///
/// # Errors
/// On a disk error.
pub(crate) fn read_receipts(data: &Path) -> io::Result<Option<Receipts>> {
    let path = path(data);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(io::Error::new(error.kind(), format!("{}: {error}", path.display()))),
    };
    match serde_json::from_slice(&bytes) {
        Ok(receipts) => Ok(Some(receipts)),
        Err(error) => {
            let kept = data.join("set_aside").join("receipts.json");
            tracing::error!(
                "{} cannot be read ({error}); it is kept as {} and rebuilt from the journal",
                path.display(),
                kept.display()
            );
            fs::rename(&path, kept)?;
            Ok(None)
        }
    }
}

/// Adapts the receipts that were `saved` from disk to the configured `sinks`. `first` and `begin` are the number and
/// the first record of the oldest segment.
///
/// If there are no receipts on disk, everything before the oldest segment counts as stored, since a segment's file is
/// deleted only when every sink has the segment.
pub(crate) fn for_sinks(
    saved: Option<Receipts>,
    sinks: &[&'static str],
    store: &str,
    first: Option<u64>,
    begin: Option<&Begin>,
    now: i64,
) -> Receipts {
    // A new sink starts at the oldest segment that is still in the journal. A removed sink is no longer waited for.
    let before_first = first.unwrap_or_else(|| first_number(now)) - 1;
    let mut receipts = match (saved, begin) {
        (Some(receipts), _) => receipts,
        (None, Some(begin)) => {
            let Receipts { set_aside, missing, .. } = begin.receipts;
            let stored = begin.closed_facts().saturating_sub(set_aside);
            if stored > 0 {
                tracing::error!(
                    "receipts.json is missing: everything before segment {} counts as stored ({stored} messages); \
                     everything in the journal is offered to every sink again",
                    before_first + 1
                );
            }
            Receipts { stored, set_aside, missing, ..Receipts::default() }
        }
        (None, None) => Receipts::default(),
    };
    // If the kind of store has changed, the new store takes over the receipt of the previous one.
    if let Some(last) = last_stored(&receipts, store) {
        receipts.sinks.insert(store.to_owned(), last);
    }
    receipts.sinks.retain(|sink, _| sinks.contains(&sink.as_str()) || sink == store);
    for sink in sinks {
        receipts.sinks.entry((*sink).to_owned()).or_insert(before_first);
    }
    receipts
}

/// True if the sink `name`, as found in a receipt or a set-aside note, refers to the sink `store`. All kinds of store
/// count as the same, because offering a new store the segments that the previous one has would count them as stored
/// twice.
pub(crate) fn is_same_store(name: &str, store: &str) -> bool {
    name == store || (STORES.contains(&name) && STORES.contains(&store))
}

/// The last segment that the store has.
pub(crate) fn last_stored(receipts: &Receipts, store: &str) -> Option<u64> {
    receipts.sinks.iter().find(|(name, _)| is_same_store(name, store)).map(|(_, last)| *last)
}

/// The first segment number in a new data folder: hundredths of a second since 1970. A folder that was lost and
/// recreated therefore never repeats a number, and no object in the store is overwritten by other rows.
fn first_number(now: i64) -> u64 {
    const MICROS_PER_HUNDREDTH: i64 = 10_000;
    (now / MICROS_PER_HUNDREDTH).max(1).cast_unsigned()
}
