//! A TOML file as written: its tables, read key by key, and every problem found in them.
//!
//! A **section** is a table in the file. Its reader requests keys one by one; any key never requested is unknown. A
//! problem never stops the reading, so one run reports them all. For example:
//!
//! ```text
//! file       [listener]
//!            statsd = 3
//!            colour = "red"
//!
//! reader     let mut listener = document.root().section("listener");
//!            listener.read("statsd", value::text);
//!            listener.finish();
//!
//! problems   line 2, listener.statsd: must be a string, not the number 3
//!            line 3, listener.colour: unknown key, expected one of: statsd
//! ```
//!
//! In the types of the `toml` crate, a `DeTable` is a parsed table, a `DeValue` is a parsed value, and `Spanned` adds a
//! *span*, which is the range of bytes in the file.
pub mod value;
pub mod yaml;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use value::{ValueError, nearest};

/// A problem in the file, and its position. Lines and columns are 1-based; columns count characters.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// Start line.
    pub line: usize,
    /// Start column.
    pub column: usize,
    /// The full path of the key: `listener.statsd`. Empty if the file as a whole cannot be read.
    pub key: String,
    /// What is wrong, and what is expected.
    pub message: String,
}

impl Problem {
    /// A problem with the file as a whole. Its line is 0.
    pub fn from_message(message: String) -> Problem {
        Problem { line: 0, column: 0, key: String::new(), message }
    }

    /// A problem at the byte offset `at` in the file's `text`.
    fn new(text: &str, at: usize, key: String, message: String) -> Problem {
        let before = &text[..text.floor_char_boundary(at)];
        let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
        Problem {
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            key,
            message,
        }
    }

    /// The key and the message, for a form, which has fields instead of lines.
    pub fn without_line(&self) -> String {
        if self.key.is_empty() { self.message.clone() } else { format!("{}: {}", self.key, self.message) }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.line, self.key.as_str()) {
            (0, _) => f.write_str(&self.message),
            (line, "") => write!(f, "line {line}: {}", self.message),
            (line, key) => write!(f, "line {line}, {key}: {}", self.message),
        }
    }
}

/// What the sections record while a file is read. All sections share the document, so this is in a `RefCell`.
#[derive(Debug, Default)]
struct Notes {
    problems: Vec<Problem>,
    /// For each key that is both present and requested, the span of its value, by full path. A conflict is reported
    /// there.
    places: BTreeMap<String, Range<usize>>,
    /// Every requested key, present or not, without array indices.
    asked: BTreeSet<String>,
}

/// A file being read.
#[derive(Debug)]
pub struct Document<'t> {
    text: &'t str,
    root: DeTable<'t>,
    notes: RefCell<Notes>,
}

impl<'t> Document<'t> {
    /// Parses a file's contents.
    ///
    /// # Errors
    /// If the text is not valid TOML.
    pub fn parse(text: &'t str) -> Result<Document<'t>, Problem> {
        let root = DeTable::parse(text).map_err(|error| syntax_problem(text, &error))?;
        Ok(Document { text, root: root.into_inner(), notes: RefCell::default() })
    }

    /// All keys and values.
    pub fn table(&self) -> &DeTable<'t> {
        &self.root
    }

    /// All keys and values, to change values before they are read.
    pub fn table_mut(&mut self) -> &mut DeTable<'t> {
        &mut self.root
    }

    /// The keys outside of any table.
    pub fn root(&self) -> Section<'_> {
        Section { document: self, path: String::new(), at: 0..0, table: Some(&self.root), asked: Vec::new() }
    }

    /// True if the file gives the key with this full path a value other than an empty table, list or string.
    pub fn sets(&self, path: &str) -> bool {
        let mut table = Some(&self.root);
        let mut value = None;
        for name in path.split('.') {
            let Some(parent) = table else { return false };
            value = parent.iter().find(|(key, _)| key.get_ref() == name).map(|(_, value)| value.get_ref());
            table = value.and_then(DeValue::as_table);
        }
        match value {
            None => false,
            Some(DeValue::Table(table)) => !table.is_empty(),
            Some(DeValue::Array(list)) => !list.is_empty(),
            Some(other) => other.as_str() != Some(""),
        }
    }

    /// Records a conflict between individually valid values. The conflict is reported at the first of `keys` that the
    /// file sets, or at the start of the file if it sets none of the keys.
    pub fn conflict(&self, keys: &[&str], message: impl Into<String>) {
        let mut notes = self.notes.borrow_mut();
        let first_present = keys.iter().find_map(|key| notes.places.get(*key).map(|place| (*key, place.start)));
        let first_key = keys.first().copied().unwrap_or_default();
        let (key, start) = first_present.unwrap_or((first_key, 0));
        notes.problems.push(Problem::new(self.text, start, key.to_owned(), message.into()));
    }

    /// Every key requested so far.
    pub fn asked(&self) -> BTreeSet<String> {
        self.notes.borrow().asked.clone()
    }

    /// Removes the problems recorded so far, and returns them in file order.
    pub fn take_problems(&self) -> Vec<Problem> {
        let mut problems = std::mem::take(&mut self.notes.borrow_mut().problems);
        problems.sort();
        problems.dedup();
        problems
    }

    /// Records a problem at a byte offset in the file.
    pub fn problem(&self, key: String, at: usize, message: String) {
        self.notes.borrow_mut().problems.push(Problem::new(self.text, at, key, message));
    }
}

/// The problem to report for a file that is not valid TOML.
fn syntax_problem(text: &str, error: &toml::de::Error) -> Problem {
    let at = error.span().map_or(0, |span| span.start);
    let mut problem = Problem::new(text, at, String::new(), error.message().trim().replace('\n', ", "));
    // Text that is copied from a web page often has no-break spaces, which an editor shows as ordinary spaces.
    if text.lines().nth(problem.line - 1).is_some_and(|line| line.contains('\u{a0}')) {
        problem.message.push_str("; the line has a no-break space (U+00A0), which TOML does not take for a space");
    }
    problem
}

/// One table in the file. If it is absent, every key has its default.
#[derive(Debug)]
pub struct Section<'d> {
    document: &'d Document<'d>,
    /// The table's full path, such as `privacy.rules[3]`; empty for the root.
    path: String,
    /// The bytes of the file at which a problem with an absent key is reported: the table's header, or its parent's.
    at: Range<usize>,
    /// `None` if the file has no such table.
    table: Option<&'d DeTable<'d>>,
    /// The keys that were requested from this section. [`Section::finish`] reports all other keys as unknown.
    asked: Vec<&'static str>,
}

impl<'d> Section<'d> {
    /// True if the key is present, whether valid or not.
    pub fn has(&self, key: &str) -> bool {
        self.entry(key).is_some()
    }

    /// The full path of one of the section's keys.
    pub(crate) fn path_of(&self, key: &str) -> String {
        if self.path.is_empty() { key.to_owned() } else { format!("{}.{key}", self.path) }
    }

    /// A key's value as parsed by `read`, or `None` if it is absent or invalid (which is recorded).
    pub fn read<T>(
        &mut self,
        key: &'static str,
        read: impl FnOnce(&DeValue<'_>) -> Result<T, ValueError>,
    ) -> Option<T> {
        let value = self.take(key)?;
        match read(value.get_ref()) {
            Ok(value) => Some(value),
            Err(cause) => {
                self.document.problem(self.path_of(key), value.span().start, cause.to_string());
                None
            }
        }
    }

    /// The keys and values, valid or not.
    pub fn entries(&self) -> impl Iterator<Item = (&'d str, &'d DeValue<'d>)> {
        self.table.into_iter().flatten().map(|(key, value)| (&**key.get_ref(), value.get_ref()))
    }

    /// Records a problem if the key is absent.
    pub fn require(&self, key: &str) {
        if !self.has(key) {
            self.problem(key, "is required");
        }
    }

    /// A nested table.
    pub fn section(&mut self, key: &'static str) -> Section<'d> {
        let mut section = self.child(self.path_of(key), self.at.clone(), None);
        if let Some(value) = self.take(key) {
            section.at = self.entry(key).map_or_else(|| value.span(), |(key_span, _)| key_span);
            section.table = value.get_ref().as_table();
            if section.table.is_none() {
                let message = format!("must be a table: `[{}]`", section.path);
                self.document.problem(section.path.clone(), value.span().start, message);
            }
        }
        section
    }

    /// The tables of an array of tables, `[[privacy.rules]]`.
    pub fn sections(&mut self, key: &'static str) -> Vec<Section<'d>> {
        let path = self.path_of(key);
        let Some(value) = self.take(key) else { return Vec::new() };
        let array = value.get_ref().as_array();
        let mut sections = Vec::new();
        for (index, item) in array.iter().flat_map(|items| items.iter()).enumerate() {
            sections.push(self.child(format!("{path}[{index}]"), item.span(), item.get_ref().as_table()));
        }
        if array.is_none() || sections.iter().any(|section| section.table.is_none()) {
            let message = format!("must be an array of tables: `[[{path}]]`");
            self.document.problem(path, value.span().start, message);
        }
        sections
    }

    /// A table with user-defined keys and string values; `read` converts each pair.
    pub fn texts<T>(&mut self, key: &'static str, read: impl Fn(&str, &str) -> Result<T, ValueError>) -> Vec<T> {
        let section = self.section(key);
        let mut texts = Vec::new();
        for (key, value) in section.entries() {
            let converted = match value {
                DeValue::String(text) => read(key, text),
                DeValue::Table(_) => Err(ValueError::DottedKey),
                other => Err(ValueError::unexpected("a string", other)),
            };
            match converted {
                Ok(text) => texts.push(text),
                Err(cause) => section.problem(key, cause.to_string()),
            }
        }
        texts
    }

    /// Records a problem at a key, or at the table if the key is absent.
    pub fn problem(&self, key: &str, message: impl Into<String>) {
        let at = match self.entry(key) {
            Some((_, value)) => value.span().start,
            None => self.at.start,
        };
        self.document.problem(self.path_of(key), at, message.into());
    }

    /// Records a problem at a user-defined key in a nested table.
    pub fn problem_in(&self, table: &str, key: &str, message: impl Into<String>) {
        let inner = self.entry(table).and_then(|(_, value)| value.get_ref().as_table());
        self.child(self.path_of(table), self.at.clone(), inner).problem(key, message);
    }

    /// Finishes the section: any key not requested is unknown.
    pub fn finish(self) {
        for (key, _) in self.table.into_iter().flat_map(|table| table.iter()) {
            let name: &str = key.get_ref();
            if self.asked.contains(&name) {
                continue;
            }
            let message = match nearest(name, &self.asked) {
                Some(known) => format!("unknown key, did you mean `{known}`?"),
                None => format!("unknown key, expected one of: {}", self.asked.join(", ")),
            };
            self.document.problem(self.path_of(name), key.span().start, message);
        }
    }

    /// Requests a key, and returns its value as written.
    pub fn take(&mut self, key: &'static str) -> Option<&'d Spanned<DeValue<'d>>> {
        if !self.asked.contains(&key) {
            self.asked.push(key);
        }
        let path = self.path_of(key);
        let mut notes = self.document.notes.borrow_mut();
        notes.asked.insert(without_indices(&path));
        let (_, value) = self.entry(key)?;
        notes.places.insert(path, value.span());
        Some(value)
    }

    fn child(&self, path: String, at: Range<usize>, table: Option<&'d DeTable<'d>>) -> Section<'d> {
        Section { document: self.document, path, at, table, asked: Vec::new() }
    }

    /// Looks up a key without requesting it. Returns the bytes of the file that the key takes, and the key's value.
    fn entry(&self, key: &str) -> Option<(Range<usize>, &'d Spanned<DeValue<'d>>)> {
        let (name, value) = self.table?.iter().find(|(name, _)| name.get_ref() == key)?;
        Some((name.span(), value))
    }
}

/// Removes the array indices from a path: `privacy.rules[3].type` becomes `privacy.rules[].type`.
fn without_indices(path: &str) -> String {
    let mut parts = path.split('[');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        out.push('[');
        out.push_str(part.trim_start_matches(|c: char| c.is_ascii_digit()));
    }
    out
}
