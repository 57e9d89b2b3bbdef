//! Says which log a file belongs to, and so what its messages are called and with which settings it is read.
//!
//! ```text
//! app.log.2.gz          app.log, because only a rotation has such a name
//! app-2025-03-04.log    app.log if that file exists or is configured; otherwise a log of its own
//! ```
#[cfg(test)]
mod tests;

use super::inputs::{Input, MATCHING, Pattern, as_pattern, resolve_pattern};
use super::listing::{Log, Resolver, originals, uncompressed};
use std::collections::HashMap;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The most digits that count a log's rotations. A longer number is more likely a process ID.
const COUNTER_DIGITS_MAX: usize = 3;
const DATE_DIGITS: usize = 8;
const FILE_NAME_BYTES_MAX: usize = 255;

/// What a file is: the result of [`Naming::identify`].
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The path of the file's log. This is the file's own path, unless the file is a rotation.
    pub log: PathBuf,
    /// The logger of the file's messages, unless they or the settings name one.
    pub name: String,
    /// The index of the input whose settings apply, if any input matches the file or its log.
    pub input: Option<usize>,
}

/// Finds the logs and the settings of files.
#[derive(Debug, Default)]
pub struct Naming {
    /// The paths that inputs name without a wildcard, each with the index of the first such input.
    named: HashMap<PathBuf, usize>,
    /// The inputs' patterns in order, each with the index of its input.
    patterns: Vec<(usize, Pattern)>,
    /// The inputs without their paths, for their exclusions.
    inputs: Vec<Input>,
    mentions: Vec<String>,
}

impl Naming {
    /// `mentions` are the texts of rules and queries. A rotation that one of them names keeps its own name.
    pub fn new(inputs: &[Input], mentions: &[String]) -> Naming {
        let mut naming = Naming { mentions: mentions.to_vec(), ..Naming::default() };
        let mut resolver = Resolver::default();
        for (at, input) in inputs.iter().enumerate() {
            for path in &input.paths {
                if let Some(pattern) = as_pattern(path) {
                    let resolved = Pattern::new(&resolve_pattern(pattern).to_string_lossy());
                    naming.patterns.extend(resolved.map(|pattern| (at, pattern)));
                    continue;
                }
                for path in resolver.resolve(path).paths() {
                    naming.named.entry(path.clone()).or_insert(at);
                }
            }
            naming.inputs.push(Input { exclude: input.exclude.clone(), ..Input::default() });
        }
        naming
    }

    /// The log, the name and the settings of the file at `path`.
    pub fn identify(&self, path: &Path) -> Identity {
        self.identify_resolved(&Log::resolve(path), None)
    }

    /// Like [`Naming::identify`]. `found_by` is the first input that matches the file, if that is already known.
    pub(super) fn identify_resolved(&self, file: &Log, found_by: Option<usize>) -> Identity {
        let log = self.log_of(&file.name);
        let own_name = file_name(&file.name);
        let is_mentioned = log != file.name && self.mentions.iter().any(|text| mentions(text, &own_name));
        let name = if is_mentioned { own_name } else { file_name(&log) };
        let own_input = found_by.or_else(|| file.paths().into_iter().filter_map(|path| self.first_match(path)).min());
        // The first input wins, as for any file that several inputs match. But settings that name a rotation are meant
        // for that rotation.
        let is_named = own_input.is_some() && self.named.get(&file.name) == own_input.as_ref();
        let log_input = if is_named || log == file.name { None } else { self.first_match(&log) };
        Identity { log, name, input: own_input.into_iter().chain(log_input).min() }
    }

    fn log_of(&self, path: &Path) -> PathBuf {
        for original in originals(path) {
            if is_surely_rotation(path, &original) || self.named.contains_key(&original) || original.is_file() {
                return self.log_of(&original);
            }
        }
        path.to_owned()
    }

    fn first_match(&self, path: &Path) -> Option<usize> {
        let mut patterns = self.patterns.iter().filter(|(at, _)| !self.inputs[*at].excludes(path));
        let matching = patterns.find(|(_, pattern)| pattern.matches_path_with(path, MATCHING)).map(|(at, _)| *at);
        matching.into_iter().chain(self.named.get(path).copied()).min()
    }
}

impl Identity {
    /// A path that is the same for all files that hand a plan on to each other. Those are the files of one log, and
    /// files that differ only in the date in their names.
    pub(super) fn series(&self) -> PathBuf {
        let is_without_date = |original: &PathBuf| count_digits(&self.log) >= count_digits(original) + DATE_DIGITS;
        originals(&self.log).into_iter().rfind(is_without_date).unwrap_or_else(|| self.log.clone())
    }
}

/// Whether `name` may stand for the file called `file`: it is the file's own name, or that of a log whose rotation the
/// file could be. Unlike [`Naming::identify`], this does not depend on which other files exist.
pub fn is_name_of(name: &str, file: &str) -> bool {
    if name == file {
        return true;
    }
    // Privacy rules ask this for every message, and most names already differ in their first word.
    let first_word = |text: &str| text.find(['.', '-', '_']).unwrap_or(text.len());
    if name[..first_word(name)] != file[..first_word(file)] || file.len() > FILE_NAME_BYTES_MAX {
        return false;
    }
    // A file with a date in its name may be rotated too, as in `app-2025-03-04.log.1`.
    let is_named = |path: &PathBuf| path.as_os_str() == name;
    let direct = originals(Path::new(file));
    direct.iter().any(is_named) || direct.first().is_some_and(|shortest| originals(shortest).iter().any(is_named))
}

/// Whether the text of a rule or a query has this file name as a whole value, and not as the end of a path or pattern.
pub fn mentions(text: &str, name: &str) -> bool {
    let is_in_name = |c: char| c.is_alphanumeric() || "._-".contains(c);
    text.match_indices(name).any(|(at, _)| {
        let continues_path = text[..at].ends_with(|c: char| is_in_name(c) || "/%*".contains(c));
        !continues_path && !text[at + name.len()..].starts_with(is_in_name)
    })
}

/// Whether the name alone shows that a file is a rotation of `original`. `worker-1.log` and `web-1` may be logs of
/// their own, unlike `app.log-1`, `syslog.1`, `messages-20250304` and `notes.gz`.
fn is_surely_rotation(path: &Path, original: &Path) -> bool {
    let plain = uncompressed(path).unwrap_or_else(|| path.to_owned());
    let original_name = original.as_os_str().as_bytes();
    let Some(suffix) = plain.as_os_str().as_bytes().strip_prefix(original_name) else { return false };
    let digits = suffix.iter().filter(|byte| byte.is_ascii_digit()).count();
    let is_counter = suffix.starts_with(b".") && digits <= COUNTER_DIGITS_MAX;
    let has_extension = original.extension().is_some_and(|it| it.as_bytes().iter().all(u8::is_ascii_alphabetic));
    let ends_with_letter = original_name.last().is_some_and(u8::is_ascii_alphabetic);
    suffix.is_empty() || has_extension || (ends_with_letter && (is_counter || digits >= DATE_DIGITS))
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

fn count_digits(path: &Path) -> usize {
    path.as_os_str().as_bytes().iter().filter(|byte| byte.is_ascii_digit()).count()
}
