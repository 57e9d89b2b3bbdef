//! Expands the configured paths and patterns into the list of logs for one scan.
use super::entry::Entry;
use super::identify::Scope;
use super::listing::{Log, Resolver, directory_of};
use crate::docker::{self, Unread};
use crate::lines::Encoding;
use crate::parse;
pub use glob::Pattern;
use metlog_model::rotation::{originals, uncompressed};
use std::collections::{BTreeSet, HashMap};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// As in a shell, only `**` matches several directories.
pub(super) const MATCHING: glob::MatchOptions =
    glob::MatchOptions { case_sensitive: true, require_literal_separator: true, require_literal_leading_dot: false };

/// Logs that are read in the same way.
#[derive(Debug, Clone, Default)]
pub struct Input {
    /// Paths, and patterns with `*`, `**`, `?` or `[…]`.
    pub paths: Vec<PathBuf>,
    /// Patterns of files to leave out of the matches. A pattern without `/` is compared with the file's name.
    pub exclude: Vec<Pattern>,
    /// The encoding of files whose first bytes do not reveal one.
    pub encoding: Encoding,
    /// How the lines are parsed.
    pub parse: parse::Options,
}

impl Input {
    pub(super) fn excludes(&self, path: &Path) -> bool {
        let name = Path::new(path.file_name().unwrap_or_default());
        self.exclude.iter().any(|pattern| [path, name].iter().any(|path| pattern.matches_path_with(path, MATCHING)))
    }
}

/// The reasons why some logs cannot be read.
#[derive(Debug, Default)]
pub(super) struct Problems {
    pub all: BTreeSet<String>,
    /// The problems that will not go away by themselves.
    pub failures: BTreeSet<String>,
}

impl Problems {
    /// Adds a problem that may go away by itself.
    pub(super) fn note(&mut self, problem: String) {
        self.all.insert(problem);
    }

    /// Adds a problem that needs someone to act.
    pub(super) fn fail(&mut self, problem: String) {
        self.failures.insert(problem.clone());
        self.note(problem);
    }

    /// Adds an error. A missing file is no failure: it may not exist yet, or be in the middle of a rotation.
    fn add(&mut self, error: &io::Error) {
        match error.kind() {
            ErrorKind::NotFound => self.note(error.to_string()),
            _ => self.fail(error.to_string()),
        }
    }
}

/// The input and the pattern through which a log was found.
#[derive(Debug, Clone)]
pub(super) struct Reason {
    /// The index of the log's input.
    pub input: usize,
    /// The pattern that the log matches, with its directory resolved. `None` if the input names the log directly.
    pub pattern: Option<PathBuf>,
    /// Whether the log was found by a compressed file alone.
    pub is_archived: bool,
}

/// The logs of one scan. A log that several inputs match belongs to the first of them.
#[derive(Debug, Default)]
pub(super) struct Watched {
    /// Each log has a `name`, which is its absolute path, and a `target`, which differs if that path is a link.
    pub logs: Vec<Log>,
    /// One reason for each of the `logs`.
    pub reasons: Vec<Reason>,
    /// All patterns, resolved as in [`Reason::pattern`], each with the index of its input.
    pub patterns: Vec<(usize, PathBuf)>,
    /// The index in `logs` of each [`Log::name`].
    indexes: HashMap<PathBuf, usize>,
}

impl Watched {
    /// Finds the logs that exist. Also includes missing logs that `entries` remember, because such a log may be in the
    /// middle of a rotation. `settings_only` counts the leading inputs that only supply settings, and are not searched.
    /// The files and directories in `excluded` are left out. `before` is the result of the previous scan.
    pub(super) fn find(
        inputs: &[Input],
        settings_only: usize,
        excluded: &[PathBuf],
        entries: &[Entry],
        before: &Watched,
        problems: &mut Problems,
    ) -> Watched {
        let mut watched = Watched::default();
        let mut resolver = Resolver::default();
        for (at, input) in inputs.iter().enumerate().skip(settings_only) {
            for path in &input.paths {
                watched.add_matches(path, at, input, excluded, &mut resolver, problems);
                report_unread_containers(path, input, problems);
            }
        }
        // Add the logs that have tracked files but were not found above. `scope` looks up an entry's log among those
        // found.
        let scope = Scope::new(&watched.logs);
        let gone: Vec<&Log> =
            entries.iter().filter(|entry| scope.log_of(entry).is_none()).map(|entry| &entry.log).collect();
        let compile = |(at, pattern): &(usize, PathBuf)| Some((*at, Pattern::new(pattern.to_str()?).ok()?));
        let patterns: Vec<_> = watched.patterns.iter().filter_map(compile).collect();
        for log in gone {
            let reason = before.reason_of(log).cloned().or_else(|| reason_of_missing(log, &patterns, inputs));
            if let Some(reason) = reason {
                watched.add(log.clone(), reason);
            }
        }
        for (at, pattern) in &patterns {
            watched.add_archived(pattern, *at, &inputs[*at], excluded, &mut resolver);
        }
        watched
    }

    /// Adds the logs that a pattern would match if they had not been compressed. A program without a fixed file name may
    /// begin and compress a file between two scans.
    fn add_archived(
        &mut self,
        pattern: &Pattern,
        at: usize,
        input: &Input,
        excluded: &[PathBuf],
        resolver: &mut Resolver,
    ) {
        // Such a pattern matches the compressed files themselves.
        if pattern.as_str().ends_with('*') {
            return;
        }
        for path in matches(&format!("{pattern}.*"), |_| ()) {
            let Some(name) = uncompressed(&path).filter(|name| pattern.matches_path_with(name, MATCHING)) else {
                continue;
            };
            let archive = resolver.resolve(&path);
            let has_log =
                originals(&archive.name).iter().chain([&archive.name]).any(|log| self.indexes.contains_key(log));
            let is_excluded = excluded.iter().any(|excluded| archive.target.starts_with(excluded))
                || input.excludes(&path)
                || input.excludes(&name);
            if !has_log && !is_excluded {
                let reason = Reason { input: at, pattern: Some(pattern.as_str().into()), is_archived: true };
                self.add(resolver.resolve(&name), reason);
            }
        }
    }

    /// Adds the logs that `path` names or matches. The path belongs to `input`, which has the index `at`.
    fn add_matches(
        &mut self,
        path: &Path,
        at: usize,
        input: &Input,
        excluded: &[PathBuf],
        resolver: &mut Resolver,
        problems: &mut Problems,
    ) {
        let pattern = as_pattern(path).map(resolve_pattern);
        let mut errors = Vec::new();
        let paths = match as_pattern(path) {
            Some(text) => matches(text, |error| errors.push(error)),
            None => vec![path.to_owned()],
        };
        // If there are matches, errors are no failures: a wildcard also reaches directories like `lost+found`.
        for error in errors {
            if paths.is_empty() { problems.add(&error) } else { problems.note(error.to_string()) }
        }
        for path in paths {
            let log = resolver.resolve(&path);
            let is_excluded = excluded.iter().any(|excluded| log.target.starts_with(excluded))
                || (pattern.is_some() && (input.excludes(&path) || input.excludes(&log.name)));
            if is_excluded {
                continue;
            }
            if pattern.is_none()
                && let Some(error) = problem_of(&path)
            {
                problems.add(&error);
            }
            self.add(log, Reason { input: at, pattern: pattern.clone(), is_archived: false });
        }
        self.patterns.extend(pattern.map(|pattern| (at, pattern)));
    }

    pub(super) fn index_of(&self, log: &Log) -> Option<usize> {
        self.indexes.get(&log.name).copied()
    }

    pub(crate) fn reason_of(&self, log: &Log) -> Option<&Reason> {
        self.index_of(log).map(|at| &self.reasons[at])
    }

    fn add(&mut self, log: Log, reason: Reason) {
        if !self.indexes.contains_key(&log.name) {
            self.indexes.insert(log.name.clone(), self.logs.len());
            self.logs.push(log);
            self.reasons.push(reason);
        }
    }
}

/// If `path` is a pattern for Docker's logs, reports the containers whose logs cannot be read.
fn report_unread_containers(path: &Path, input: &Input, problems: &mut Problems) {
    let Some(pattern) = as_pattern(path) else { return };
    for log in docker::expected_logs(pattern).filter(|log| !input.excludes(log)) {
        match docker::why_unread(&log) {
            Some(Unread::Denied(problem)) => problems.fail(problem),
            Some(Unread::OtherDriver(problem)) => problems.note(problem),
            None => (),
        }
    }
}

/// The reason to keep watching a log that no longer exists: the first of the `patterns` that would match its path.
fn reason_of_missing(log: &Log, patterns: &[(usize, Pattern)], inputs: &[Input]) -> Option<Reason> {
    let (input, pattern) = patterns.iter().find(|(input, pattern)| {
        pattern.matches_path_with(&log.name, MATCHING) && !inputs[*input].excludes(&log.name)
    })?;
    let reason = Reason { input: *input, pattern: Some(pattern.as_str().into()), is_archived: false };
    let is_missing = log.name.symlink_metadata().is_err();
    is_missing.then_some(reason)
}

/// The files that a path or pattern stands for.
///
/// # Errors
/// If a pattern is invalid, matches nothing, or leads to a directory that cannot be read.
pub fn expand(path: &Path) -> io::Result<Vec<PathBuf>> {
    let Some(pattern) = as_pattern(path) else { return Ok(vec![path.to_owned()]) };
    let mut failure = None;
    let paths = matches(pattern, |error| failure = Some(error));
    let files = paths.into_iter().filter(|path| !path.is_dir()).collect();
    match failure {
        Some(error) => Err(error),
        None => Ok(files),
    }
}

pub(super) fn has_wildcard(text: &str) -> bool {
    text.contains(['*', '?', '['])
}

/// The path as a glob pattern. `None` if the path has no wildcard, or a file has exactly that name.
fn as_pattern(path: &Path) -> Option<&str> {
    path.to_str().filter(|text| has_wildcard(text) && path.symlink_metadata().is_err())
}

/// The directory before the first wildcard, and the rest: `/var/log/*/app.log` gives `/var/log/` and `*/app.log`.
fn split_pattern(pattern: &str) -> (&Path, &str) {
    let first_wildcard = pattern.find(['*', '?', '[']).unwrap_or(0);
    match pattern[..first_wildcard].rfind('/') {
        Some(slash) => (Path::new(&pattern[..=slash]), &pattern[slash + 1..]),
        None => (Path::new("."), pattern),
    }
}

/// The pattern with an absolute directory without links, so that it matches the names of logs.
fn resolve_pattern(pattern: &str) -> PathBuf {
    let (directory, rest) = split_pattern(pattern);
    let directory = directory.canonicalize().unwrap_or_else(|_| directory.to_owned());
    Path::new(&Pattern::escape(&directory.to_string_lossy())).join(rest)
}

/// The paths that a pattern matches. Calls `problem` for each error, and if nothing matches.
fn matches(pattern: &str, mut problem: impl FnMut(io::Error)) -> Vec<PathBuf> {
    let mut report = |path: &dyn std::fmt::Display, why: &dyn std::fmt::Display| {
        problem(io::Error::other(format!("{path}: {why}")));
    };
    let all = match glob::glob_with(pattern, MATCHING) {
        Ok(all) => all,
        Err(error) => {
            report(&pattern, &error);
            return Vec::new();
        }
    };
    // Hidden files are filtered here, because the `glob` crate's own option panics on names that are not UTF-8.
    let is_hidden = |path: &Path| path.file_name().is_some_and(|name| name.as_bytes().starts_with(b"."));
    let mut paths = Vec::new();
    let mut has_failed = false;
    for found in all {
        match found {
            Ok(path) if is_hidden(&path) && !is_hidden(Path::new(pattern)) => (),
            Ok(path) => paths.push(path),
            // The path was removed after it was listed.
            Err(error) if error.error().kind() == ErrorKind::NotFound => (),
            Err(error) => {
                has_failed = true;
                report(&error.path().display(), error.error());
            }
        }
    }
    if paths.is_empty() && !has_failed {
        match split_pattern(pattern).0.metadata() {
            Ok(_) => {
                problem(io::Error::new(ErrorKind::NotFound, format!("{pattern}: no such file matches the pattern")))
            }
            Err(error) if error.kind() == ErrorKind::NotFound => report(&pattern, &"its directory does not exist"),
            Err(error) => report(&pattern, &error),
        }
    }
    paths
}

/// The reason why a path does not lead to a regular file, or `None` if it does.
fn problem_of(path: &Path) -> Option<io::Error> {
    let reason = match path.metadata() {
        Ok(metadata) if metadata.is_file() => return None,
        Ok(metadata) if metadata.is_dir() => "it is a directory".to_owned(),
        Ok(_) => "it is not a regular file".to_owned(),
        Err(error) if error.kind() != ErrorKind::NotFound => error.to_string(),
        Err(_) if !directory_of(&Log::resolve(path).name).exists() => "its directory does not exist".to_owned(),
        Err(error) => return Some(io::Error::new(ErrorKind::NotFound, format!("{}: {error}", path.display()))),
    };
    Some(io::Error::other(format!("{}: {reason}", path.display())))
}
