//! The part of `metlog check` that checks the alert rules in the folder `web.reports`.
use crate::config::Config;
use crate::failure::Failure;
use metlog_read::harmless;
use metlog_reports::alert::{RuleError, read_folder};
use metlog_reports::report::is_rule_file;
use metlog_reports::statement::Language;
use std::path::Path;

/// Returns lines with the number of valid rules, and with the recording rules that are skipped.
///
/// # Errors
/// Exit code 2 if a Prometheus rule file has a rule that would not run. An invalid report in TOML is only a warning.
pub fn run(config: &Config) -> Result<String, Failure> {
    let Some(folder) = &config.web.reports else { return Ok(String::new()) };
    // The folder may exist only on the hosts that the configuration is for.
    let Some(mut rules) = read_folder(folder).ok().filter(|_| folder.exists()) else {
        tracing::warn!("web.reports: {} cannot be listed, so its rules are not checked", folder.display());
        return Ok(String::new());
    };
    let mut valid = rules.valid.len();
    for rule in rules.valid.iter().filter(|rule| rule.statement().language == Language::Promql) {
        if let Err(error) = metlog_promql::check(&rule.sql_at(0)) {
            rules.errors.push(RuleError { name: rule.name.clone(), message: error.message });
            valid -= 1;
        }
    }
    let mut summary = format!("  alert rules      {valid}\n");
    for name in &rules.skipped {
        summary.push_str(&format!("  skipped          the recording rule {}\n", harmless(name)));
    }
    let mut refused = Vec::new();
    for RuleError { name, message } in &rules.errors {
        let line = format!("{}: {}", harmless(name), harmless(message));
        if name.split(':').any(|file| is_rule_file(Path::new(file))) {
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
