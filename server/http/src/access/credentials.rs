//! Reads the credentials in a request's `Authorization` header and session cookie, and builds that cookie.
use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;

/// Name of the session cookie with TLS: browsers accept it only from this exact host, and only over TLS.
pub(crate) const COOKIE_TLS: &str = "__Host-metlog";

/// Name of the session cookie without TLS.
pub(crate) const COOKIE: &str = "metlog_session";

/// The parsed value of an `Authorization` header.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Authorization {
    /// A user name and a password.
    Basic(String, String),
    /// An API token, or a session's ID. Clients of Flight SQL send that ID here and not in a cookie.
    Bearer(String),
    /// An unknown scheme or a malformed value.
    Unreadable,
}

/// Parses the `Authorization` header, if present.
pub(super) fn authorization(headers: &HeaderMap) -> Option<Authorization> {
    let value = headers.get(header::AUTHORIZATION)?;
    Some(value.to_str().ok().and_then(parse).unwrap_or(Authorization::Unreadable))
}

/// Parses the header value. In Basic credentials, the name ends at the first colon, so only the password can contain
/// colons.
pub(super) fn parse(value: &str) -> Option<Authorization> {
    let (scheme, rest) = value.trim().split_once(' ')?;
    let rest = rest.trim();
    if scheme.eq_ignore_ascii_case("bearer") {
        return (!rest.is_empty()).then(|| Authorization::Bearer(rest.to_owned()));
    }
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    // Arrow's Go client, on which the ADBC drivers are built, leaves out the padding.
    let text = String::from_utf8(STANDARD_NO_PAD.decode(rest.trim_end_matches('=')).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some(Authorization::Basic(user.to_owned(), password.to_owned()))
}

/// Returns the session's ID from the cookie. With TLS, only `COOKIE_TLS` counts, which no other host can have set.
pub(super) fn session(headers: &HeaderMap, is_tls: bool) -> Option<&str> {
    let wanted = if is_tls { COOKIE_TLS } else { COOKIE };
    let cookies = headers.get_all(header::COOKIE).iter().filter_map(|value| value.to_str().ok());
    let pairs = cookies.flat_map(|cookies| cookies.split(';')).filter_map(|pair| pair.trim().split_once('='));
    pairs.into_iter().find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

/// Returns the value of a `Set-Cookie` header for a session. An empty session with 0 seconds removes the cookie.
///
/// With `SameSite=Strict`, a link in a chat would lead to the login form. `origin` refuses all else that other sites
/// ask.
pub(crate) fn set_cookie(session: &str, is_tls: bool, seconds: u64) -> String {
    let (name, secure) = if is_tls { (COOKIE_TLS, "; Secure") } else { (COOKIE, "") };
    format!("{name}={session}; Path=/; HttpOnly; SameSite=Lax; Max-Age={seconds}{secure}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use base64::engine::general_purpose::STANDARD;

    #[test]
    fn credentials_are_read() {
        let basic = |text: &str| parse(&format!("Basic {}", STANDARD.encode(text)));
        assert_eq!(basic("ann:a:b c"), Some(Authorization::Basic("ann".into(), "a:b c".into())));
        assert_eq!(basic(":"), Some(Authorization::Basic(String::new(), String::new())));
        assert_eq!(basic("ann"), None);
        for password in ["a", "ab", "abc"] {
            let unpadded = parse(&format!("Basic {}", STANDARD_NO_PAD.encode(format!("ann:{password}"))));
            assert_eq!(unpadded, Some(Authorization::Basic("ann".into(), password.into())));
        }
        assert_eq!(parse("bearer  abc "), Some(Authorization::Bearer("abc".into())));
        for wrong in ["", "Basic", "Basic !", "Bearer", "Bearer ", "Digest x", "Basic //79"] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn the_cookie_is_that_of_the_connection() {
        let headers: HeaderMap =
            [(header::COOKIE, "a=b; metlog_session=plain; __Host-metlog=tls".parse().unwrap())].into_iter().collect();
        assert_eq!((session(&headers, false), session(&headers, true)), (Some("plain"), Some("tls")));
        assert_eq!(session(&HeaderMap::new(), true), None);
        assert_eq!(set_cookie("x", true, 60), "__Host-metlog=x; Path=/; HttpOnly; SameSite=Lax; Max-Age=60; Secure");
    }
}
