//! The part of `metlog check` that checks the alert rules in the folder `web.reports`.
use crate::config::Config;
use crate::failure::Failure;
use metlog_alerts::{CANNOT_RECORD, DEFAULT_RECEIVER, RuleError, read_folder};
use metlog_read::escape;
use metlog_reports::report::{files_in, is_from_rule_file, is_other_yaml, is_rule_file};
use std::path::Path;

/// Returns lines with the numbers of valid rules.
///
/// # Errors
/// Exit code 2 if a Prometheus rule file has a rule that would not run. An invalid report in TOML is only a warning.
pub(crate) fn run(config: &Config) -> Result<String, Failure> {
    let Some(folder) = &config.web.reports else { return Ok(String::new()) };
    // The folder may exist only on the hosts that the configuration is for.
    let Some(mut rules) = read_folder(folder).ok().filter(|_| folder.exists()) else {
        tracing::warn!("web.reports: {} cannot be listed, so its rules are not checked", folder.display());
        return Ok(String::new());
    };
    warn_of_ignored(folder);
    if !config.alert.has_default_receiver() && rules.names().any(is_from_rule_file) {
        tracing::warn!("web.reports: the rule files notify nobody, because no receiver is named `{DEFAULT_RECEIVER}`");
    }
    for rule in &rules.valid {
        for note in rule.details.template_notes() {
            tracing::warn!("web.reports: {}: {}", escape(&rule.name), escape(&note));
        }
    }
    let mut valid = rules.valid.len();
    for rule in rules.valid.iter().filter(|rule| rule.is_promql()) {
        if let Err(error) = metlog_promql::check(&rule.sql_at(0)) {
            rules.errors.push(RuleError { name: rule.name.clone(), message: error.message });
            valid -= 1;
        }
    }
    let mut summary = format!("  alert rules      {valid}\n");
    let mut recordings = 0;
    for rule in rules.groups.iter().flat_map(|group| &group.recordings) {
        match metlog_promql::check(&rule.expression) {
            Ok(()) => recordings += 1,
            Err(error) => rules.errors.push(RuleError { name: rule.name.clone(), message: error.message }),
        }
    }
    // Both commands take the same configuration, so it does not show which one will run.
    if recordings > 0 {
        summary.push_str(&format!("  recording rules  {recordings}; {CANNOT_RECORD}\n"));
    }
    let mut refused = Vec::new();
    for RuleError { name, message } in &rules.errors {
        let line = format!("{}: {}", escape(name), escape(message));
        if is_from_rule_file(name) {
            refused.push(line);
        } else {
            tracing::warn!("web.reports: {line}");
        }
    }
    if refused.is_empty() {
        Ok(summary)
    } else {
        Err(Failure::usage(format!("{}\n{}", refused.join("\n"), summary.trim_end())))
    }
}

/// Names the files and directories that a user may take for loaded rules. Kubernetes keeps the files of a `ConfigMap`
/// in hidden directories, which are therefore left out.
fn warn_of_ignored(folder: &Path) {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    for path in entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.')).map(|entry| entry.path())
    {
        if is_other_yaml(&path) {
            tracing::warn!("web.reports: {} has no rules, and is ignored", path.display());
        } else if files_in(&path).is_ok_and(|files| files.iter().any(|file| is_rule_file(file))) {
            tracing::warn!("web.reports: the files in the subdirectory {} are not read", path.display());
        }
    }
}
