//! Tables: CSV with any usual separator, and W3C's extended log format. Recognises a header, and splits rows by it.
//!
//! The `csv` crate is not used, because it reads a whole stream. Here each line must be classified by itself as a
//! header, a row or neither.
//!
//! A table has columns that its header names, and a message has the fixed [`Column`]s, such as the time, the severity
//! and the text. `Keys` are the names that the user has given for the message's columns. `has_clock` tells whether a
//! line contains a time of day, which a row usually does and a header does not.
use super::columns::{self, Column};
use super::head::has_clock;
use super::keys::Keys;
use crate::record::Fields;
use metlog_formats::metlog_json::FIELDS_MAX;
use std::borrow::Cow;

const SEPARATORS: [char; 4] = ['|', ',', ';', '\t'];
/// The directive that names the columns, as W3C and as Zeek write it.
const DIRECTIVES: [&str; 2] = ["#Fields:", "#fields\t"];
/// A longer cell, or one with more words, is not a column's name.
const NAME_BYTES_MAX: usize = 100;
const NAME_WORDS_MAX: usize = 6;
/// A line with at most this many values may be a title, or a note such as `Exported by,Ann`.
const TITLE_CELLS_MAX: usize = 2;
/// The end of the header of Windows' Event Viewer, which does not name the message that follows in each row.
const EVENT_VIEWER: [&str; 2] = ["Event ID", "Task Category"];

/// The columns of a table, as its header names them.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Table {
    /// The header line.
    pub header: String,
    /// Whether the header is a directive. If so, other lines with `#` are directives too, and `-` is an empty cell.
    pub is_w3c: bool,
    separator: char,
    /// The name of each column. A column without a name has an empty string.
    names: Vec<String>,
    known: Vec<KnownColumn>,
}

/// A column of the table that can supply a column of the message, such as the time.
#[derive(Debug, Clone, PartialEq)]
struct KnownColumn {
    /// The index of the table's column.
    at: usize,
    column: Column,
    /// If several columns of the table fit, the lowest rank wins.
    rank: u8,
}

impl Table {
    /// Parses a line as a header. Returns `None` if the line cannot be one.
    pub(crate) fn from_header(line: &str) -> Option<Table> {
        if let Some(names) = after_directive(line).map(str::trim) {
            let separator = ['\t', ','].into_iter().find(|separator| names.contains(*separator)).unwrap_or(' ');
            let names = names.split(separator).map(str::trim).filter(|name| !name.is_empty());
            return Table::new(line, separator, names.map(str::to_owned).take(FIELDS_MAX).collect(), true);
        }
        if has_clock(line) {
            return None;
        }
        let separators = SEPARATORS.into_iter().filter(|separator| line.contains(*separator));
        separators.filter_map(|separator| Table::from_separated(line, separator)).max_by_key(Table::width)
    }

    /// Parses a header with this separator. Returns `None` unless every cell is empty or looks like a name.
    fn from_separated(line: &str, separator: char) -> Option<Table> {
        let cells = Cells::new(line.trim_start_matches('#'), separator).take(FIELDS_MAX);
        let names = cells.map(|cell| (cell.is_empty() || is_name(&cell)).then(|| cell.into_owned()));
        Table::new(line, separator, names.collect::<Option<_>>()?, false)
    }

    /// Returns `None` if fewer than two columns have a name.
    fn new(header: &str, separator: char, mut names: Vec<String>, is_w3c: bool) -> Option<Table> {
        if names.last_chunk::<2>().is_some_and(|last| *last == EVENT_VIEWER) {
            names.push("Message".to_owned());
        }
        let mut known = Vec::new();
        for (at, name) in names.iter().enumerate() {
            if let Some((column, rank)) = column_of_name(name) {
                known.push(KnownColumn { at, column, rank });
            }
        }
        let table = Table { header: header.to_owned(), is_w3c, separator, names, known };
        (table.width() >= 2).then_some(table)
    }

    /// How many columns have a name.
    fn width(&self) -> usize {
        self.names.iter().filter(|name| !name.is_empty()).count()
    }

    /// True if the header can hardly be a row, or a line of prose.
    pub(crate) fn is_certain(&self, keys: &Keys) -> bool {
        let is_like_prose = self.separator != '\t' && self.header.contains(&format!("{} ", self.separator));
        self.is_w3c
            || self.names.iter().any(|name| keys.column_of(name).is_some())
            || (self.has(Column::Time) && !is_like_prose)
            || self.main_columns() >= 2
    }

    /// Whether a line below this table's header, parsed as `next`, starts a new table. A row of words such as
    /// `slow,time` can look like a header, so this needs more evidence than [`Table::is_certain`].
    ///
    /// Any one of these is enough:
    /// - This header was uncertain and `next` is a better one, so this header was only a title.
    /// - `next` has all the names of this header.
    /// - `next` names the time, the severity and the text.
    /// - `next` names a time where a row would have a time, and has three names or two of the main columns.
    pub(crate) fn gives_way_to(&self, next: &Table, keys: &Keys) -> bool {
        let is_kept =
            |name: &String| name.is_empty() || next.names.iter().any(|other| other.eq_ignore_ascii_case(name));
        // A row would have a time in the time column, and not the name of a time.
        let names_time = (0..self.names.len()).any(|at| self.has_time_at(at, keys) && next.has_time_at(at, keys));
        let was_title = !self.is_certain(keys) && (next.width() > self.width() || next.main_columns() >= 2);
        was_title
            || self.names.iter().all(is_kept)
            || next.main_columns() == 3
            || (names_time && (next.width() >= 3 || next.main_columns() >= 2))
    }

    fn has(&self, column: Column) -> bool {
        self.known.iter().any(|known| known.column == column)
    }

    /// How many of the time, the severity and the text the table has columns for.
    fn main_columns(&self) -> usize {
        [Column::Time, Column::Severity, Column::Message].into_iter().filter(|column| self.has(*column)).count()
    }

    /// Whether the column with the index `at` holds the time.
    fn has_time_at(&self, at: usize, keys: &Keys) -> bool {
        let column = |name: &String| keys.column_of(name).or_else(|| Some(self.column_of(name)?.0));
        self.names.get(at).and_then(column) == Some(Column::Time)
    }

    /// The user-facing name of the table's format.
    pub(super) fn format(&self) -> &'static str {
        match self.separator {
            _ if self.is_w3c => "W3C",
            '\t' => "TSV",
            _ => "CSV",
        }
    }

    /// The message's column that the table's column with this name supplies, and its rank. The lowest rank wins.
    pub(crate) fn column_of(&self, name: &str) -> Option<(Column, u8)> {
        self.known.iter().find(|known| self.names[known.at] == name).map(|known| (known.column, known.rank))
    }

    /// Whether a line has no content: a directive, a repeated header, or only separators.
    pub(super) fn ignores(&self, line: &str) -> bool {
        (self.is_w3c && line.starts_with('#'))
            || line == self.header
            || line.chars().all(|c| c == self.separator || c.is_whitespace())
    }

    /// Whether a quoted cell is still open at the end of this line. `is_open` says whether one was open at its start.
    pub(crate) fn is_open_after(&self, line: &str, is_open: bool) -> bool {
        if self.is_w3c || !line.contains('"') {
            return is_open;
        }
        // Put the opening quote back, so that the line can be split by itself.
        let line = if is_open { Cow::Owned(format!("\"{line}")) } else { Cow::Borrowed(line) };
        let mut cells = Cells::new(&line, self.separator);
        // Read all cells, only to see whether a quote is left open.
        cells.by_ref().for_each(drop);
        cells.is_open
    }

    /// Whether a line is a complete row by itself. If so, a quote left open by the previous line was a stray quote.
    pub(crate) fn is_whole_row(&self, line: &str) -> bool {
        has_clock(line)
            && line.matches('"').count().is_multiple_of(2)
            && Cells::new(line, self.separator).count() == self.names.len()
    }

    /// Replaces `fields` with the row's non-empty cells. Returns `None` if the text is not a row of this table.
    pub(super) fn read(&self, text: &str, fields: &mut Fields) -> Option<()> {
        fields.clear();
        // CloudFront has spaces in its header, and tabs in its rows.
        let separator = if self.is_w3c && text.contains('\t') { '\t' } else { self.separator };
        let mut cells = Cells::new(text, separator);
        let mut count = 0;
        for name in &self.names {
            let rest = cells.rest;
            let Some(mut cell) = cells.next() else { break };
            count += 1;
            // Programs that write a message as the last column rarely quote the separators in that message.
            let is_text = count == self.names.len() && matches!(self.column_of(name), Some((Column::Message, _)));
            if is_text && cells.clone().any(|more| !more.is_empty()) {
                cell = rest?.trim().into();
                cells.rest = None;
            }
            match name.as_str() {
                _ if cell.is_empty() || (self.is_w3c && cell == "-") => (),
                "" => fields.push(&format!("column{count}"), &cell),
                name => fields.push(name, &cell),
            }
        }
        // Some programs leave out the empty cells at the end of a row.
        let has_time = |known: &KnownColumn| {
            known.column == Column::Time && fields.get(&self.names[known.at]).is_some_and(has_clock)
        };
        let is_short_row = || !self.is_w3c && count >= 2 && self.known.iter().any(has_time);
        let has_all = self.names[count..].iter().all(String::is_empty) || is_short_row();
        // A row has no cell beyond the header's columns, and is not a JSON object that happens to contain commas.
        (has_all && cells.all(|more| more.is_empty()) && !text.starts_with("{\"")).then_some(())
    }
}

/// Whether the line is a `#Fields` directive, which explicitly declares a header.
pub(crate) fn is_directive(line: &str) -> bool {
    after_directive(line).is_some()
}

fn after_directive(line: &str) -> Option<&str> {
    DIRECTIVES.iter().find_map(|directive| line.strip_prefix(directive))
}

/// Whether a file's name contains `.csv` or `.tsv`. A rotation may have added a further suffix.
pub(crate) fn has_table_extension(file: &str) -> bool {
    let file = file.to_ascii_lowercase();
    file.contains(".csv") || file.contains(".tsv")
}

/// Whether a line has so few values that it could be a title above a table.
pub(crate) fn may_be_title(line: &str) -> bool {
    let values = |separator: char| Cells::new(line, separator).filter(|cell| !cell.is_empty()).count();
    SEPARATORS.into_iter().all(|separator| values(separator) <= TITLE_CELLS_MAX)
}

fn is_name(cell: &str) -> bool {
    cell.starts_with(|c: char| c.is_alphabetic() || "@_$%#".contains(c))
        && cell.len() <= NAME_BYTES_MAX
        && !cell.contains(['=', '"', '{'])
        && cell.split_whitespace().count() <= NAME_WORDS_MAX
}

/// The message's column that a name in a header suggests, and its rank. Ignores case, spaces and punctuation, because
/// people write the names of columns freely.
fn column_of_name(name: &str) -> Option<(Column, u8)> {
    let letters = String::from_iter(name.chars().filter(char::is_ascii_alphanumeric)).to_ascii_lowercase();
    Some(match letters.strip_suffix("utc").unwrap_or(&letters) {
        "timestamp" | "time" | "datetime" | "ts" => (Column::Time, 1),
        "eventtime" | "logtime" | "timegenerated" | "timecreated" | "dateandtime" | "loggedat" => (Column::Time, 2),
        "date" | "createdat" | "starttime" => (Column::Time, 3),
        "level" | "loglevel" | "severity" | "leveldisplayname" => (Column::Severity, 1),
        "message" | "msg" | "logmessage" => (Column::Message, 1),
        "text" | "content" | "description" => (Column::Message, 2),
        _ => columns::column_of(&name.to_ascii_lowercase(), &Fields::default()).filter(columns::is_unambiguous)?,
    })
}

/// Iterates over a row's cells, without quotes and padding. A cell that is only partly quoted keeps its quotes.
#[derive(Clone)]
struct Cells<'t> {
    /// The text of the remaining cells; `None` after the last cell.
    rest: Option<&'t str>,
    separator: char,
    /// Whether a quote was left unclosed.
    is_open: bool,
}

impl<'t> Cells<'t> {
    fn new(text: &'t str, separator: char) -> Cells<'t> {
        Cells { rest: Some(text), separator, is_open: false }
    }

    /// Reads the next cell if all of it is in quotes.
    fn quoted(&mut self, text: &'t str) -> Option<Cow<'t, str>> {
        let separator = self.separator;
        let is_padding = |c: char| c != separator && matches!(c, ' ' | '\t');
        let inside = text.trim_start_matches(is_padding).strip_prefix('"')?;
        let end = closing_quote(inside);
        self.is_open |= end.is_none();
        let (cell, after) = inside.split_at(end?);
        let after = after[1..].trim_start_matches(is_padding);
        self.rest = if after.is_empty() { None } else { Some(after.strip_prefix(separator)?) };
        Some(if cell.contains('"') { cell.trim().replace("\"\"", "\"").into() } else { cell.trim().into() })
    }
}

impl<'t> Iterator for Cells<'t> {
    type Item = Cow<'t, str>;

    fn next(&mut self) -> Option<Cow<'t, str>> {
        let text = self.rest?;
        if let Some(cell) = self.quoted(text) {
            return Some(cell);
        }
        let Some((cell, rest)) = text.split_once(self.separator) else {
            self.rest = None;
            return Some(text.trim().into());
        };
        self.rest = Some(rest);
        Some(cell.trim().into())
    }
}

/// The offset of the quote that closes a cell. A doubled quote is an escape, and closes nothing.
fn closing_quote(text: &str) -> Option<usize> {
    let mut at = 0;
    loop {
        at += text[at..].find('"')?;
        if !text[at + 1..].starts_with('"') {
            return Some(at);
        }
        at += 2;
    }
}
