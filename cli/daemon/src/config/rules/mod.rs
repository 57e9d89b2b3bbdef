//! The `[[rules]]` tables, which change or drop arriving rows, and the constant fields of the listener and its inputs,
//! such as `region = "eu"`.
use super::document::{Section, ValueError, nearest};
use super::values;
use metlog_listener::SERVERS;
use metlog_logs::parse::Zone;
use metlog_model::table::Table;
use metlog_model::wire::limits::NAME_BYTES_MAX;
use metlog_read::filter::Filter;
use metlog_rules::{Fields, Rule, Settings, TimeField};
use regex::Regex;
use toml::de::DeValue;

/// The keys that change a row.
const ACTIONS: [&str; 12] = [
    "extract",
    "rename",
    "set",
    "payload_from",
    "time_from",
    "logger_from",
    "logger",
    "type_from",
    "type",
    "remove",
    "severity",
    "service",
];
/// The longest key or value of a constant field. Lengths are limited because every journal record repeats the constant
/// fields, and each series must stay within the limit on its tags.
const FIELD_BYTES_MAX: usize = 255;

/// Reads the constant fields from `[listener]`.
pub(crate) fn constants(listener: &mut Section<'_>) -> Settings {
    let mut settings = Settings { fields: fields(listener), ..Settings::default() };
    let sockets = metlog_formats::sockets().into_iter().map(|socket| socket.key);
    let known = Vec::from_iter(sockets.chain(SERVERS.iter().map(|server| server.key)).chain(["http", "journald"]));
    for mut section in listener.sections("input_fields") {
        let fields = fields(&mut section);
        section.require("inputs");
        section.require("fields");
        for input in section.read("inputs", values::texts).unwrap_or_default() {
            if !known.contains(&input.as_str()) {
                let advice = match nearest(&input, &known) {
                    _ if input == "files" => "each of [[listener.files]] has `fields` of its own".to_owned(),
                    Some(meant) => format!("did you mean `{meant}`?"),
                    None => format!("expected some of: {}", known.join(", ")),
                };
                section.problem("inputs", format!("`{input}` is not an input; {advice}"));
            } else if settings.input_fields.insert(input.clone(), fields.clone()).is_some() {
                section.problem("inputs", format!("`{input}` has fields already: put all of them in one table"));
            }
        }
        section.finish();
    }
    settings
}

/// Reads the constant fields in a section's `fields` table.
pub(super) fn fields(section: &mut Section<'_>) -> Fields {
    section.texts("fields", |key, value| match (key, value) {
        ("", _) | (_, "") => Err(ValueError::Constraint { rule: "needs a key and a value that are not empty" }),
        _ if key.starts_with("__") => {
            Err(ValueError::Constraint { rule: "must not begin with `__`, which Prometheus reserves" })
        }
        _ if key.len().max(value.len()) > FIELD_BYTES_MAX => Err(ValueError::TooLong { bytes_max: FIELD_BYTES_MAX }),
        _ => Ok((key.to_owned(), value.to_owned())),
    })
}

/// Reads all `[[rules]]`.
pub(super) fn read(root: &mut Section<'_>) -> Vec<Rule> {
    root.sections("rules").into_iter().map(rule).collect()
}

fn rule(mut section: Section<'_>) -> Rule {
    let tables = [Table::Messages, Table::Spans, Table::Metrics, Table::Samples].map(|table| (table.name(), table));
    let table = section.read("table", values::choice(&tables)).unwrap_or(Table::Messages);
    let parse = |value: &DeValue<'_>| {
        let filter = Filter::parse(table, &values::text(value)?).map_err(ValueError::refused)?;
        if filter.is_all() { Err(ValueError::Empty) } else { Ok(filter) }
    };
    let filter = section.read("where", parse).unwrap_or_else(|| Filter::all(table));
    let unnamed = || if filter.is_all() { format!("all {}", table.name()) } else { filter.to_string() };
    let mut rule = Rule::new(section.read("name", values::text).unwrap_or_else(unnamed), filter);
    let pair = |key: &str, value: &str| match key {
        "" => Err(ValueError::Constraint { rule: "a key must not be empty" }),
        _ => Ok((key.to_owned(), value.to_owned())),
    };
    rule.drops = section.read("drop", values::boolean).unwrap_or(false);
    rule.extract = section.read("extract", with_named_groups);
    rule.extract_from = section.read("extract_from", values::text);
    rule.rename = section.texts("rename", |former, new| pair(new, former).and_then(|_| pair(former, new)));
    rule.set = section.texts("set", pair);
    rule.payload_from = section.read("payload_from", values::text);
    rule.time_from = time_field(&mut section);
    rule.logger_from = section.read("logger_from", values::text);
    rule.logger = section.read("logger", values::text);
    rule.type_from = section.read("type_from", values::text);
    rule.r#type = section.read("type", values::text);
    rule.remove = section.read("remove", values::texts).unwrap_or_default();
    rule.severity = section.read("severity", values::severity);
    rule.service = section.read("service", values::text);
    check(&section, &rule);
    section.finish();
    rule
}

fn time_field(section: &mut Section<'_>) -> Option<TimeField> {
    let key = section.read("time_from", values::text);
    let format = section.read("time_format", |value| {
        let format = values::text(value)?;
        let is_valid = chrono::format::StrftimeItems::new(&format).parse().is_ok();
        is_valid
            .then_some(format)
            .ok_or(ValueError::Malformed { expected: "in strftime syntax, such as \"%d.%m.%Y %H:%M\"" })
    });
    let zone = section.read("time_zone", |value| values::text(value)?.parse::<Zone>().map_err(ValueError::refused));
    Some(TimeField::new(key?, format.as_deref(), zone.unwrap_or_default()))
}

/// True if a filter has `severity<`, which is easily taken to select the less severe messages.
pub(super) fn selects_errors(filter: &Filter) -> bool {
    let text = filter.to_string();
    text.split([' ', '(']).any(|word| word.starts_with("severity<")) && !text.contains("not ")
}

/// Returns warnings if a rule is valid, but probably does not do what was intended.
pub(super) fn warnings(rule: &Rule) -> Vec<String> {
    let mut warnings = Vec::new();
    if rule.drops && selects_errors(&rule.filter) {
        warnings
            .push("it drops errors and keeps debug lines, since errors have lower numbers: use `severity>`".to_owned());
    }
    let groups = Vec::from_iter(rule.extract.iter().flat_map(|pattern| pattern.capture_names().flatten()));
    let columns = [
        ("payload", rule.payload_from.is_some()),
        ("time", rule.time_from.is_some()),
        ("logger", rule.logger_from.is_some()),
    ];
    for (name, is_set) in columns {
        if !is_set && groups.contains(&name) && rule.filter.table() == Table::Messages {
            warnings
                .push(format!("the group `{name}` becomes a field: to set the {name}, add `{name}_from = \"{name}\"`"));
        }
    }
    warnings.into_iter().map(|warning| format!("the rule `{}`: {warning}", rule.name)).collect()
}

fn check(section: &Section<'_>, rule: &Rule) {
    match (rule.drops, ACTIONS.into_iter().find(|key| section.has(key))) {
        (true, Some(key)) => section.problem(key, "has no effect on rows that `drop` leaves out"),
        (false, None) if !section.has("drop") => {
            section.problem("drop", format!("a rule needs `drop = true`, or some of: {}", ACTIONS.join(", ")));
        }
        _ => (),
    }
    for (key, name) in [("logger", &rule.logger), ("type", &rule.r#type)] {
        if name.as_ref().is_some_and(|name| name.len() > NAME_BYTES_MAX) {
            section.problem(key, format!("is longer than {NAME_BYTES_MAX} bytes"));
        }
    }
    if rule.drops && !section.has("where") {
        section.problem("where", "is required with `drop`, which would otherwise leave out everything");
    }
    let needs = [("extract_from", "extract"), ("time_format", "time_from"), ("time_zone", "time_from")];
    for (key, needed) in needs {
        if section.has(key) && !section.has(needed) {
            section.problem(key, format!("needs `{needed}`"));
        }
    }
    if matches!(rule.filter.table(), Table::Metrics | Table::Samples) {
        return check_for_series(section, rule);
    }
    for key in ["payload_from", "time_from", "logger_from", "logger", "type_from", "type"] {
        if section.has(key) && rule.filter.table() != Table::Messages {
            section.problem(key, "is only for messages");
        }
    }
    if section.has("severity") && rule.filter.table() != Table::Messages {
        section.problem("severity", "spans have no severity");
    }
}

fn check_for_series(section: &Section<'_>, rule: &Rule) {
    for key in ACTIONS.into_iter().filter(|key| *key != "remove" && section.has(key)) {
        section.problem(key, "is not for metrics, which a rule can only `drop`, or `remove` tags from");
    }

    let is_of_samples = rule.filter.table() == Table::Samples;
    if is_of_samples && section.has("remove") {
        let message = "Prometheus's totals cannot be merged: remove the label in the sender, or `drop` the series";
        section.problem("remove", message);
    }
    if !rule.can_select_series() {
        let message = match is_of_samples {
            true => "can ask only for name, job and instance; with `table = \"metrics\"`, any label is tags.<key>",
            false => {
                "can ask only for name, kind, service and tags.<key>, since rules run before values are aggregated"
            }
        };
        section.problem("where", message);
    }
}

fn with_named_groups(value: &DeValue<'_>) -> Result<Regex, ValueError> {
    let pattern = values::regex(value)?;
    match pattern.capture_names().any(|name| name.is_some()) {
        true => Ok(pattern),
        false => {
            Err(ValueError::Constraint { rule: r"needs a named group, such as `(?<job>\d+)`, which becomes a field" })
        }
    }
}

#[cfg(test)]
mod tests;
