//! The `[listener.submit]` section: who may post to which logger over HTTP.
use super::document::{Section, ValueError};
use super::{access, values};
use metlog_listener::{LoggerPattern, SubmitConfig, SubmitToken};
use std::collections::BTreeSet;
use toml::de::DeValue;

/// Reads the section, which is nested in `[listener]`.
pub(super) fn read(listener: &mut Section<'_>) -> SubmitConfig {
    let mut section = listener.section("submit");
    let config = SubmitConfig {
        loggers: section.read("loggers", loggers).unwrap_or_default(),
        origins: section.read("origins", origins).unwrap_or_default(),
        tokens: tokens(&mut section, "loggers", "[\"*\"] allows every logger", loggers),
    };
    section.finish();
    config
}

/// Reads the `tokens` of a section. Each token needs a list of what it is valid for. `key` names that list, such as
/// `loggers` or `hosts`, and `patterns` parses it. `hint` is the advice in the error about a missing list.
pub(super) fn tokens(
    section: &mut Section<'_>,
    key: &'static str,
    hint: &str,
    patterns: fn(&DeValue<'_>) -> Result<Vec<LoggerPattern>, ValueError>,
) -> Vec<SubmitToken> {
    let mut tokens = Vec::new();
    let mut names = BTreeSet::new();
    for mut token in section.sections("tokens") {
        access::name(&mut token, &mut names);
        let sha256 = token.read("sha256", access::sha256);
        let expires = token.read("expires", access::time);
        let patterns = token.read(key, patterns);
        if !token.has("sha256") {
            token.problem("sha256", "is required: generate it with `metlog token`");
        }
        if !token.has(key) {
            token.problem(key, format!("is required: {hint}"));
        }
        // Leave out a token whose expiry is invalid, since it would otherwise never expire.
        let is_usable = !token.has("expires") || expires.is_some();
        token.finish();
        let made = sha256.zip(patterns).filter(|_| is_usable);
        tokens.extend(made.map(|(sha256, loggers)| SubmitToken { sha256, expires, loggers }));
    }
    tokens
}

fn loggers(value: &DeValue<'_>) -> Result<Vec<LoggerPattern>, ValueError> {
    values::texts(value)?.iter().map(|text| LoggerPattern::parse(text).map_err(ValueError::refused)).collect()
}

/// Parses a list of origins, each `*` or as browsers write it: in lower case, with no path or default port.
pub(crate) fn origins(value: &DeValue<'_>) -> Result<Vec<String>, ValueError> {
    let origins = values::texts(value)?;
    let is_written = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b".-:[]_".contains(&byte);
    let is_origin = |origin: &&String| {
        let (host, usual) = match (origin.strip_prefix("https://"), origin.strip_prefix("http://")) {
            (Some(host), _) => (host, ":443"),
            (_, Some(host)) => (host, ":80"),
            _ => return origin.as_str() == "*",
        };
        !host.is_empty() && host.bytes().all(is_written) && !host.ends_with(usual)
    };
    match origins.iter().find(|origin| !is_origin(origin)) {
        Some(wrong) => Err(ValueError::item(
            wrong,
            "is not a valid origin, such as \"https://www.example.org\" or \"http://localhost:3000\"",
        )),
        None => Ok(origins),
    }
}
