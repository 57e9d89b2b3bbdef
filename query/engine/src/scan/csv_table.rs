//! Reads the content of a CSV file as a table of texts.
//!
//! The first line names the columns, and shows what separates the cells. Whatever has no single reading is refused with
//! its line, because a table that is silently wrong gives wrong totals.
use crate::output::Batches;
use arrow::array::{ArrayRef, RecordBatch, StringBuilder};
use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use csv::{ReaderBuilder, StringRecord};
use std::sync::Arc;

/// What may separate cells. Excel writes semicolons where a comma is the decimal mark.
const SEPARATORS: [u8; 4] = *b",;\t|";
/// Excel takes a first line such as `sep=;` for the separator.
const DECLARATION: &str = "sep=";
const COLUMNS_MAX: usize = 1_000;
const BATCH_ROWS: usize = 8_192;

/// Why a CSV file is no table.
#[derive(Debug)]
pub struct InvalidCsv {
    line: usize,
    reason: String,
}

impl InvalidCsv {
    /// Creates the error for the line that follows `before`, the start of the file.
    fn new(before: &str, reason: impl Into<String>) -> InvalidCsv {
        let line_end = if before.contains('\n') { '\n' } else { '\r' };
        InvalidCsv { line: before.matches(line_end).count() + 1, reason: reason.into() }
    }
}

impl std::fmt::Display for InvalidCsv {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "line {}: {}", self.line, self.reason)
    }
}

impl std::error::Error for InvalidCsv {}

/// Reads a file's content. Column names become lower case, as SQL's are without quotes, and an empty cell is null.
///
/// # Errors
/// If the content is not Unicode text, or not a table.
pub fn read(bytes: &[u8]) -> Result<Batches, InvalidCsv> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if let Some(at) = if is_malformed { text.find(char::REPLACEMENT_CHARACTER) } else { text.find('\0') } {
        return Err(InvalidCsv::new(&text[..at], "is not UTF-8 text: save the file as \"CSV UTF-8\""));
    }

    if let Some(&[separator, b'\r' | b'\n', ..]) = text.strip_prefix(DECLARATION).map(str::as_bytes) {
        return Rows::new(&text, DECLARATION.len() + 1, separator).table();
    }
    let mut readings = separators(&text).into_iter().map(|separator| Rows::new(&text, 0, separator).table());
    let first = readings.next().unwrap_or_else(|| Rows::new(&text, 0, b',').table());
    readings.try_fold(first, |known, next| match (known, next) {
        (Ok(_), Ok(_)) => {
            Err(InvalidCsv::new("", "several characters could separate the cells: put a line such as `sep=;` first"))
        }
        (Err(_), Ok(table)) => Ok(Ok(table)),
        (known, Err(_)) => Ok(known),
    })?
}

/// Returns the separators that the first line has outside quotes, with the most frequent first.
///
/// A first line without any is the name of a single column, or a title. So take those of the next line then, by which a
/// title is refused. A bar does not count there, since IDs such as `auth0|7` have one.
fn separators(text: &str) -> Vec<u8> {
    let mut is_quoted = false;
    let mut unquoted = text.bytes().filter(|byte| {
        is_quoted ^= *byte == b'"';
        !is_quoted
    });
    let mut next_line = || {
        let start = unquoted.by_ref().skip_while(|byte| b"\r\n ".contains(byte));
        Vec::from_iter(start.take_while(|byte| !b"\r\n".contains(byte)).filter(|byte| SEPARATORS.contains(byte)))
    };
    let mut found = next_line();
    if found.is_empty() {
        found = next_line();
        found.retain(|byte| *byte != b'|');
    }

    let mut separators = Vec::from_iter(SEPARATORS.into_iter().filter(|separator| found.contains(separator)));
    separators.sort_by_key(|separator| std::cmp::Reverse(memchr::memchr_iter(*separator, &found).count()));
    separators
}

/// The rows of a text, read with one separator.
struct Rows<'t> {
    text: &'t str,
    /// Where the reader's input begins in `text`.
    offset: usize,
    reader: csv::Reader<&'t [u8]>,
    cells: StringRecord,
    /// The current row as it is written, and where that begins in `text`.
    written: &'t str,
    start: usize,
}

impl<'t> Rows<'t> {
    fn new(text: &'t str, offset: usize, separator: u8) -> Rows<'t> {
        let input = &text.as_bytes()[offset..];
        let reader = ReaderBuilder::new().delimiter(separator).has_headers(false).flexible(true).from_reader(input);
        Rows { text, offset, reader, cells: StringRecord::new(), written: "", start: offset }
    }

    fn invalid(&self, reason: impl Into<String>) -> InvalidCsv {
        InvalidCsv::new(&self.text[..self.start], reason)
    }

    /// Moves to the next row that is not blank. Returns false at the end.
    fn advance(&mut self) -> Result<bool, InvalidCsv> {
        loop {
            let before = self.offset + self.reader.position().byte() as usize;
            if !self.reader.read_record(&mut self.cells).map_err(|error| self.invalid(error.to_string()))? {
                return Ok(false);
            }
            let end = self.offset + self.reader.position().byte() as usize;
            self.written = self.text[before..end].trim_start_matches(['\r', '\n']);
            self.start = end - self.written.len();
            if self.cells.iter().any(|cell| !cell.trim().is_empty()) {
                return Ok(true);
            }
        }
    }

    /// Returns the value of a cell in the current row. Spaces around it count only in quotes.
    fn value<'c>(&self, cell: &'c str) -> Result<&'c str, InvalidCsv> {
        let trimmed = cell.trim();
        let has_lines = memchr::memchr2(b'\r', b'\n', cell.as_bytes()).is_some();
        let is_quoted = || self.written.contains(&format!("\"{}\"", cell.replace('"', "\"\"")));
        if (trimmed.len() == cell.len() && !has_lines) || is_quoted() {
            return Ok(cell);
        }
        // The library accepts both mistakes, and makes one cell of all lines up to the next quote.
        if has_lines {
            return Err(self.invalid("a quote is not closed"));
        }
        if trimmed.starts_with('"') {
            return Err(self.invalid("there is a space before a quote: remove it"));
        }
        Ok(trimmed)
    }

    /// Reads the first row. A name is empty where a spreadsheet has an unused column.
    fn names(&mut self) -> Result<Vec<String>, InvalidCsv> {
        if !self.advance()? {
            return Err(self.invalid("the file is empty: its first line must name the columns"));
        }
        let mut names = Vec::new();
        for cell in &self.cells {
            let name = self.value(cell)?.trim().to_ascii_lowercase();
            if !name.is_empty() && names.contains(&name) {
                return Err(self.invalid(format!("two columns are named `{name}`")));
            }
            if names.len() == COLUMNS_MAX {
                return Err(self.invalid(format!("there are more than {COLUMNS_MAX} columns")));
            }
            names.push(name);
        }
        Ok(names)
    }

    fn table(mut self) -> Result<Batches, InvalidCsv> {
        let names = self.names()?;
        let named = names.iter().filter(|name| !name.is_empty());
        let schema = Arc::new(Schema::new(Vec::from_iter(named.map(|name| Field::new(name, DataType::Utf8, true)))));
        let mut columns = Vec::from_iter(names.iter().map(|name| (!name.is_empty()).then(StringBuilder::new)));

        let mut batches = Vec::new();
        let mut rows = 0;
        while self.advance()? {
            self.append_to(&mut columns)?;
            rows += 1;
            if rows % BATCH_ROWS == 0 {
                batches.push(self.batch(&schema, &mut columns)?);
            }
        }
        batches.push(self.batch(&schema, &mut columns)?);
        Ok(Batches { schema, batches, partial: None })
    }

    fn append_to(&self, columns: &mut [Option<StringBuilder>]) -> Result<(), InvalidCsv> {
        if self.cells.len() != columns.len() {
            // A mistake with quotes is the better explanation.
            self.cells.iter().try_for_each(|cell| self.value(cell).map(drop))?;
            return Err(self.invalid(format!(
                "the number of cells is {}, but the first line, which must name the columns, has {}",
                self.cells.len(),
                columns.len()
            )));
        }
        for (at, (cell, column)) in self.cells.iter().zip(columns).enumerate() {
            match (self.value(cell)?, column) {
                ("", Some(column)) => column.append_null(),
                (value, Some(column)) => column.append_value(value),
                ("", None) => (),
                (_, None) => return Err(self.invalid(format!("column {} has no name in the first line", at + 1))),
            }
        }
        Ok(())
    }

    fn batch(&self, schema: &SchemaRef, columns: &mut [Option<StringBuilder>]) -> Result<RecordBatch, InvalidCsv> {
        let arrays = columns.iter_mut().flatten().map(|column| Arc::new(column.finish()) as ArrayRef).collect();
        RecordBatch::try_new(Arc::clone(schema), arrays).map_err(|error| self.invalid(error.to_string()))
    }
}
