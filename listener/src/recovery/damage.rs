//! Handles damage that start-up finds in the data folder: keeps the bytes for an operator, and counts and logs the
//! loss.
use crate::config::Config;
use crate::journal;
use crate::journal::begin::{Begin, Context};
use crate::journal::reader::Reader;
use crate::journal::record::{Builder, code};
use crate::journal::segment::Segments;
use crate::ledger::{Receipts, Totals};
use metlog_runtime::atomic_file::{self, Readers};
use std::fs::File;
use std::io::{self, Write};
use std::ops::Range;
use std::path::Path;

/// Damage found in the journal; all of it is counted, and none of it prevents start-up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Torn records at the end.
    pub torn_tails: u64,
    /// Segments whose first record was corrupt and was rebuilt. The corrupt bytes are in `set_aside`.
    pub healed: u64,
    /// Completely unreadable segments; their files are in `set_aside`.
    pub unreadable_segments: u64,
    /// Messages in records of the newest segment that are too large to decode, or that ended earlier starts.
    pub left_out: u64,
}

/// Logs which segments are missing between the existing ones, or since the last one that the store received.
pub(crate) fn log_gaps(numbers: &[u64], receipts: &Receipts, store: &str) {
    let stored = receipts.sinks.get(store).copied().unwrap_or_default();
    let mut expected = stored + 1;
    for number in numbers {
        if *number > expected {
            let last = number - 1;
            tracing::error!("journal segments {expected} to {last} are missing: their files are gone from `journal`");
        }
        expected = expected.max(number + 1);
    }
}

/// Makes the ledger balance again, whatever happened to the disk. Received messages that cannot be found are counted as
/// missing, and messages found but not counted are counted now. `open_values` is the number of values in the open
/// statsd window, and `healed` is [`Damage::healed`].
pub(crate) fn reconcile(totals: &mut Totals, open_values: u64, healed: u64, segments: &mut Segments) {
    totals.corrupt_records += healed;
    totals.received += healed;
    let receipts = &segments.receipts;
    let unknown = totals.unknown_records - receipts.recovered_records.min(totals.unknown_records);
    let set_aside = receipts.set_aside + totals.corrupt_records + unknown;
    let rejected = totals.rejected() + totals.filtered() + receipts.rejected();
    let accounted_for = rejected + totals.dropped + receipts.stored + set_aside + segments.held() + open_values;
    let received = totals.received + receipts.recovered_more;
    if received == accounted_for {
        return;
    }
    let missing = received.saturating_sub(accounted_for);
    let uncounted = accounted_for.saturating_sub(received);
    tracing::error!(
        "the data directory is damaged: {missing} received messages are missing, {uncounted} were not counted; \
         the ledger counts the missing ones as `missing`, a part of `set_aside`"
    );
    segments.receipts.set_aside += missing;
    segments.receipts.missing += missing;
    totals.received += uncounted;
}

/// Copies a corrupt `region` of a segment to `set_aside`, for an operator. `metlog decode` reads the copy as a segment.
/// `at` goes into the file name, to distinguish several regions of one segment.
///
/// # Errors
/// On a disk error.
pub(crate) fn keep_region(
    config: &Config,
    number: u64,
    segment: &mut Reader<File>,
    region: Range<u64>,
    at: u64,
) -> io::Result<()> {
    let path = config.data.join("set_aside").join(format!("{}.{}", journal::file_name(number), at));
    write_copy(&path, |file| {
        file.write_all(&segment.framing().head())?;
        segment.read_range(region, |piece| file.write_all(piece))
    })
}

/// Writes a file in `set_aside` durably, because the segment that the content comes from will be deleted.
fn write_copy(path: &Path, write: impl FnOnce(&mut File) -> io::Result<()>) -> io::Result<()> {
    atomic_file::replace_with(path, &path.with_extension("new"), Readers::Default, write)
}

/// Copies records from a newer version to a separate segment in `set_aside`, which that version's `metlog recover` can
/// store.
///
/// # Errors
/// On a disk error.
pub(crate) fn keep_unknown(
    config: &Config,
    number: u64,
    segment: &mut Reader<File>,
    ranges: &[Range<u64>],
) -> io::Result<()> {
    if ranges.is_empty() {
        return Ok(());
    }
    let begin = Begin {
        context: Context::new(config),
        by_start: true,
        totals: Totals::default(),
        open_values: 0,
        window_end: 0,
        window_serial: 0,
        receipts: Receipts::default(),
    };
    let path = config.data.join("set_aside").join(format!("{}.newer", journal::file_name(number)));
    tracing::error!(
        "{} records of {} were written by a newer version of metlog: they are kept in {}",
        ranges.len(),
        journal::file_name(number),
        path.display()
    );
    let framing = segment.framing();
    write_copy(&path, |file| {
        file.write_all(&framing.head())?;
        file.write_all(Builder::of(code::BEGIN, &begin.encode()).finish(framing, 0))?;
        ranges.iter().try_for_each(|range| segment.read_range(range.clone(), |piece| file.write_all(piece)))
    })
}
