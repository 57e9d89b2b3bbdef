//! Holds the alert rules that are in force at one moment, and reads the rules in the reports folder.
//!
//! A rule comes either from a report with an `[alert]` table, or from a rule file, which can hold many rules.
use crate::rule::{Rule, RuleError};
use metlog_reports::report::{RULE_FILE_BYTES_MAX, ReportFile, RuleGroup, files_in, is_rule_file, name_of};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The most rules that users may save. Files have no limit, because the administrator owns them.
pub const RULES_MAX: usize = 200;

/// The rules that were found in one reading of the files and the saved reports.
#[derive(Debug, Clone, Default)]
pub struct Rules {
    /// The rules that can be evaluated.
    pub valid: Vec<Rule>,
    /// The rules that cannot be read, each with the reason.
    pub errors: Vec<RuleError>,
    /// The groups of the rule files.
    pub groups: Vec<Arc<RuleGroup>>,
}

impl Rules {
    /// If the rule called `name` came from a rule file that is now invalid as a whole, returns the file's error.
    pub(crate) fn error_of_file(&self, name: &str) -> Option<&RuleError> {
        let mut of_files = self.errors.iter().filter(|error| is_rule_file(Path::new(&error.name)));
        of_files.find(|file| name.strip_prefix(&file.name).is_some_and(|rest| rest.starts_with(':')))
    }

    fn from_file(path: &Path) -> Rules {
        let mut rules = Rules::default();
        let ReportFile { reports, groups } = ReportFile::read(path)
            .unwrap_or_else(|problem| ReportFile { reports: vec![(name_of(path), Err(problem))], groups: Vec::new() });
        for (name, text) in reports {
            let read = match text {
                Ok(text) if is_rule_file(path) => Rule::from_translated(&name, &text).map(Some),
                Ok(text) => Rule::read(&name, &text),
                Err(problem) => Err(RuleError::from_problems(&name, &[problem])),
            };
            match read {
                Ok(rule) => rules.valid.extend(rule),
                Err(error) => rules.errors.push(error),
            }
        }
        rules.groups.extend(groups.into_iter().map(Arc::new));
        rules
    }

    fn append(&mut self, Rules { valid, errors, groups }: Rules) {
        self.valid.extend(valid);
        self.errors.extend(errors);
        self.groups.extend(groups);
    }

    /// Returns the names of all rules, valid or not.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.valid.iter().map(|rule| rule.name.as_str()).chain(self.errors.iter().map(|error| error.name.as_str()))
    }
}

/// The rules of each file in a folder, kept so that a file is parsed only when it changes.
#[derive(Default)]
pub(crate) struct ParsedFiles(Mutex<BTreeMap<PathBuf, ParsedFile>>);

struct ParsedFile {
    /// Compared instead of the time of the last change, which is coarse, and which deployment tools often fix.
    bytes: Option<Vec<u8>>,
    rules: Rules,
}

impl ParsedFiles {
    /// Returns the groups of the rule files, as of the last time that the folder could be listed.
    pub(crate) fn groups(&self) -> Vec<Arc<RuleGroup>> {
        self.0.lock().values().flat_map(|file| file.rules.groups.iter().cloned()).collect()
    }

    /// Returns the name of each report's file, as of the same time, with the text if that contains `word`.
    pub(crate) fn texts_with(&self, word: &str) -> BTreeMap<String, Option<String>> {
        let text = |file: &ParsedFile| {
            str::from_utf8(file.bytes.as_ref()?).ok().filter(|text| text.contains(word)).map(str::to_owned)
        };
        let files = self.0.lock();
        files.iter().filter(|(path, _)| !is_rule_file(path)).map(|(path, file)| (name_of(path), text(file))).collect()
    }

    /// Does what [`read_folder`] does.
    pub(crate) fn read(&self, folder: &Path) -> std::io::Result<Rules> {
        let mut rules = Rules::default();
        let paths = match files_in(folder) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
            paths => paths?,
        };

        let mut files = self.0.lock();
        let mut before = std::mem::take(&mut *files);
        for path in paths {
            let bytes = first_bytes(&path);
            let mut known = before.remove(&path);
            let unchanged = known.take_if(|file| bytes.is_some() && file.bytes == bytes);
            let file = unchanged.unwrap_or_else(|| {
                let mut rules = Rules::from_file(&path);
                // Recording goes on while a file is invalid, because a hole in the results would stay for good.
                if let Some(known) = known.filter(|_| rules.errors.iter().any(|it| it.name == name_of(&path))) {
                    rules.groups = known.rules.groups;
                }
                // A file that changed while it was parsed is parsed again next time.
                ParsedFile { bytes: bytes.filter(|bytes| first_bytes(&path).as_ref() == Some(bytes)), rules }
            });
            rules.append(file.rules.clone());
            files.insert(path, file);
        }
        Ok(rules)
    }
}

/// Returns as much of a regular file as decides its rules, or that it is too large.
fn first_bytes(path: &Path) -> Option<Vec<u8>> {
    if !path.is_file() {
        return None;
    }
    let mut bytes = Vec::new();
    std::fs::File::open(path).ok()?.take(RULE_FILE_BYTES_MAX + 1).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

/// Reads the rules in a folder. A missing folder has no rules.
///
/// # Errors
/// If the folder exists but cannot be listed. The rules may then still exist, so their alerts must not resolve.
pub fn read_folder(folder: &Path) -> std::io::Result<Rules> {
    ParsedFiles::default().read(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_parsed_again_only_when_its_bytes_change() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a.yml");
        let files = ParsedFiles::default();
        let names = || Vec::from_iter(files.read(folder.path()).unwrap().names().map(str::to_owned));
        std::fs::write(&path, "- {alert: A, expr: up}").unwrap();
        assert_eq!(names(), ["a.yml:A"]);

        files.0.lock().get_mut(&path).unwrap().rules.valid[0].name = "kept".to_owned();
        std::fs::write(&path, "- {alert: A, expr: up}").unwrap();
        assert_eq!(names(), ["kept"]);

        let modified = path.metadata().unwrap().modified().unwrap();
        std::fs::write(&path, "- {alert: B, expr: up}").unwrap();
        std::fs::File::options().write(true).open(&path).unwrap().set_modified(modified).unwrap();
        assert_eq!(names(), ["a.yml:B"]);

        std::fs::remove_file(&path).unwrap();
        assert!(names().is_empty() && files.0.lock().is_empty());
    }
}
