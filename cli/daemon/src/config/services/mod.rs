//! The `[[services]]` tables, which assign loggers and metrics to a service when the sender names no service.
use super::document::Section;
use super::values;
use metlog_read::service::Rules;

/// Reads all `[[services]]` tables into one set of rules.
pub(super) fn read(root: &mut Section<'_>) -> Rules {
    let mut rules = Rules::default();
    for mut section in root.sections("services") {
        let name = section.read("name", values::text).unwrap_or_default();
        section.require("name");
        for logger in section.read("loggers", values::texts).unwrap_or_default() {
            if let Err(error) = rules.add_logger(&logger, &name) {
                section.problem("loggers", error.to_string());
            }
        }
        for prefix in section.read("metrics", values::texts).unwrap_or_default() {
            if let Err(error) = rules.add_metrics(&prefix, &name) {
                section.problem("metrics", error.to_string());
            }
        }
        section.finish();
    }
    rules
}

#[cfg(test)]
mod tests;
