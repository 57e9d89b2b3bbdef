//! The HTTP sink's configuration and URL template.
use metlog_store::secret::{redact, register_url};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;
use url::Url;
use uuid::Uuid;

/// The HTTP sink's settings.
#[derive(Clone)]
pub struct Config {
    /// Where each document is sent. Its placeholders, such as `{uuid}`, are filled in for each document.
    pub url: UrlTemplate,
    /// Extra headers that are sent with each document.
    pub headers: Vec<(String, String)>,
    /// Sent as `Authorization: Bearer …`.
    pub bearer_token: Option<String>,
    /// Whether to compress documents.
    pub gzip: bool,
    /// Maximum messages per document. At least 1.
    pub batch_messages: usize,
    /// The uncompressed size in bytes above which a multi-message document is split in half.
    pub batch_bytes: usize,
    /// Maximum documents in flight. At least 1.
    pub in_flight: usize,
    /// Timeout for the response to one document, including connecting.
    pub timeout: Duration,
    /// Folder for permanently refused documents; created on demand.
    pub set_aside: PathBuf,
}

impl Config {
    /// Creates a configuration with the default settings.
    pub fn new(url: UrlTemplate, set_aside: impl Into<PathBuf>) -> Config {
        Config {
            url,
            headers: Vec::new(),
            bearer_token: None,
            gzip: true,
            batch_messages: 100,
            batch_bytes: 1_000_000,
            in_flight: 8,
            timeout: Duration::from_secs(30),
            set_aside: set_aside.into(),
        }
    }
}

/// Omits secrets: the token and the values of the headers.
impl fmt::Debug for Config {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Config").field("url", &self.url).field("set_aside", &self.set_aside).finish_non_exhaustive()
    }
}

/// The stand-in for an empty value in a URL.
const EMPTY_VALUE: &str = "none";
/// Escapes everything but RFC 3986 "unreserved" characters.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A URL containing `{uuid}` and optionally `{logger}`, `{type}` and `{listener}`.
///
/// Values are percent-encoded so that they cannot escape their path segment. An empty value becomes `none`. In a value
/// that is all dots, which a URL would treat as a folder, each dot becomes `_`.
#[derive(Clone, PartialEq, Eq)]
pub struct UrlTemplate(String);

impl fmt::Debug for UrlTemplate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("UrlTemplate").field(&redact(&self.0)).finish()
    }
}

const PLACEHOLDERS: [&str; 4] = ["{uuid}", "{logger}", "{type}", "{listener}"];

impl UrlTemplate {
    /// Parses a template.
    ///
    /// # Errors
    /// A description of the problem, if the text is not an http or https URL, has an unknown placeholder, or lacks
    /// `{uuid}`. Without the UUID, a retry would create a second document.
    pub fn parse(text: &str) -> Result<UrlTemplate, String> {
        register_url(text);
        let shown = redact(text);
        let example =
            PLACEHOLDERS.iter().fold(text.to_owned(), |example, placeholder| example.replace(placeholder, "x"));
        if example.contains(['{', '}']) {
            return Err(format!("`{shown}`: the placeholders are {}", PLACEHOLDERS.join(", ")));
        }
        if !text.contains("{uuid}") {
            return Err(format!("`{shown}`: {{uuid}} is required, to tell a retry from a new document"));
        }
        match Url::parse(&example) {
            Ok(url) if !matches!(url.scheme(), "http" | "https") => Err(format!("`{shown}` is not http or https")),
            // If the example's host is not in the template, a placeholder was replaced in the host.
            Ok(url) if !text.contains(url.host_str().unwrap_or_default()) => {
                Err(format!("`{shown}`: the host cannot contain a placeholder"))
            }
            Ok(_) => Ok(UrlTemplate(text.to_owned())),
            Err(error) => Err(format!("`{shown}`: {error}")),
        }
    }

    /// The template with `{listener}` fixed to `name`, regardless of the listener's name in each batch.
    #[must_use]
    pub fn with_listener(&self, name: &str) -> UrlTemplate {
        UrlTemplate(self.0.replace("{listener}", &escaped(name)))
    }

    /// True if documents are split by type.
    pub(super) fn has_type(&self) -> bool {
        self.0.contains("{type}")
    }

    /// True if documents are split by logger.
    pub(super) fn has_logger(&self) -> bool {
        self.0.contains("{logger}")
    }

    /// The URL of a document.
    pub(super) fn fill(&self, uuid: Uuid, logger: &str, r#type: &str, listener: &str) -> String {
        // An escaped value has no braces, so one that looks like a placeholder is not expanded in turn.
        self.0
            .replace("{uuid}", &uuid.to_string())
            .replace("{logger}", &escaped(logger))
            .replace("{type}", &escaped(r#type))
            .replace("{listener}", &escaped(listener))
    }
}

fn escaped(value: &str) -> String {
    if value.is_empty() {
        EMPTY_VALUE.to_owned()
    } else if value.bytes().all(|byte| byte == b'.') {
        "_".repeat(value.len())
    } else {
        utf8_percent_encode(value, ESCAPED).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_stay_in_their_place() {
        let template = UrlTemplate::parse("http://h:1/submit/{logger}/{type}/{uuid}?by={listener}").unwrap();
        let url = |logger: &str, r#type: &str| template.fill(Uuid::nil(), logger, r#type, "l_1");
        let nil = Uuid::nil();
        assert_eq!(url("web", "login"), format!("http://h:1/submit/web/login/{nil}?by=l_1"));
        assert_eq!(url("", ".."), format!("http://h:1/submit/none/__/{nil}?by=l_1"));
        assert_eq!(
            url("a/b?c#d%é", "{uuid}"),
            format!("http://h:1/submit/a%2Fb%3Fc%23d%25%C3%A9/%7Buuid%7D/{nil}?by=l_1")
        );
        assert!(template.with_listener("web").fill(nil, "", "", "web.1").ends_with("?by=web"));
        let parsed = Url::parse(&url("../../x", "\\..\\")).unwrap();
        assert_eq!(parsed.path().split('/').count(), 5, "{parsed}");
    }

    #[test]
    fn a_wrong_template_says_why() {
        for (text, said) in [
            ("http://h/submit/{logger}", "{uuid} is required"),
            ("http://h/{uuid}/{loger}", "the placeholders are {uuid}"),
            ("http://h/{uuid}/{", "the placeholders are"),
            ("ftp://h/{uuid}", "not http or https"),
            ("h/{uuid}", "relative URL"),
            ("http://{logger}/{uuid}", "the host cannot contain a placeholder"),
        ] {
            let error = UrlTemplate::parse(text).unwrap_err();
            assert!(error.contains(said), "{text}: {error}");
        }
    }

    #[test]
    fn secrets_are_not_printed() {
        let mut config = Config::new(UrlTemplate::parse("http://ann:s3cret@h/{uuid}?key=s3cret").unwrap(), "folder");
        config.bearer_token = Some("s3cret".into());
        config.headers.push(("x-key".into(), "s3cret".into()));
        assert!(!format!("{config:?}").contains("s3cret"));
    }
}
