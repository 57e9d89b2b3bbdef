//! The set of rules that are in force at one moment, and the reading of rule files from the reports folder.
use super::definition::Definition;
use super::details::Details;
use super::rule::{Rule, RuleError};
use crate::report::{files_in, name_of, text_of};
use std::collections::BTreeMap;
use std::path::Path;

/// Maximum number of rules.
pub const RULES_MAX: usize = 200;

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
}

impl Rules {
    pub fn add(&mut self, Definition { rule, details, receivers }: Definition) {
        self.receivers.insert(rule.name.clone(), receivers);
        self.details.insert(rule.name.clone(), details);
        self.valid.push(rule);
    }

    /// Returns the names of all rules, valid or not.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.valid.iter().map(|rule| rule.name.as_str()).chain(self.errors.iter().map(|error| error.name.as_str()))
    }
}

/// Reads the rules in a folder, sorted by name. A missing folder has no rules.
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
        let name = name_of(&path);
        match text_of(&path).and_then(|text| Definition::read(&name, &text)) {
            Ok(Some(_)) if rules.valid.len() >= RULES_MAX => {
                rules.errors.push(RuleError { name, message: format!("there are more than {RULES_MAX} rules") });
            }
            Ok(Some(definition)) => rules.add(definition),
            Ok(None) => (),
            Err(problems) => rules.errors.push(RuleError::from_problems(&name, &problems)),
        }
    }
    Ok(rules)
}
