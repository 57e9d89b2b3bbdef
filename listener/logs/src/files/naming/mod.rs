//! Says which log a file belongs to, and so what its messages are called and with which settings it is read.
//!
//! ```text
//! app.log.2.gz          app.log, because only a rotation has such a name
//! app-2025-03-04.log    app.log if that file exists or is configured; otherwise a log of its own
//! ```
//!
//! An *input* is a group of configured paths and patterns with the same settings. The *originals* of a path are the
//! paths that it could be a rotation of, judging by its name alone.
mod mentions;
#[cfg(test)]
mod tests;

pub use mentions::mentions;

use super::inputs::{Input, MATCHING, Pattern, Problems, Watched};
use super::listing::Log;
use crate::parse;
use chrono::NaiveDate;
use metlog_model::rotation::{DATE_DIGITS, log_names, logs_of_logger, originals, uncompressed};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The most digits that count a log's rotations. A longer number is more likely a process ID.
const COUNTER_DIGITS_MAX: usize = 3;

/// What a file is: the result of [`Naming::identify`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The path of the file's log. This is the file's own path, unless the file is a rotation or the target of a link.
    pub log: PathBuf,
    /// The logger of the file's messages, unless they or the settings name one.
    pub name: String,
    /// Whether `name` is the logger that is configured for the log, which the messages do not replace.
    pub is_name_configured: bool,
    /// The index of the input whose settings apply, if any input matches the file or its log.
    pub input: Option<usize>,
}

/// Finds the logs and the settings of files.
#[derive(Debug, Default)]
pub struct Naming {
    /// The paths that the inputs name or match, each with the index of the first such input.
    found: HashMap<PathBuf, usize>,
    /// Maps the target of each symbolic link in `found` to the link.
    links: HashMap<PathBuf, PathBuf>,
    /// The inputs' patterns in order, each with the index of its input. They also match logs that do not exist now.
    patterns: Vec<(usize, Pattern)>,
    /// The inputs, reduced to their exclusions and their logger.
    inputs: Vec<Input>,
    mentions: Vec<String>,
}

impl Naming {
    /// `mentions` are the texts of rules and queries. A rotation that one of them names keeps its own name.
    pub fn new(inputs: &[Input], mentions: &[String]) -> Naming {
        let watched = Watched::find(inputs, 0, &[], &[], &Watched::default(), &mut Problems::default());
        Naming::from_watched(inputs, &watched, mentions)
    }

    /// Creates the naming for inputs whose logs have already been found, and are in `watched`.
    pub(super) fn from_watched(inputs: &[Input], watched: &Watched, mentions: &[String]) -> Naming {
        let mut naming = Naming { mentions: mentions.to_vec(), ..Naming::default() };
        for (log, reason) in watched.logs.iter().zip(&watched.reasons) {
            naming.found.insert(log.name.clone(), reason.input);
            if log.target != log.name {
                naming.links.entry(log.target.clone()).or_insert_with(|| log.name.clone());
            }
        }
        for (at, pattern) in &watched.patterns {
            if let Ok(pattern) = Pattern::new(&pattern.to_string_lossy()) {
                naming.patterns.push((*at, pattern));
            }
        }
        for Input { exclude, parse, .. } in inputs {
            let parse = parse::Options { logger: parse.logger.clone(), ..parse::Options::default() };
            naming.inputs.push(Input { exclude: exclude.clone(), parse, ..Input::default() });
        }
        naming
    }

    /// The log, the name and the settings of the file at `path`.
    pub fn identify(&self, path: &Path) -> Identity {
        self.identify_resolved(&Log::resolve(path))
    }

    /// The identity of a file whose absolute path and link target are already known.
    pub(super) fn identify_resolved(&self, file: &Log) -> Identity {
        let configured = file.paths().into_iter().find_map(|path| self.configured_path(path));
        let path = configured.unwrap_or(&file.name);
        let log = self.log_of(path);
        let own_input = self.first_input(path);
        if log == *path {
            return Identity { name: file_name(&log), is_name_configured: false, log, input: own_input };
        }
        let log_input = self.first_input(&log);
        // An input that matches a rotation, but not its log, is meant for rotations.
        let input = match own_input {
            Some(at) if !self.matches(at, &log) => own_input,
            _ => log_input,
        };
        // A rotation takes its log's configured logger, or else its log's name, unless the rotation must keep its own.
        let logger = log_input.and_then(|at| self.inputs[at].parse.logger.clone());
        let is_name_configured = logger.is_some();
        let own_name = file_name(path);
        let log_name = file_name(&log);
        let is_mentioned = self.mentions.iter().any(|text| mentions(text, &own_name, &log_name));
        // A filter on the logger searches only the logs that `logs_of_logger` gives for the name. There are none for a
        // name like `worker-1`, so its rows would not be found under `worker`.
        let keeps_name = is_mentioned || logs_of_logger(&own_name).is_empty();
        let name = logger.unwrap_or(if keeps_name { own_name } else { log_name });
        Identity { log, name, is_name_configured, input }
    }

    /// The path under which an input has found this file: the file's own, or that of a link to it.
    fn configured_path(&self, path: &Path) -> Option<&PathBuf> {
        self.found.get_key_value(path).map(|(path, _)| path).or_else(|| self.links.get(path))
    }

    /// The log that the file at `path` is a rotation of, or else `path` itself.
    fn log_of(&self, path: &Path) -> PathBuf {
        for original in originals(path) {
            if let Some(configured) = self.configured_path(&original) {
                // The original may itself be a rotation. If a link leads to the original, the link names the log.
                return if *configured == original { self.log_of(&original) } else { configured.clone() };
            }
            if is_surely_rotation(path, &original) || original.is_file() {
                return self.log_of(&original);
            }
        }
        path.to_owned()
    }

    /// The index of the first input that names or matches a path.
    fn first_input(&self, path: &Path) -> Option<usize> {
        self.found.get(path).copied().or_else(|| (0..self.inputs.len()).find(|at| self.matches(*at, path)))
    }

    fn matches(&self, input: usize, path: &Path) -> bool {
        let mut patterns = self.patterns.iter().filter(|(at, _)| *at == input);
        let is_match = patterns.any(|(_, pattern)| pattern.matches_path_with(path, MATCHING));
        self.found.get(path) == Some(&input) || (is_match && !self.inputs[input].excludes(path))
    }
}

impl Identity {
    /// The key of the file's *series*: the files that hand a plan on to each other. A series consists of the files of
    /// one log, or of files that differ only in the date in their names.
    pub(super) fn series(&self) -> PathBuf {
        let undated = originals(&self.log).into_iter().rfind(|original| adds_date(&self.log, original));
        undated.unwrap_or_else(|| self.log.clone())
    }
}

/// Whether `name` may stand for the file called `file`: it is the file's own name, or that of a log whose rotation the
/// file could be. Unlike [`Naming::identify`], this does not depend on which other files exist.
pub fn is_name_of(name: &str, file: &str) -> bool {
    if name == file {
        return true;
    }
    // Privacy rules ask this for every message, and most names already differ in their first word.
    let first_word_end = |text: &str| text.find(['.', '-', '_']).unwrap_or(text.len());
    name[..first_word_end(name)] == file[..first_word_end(file)] && log_names(file).iter().any(|log| log == name)
}

/// Whether the name alone shows that a file is a rotation of `original`. `worker-1.log` and `web-1` may be logs of
/// their own, unlike `app.log-1`, `syslog.1`, `messages-20250304` and `notes.gz`.
fn is_surely_rotation(path: &Path, original: &Path) -> bool {
    let plain = uncompressed(path).unwrap_or_else(|| path.to_owned());
    let original_name = original.as_os_str().as_bytes();
    let Some(suffix) = plain.as_os_str().as_bytes().strip_prefix(original_name) else { return false };
    let digits = suffix.iter().filter(|byte| byte.is_ascii_digit()).count();
    let is_counter = suffix.starts_with(b".") && digits <= COUNTER_DIGITS_MAX;
    let has_extension =
        original.extension().is_some_and(|extension| extension.as_bytes().iter().all(u8::is_ascii_alphabetic));
    let ends_with_letter = original_name.last().is_some_and(u8::is_ascii_alphabetic);
    // In order: `notes.gz`, `app.log-1`, `syslog.1` and `messages-20250304`.
    suffix.is_empty() || has_extension || (ends_with_letter && (is_counter || adds_date(path, original)))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Whether a file's name is that of `original` with a date added, such as `-2025-03-04`.
fn adds_date(path: &Path, original: &Path) -> bool {
    let bytes = path.as_os_str().as_bytes();
    // The date is the first eight digits after the point at which the two names diverge.
    let common = bytes.iter().zip(original.as_os_str().as_bytes()).take_while(|(own, other)| own == other).count();
    let digits = bytes[common..].iter().filter(|byte| byte.is_ascii_digit()).map(|byte| char::from(*byte));
    let digits = String::from_iter(digits.take(DATE_DIGITS));
    digits.len() == DATE_DIGITS && digits.starts_with("20") && NaiveDate::parse_from_str(&digits, "%Y%m%d").is_ok()
}
