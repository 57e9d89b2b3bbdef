//! Says what the messages of the log at a path are called, and with which settings the log is read.
//!
//! A log has its own name and the settings of the first input that matches it. A name such as `worker-1.log` changes
//! neither, and only brings the log under the masks of `worker.log`. A file such as `app.log.1` has the name and the
//! settings of a live `app.log` beside it, unless the file is newer.
#[cfg(test)]
mod tests;

use super::inputs::{Input, MATCHING, Pattern, Problems, Watched};
use super::listing::Log;
use super::names::extended_log;
use crate::parse;
use metlog_model::rotation::log_names;
use std::collections::{BTreeSet, HashMap};
use std::path::{Path, PathBuf};

/// What a log is: the result of [`Naming::identify`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The path of the log. This is the file's own path, unless the file is the target of a configured link, or a
    /// rotation of the live log beside it.
    pub log: PathBuf,
    /// The logger of the file's messages, unless they or the settings name one.
    pub name: String,
    /// Whether `name` is also the logger of the messages that name one. [`Naming::identify`] never sets this.
    pub is_name_configured: bool,
    /// The index of the input whose settings apply, if any input matches the file.
    pub input: Option<usize>,
    /// The loggers of the logs whose rotations are named like this file, unless the file's name reveals them.
    pub similar_loggers: BTreeSet<String>,
    /// The loggers of the logs whose rotations are named like this file, but which have another format or pattern.
    loggers_parsed_otherwise: BTreeSet<String>,
}

impl Identity {
    /// A warning if the privacy rules of a similar log may miss values in this file, because the file is not split into
    /// the same fields. `has_rules` says whether a logger has such rules.
    pub fn privacy_warning(&self, has_rules: impl Fn(&str) -> bool) -> Option<String> {
        let logger = self.loggers_parsed_otherwise.iter().find(|logger| has_rules(logger))?;
        Some(format!(
            "{}: named like a rotation of the logger {logger}, but read with another format or line_regex, so that \
             logger's privacy rules may miss its values: match both in one [[listener.files]]",
            self.log.display()
        ))
    }
}

/// Finds the names and the settings of logs.
#[derive(Debug, Default)]
pub struct Naming {
    /// The paths that the inputs name or match, each with the index of the first such input.
    found: HashMap<PathBuf, usize>,
    /// Maps the target of each symbolic link in `found` to the link.
    links: HashMap<PathBuf, PathBuf>,
    /// Maps the file names of the logs in `found` to the indexes of their inputs.
    inputs_by_name: HashMap<String, BTreeSet<usize>>,
    /// The inputs' patterns in order, each with the index of its input. They also match logs that do not exist now.
    patterns: Vec<(usize, Pattern)>,
    /// The inputs, reduced to their exclusions and their options for parsing.
    inputs: Vec<Input>,
}

impl Naming {
    /// Finds the logs that the inputs name or match.
    pub fn from_inputs(inputs: &[Input]) -> Naming {
        let watched = Watched::find(inputs, 0, &[], &[], &Watched::default(), &mut Problems::default());
        Naming::from_watched(inputs, &watched)
    }

    /// Creates the naming for inputs whose logs have already been found, and are in `watched`.
    pub(super) fn from_watched(inputs: &[Input], watched: &Watched) -> Naming {
        let mut naming = Naming::default();
        for (log, reason) in watched.logs.iter().zip(&watched.reasons) {
            naming.found.insert(log.name.clone(), reason.input);
            if log.target != log.name {
                naming.links.entry(log.target.clone()).or_insert_with(|| log.name.clone());
            }
            naming.inputs_by_name.entry(file_name(&log.name)).or_default().insert(reason.input);
        }
        for (at, pattern) in &watched.patterns {
            if let Ok(pattern) = Pattern::new(&pattern.to_string_lossy()) {
                naming.patterns.push((*at, pattern));
            }
        }
        for Input { exclude, parse, .. } in inputs {
            naming.inputs.push(Input { exclude: exclude.clone(), parse: parse.clone(), ..Input::default() });
        }
        naming
    }

    /// The name and the settings of the log at `path`.
    pub fn identify(&self, path: &Path) -> Identity {
        let file = Log::resolve(path);
        match extended_log(&file.target) {
            Some(owner) => self.identify_rotation(&file, &Log::resolve(&owner)),
            None => self.identify_resolved(&file),
        }
    }

    /// The identity of a `rotation` of the live log `owner`. If the input that matches the rotation itself names
    /// another logger, that logger's masks apply too.
    pub(super) fn identify_rotation(&self, rotation: &Log, owner: &Log) -> Identity {
        let mut identity = self.identify_resolved(owner);
        let logger_of = |input: Option<usize>| self.inputs[input?].parse.logger.clone();
        let own_input = self.first_input(&rotation.name);
        identity.input = identity.input.or(own_input);
        if logger_of(own_input) != logger_of(identity.input) {
            identity.similar_loggers.extend(logger_of(own_input));
        }
        identity
    }

    /// The identity of a log whose absolute path and link target are already known.
    pub(super) fn identify_resolved(&self, file: &Log) -> Identity {
        let configured = file.paths().into_iter().find_map(|path| self.configured_path(path));
        let log = configured.unwrap_or(&file.name).clone();
        let name = file_name(&log);
        let input = self.first_input(&log);
        let own = input.map(|at| &self.inputs[at].parse);
        let mut similar_loggers = BTreeSet::new();
        let mut loggers_parsed_otherwise = BTreeSet::new();
        for (similar_name, at) in self.similar_logs(&log) {
            let similar = at.map(|at| &self.inputs[at].parse);
            let configured = similar.and_then(|similar| similar.logger.clone());
            let logger = configured.clone().unwrap_or_else(|| similar_name.clone());
            if own.zip(similar).is_some_and(|(own, similar)| !gives_same_fields(own, similar)) {
                loggers_parsed_otherwise.insert(logger.clone());
            }
            if configured.is_some() || !is_name_of(&similar_name, &name) {
                similar_loggers.insert(logger);
            }
        }
        similar_loggers.remove(own.and_then(|own| own.logger.as_ref()).unwrap_or(&name));
        Identity { log, name, is_name_configured: false, input, similar_loggers, loggers_parsed_otherwise }
    }

    /// The name and the input of each log whose rotations are named like the file at `path`, in whichever directory.
    fn similar_logs(&self, path: &Path) -> Vec<(String, Option<usize>)> {
        let mut logs = Vec::new();
        for name in log_names(&file_name(path)) {
            logs.extend(self.inputs_by_name.get(&name).into_iter().flatten().map(|at| (name.clone(), Some(*at))));
            // A log in the file's own directory also counts if it does not exist now, or is the target of a link.
            let beside = path.with_file_name(&name);
            let log = self.configured_path(&beside).unwrap_or(&beside);
            logs.push((file_name(log), self.first_input(log)));
        }
        logs
    }

    /// The path under which an input has found this file: the file's own, or that of a link to it.
    fn configured_path(&self, path: &Path) -> Option<&PathBuf> {
        self.found.get_key_value(path).map(|(path, _)| path).or_else(|| self.links.get(path))
    }

    /// The index of the first input that names or matches a path.
    fn first_input(&self, path: &Path) -> Option<usize> {
        let matches = |(at, pattern): &&(usize, Pattern)| {
            pattern.matches_path_with(path, MATCHING) && !self.inputs[*at].excludes(path)
        };
        self.found.get(path).copied().or_else(|| self.patterns.iter().find(matches).map(|(at, _)| *at))
    }
}

/// Whether `name` may stand for the file called `file`: it is the file's own name, or that of a log whose rotation the
/// file could be.
pub fn is_name_of(name: &str, file: &str) -> bool {
    if name == file {
        return true;
    }
    // Privacy rules ask this for every message, and most names already differ in their first word.
    let first_word_end = |text: &str| text.find(['.', '-', '_']).unwrap_or(text.len());
    name[..first_word_end(name)] == file[..first_word_end(file)] && log_names(file).iter().any(|log| log == name)
}

fn gives_same_fields(one: &parse::Options, other: &parse::Options) -> bool {
    let patterns = [one, other].map(|options| options.pattern.as_ref().map(|pattern| pattern.as_str()));
    one.format == other.format && patterns[0] == patterns[1]
}

fn file_name(path: &Path) -> String {
    path.file_name().unwrap_or_default().to_string_lossy().into_owned()
}
