//! A set of known credentials: which parts of a setting are secret, and how to find them in a text.
//!
//! A server that echoes a credential often escapes it. So a credential is also searched for by its runs of letters and
//! digits, with any punctuation in between: `Ab+c/d&e` is found in `Ab%2Bc%2Fd%26e` and in `Ab+c\/d&amp;e`.
use super::MASK;
use super::shapes::UrlParts;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use percent_encoding::percent_decode_str;
use regex::Regex;

/// Shorter values are not searched for, because they occur in most texts.
const BYTES_MIN: usize = 4;
/// Shorter values are found only as whole words.
const DISTINCT_BYTES: usize = 8;
/// The longest run of lower-case letters that is taken for an ordinary word.
const WORD_BYTES_MAX: usize = 15;
/// The suffixes of the names of options, headers and parameters that hold credentials.
#[rustfmt::skip]
const SECRET_NAMES: &[&str] = &[
    "key", "key_base64", "key.pem", "token", "secret", "password", "passphrase", "sig", "auth", "authorization", "cookie",
    "assertion", "identity-header", "jaas.config", "oauthbearer.config",
];
/// The suffixes of the names of options that identify the owner of a credential.
const IDENTITY_NAMES: &[&str] = &["key_id", "username"];
const PUBLIC_HEADERS: &[&str] = &["accept", "content-type", "host", "user-agent"];
/// Matches any run of characters other than letters and digits, whether plain or escaped as in URLs, XML or JSON.
const PUNCTUATION: &str = r"(?:%(?:25)?[[:xdigit:]]{2}|&#?[[:alnum:]]+;|\\u[[:xdigit:]]{4}|\\[nrt]|[^[:alnum:]])+";

/// A set of credentials, longest first, so that a credential which contains another is masked whole.
pub(crate) struct Secrets(Vec<String>);

fn ends_with_any(name: &str, endings: &[&str]) -> bool {
    let name = name.to_ascii_lowercase();
    endings.iter().any(|ending| name.ends_with(ending))
}

/// True for a value that is too short or too regular to be a generated credential: `v2`, `alerts`, `2022-11-02`.
pub(super) fn is_ordinary(value: &str) -> bool {
    let is_word = value.len() <= WORD_BYTES_MAX && value.bytes().all(|byte| byte.is_ascii_lowercase());
    let is_date = value.find('-') == Some(4) && value.bytes().all(|byte| b"0123456789-:.TZ".contains(&byte));
    value.len() < DISTINCT_BYTES || is_word || is_date
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

impl Secrets {
    pub(crate) const fn new() -> Secrets {
        Secrets(Vec::new())
    }

    pub(crate) fn add(&mut self, value: &str) {
        for form in [value.trim().to_owned(), decoded(value.trim())] {
            if form.len() >= BYTES_MIN && !self.0.contains(&form) {
                let place = self.0.partition_point(|known| known.len() >= form.len());
                self.0.insert(place, form);
            }
        }
    }

    /// Adds a value that may or may not be a credential, unless the value looks like an ordinary word or date.
    fn add_unless_ordinary(&mut self, value: &str) {
        if !is_ordinary(&decoded(value)) {
            self.add(value);
        }
    }

    pub(crate) fn add_option(&mut self, name: &str, value: &str) {
        if ends_with_any(name, SECRET_NAMES) {
            self.add(value);
            // A part of the value may be echoed alone, so add the parts too. Azure's shared access signature has the
            // form of a URL's query. In `Bearer TOKEN`, and in Kafka's login setting `jaas.config`, the credential is
            // one of the words.
            self.add_named_parameters(value);
            value.split([' ', ';', '"']).skip(1).for_each(|word| self.add_unless_ordinary(word));
        } else if ends_with_any(name, IDENTITY_NAMES) {
            self.add_unless_ordinary(value);
        }
        // Google's service account key is JSON. Check every option, since users also paste the key where a path is
        // expected.
        if let Ok(serde_json::Value::Object(fields)) = serde_json::from_str(value) {
            self.add(value);
            fields.iter().for_each(|(name, field)| self.add_option(name, field.as_str().unwrap_or_default()));
        } else if value.contains("://") || name.to_ascii_lowercase().contains("proxy") {
            self.add_url(&UrlParts::parse(value));
        }
    }

    pub(crate) fn add_header(&mut self, name: &str, value: &str) {
        self.add_option(name, value);
        if !PUBLIC_HEADERS.contains(&name.to_ascii_lowercase().as_str()) {
            value.split([' ', ';', '=']).chain([value]).for_each(|part| self.add_unless_ordinary(part));
        }
        if let Some(Ok(pair)) = value.strip_prefix("Basic ").map(|encoded| BASE64_STANDARD.decode(encoded.trim())) {
            self.add_user(&String::from_utf8_lossy(&pair));
        }
    }

    pub(crate) fn add_webhook(&mut self, url: &str) {
        let parts = UrlParts::parse(url);
        self.add_url(&parts);
        parts.location.split(['/', '{', '}']).skip(1).for_each(|segment| self.add_unless_ordinary(segment));
    }

    fn add_url(&mut self, UrlParts { user, query, .. }: &UrlParts<'_>) {
        self.add_user(user);
        self.add_named_parameters(query);
        for parameter in query.split(['&', '#']).filter(|parameter| !parameter.contains('{')) {
            self.add_unless_ordinary(parameter.split_once('=').map_or(parameter, |(_, value)| value));
        }
    }

    /// Adds the parameters of a query or form whose names say that they are secret.
    pub(crate) fn add_named_parameters(&mut self, query: &str) {
        let parameters = query.split('&').filter_map(|parameter| parameter.split_once('='));
        parameters.filter(|(name, _)| ends_with_any(name, SECRET_NAMES)).for_each(|(_, value)| self.add(value));
    }

    /// Adds the password of `name:password`, and the pair in Base64, as Basic authentication sends it. The name is
    /// added too unless it looks ordinary, because some services take a token as the name.
    fn add_user(&mut self, user: &str) {
        let (name, password) = user.split_once(':').unwrap_or((user, ""));
        self.add_unless_ordinary(name);
        self.add(password);
        if !user.is_empty() {
            self.add(&BASE64_STANDARD.encode(decoded(&format!("{name}:{password}"))));
        }
    }

    pub(crate) fn mask(&self, text: &str) -> String {
        self.0.iter().fold(text.to_owned(), |text, secret| match secret.len() < DISTINCT_BYTES {
            true => mask_word(&text, secret),
            false => mask_escaped(text.replace(secret, MASK), secret),
        })
    }
}

fn mask_word(text: &str, secret: &str) -> String {
    let is_in_word = |c: char| c.is_alphanumeric() || c == '_';
    let mut masked = String::new();
    let mut done = 0;
    for (at, _) in text.match_indices(secret) {
        if !text[..at].ends_with(is_in_word) && !text[at + secret.len()..].starts_with(is_in_word) {
            masked.extend([&text[done..at], MASK]);
            done = at + secret.len();
        }
    }
    masked + &text[done..]
}

/// Masks the escaped forms of `secret`. Escaping leaves letters and digits unchanged, so the costly pattern is compiled
/// only for a text that contains all the secret's alphanumeric runs.
fn mask_escaped(text: String, secret: &str) -> String {
    let runs: Vec<&str> = secret.split(|c: char| !c.is_ascii_alphanumeric()).filter(|run| !run.is_empty()).collect();
    if runs.concat().len() < BYTES_MIN || !runs.iter().all(|run| text.contains(run)) {
        return text;
    }
    Regex::new(&runs.join(PUNCTUATION)).map_or_else(|_| MASK.to_owned(), |found| found.replace_all(&text, MASK).into())
}
