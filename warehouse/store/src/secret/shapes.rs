//! Masks credentials that are recognised by their context: in URLs, after `Bearer`, and in the error documents of S3.
use super::MASK;
use super::values::is_ordinary;
use regex::{Captures, Regex};
use std::sync::LazyLock;

/// Query parameters that stay visible, because they show what a request to a store was for.
const PUBLIC_PARAMETERS: &[&str] =
    &["comp", "delete", "delimiter", "list-type", "partNumber", "prefix", "restype", "uploads"];

/// The patterns of credentials. No match includes a quote or a backslash, so that masked JSON stays valid.
const SHAPES: &str = r#"(?x)
    (?<url> [a-zA-Z][a-zA-Z0-9+]*:// [^\s"<>`\\]* [^\s"<>`\\:,.;)'] )
  | (?<scheme> (?-u:\b) (?:Bearer|Basic|SharedKey) \x20 ) (?<credential> [[:alnum:]+/=._~:-]+ )
  | (?<name> (?i-u: \b (?:sig|signature|client_secret|access_token|password) = | x-amz-security-token [=:] ) ) [^\s&"<>\\]+
  | (?<element> < (?:CanonicalRequest|CanonicalRequestBytes|SignatureProvided|Token-[0-9]+) > ) [^<"\\]+
"#;

static PATTERN: LazyLock<Regex> = LazyLock::new(|| Regex::new(SHAPES).expect("a constant pattern is valid"));

/// The parts of a URL as it was typed, which may be invalid because of a character in its password.
pub(super) struct UrlParts<'u> {
    /// The scheme, including `://`.
    scheme: &'u str,
    /// `name:password`.
    pub(super) user: &'u str,
    /// The host and the path.
    pub(super) location: &'u str,
    /// The query, including the fragment.
    pub(super) query: &'u str,
}

impl UrlParts<'_> {
    pub(super) fn parse(url: &str) -> UrlParts<'_> {
        let (scheme, rest) = url.split_at(url.find("://").map_or(0, |at| at + 3));
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let port = authority.rsplit_once(':').map(|(_, port)| port).filter(|port| !port.contains(['@', ']']));
        // A bucket has no port, so in a bucket's URL even digits after a colon are the start of a password.
        let is_bucket = ["s3://", "s3a://", "gs://", "az://", "azure://"].contains(&scheme);
        // An invalid port suggests that the `/`, `?` or `#` at the end of `authority` is part of a password, as in
        // `https://ann:a/b@host`. The `@` is then searched for in the whole URL.
        let is_cut_in_password = port.is_some_and(|port| is_bucket || port.parse::<u16>().is_err());
        let (user, rest) = match if is_cut_in_password { rest } else { authority }.rfind('@') {
            Some(at) => (&rest[..at], &rest[at + 1..]),
            None => ("", rest),
        };
        let (location, query) = rest.split_once(['?', '#']).unwrap_or((rest, ""));
        UrlParts { scheme, user, location, query }
    }
}

/// Returns a warehouse's URL without a password or a query. No store needs either, so the result still names the
/// warehouse, and is safe to show and to save.
pub fn without_credentials(url: &str) -> String {
    let UrlParts { scheme, user, location, .. } = UrlParts::parse(url);
    match scheme {
        "" | "file://" => url.to_owned(),
        // In Azure's URLs, the part before `@` names the container, and is no credential.
        "az://" | "abfs://" | "abfss://" if !user.is_empty() && !user.contains(':') => {
            format!("{scheme}{user}@{location}")
        }
        _ => format!("{scheme}{location}"),
    }
}

fn mask_url(url: &str) -> String {
    let UrlParts { scheme, user, location, query } = UrlParts::parse(url);
    let parameter = |parameter: &str| match parameter.split_once('=') {
        _ if parameter.split('=').next().is_some_and(|name| PUBLIC_PARAMETERS.contains(&name)) => parameter.to_owned(),
        // A parameter that ends with `=` may be a token in Base64, and is then masked whole.
        Some((name, value)) if !value.trim_matches('=').is_empty() => format!("{name}={MASK}"),
        _ => MASK.to_owned(),
    };
    let user = if user.is_empty() { String::new() } else { format!("{MASK}@") };
    match query {
        "" => format!("{scheme}{user}{location}"),
        _ => format!("{scheme}{user}{location}?{}", query.split('&').map(parameter).collect::<Vec<_>>().join("&")),
    }
}

pub(super) fn mask(text: &str) -> String {
    let masked = |found: &Captures<'_>| {
        if let Some(url) = found.name("url") {
            return mask_url(url.as_str());
        }
        if found.name("credential").is_some_and(|word| is_ordinary(word.as_str().trim_end_matches(['.', ':']))) {
            return found[0].to_owned();
        }
        let kept = ["scheme", "name", "element"].into_iter().find_map(|group| found.name(group));
        format!("{}{MASK}", kept.map_or("", |kept| kept.as_str()))
    };
    PATTERN.replace_all(text, masked).into_owned()
}
