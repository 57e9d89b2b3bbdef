//! The logs that the listener follows: `[[listener.files]]`, `[listener.journald]` and `[listener.kubernetes]`.
use super::document::{InvalidSetting, Section, ValueError};
use super::values;
use metlog_listener::config::{JournaldConfig, KubernetesConfig, Options};
use metlog_logs::files::{Input, Pattern, Start};
use metlog_logs::parse::{self, Format, Keys, Multiline, Zone};
use std::error::Error;
use std::path::PathBuf;
use std::str::FromStr;
use toml::de::DeValue;

/// Reads each `[[listener.files]]` entry into `options`, with the entry's service, its key names, where reading starts,
/// and the constant fields that its messages get.
pub(super) fn read(listener: &mut Section<'_>, options: &mut Options) {
    for mut section in listener.sections("files") {
        options.files.push(input(&mut section));
        options.file_services.push(section.read("service", values::text));
        let mut keys = Keys::from_settings(|key| section.read(key, values::text));
        keys.severity_scale = section.read("severity_scale", parsed);
        options.file_keys.push(keys);
        options.file_starts.push(section.read("start_at", start).unwrap_or_default());
        options.file_fields.push(super::rules::fields(&mut section));
        section.finish();
    }
}

fn input(section: &mut Section<'_>) -> Input {
    let paths = section.read("paths", patterns);
    if !section.has("paths") || paths.as_ref().is_some_and(Vec::is_empty) {
        section.problem("paths", "is required: a list of files or patterns, such as [\"/var/log/app/*.log\"]");
    }
    if section.has("multiline") && section.has("multiline_start") {
        section.problem("multiline_start", "cannot be combined with `multiline`");
    }
    let start = section.read("multiline_start", values::regex).map(Multiline::Start);
    Input {
        paths: paths.unwrap_or_default().iter().map(|pattern| PathBuf::from(pattern.as_str())).collect(),
        exclude: section.read("exclude", patterns).unwrap_or_default(),
        encoding: section.read("encoding", parsed).unwrap_or_default(),
        parse: parse::Options {
            format: section.read("format", parsed).unwrap_or(Format::Auto),
            multiline: section.read("multiline", parsed).or(start),
            r#type: section.read("type", values::text).unwrap_or_else(|| "line".to_owned()),
            logger: section.read("logger", values::text),
            pattern: section.read("line_regex", values::regex),
            time_format: section.read("time_format", values::text),
            zone: section.read("time_zone", parsed).unwrap_or_else(Zone::from_host),
            is_zone_given: section.has("time_zone"),
        },
    }
}

/// Reads `[listener.journald]`. Even an empty table turns the input on.
pub(crate) fn journald(listener: &mut Section<'_>) -> Option<JournaldConfig> {
    let is_on = listener.has("journald");
    let mut section = listener.section("journald");
    let mut config = JournaldConfig { directory: section.read("directory", values::path), ..JournaldConfig::default() };
    config.selection.units = section.read("units", patterns).unwrap_or_default();
    config.selection.exclude_units = section.read("exclude_units", patterns).unwrap_or_default();
    config.selection.priority = section.read("priority", values::severity);
    config.start = section.read("start_at", start).unwrap_or_default();
    section.finish();
    is_on.then_some(config)
}

/// Reads `[listener.kubernetes]`, or returns `None` if the table is absent.
pub(super) fn kubernetes(listener: &mut Section<'_>) -> Option<KubernetesConfig> {
    let is_on = listener.has("kubernetes");
    let mut section = listener.section("kubernetes");
    let mut config = KubernetesConfig::default();
    if is_on && !section.has("node") {
        section.problem("node", "is required: the name of the node whose logs are read");
    }
    config.node = section.read("node", values::text).unwrap_or_default();
    config.url = section.read("url", api_url);
    config.token_file = section.read("token_file", values::path);
    config.ca_file = section.read("ca_file", values::path);
    section.finish();
    if is_on && !listener.has("files") {
        listener.problem("kubernetes", "needs [[listener.files]] with the logs of containers");
    }
    is_on.then_some(config)
}

fn start(value: &DeValue<'_>) -> Result<Start, ValueError> {
    match values::text(value)?.as_str() {
        "beginning" => Ok(Start::Beginning),
        "end" => Ok(Start::End),
        age => (values::parse_duration(age).map(Start::Age))
            .ok_or(ValueError::Malformed { expected: "\"beginning\", \"end\", or an age such as \"24h\"" }),
    }
}

fn api_url(value: &DeValue<'_>) -> Result<String, ValueError> {
    let text = values::text(value)?;
    let is_valid = |url: reqwest::Url| matches!(url.scheme(), "http" | "https") && !url.authority().contains('@');
    match text.parse().is_ok_and(is_valid) {
        true => Ok(text),
        false => {
            Err(ValueError::Malformed { expected: "a URL without credentials, such as \"https://10.0.0.1:6443\"" })
        }
    }
}

/// Parses a list of names or glob patterns (`*`, `?` and `[…]`).
pub(super) fn patterns(value: &DeValue<'_>) -> Result<Vec<Pattern>, ValueError> {
    let pattern = |text: &String| {
        Pattern::new(text)
            .map_err(|error| ValueError::refused(InvalidSetting::Glob { pattern: text.clone(), reason: error.msg }))
    };
    values::texts(value)?.iter().map(pattern).collect()
}

fn parsed<T: FromStr<Err: Error + Send + Sync + 'static>>(value: &DeValue<'_>) -> Result<T, ValueError> {
    values::text(value)?.parse::<T>().map_err(ValueError::refused)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{config, problems};
    use metlog_model::wire::Severity;

    #[test]
    fn format_defaults_to_auto() {
        let files = config("[[listener.files]]\npaths = [\"/a/*.log\"]\n").intake.files;
        assert_eq!((files[0].paths.as_slice(), files[0].parse.format), (&["/a/*.log".into()][..], Format::Auto));
    }

    #[test]
    fn empty_table_turns_journald_on() {
        assert!(config("").intake.journald.is_none() && config("[listener.journald]\n").intake.journald.is_some());
        for priority in ["\"err\"", "3"] {
            let journald = config(&format!("[listener.journald]\npriority = {priority}\n")).intake.journald.unwrap();
            assert_eq!(journald.selection.priority, Some(Severity::ERROR));
        }
    }

    #[test]
    fn rejects_invalid_journald_and_kubernetes_settings() {
        for (text, expected) in [
            ("[listener.journald]\npriority = 8", "from 0 to 7"),
            ("[listener.kubernetes]", "listener.kubernetes.node: is required"),
            ("[listener.kubernetes]\nnode = \"a\"", "needs [[listener.files]]"),
            ("[listener.kubernetes]\nurl = \"localhost:6443\"", "must be a URL"),
        ] {
            assert!(problems(text).contains(expected), "{}", problems(text));
        }
    }

    #[test]
    fn rejects_invalid_inputs_with_their_cause() {
        for (keys, expected) in [
            ("", "is required"),
            ("paths = []", "is required"),
            ("paths = [\"/a/[\"]", "invalid range pattern"),
            ("paths = [\"a\"]\nformat = \"xml\"", "expected one of auto, lines, json"),
            ("paths = [\"a\"]\nstart_at = \"tail\"", "or an age such as"),
            ("paths = [\"a\"]\nmultiline = \"off\"\nmultiline_start = \"x\"", "cannot be combined"),
        ] {
            let problems = problems(&format!("[[listener.files]]\n{keys}\n"));
            assert!(problems.contains(expected), "{problems}");
        }
    }
}
