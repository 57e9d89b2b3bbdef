//! A TOML file as written: its tables, read key by key, and every problem found in them.
//!
//! A **section** is a table in the file. Its reader requests keys one by one; any key never requested is unknown. A
//! problem never stops the reading, so one run reports them all.
//!
//! This crate is internal: its API may change in any release.
pub mod value;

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

/// State collected while reading a file.
#[derive(Debug, Default)]
struct Notes {
    problems: Vec<Problem>,
    /// The span of the value of each key that is both present and requested.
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
        let root = DeTable::parse(text).map_err(|error| {
            let at = error.span().map_or(0, |span| span.start);
            let mut problem = Problem::new(text, at, String::new(), error.message().trim().replace('\n', ", "));
            // Text that is copied from a web page often has these spaces, and an editor does not show them.
            if text.lines().nth(problem.line - 1).is_some_and(|line| line.contains('\u{a0}')) {
                problem
                    .message
                    .push_str("; the line has a no-break space (U+00A0), which TOML does not take for a space");
            }
            problem
        })?;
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
            value = table.into_iter().flatten().find(|(key, _)| key.get_ref() == name).map(|(_, it)| it.get_ref());
            table = value.and_then(DeValue::as_table);
        }
        value.is_some_and(|value| match value {
            DeValue::Table(table) => !table.is_empty(),
            DeValue::Array(list) => !list.is_empty(),
            other => other.as_str() != Some(""),
        })
    }

    /// Records a conflict between individually valid values. It is reported at the first of `keys` present in the file;
    /// if none is, the defaults conflict, which a test rules out.
    pub fn conflict(&self, keys: &[&str], message: impl Into<String>) {
        let mut notes = self.notes.borrow_mut();
        let typed = keys.iter().find_map(|key| notes.places.get(*key).map(|place| (*key, place.start)));
        let (key, start) = typed.unwrap_or((keys.first().copied().unwrap_or_default(), 0));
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

/// One table in the file. If it is absent, every key has its default.
#[derive(Debug)]
pub struct Section<'d> {
    document: &'d Document<'d>,
    path: String,
    at: Range<usize>,
    table: Option<&'d DeTable<'d>>,
    asked: Vec<&'static str>,
}

impl<'d> Section<'d> {
    /// True if the key is present, whether valid or not.
    pub fn has(&self, key: &str) -> bool {
        self.entry(key).is_some()
    }

    /// The full path of one of its keys.
    pub fn path_of(&self, key: &str) -> String {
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
        let mut section = Section {
            document: self.document,
            path: self.path_of(key),
            at: self.at.clone(),
            table: None,
            asked: Vec::new(),
        };
        if let Some(value) = self.take(key) {
            section.at = self.key_span(key).unwrap_or_else(|| value.span());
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
        let tables = value.get_ref().as_array().into_iter().flat_map(|array| array.iter());
        let found: Vec<_> = tables.map(|value| (value.get_ref().as_table(), value.span())).collect();
        if value.get_ref().as_array().is_none() || found.iter().any(|(table, _)| table.is_none()) {
            self.document.problem(
                path.clone(),
                value.span().start,
                format!("must be an array of tables: `[[{path}]]`"),
            );
        }
        let section = |(i, (table, at))| Section {
            document: self.document,
            path: format!("{path}[{i}]"),
            at,
            table,
            asked: Vec::new(),
        };
        found.into_iter().enumerate().map(section).collect()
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
        let typed = self.entry(key).map(|(_, value)| value.span());
        let at = typed.unwrap_or_else(|| self.at.clone()).start;
        self.document.problem(self.path_of(key), at, message.into());
    }

    /// Records a problem at a user-defined key in a nested table.
    pub fn problem_in(&self, table: &str, key: &str, message: impl Into<String>) {
        let inner = Section {
            document: self.document,
            path: self.path_of(table),
            at: self.at.clone(),
            table: self.entry(table).and_then(|(_, value)| value.get_ref().as_table()),
            asked: Vec::new(),
        };
        inner.problem(key, message);
    }

    /// Finishes the section: any key not requested is unknown.
    pub fn finish(self) {
        for (key, _) in self.table.into_iter().flat_map(|table| table.iter()) {
            let typed: &str = key.get_ref();
            if self.asked.contains(&typed) {
                continue;
            }
            let message = match nearest(typed, &self.asked) {
                Some(known) => format!("unknown key, did you mean `{known}`?"),
                None => format!("unknown key, expected one of: {}", self.asked.join(", ")),
            };
            self.document.problem(self.path_of(typed), key.span().start, message);
        }
    }

    /// Requests a key, and returns its value as written.
    pub fn take(&mut self, key: &'static str) -> Option<&'d Spanned<DeValue<'d>>> {
        if !self.asked.contains(&key) {
            self.asked.push(key);
        }
        let path = self.path_of(key);
        let mut notes = self.document.notes.borrow_mut();
        notes.asked.insert(without_positions(&path));
        let (_, value) = self.entry(key)?;
        notes.places.insert(path, value.span());
        Some(value)
    }

    fn key_span(&self, key: &str) -> Option<Range<usize>> {
        self.entry(key).map(|(key, _)| key)
    }

    fn entry(&self, key: &str) -> Option<(Range<usize>, &'d Spanned<DeValue<'d>>)> {
        let (typed, value) = self.table?.iter().find(|(typed, _)| typed.get_ref() == key)?;
        Some((typed.span(), value))
    }
}

/// `privacy.rules[3].type` is the key `privacy.rules[].type`.
fn without_positions(path: &str) -> String {
    let mut parts = path.split('[');
    let mut out = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        out.push('[');
        out.push_str(part.trim_start_matches(|c: char| c.is_ascii_digit()));
    }
    out
}
