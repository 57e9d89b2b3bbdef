//! A configuration file as written: its tables, read key by key, and every problem found in them.
//!
//! A **section** is a table in the file. Its reader requests keys one by one; any key never requested is unknown. A
//! problem never stops the reading, so one run of `metlog check` reports them all.
mod error;
mod secrets;
mod settings;

pub use error::{ValueError, VariableError, described};
pub use settings::Settings;

use super::expand::{self, ExpandError};
use metlog_store::secret::redact;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use toml::Spanned;
use toml::de::{DeTable, DeValue};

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

/// Every problem in one file, in file order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigError {
    /// The file name as given.
    pub file: String,
    /// At least one.
    pub problems: Vec<Problem>,
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, problem) in self.problems.iter().enumerate() {
            let end = if i == 0 { "" } else { "\n" };
            write!(f, "{end}{}:{}:{}: ", self.file, problem.line, problem.column)?;
            if !problem.key.is_empty() {
                write!(f, "{}: ", problem.key)?;
            }
            f.write_str(&problem.message)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigError {}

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
    file: String,
    text: &'t str,
    root: Spanned<DeTable<'t>>,
    notes: RefCell<Notes>,
}

impl<'t> Document<'t> {
    /// Parses a file's contents; `file` is only used in messages.
    ///
    /// # Errors
    /// If the text is not valid TOML.
    pub fn parse(file: &str, text: &'t str) -> Result<Document<'t>, ConfigError> {
        let file = file.to_owned();
        match DeTable::parse(text) {
            Ok(mut root) => {
                let mut notes = Notes::default();
                let mut problem = |at, cause: ExpandError| {
                    let (line, column) = line_and_column(text, at);
                    notes.problems.push(Problem { line, column, key: String::new(), message: cause.to_string() });
                };
                root.get_mut().iter_mut().for_each(|(_, value)| expand::all(value, &mut problem));
                for (key, value) in root.get_ref().iter() {
                    secrets::for_each_text(&mut vec![&**key.get_ref()], value.get_ref(), secrets::register_one);
                }
                Ok(Document { file, text, root, notes: RefCell::new(notes) })
            }
            Err(error) => {
                let (line, column) = line_and_column(text, error.span().map_or(0, |span| span.start));
                let message = error.message().trim().replace('\n', ", ");
                Err(ConfigError { file, problems: vec![Problem { line, column, key: String::new(), message }] })
            }
        }
    }

    /// Its keys and values, to compare with those of another file.
    pub fn settings(&self) -> Settings {
        Settings::of(self.root.get_ref())
    }

    /// The keys outside of any table.
    pub fn root(&self) -> Section<'_> {
        Section { document: self, path: String::new(), at: 0..0, table: Some(self.root.get_ref()), asked: Vec::new() }
    }

    /// True if the file gives the key with this full path a value other than an empty table, list or string.
    pub fn sets(&self, path: &str) -> bool {
        let mut table = Some(self.root.get_ref());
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
        let (line, column) = line_and_column(self.text, start);
        notes.problems.push(Problem { line, column, key: key.to_owned(), message: message.into() });
    }

    /// Every key requested so far.
    #[cfg(test)]
    pub fn asked(&self) -> BTreeSet<String> {
        self.notes.borrow().asked.clone()
    }

    /// Finishes reading.
    ///
    /// # Errors
    /// All recorded problems.
    pub fn finish(self) -> Result<(), ConfigError> {
        let mut problems = self.notes.into_inner().problems;
        problems.iter_mut().for_each(|problem| {
            problem.key = redact(&problem.key);
            problem.message = redact(&problem.message);
        });
        problems.sort();
        problems.dedup();
        if problems.is_empty() { Ok(()) } else { Err(ConfigError { file: self.file, problems }) }
    }

    fn problem(&self, key: String, at: usize, message: String) {
        let (line, column) = line_and_column(self.text, at);
        self.notes.borrow_mut().problems.push(Problem { line, column, key, message });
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

    /// Calls `visit` with each text in it, valid or not, and the path of keys from here.
    pub fn for_each_text(&self, visit: fn(&[&str], &str)) {
        for (key, value) in self.table.into_iter().flatten() {
            secrets::for_each_text(&mut vec![&**key.get_ref()], value.get_ref(), visit);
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
        for (key, value) in section.table.into_iter().flat_map(|table| table.iter()) {
            let converted = match value.get_ref() {
                DeValue::String(text) => read(key.get_ref(), text),
                DeValue::Table(_) => Err(ValueError::DottedKey),
                other => Err(ValueError::unexpected("a string", other)),
            };
            match converted {
                Ok(text) => texts.push(text),
                Err(cause) => {
                    self.document.problem(section.path_of(key.get_ref()), value.span().start, cause.to_string());
                }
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

    fn take(&mut self, key: &'static str) -> Option<&'d Spanned<DeValue<'d>>> {
        self.asked.push(key);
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

/// The name that was probably meant.
pub fn nearest<'n>(typed: &str, names: &[&'n str]) -> Option<&'n str> {
    let likeness = |name: &str| strsim::jaro_winkler(typed, name);
    let best = names.iter().copied().max_by(|a, b| likeness(a).total_cmp(&likeness(b)))?;
    (likeness(best) > 0.75).then_some(best)
}

fn line_and_column(text: &str, at: usize) -> (usize, usize) {
    let before = &text[..text.floor_char_boundary(at)];
    let line_start = before.rfind('\n').map_or(0, |newline| newline + 1);
    (before.matches('\n').count() + 1, before[line_start..].chars().count() + 1)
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
