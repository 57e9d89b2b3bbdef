//! Finds a journal record whose replay ends the process, so that the record cannot prevent every further start.
//!
//! The file `replaying` exists while start-up replays the newest segment:
//!
//! ```text
//! a start finds                 and then
//! no file                       replays as usual
//! an empty file                 writes the place of each record into the file, before it decodes the record
//! a file that names a record    marks that record as fatal, so that replays leave it out
//! ```
//!
//! A single kill during start-up therefore blames no record. The file need not survive a power cut.
use crate::journal::reader::{Entry, Reader};
use crate::journal::record::fatal_header;
use crate::journal::replay::Collector;
use arrow::array::RecordBatch;
use metlog_model::table::Table;
use metlog_model::window::Window;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A collector that notes which record is being decoded, if the previous start did not finish its replay.
pub(super) struct Watched<C> {
    collector: C,
    segment: u64,
    path: PathBuf,
    notes: Option<File>,
}

impl<C> Watched<C> {
    /// Begins to watch the replay of a segment, after marking the record at which the previous start ended.
    ///
    /// # Errors
    /// If the segment cannot be read or written.
    pub(super) fn new(collector: C, data: &Path, segment: u64, segment_path: &Path) -> io::Result<Watched<C>> {
        let path = data.join("replaying");
        let previous = fs::read(&path).ok();
        if let Some(note) = &previous
            && let ([number, offset], []) = note.as_chunks()
            && u64::from_le_bytes(*number) == segment
        {
            mark_fatal(segment_path, u64::from_le_bytes(*offset))?;
        }
        // A full disk must not prevent the start, so the replay goes unwatched then.
        let notes = File::create(&path).ok().filter(|_| previous.is_some());
        Ok(Watched { collector, segment, path, notes })
    }

    /// Ends the watch, since the process has survived the replay.
    pub(super) fn finish(self) -> C {
        let _ = fs::remove_file(&self.path);
        self.collector
    }
}

/// Marks the record at this offset as fatal. Does nothing if no record starts there.
fn mark_fatal(segment: &Path, offset: u64) -> io::Result<()> {
    let Some(mut reader) = Reader::open(segment)? else { return Ok(()) };
    let framing = reader.framing();
    while let Some((range, entry)) = reader.next()? {
        if let Entry::Record(_, bytes) = entry
            && range.start == offset
        {
            tracing::error!("the last start ended in the record at byte {offset} of {}", segment.display());
            return File::options().write(true).open(segment)?.write_all_at(&fatal_header(framing, bytes), offset);
        }
    }
    Ok(())
}

impl<C: Collector> Collector for Watched<C> {
    fn rows(&mut self, table: Table, batch: RecordBatch) {
        self.collector.rows(table, batch);
    }

    fn window(&mut self, window: Arc<Window>, rows: RecordBatch) {
        self.collector.window(window, rows);
    }

    fn decodes(&mut self, offset: Option<u64>) {
        if let Some(notes) = &self.notes {
            // No record starts at 0, where the file's header is.
            let note = [self.segment, offset.unwrap_or(0)].map(u64::to_le_bytes);
            let _ = notes.write_all_at(note.as_flattened(), 0);
        }
    }
}
