//! Holds the alert rules that are in force at one moment, and reads the rules in the reports folder.
//!
//! A rule comes either from a report with an `[alert]` table, or from a *rule file*: a YAML file in Prometheus's
//! format, which can hold many rules.
use super::definition::Definition;
use super::details::Details;
use super::rule::{Rule, RuleError};
use crate::report::{Problem, ReportFile, files_in, is_from_rule_file, is_rule_file, name_of};
use std::collections::BTreeMap;
use std::path::Path;

/// The most rules that may come from reports, whether in the folder or saved by users.
///
/// Rule files may together have as many again. Their rules are counted separately, so that adding such a file never
/// displaces a saved rule.
pub const RULES_MAX: usize = 200;

/// Counts the rules that do not come from rule files.
pub(super) fn count_of_reports(rules: &[Rule]) -> usize {
    rules.iter().filter(|rule| !is_from_rule_file(&rule.name)).count()
}

/// The rules that were found in one reading of the files and the saved reports.
#[derive(Debug, Default)]
pub struct Rules {
    /// The rules that can be evaluated.
    pub valid: Vec<Rule>,
    /// The rules that cannot be read, each with the reason.
    pub errors: Vec<RuleError>,
    /// The receivers that rules name, by rule.
    pub receivers: BTreeMap<String, Vec<String>>,
    /// The description, runbook and labels of each rule, by the rule's name.
    pub details: BTreeMap<String, Details>,
    /// The recording rules in rule files, each as `NAME in FILE`. In Prometheus, such a rule stores a query's result as
    /// a new metric. metlog does not run them.
    pub skipped: Vec<String>,
}

impl Rules {
    pub(super) fn add(&mut self, Definition { rule, details, receivers }: Definition) {
        self.receivers.insert(rule.name.clone(), receivers);
        self.details.insert(rule.name.clone(), details);
        self.valid.push(rule);
    }

    /// If the rule called `name` came from a rule file that is now invalid as a whole, returns the file's error.
    pub(super) fn error_of_file(&self, name: &str) -> Option<&RuleError> {
        let mut of_files = self.errors.iter().filter(|error| is_rule_file(Path::new(&error.name)));
        of_files.find(|file| name.strip_prefix(&file.name).is_some_and(|rest| rest.starts_with(':')))
    }

    /// Adds the rules of a file. If they would exceed [`RULES_MAX`], none is added. Each error raises an alert, so the
    /// file gets one error instead of one for each surplus rule.
    fn add_file(&mut self, path: &Path) -> Result<(), Problem> {
        let ReportFile { reports, skipped } = ReportFile::read(path)?;
        let read = |(name, text): (String, Result<String, Problem>)| match text {
            Ok(text) if is_rule_file(path) => Some(Definition::from_translated(&name, &text)),
            Ok(text) => Definition::read(&name, &text).map_err(|all| RuleError::from_problems(&name, &all)).transpose(),
            Err(problem) => Some(Err(RuleError::from_problems(&name, &[problem]))),
        };
        let found = Vec::from_iter(reports.into_iter().filter_map(read).take(RULES_MAX + 1));
        let of_reports = count_of_reports(&self.valid);
        let count = if is_rule_file(path) { self.valid.len() - of_reports } else { of_reports };
        if count + found.len() > RULES_MAX {
            return Err(Problem::from_message(format!("there are more than {RULES_MAX} rules")));
        }
        for rule in found {
            match rule {
                Ok(definition) => self.add(definition),
                Err(error) => self.errors.push(error),
            }
        }
        self.skipped.extend(skipped.iter().map(|name| format!("{name} in {}", name_of(path))));
        Ok(())
    }

    /// Returns the names of all rules, valid or not.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.valid.iter().map(|rule| rule.name.as_str()).chain(self.errors.iter().map(|error| error.name.as_str()))
    }
}

/// Reads the rules in a folder. A missing folder has no rules.
///
/// # Errors
/// If the folder exists but cannot be listed. The rules may then still exist, so their alerts must not resolve.
pub fn read_folder(folder: &Path) -> std::io::Result<Rules> {
    let mut rules = Rules::default();
    let files = match files_in(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(rules),
        files => files?,
    };
    for path in files {
        if let Err(problem) = rules.add_file(&path) {
            rules.errors.push(RuleError::from_problems(&name_of(&path), &[problem]));
        }
    }
    Ok(rules)
}
