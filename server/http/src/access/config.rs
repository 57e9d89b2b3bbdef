//! Who has access, and how they authenticate.
use ipnet::IpNet;
use metlog_read::Permissions;
use std::path::PathBuf;
use std::time::Duration;

/// Who has access.
#[derive(Debug, Clone, PartialEq)]
pub struct AccessConfig {
    /// People, and programs with passwords.
    pub users: Vec<User>,
    /// Programs.
    pub tokens: Vec<Token>,
    /// True if anyone who can reach a non-loopback address may read everything.
    pub insecure: bool,
    /// Proxies trusted to identify the user.
    pub trusted_proxies: Vec<IpNet>,
    /// The header that carries the user name, in lower case.
    pub user_header: String,
    /// Host names, besides this host's own, that browsers may use to reach a loopback address.
    pub hosts: Vec<String>,
    /// How long a user stays logged in.
    pub session_time: Duration,
    /// The certificate for the served addresses.
    pub tls: Option<TlsFiles>,
}

/// Certificate files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// PEM: the certificate, followed by its chain.
    pub certificate: PathBuf,
    /// PEM: its private key.
    pub key: PathBuf,
}

/// A named user.
#[derive(Clone, PartialEq)]
pub struct User {
    /// The user name.
    pub name: String,
    /// An argon2id hash; `None` for users authenticated by a proxy.
    pub password: Option<String>,
    /// What they may see.
    pub permissions: Permissions,
}

/// A program's secret.
#[derive(Clone, PartialEq)]
pub struct Token {
    /// The token's SHA-256.
    pub sha256: [u8; 32],
    /// Seconds since 1970 UTC; `None` if it never expires.
    pub expires: Option<i64>,
    /// What the bearer may see; the token's name serves as the user name.
    pub permissions: Permissions,
}

impl Token {
    /// True until it expires.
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

    /// What the user or unexpired token with this name may see; if there are both, what both may see. Without
    /// authentication, everyone sees everything.
    pub fn permissions_of(&self, name: &str) -> Option<Permissions> {
        if !self.is_required() {
            return Some(Permissions::everything());
        }
        let tokens = self.tokens.iter().filter(|token| token.is_valid()).map(|token| &token.permissions);
        let all = self.users.iter().map(|user| &user.permissions).chain(tokens);
        all.filter(|known| known.user() == Some(name)).cloned().reduce(|one, other| one.within(other.loggers()))
    }
}
