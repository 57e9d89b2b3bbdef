//! Authenticates every request to the addresses that expose data, before anything is served.
//!
//! A request must carry a token, a name and password, or a session cookie, or come from a proxy that identifies the
//! user; otherwise it is refused, except for `/health` and the login itself. If neither users nor tokens are
//! configured, anyone who can reach the address can read everything, and the address must be on loopback unless
//! `insecure` is set. Saving is then possible only on loopback.
mod config;
mod credentials;
mod guard;
mod login;
mod origin;
pub mod password;
mod sessions;
pub mod token;

pub use config::{AccessConfig, TlsFiles, Token, User};
pub use guard::protect;
pub(crate) use login::OPENAPI;
pub use login::{LoginForm, LoginPage};

use axum::http::HeaderMap;
use credentials::Authorization;
use metlog_read::Permissions;
use password::{Outcome, Passwords};
use sessions::Sessions;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;
use subtle::ConstantTimeEq;

/// Why a request is not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthError {
    /// It has no credentials.
    Missing,
    /// Its credentials are wrong or have expired.
    Wrong,
    /// A proxy names a user who is not configured.
    Unknown,
    /// Too many password checks are in progress.
    TooMany,
}

impl AuthError {
    /// A human-readable message.
    pub fn message(self) -> &'static str {
        match self {
            AuthError::Missing => "authentication is required: log in, or send a token or a username and password",
            AuthError::Wrong => "invalid or expired credentials",
            AuthError::Unknown => "the proxy's user is not in [[access.users]]",
            AuthError::TooMany => "too many concurrent logins: try again",
        }
    }
}

/// A server's authentication state.
pub struct Access {
    config: AccessConfig,
    passwords: Arc<Passwords>,
    sessions: Sessions,
    /// Host names a browser may use to reach it on loopback.
    hosts: Vec<String>,
    login_page: LoginPage,
}

impl Access {
    /// Builds it from the configuration.
    pub fn new(config: &AccessConfig, hostname: &str, login_page: LoginPage) -> Arc<Access> {
        let own = (!hostname.is_empty()).then(|| hostname.to_owned());
        let hosts = config.hosts.iter().cloned().chain(own).collect();
        let sessions = Sessions::new(config.session_time);
        Arc::new(Access { config: config.clone(), passwords: Arc::new(Passwords::new()), sessions, hosts, login_page })
    }

    /// Authenticates a request by its headers and peer address.
    ///
    /// # Errors
    /// If the sender is not authorised.
    pub(crate) async fn authenticate(
        &self,
        headers: &HeaderMap,
        peer: IpAddr,
        is_tls: bool,
    ) -> Result<Permissions, AuthError> {
        if let Some(authorization) = credentials::authorization(headers).filter(|_| self.config.is_required()) {
            return match authorization {
                Authorization::Basic(user, password) => self.by_password(&user, &password).await,
                // Flight SQL's handshake issues a session as the bearer token.
                Authorization::Bearer(token) => match self.by_session(&token) {
                    Some(permissions) => Ok(permissions),
                    None => self.by_token(&token),
                },
                Authorization::Unreadable => Err(AuthError::Wrong),
            };
        }
        if !self.config.is_required() {
            return Ok(Permissions::everything());
        }
        if let Some(user) = self.proxied(headers, peer) {
            return self
                .config
                .users
                .iter()
                .find(|known| known.name == user)
                .map(|known| known.permissions.clone())
                .ok_or(AuthError::Unknown);
        }
        let session = credentials::session(headers, is_tls).ok_or(AuthError::Missing)?;
        self.by_session(session).ok_or(AuthError::Missing)
    }

    /// Authenticates a user by name and password.
    ///
    /// # Errors
    /// If they do not match.
    pub(crate) async fn by_password(&self, user: &str, password: &str) -> Result<Permissions, AuthError> {
        let known = self.config.users.iter().find(|known| known.name == user);
        let hash = known.and_then(|known| known.password.as_deref());
        match (self.passwords.compare(user, hash, password).await, known) {
            (Outcome::Right, Some(known)) => Ok(known.permissions.clone()),
            (Outcome::TooMany, _) => Err(AuthError::TooMany),
            _ => {
                tracing::warn!(?user, "login failed");
                Err(AuthError::Wrong)
            }
        }
    }

    /// Authenticates by token.
    ///
    /// # Errors
    /// If the token is unknown or has expired.
    pub(crate) fn by_token(&self, token: &str) -> Result<Permissions, AuthError> {
        let hash = token::hash(token);
        // Compare all tokens, regardless of which one matches.
        let found = self
            .config
            .tokens
            .iter()
            .fold(None, |found, known| if bool::from(known.sha256.ct_eq(&hash)) { Some(known) } else { found });
        found.filter(|known| known.is_valid()).map(|known| known.permissions.clone()).ok_or(AuthError::Wrong)
    }

    /// The permissions of the session's user.
    pub fn by_session(&self, session: &str) -> Option<Permissions> {
        self.sessions.permissions(session, Instant::now())
    }

    /// True if the request is authenticated by a session cookie.
    pub fn has_session(&self, headers: &HeaderMap, is_tls: bool) -> bool {
        let session = credentials::session(headers, is_tls).filter(|_| credentials::authorization(headers).is_none());
        session.is_some_and(|session| self.by_session(session).is_some())
    }

    /// Starts a session; returns it with its lifetime in seconds.
    pub fn start_session(&self, permissions: Permissions) -> (String, u64) {
        (self.sessions.start(permissions, Instant::now()), self.sessions.time().as_secs())
    }

    /// An IPv4-mapped IPv6 address counts as IPv4.
    fn is_trusted(&self, peer: IpAddr) -> bool {
        self.config.trusted_proxies.iter().any(|network| network.contains(&peer.to_canonical()))
    }

    /// The user named by a trusted proxy.
    fn proxied<'h>(&self, headers: &'h HeaderMap, peer: IpAddr) -> Option<&'h str> {
        let name = headers.get(&self.config.user_header)?;
        self.is_trusted(peer).then(|| name.to_str().unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trusts_proxies_by_network() {
        for (network, peer, expected) in [
            ("10.0.0.0/8", "10.255.3.4", true),
            ("10.1.2.3/8", "10.255.3.4", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("127.0.0.1/32", "127.0.0.2", false),
            ("127.0.0.1/32", "::ffff:127.0.0.1", true),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
        ] {
            let config = AccessConfig {
                users: Vec::new(),
                tokens: Vec::new(),
                insecure: false,
                trusted_proxies: vec![network.parse().unwrap()],
                user_header: String::new(),
                hosts: Vec::new(),
                session_time: std::time::Duration::ZERO,
                tls: None,
            };
            assert_eq!(
                Access::new(&config, "", |_| Default::default()).is_trusted(peer.parse().unwrap()),
                expected,
                "{peer} in {network}"
            );
        }
    }
}
