//! The settings of `[access]`: who has access, and how clients authenticate.
use ipnet::IpNet;
use metlog_read::Permissions;
use std::path::PathBuf;
use std::time::Duration;

/// The users, tokens and authentication settings of a server.
#[derive(Debug, Clone, PartialEq)]
pub struct AccessConfig {
    /// The people and programs that authenticate by name and password, or through a proxy.
    pub users: Vec<User>,
    /// The API tokens, which programs send as bearer tokens.
    pub tokens: Vec<Token>,
    /// Allows serving an address other than loopback without authentication. Anyone who can connect to it can then read
    /// everything.
    pub insecure: bool,
    /// Proxies trusted to identify the user.
    pub trusted_proxies: Vec<IpNet>,
    /// The header that carries the user name, in lower case.
    pub user_header: String,
    /// Host names, besides this host's own, that browsers may use to reach a loopback address.
    pub hosts: Vec<String>,
    /// How long a user stays logged in.
    pub session_time: Duration,
    /// The certificate for the served addresses, or `None` to serve without TLS.
    pub tls: Option<TlsFiles>,
}

/// The files of a TLS certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// A PEM file with the certificate, followed by its chain.
    pub certificate: PathBuf,
    /// A PEM file with the certificate's private key.
    pub key: PathBuf,
}

/// A named user.
#[derive(Clone, PartialEq)]
pub struct User {
    /// The name that the user logs in with, or that a proxy sends.
    pub name: String,
    /// An argon2id hash; `None` for users authenticated by a proxy.
    pub password: Option<String>,
    /// What the user may see and do.
    pub permissions: Permissions,
}

/// An API token. Only the token's hash is kept.
#[derive(Clone, PartialEq)]
pub struct Token {
    /// The token's SHA-256.
    pub sha256: [u8; 32],
    /// When the token expires, in seconds since 1970 UTC; `None` if it never expires.
    pub expires: Option<i64>,
    /// What the bearer may see; the token's name serves as the user name.
    pub permissions: Permissions,
}

impl Token {
    /// Whether the token has not expired yet.
    pub(super) fn is_valid(&self) -> bool {
        self.expires.is_none_or(|expires| chrono::Utc::now().timestamp() < expires)
    }
}

impl std::fmt::Debug for User {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("User").field("permissions", &self.permissions).finish_non_exhaustive()
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Token { permissions, expires, .. } = self;
        f.debug_struct("Token").field("permissions", permissions).field("expires", expires).finish_non_exhaustive()
    }
}

impl AccessConfig {
    /// True if clients must authenticate.
    pub fn is_required(&self) -> bool {
        !self.users.is_empty() || !self.tokens.is_empty()
    }

    /// Returns the permissions of the user or unexpired token with this name. If both exist, the result allows only the
    /// loggers that both may see.
    pub(super) fn permissions_of(&self, name: &str) -> Option<Permissions> {
        let tokens = self.tokens.iter().filter(|token| token.is_valid()).map(|token| &token.permissions);
        let all = self.users.iter().map(|user| &user.permissions).chain(tokens);
        all.filter(|known| known.user() == Some(name)).cloned().reduce(|one, other| one.within(other.loggers()))
    }
}
