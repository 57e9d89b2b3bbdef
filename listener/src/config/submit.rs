//! Who may post to which logger, based on the logger, a token and, for browsers, the page's origin.
use axum::http::{HeaderMap, HeaderValue, header};
use base64::prelude::{BASE64_STANDARD, Engine};
use sha2::{Digest, Sha256};

/// Who may post. Without loggers and tokens nothing is served.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SubmitConfig {
    /// Loggers open to anyone who can reach the address.
    pub loggers: Vec<LoggerPattern>,
    /// Origins of pages that may post, such as `https://www.example.org`; `*` for any. Programs send no origin.
    pub origins: Vec<String>,
    /// Tokens, each for some loggers.
    pub tokens: Vec<SubmitToken>,
}

/// A logger name or name prefix.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggerPattern {
    stem: String,
    is_prefix: bool,
}

/// A token that lets a program post to some loggers.
#[derive(Clone, PartialEq, Eq)]
pub struct SubmitToken {
    /// The token's SHA-256.
    pub sha256: [u8; 32],
    /// When the token expires, in seconds since 1970 UTC; `None` for never.
    pub expires: Option<i64>,
    /// The loggers that the token's bearer may post to.
    pub loggers: Vec<LoggerPattern>,
}

impl std::fmt::Debug for SubmitToken {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let SubmitToken { loggers, expires, .. } = self;
        f.debug_struct("SubmitToken").field("loggers", loggers).field("expires", expires).finish_non_exhaustive()
    }
}

impl LoggerPattern {
    /// `sync` matches that logger, `web_*` those that start with `web_`, and `*` all.
    ///
    /// # Errors
    /// If a `*` is not at the end, or the pattern is empty.
    pub fn parse(text: &str) -> Result<LoggerPattern, String> {
        let (stem, is_prefix) = text.strip_suffix('*').map_or((text, false), |stem| (stem, true));
        if stem.contains('*') || text.is_empty() {
            Err(format!("`{text}` must be a logger name, or a prefix followed by a single `*`"))
        } else {
            Ok(LoggerPattern { stem: stem.to_owned(), is_prefix })
        }
    }

    fn matches(&self, logger: &str) -> bool {
        if self.is_prefix { logger.starts_with(&self.stem) } else { logger == self.stem }
    }

    fn matches_all(&self) -> bool {
        self.is_prefix && self.stem.is_empty()
    }
}

/// Why a request is not allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Denied {
    /// Nobody may post to this logger.
    UnknownLogger,
    /// A token is needed.
    NoToken,
    /// The token is unknown.
    WrongToken,
    /// The token is for other loggers.
    WrongLogger,
    /// The token has expired.
    Expired,
    /// Pages from this origin may not post.
    Origin,
}

impl Denied {
    /// A human-readable message.
    pub fn message(self) -> &'static str {
        match self {
            Denied::UnknownLogger => "no such logger: it is not listed in [listener.submit]",
            Denied::NoToken => "a token is required: Authorization: Bearer TOKEN, or as the password of Basic",
            Denied::WrongToken | Denied::WrongLogger => "this token is not valid here",
            Denied::Expired => "this token has expired",
            Denied::Origin => "this origin is not allowed: see `origins` in [listener.submit]",
        }
    }
}

impl SubmitConfig {
    /// True if anything is served.
    pub fn is_on(&self) -> bool {
        !self.loggers.is_empty() || !self.tokens.is_empty()
    }

    /// Whether a request with these headers may post to a logger. `now` is in seconds since 1970.
    ///
    /// # Errors
    /// [`Denied`].
    pub fn allow(&self, logger: &str, headers: &HeaderMap, now: i64) -> Result<(), Denied> {
        self.allow_origin(headers)?;
        let has_logger = |loggers: &[LoggerPattern]| loggers.iter().any(|pattern| pattern.matches(logger));
        if has_logger(&self.loggers) {
            return Ok(());
        }
        let missing_token_error = || {
            let is_known = self.tokens.iter().any(|token| has_logger(&token.loggers));
            if is_known { Denied::NoToken } else { Denied::UnknownLogger }
        };
        self.allow_token(headers, now, has_logger, missing_token_error)
    }

    /// Whether a request may post to arbitrary loggers, named by its messages.
    ///
    /// # Errors
    /// [`Denied`], if the origin is not allowed, or the request lacks a required token for all loggers.
    pub(crate) fn allow_any(&self, headers: &HeaderMap, now: i64) -> Result<(), Denied> {
        if !self.is_on() {
            return Ok(());
        }
        self.allow_origin(headers)?;
        if self.is_open_to_all() {
            return Ok(());
        }
        self.allow_token(headers, now, |loggers| loggers.iter().any(LoggerPattern::matches_all), || Denied::NoToken)
    }

    /// True if a request needs no token to post to arbitrary loggers.
    pub fn is_open_to_all(&self) -> bool {
        self.tokens.is_empty() || self.loggers.iter().any(LoggerPattern::matches_all)
    }

    /// Whether a page from the request's origin may post. Returns the allowed origin, for the CORS headers of the
    /// response; `None` for a request without an origin, which is not from a page.
    ///
    /// # Errors
    /// [`Denied::Origin`].
    pub(crate) fn allow_origin(&self, headers: &HeaderMap) -> Result<Option<HeaderValue>, Denied> {
        let Some(origin) = headers.get(header::ORIGIN) else { return Ok(None) };
        if super::is_listed_origin(&self.origins, origin) { Ok(Some(origin.clone())) } else { Err(Denied::Origin) }
    }

    /// Checks the request's token. `grants` says whether a token's loggers are sufficient, and `missing_token_error`
    /// gives the error for a request without a token.
    fn allow_token(
        &self,
        headers: &HeaderMap,
        now: i64,
        grants: impl Fn(&[LoggerPattern]) -> bool,
        missing_token_error: impl Fn() -> Denied,
    ) -> Result<(), Denied> {
        let Some(authorization) = headers.get(header::AUTHORIZATION) else { return Err(missing_token_error()) };
        // Comparing hashes leaks nothing about the secret through timing.
        let hash: [u8; 32] = Sha256::digest(token(authorization).ok_or(Denied::WrongToken)?).into();
        let known = self.tokens.iter().find(|known| known.sha256 == hash).ok_or(Denied::WrongToken)?;
        if !grants(&known.loggers) {
            return Err(Denied::WrongLogger);
        }
        if known.expires.is_some_and(|expires| expires <= now) {
            return Err(Denied::Expired);
        }
        Ok(())
    }
}

/// A bearer token, or the password of Basic authentication with any user name.
fn token(authorization: &HeaderValue) -> Option<Vec<u8>> {
    let (scheme, credentials) = authorization.to_str().ok()?.trim().split_once(' ')?;
    if scheme.eq_ignore_ascii_case("basic") {
        let mut decoded = BASE64_STANDARD.decode(credentials.trim()).ok()?;
        let colon = memchr::memchr(b':', &decoded)?;
        return Some(decoded.split_off(colon + 1));
    }
    scheme.eq_ignore_ascii_case("bearer").then(|| credentials.trim().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(texts: &[&str]) -> Vec<LoggerPattern> {
        texts.iter().map(|text| LoggerPattern::parse(text).unwrap()).collect()
    }

    fn headers(list: &[(header::HeaderName, &str)]) -> HeaderMap {
        list.iter().map(|(name, value)| (name.clone(), value.parse().unwrap())).collect()
    }

    #[test]
    fn a_logger_is_open_or_needs_its_token() {
        let token = |secret: &str, expires, loggers: &[&str]| SubmitToken {
            sha256: Sha256::digest(secret.as_bytes()).into(),
            expires,
            loggers: patterns(loggers),
        };
        let config = SubmitConfig {
            loggers: patterns(&["web_*", "demo"]),
            origins: vec!["https://a.example".into()],
            tokens: vec![token("s", None, &["sync"]), token("old", Some(10), &["sync"]), token("all", None, &["*"])],
        };
        let bearer = |secret: &str| headers(&[(header::AUTHORIZATION, &format!("Bearer {secret}"))]);
        let basic =
            |pair| headers(&[(header::AUTHORIZATION, &format!("Basic {}", BASE64_STANDARD.encode::<&str>(pair)))]);
        let none = HeaderMap::new();
        for (logger, headers, expected) in [
            ("web_shop", &none, Ok(())),
            ("demo", &none, Ok(())),
            ("demo2", &none, Err(Denied::NoToken)),
            ("sync", &none, Err(Denied::NoToken)),
            ("sync", &bearer("s"), Ok(())),
            ("syn", &bearer("s"), Err(Denied::WrongLogger)),
            ("sync", &bearer("S"), Err(Denied::WrongToken)),
            ("sync", &bearer("old"), Err(Denied::Expired)),
            ("anything", &bearer("all"), Ok(())),
            ("sync", &headers(&[(header::AUTHORIZATION, "Basic cw==")]), Err(Denied::WrongToken)),
            ("sync", &basic("anyone:s"), Ok(())),
            ("sync", &basic(":s"), Ok(())),
            ("sync", &basic("s:wrong"), Err(Denied::WrongToken)),
            ("sync", &basic("anyone:old"), Err(Denied::Expired)),
            ("demo", &headers(&[(header::ORIGIN, "https://a.example")]), Ok(())),
            ("demo", &headers(&[(header::ORIGIN, "https://a.example.evil")]), Err(Denied::Origin)),
            ("demo", &headers(&[(header::ORIGIN, "null")]), Err(Denied::Origin)),
        ] {
            assert_eq!(config.allow(logger, headers, 10), expected, "{logger} {headers:?}");
        }
        assert_eq!(config.allow_any(&none, 0), Err(Denied::NoToken));
        assert_eq!(config.allow_any(&bearer("s"), 0), Err(Denied::WrongLogger));
        assert_eq!(config.allow_any(&bearer("all"), 0), Ok(()));
        assert_eq!(SubmitConfig::default().allow_any(&headers(&[(header::ORIGIN, "null")]), 0), Ok(()));
        let closed = SubmitConfig { loggers: patterns(&["a"]), ..SubmitConfig::default() };
        assert_eq!(closed.allow("b", &none, 0), Err(Denied::UnknownLogger));
    }

    #[test]
    fn a_pattern_has_one_star_at_its_end() {
        for wrong in ["", "a*b", "*a", "**"] {
            assert!(LoggerPattern::parse(wrong).is_err(), "{wrong}");
        }
        assert!(LoggerPattern::parse("*").unwrap().matches_all());
    }
}
