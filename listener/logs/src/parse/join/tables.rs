//! The part of the joiner that handles tables: finds the header, drops the titles above it, and joins the lines of a
//! row whose quoted cell contains line breaks.
//!
//! ```text
//! Errors of March                 a title: held, and dropped when the header arrives
//! time,level,message              the header
//! 05:06:07,ERROR,"first line      a row with an open quote: held
//! second line"                    completes the row
//! ```
//!
//! A table has no stdout and stderr, so this module uses only the joiner's first channel, and the first offset in
//! `passed`. A *directive* is a header that says what it is, such as `#Fields: date time` in a W3C log.
use super::{Held, Joiner, Settled};
use crate::lines::LINE_BYTES_MAX;
use crate::parse::Output;
use crate::parse::table::{self, Table};
use crate::parse::trace::Trace;

/// How many lines are held while they could be titles above a header.
const TITLES_MAX: usize = 20;
/// A file's first header must be within this offset of the start, unless the header is a directive. Offsets are bytes
/// in a file, and lines in a source that has no bytes to count.
const BEFORE_HEADER_MAX: u64 = 4_096;
/// The start of the line that tells Excel the separator.
const SEPARATOR_HINT: &str = "sep=";

impl<P: Copy> Joiner<P> {
    /// The header of the current table, if the file has one.
    pub(crate) fn header(&self) -> Option<&str> {
        self.source.table.as_ref().map(|table| table.header.as_str())
    }

    /// Resumes below a header that [`Joiner::header`] returned earlier.
    pub(crate) fn set_header(&mut self, header: Option<&str>) {
        self.source.table = header.and_then(Table::from_header);
    }

    /// Takes a line that may belong to a table.
    pub(super) fn push_tabular(&mut self, line: Held<P>, output: &mut Output<'_>) {
        let Some(line) = self.continue_row(line, output) else { return };
        let text = line.text.lines.as_str();
        let is_first = output.previous.is_at_start() && self.channels[0].record.is_none();
        if let Some(table) = self.accept_header(text, is_first, output) {
            // The user is told how many titles were dropped. Excel's hint and the table's comments are not titles.
            let is_text = |line: &str| !(line.starts_with(SEPARATOR_HINT) || table.ignores(line));
            let dropped_titles = self.titles.drain(..).filter(|title| is_text(&title.text.lines)).count();
            output.parser.more.titles += dropped_titles as u64;
            self.flush(Settled::ALL, output);
            // If the message before the header has stalled, that message and the header will both be pushed again.
            if output.stall.is_some() {
                return;
            }
            // A previous header that was accepted only because it came first was really a title.
            let was_title = self.source.table.as_ref().is_some_and(|old| !old.is_certain(&output.parser.keys));
            output.parser.more.titles += u64::from(was_title);
            self.source.table = Some(table);
            output.previous.passed[0] = line.end;
        } else if let Some(table) = &self.source.table {
            if table.ignores(text) {
                return;
            }
            if table.is_open_after(text, false) {
                self.channels[0].record = Some((line, Trace::default()));
            } else {
                line.finish(&self.source, output);
            }
        } else if is_first && self.may_be_title(text) {
            self.titles.push(line);
        } else {
            self.release_titles(output);
            self.channels[0].push(line, &self.source, output);
        }
    }

    /// Treats the held titles as ordinary lines, because no header followed them.
    pub(super) fn release_titles(&mut self, output: &mut Output<'_>) {
        for line in self.titles.drain(..) {
            self.channels[0].push(line, &self.source, output);
        }
    }

    /// Appends the line to a row whose quoted cell is still open. Returns the line if it belongs to no such row.
    fn continue_row(&mut self, line: Held<P>, output: &mut Output<'_>) -> Option<Held<P>> {
        let channel = &mut self.channels[0];
        let (Some(table), Some((row, _))) = (&self.source.table, &mut channel.record) else { return Some(line) };
        let text = line.text.lines.as_str();
        // A line that is a whole row shows that the open quote was a stray one.
        if table.is_whole_row(text) || row.text.lines.len() + text.len() >= LINE_BYTES_MAX {
            channel.pass_record(&self.source, output);
            return Some(line);
        }
        row.text.lines.extend(["\n", text]);
        row.text.is_lossy |= line.text.is_lossy;
        row.end = line.end;
        if !table.is_open_after(text, true) {
            channel.pass_record(&self.source, output);
        }
        None
    }

    /// Returns a new table if this line is accepted as its header. `is_first` says that only titles came before.
    fn accept_header(&self, line: &str, is_first: bool, output: &Output<'_>) -> Option<Table> {
        let is_in_message = self.channels[0].record.as_ref().is_some_and(|(held, _)| held.text.head.is_some());
        let has_seen_timestamp = output.previous.dated.is_some();
        let is_early = !has_seen_timestamp && output.previous.passed[0] <= BEFORE_HEADER_MAX;
        let is_expected = self.source.table.is_some() || (is_early && !is_in_message) || table::is_directive(line);
        if !is_expected {
            return None;
        }
        let table = Table::from_header(line)?;
        // A directive leaves no doubt.
        if table.is_w3c {
            return Some(table);
        }
        // A line that can hardly be prose is a header, unless the line is just a row of the current table.
        let keys = &output.parser.keys;
        let is_row = self.source.table.as_ref().is_some_and(|current| !current.gives_way_to(&table, keys));
        if table.is_certain(keys) && !is_row {
            return Some(table);
        }
        // A `.csv` or `.tsv` file begins with its header, whatever its columns are called.
        let begins_table_file = is_first && table::has_table_extension(&self.source.name) && !table::may_be_title(line);
        begins_table_file.then_some(table)
    }

    /// Whether to hold a line at the start of the file, because a header may still follow.
    fn may_be_title(&self, line: &str) -> bool {
        let is_marked = line.starts_with('#') || line.starts_with(SEPARATOR_HINT);
        self.titles.len() < TITLES_MAX
            && (is_marked || (table::has_table_extension(&self.source.name) && table::may_be_title(line)))
    }
}
