//! Authenticates every request to the addresses that expose data, before anything is served.
//!
//! A request must carry a token, a name and password, or a session cookie, or come from a proxy that identifies the
//! user. Only the health checks, the login and logout, and the web UI's assets need none of these. A user or token can be
//! in groups, which the configuration maps to permissions. A proxy can name a user's groups too.
//!
//! If no users, tokens or groups are configured, anyone who can reach the address can read everything, and the address
//! must be on loopback unless `insecure` is set. Reports and dashboards can then be saved only on loopback.
mod browser;
mod config;
mod credentials;
pub(crate) mod cut_off;
mod groups;
mod guard;
mod login;
mod origin;
mod owners;
pub mod password;
mod policy;
mod sessions;
mod shared_sessions;
pub mod token;

pub use config::{AccessConfig, TlsFiles, Token, User};
pub(crate) use credentials::{COOKIE, COOKIE_TLS};
pub use groups::Groups;
pub use guard::protect;
pub(crate) use login::OPENAPI;
pub use login::{LoginForm, LoginPage};

use axum::http::HeaderMap;
use credentials::Authorization;
use metlog_read::Permissions;
use metlog_store::Store;
use password::{PasswordCheck, Passwords};
use policy::Policy;
use sessions::Sessions;
use shared_sessions::SharedSessions;
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::watch;

/// Why a request is not served.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuthError {
    /// The request has no credentials.
    Missing,
    /// The credentials are wrong or have expired.
    Wrong,
    /// A proxy names a user who is not configured, and none of the user's groups is configured either.
    Unknown,
    /// Too many password checks are in progress.
    TooMany,
}

impl AuthError {
    /// A human-readable message.
    pub(crate) fn message(self) -> &'static str {
        match self {
            AuthError::Missing => "authentication is required: log in, or send a token or a username and password",
            AuthError::Wrong => "invalid or expired credentials",
            AuthError::Unknown => "the proxy's user is not in [[access.users]], and in none of [[access.groups]]",
            AuthError::TooMany => "too many concurrent logins: try again",
        }
    }
}

/// A server's authentication state.
pub struct Access {
    /// The users, tokens and groups that are in force. A reload of the configuration replaces the policy.
    policy: watch::Sender<Arc<Policy>>,
    passwords: Arc<Passwords>,
    /// The sessions that only this process knows.
    sessions: Sessions,
    /// The sessions that are valid on all servers of the warehouse.
    shared_sessions: OnceLock<SharedSessions>,
    hostname: String,
    login_page: LoginPage,
}

/// The parts of a request that identify its sender.
struct Caller {
    headers: HeaderMap,
    peer: IpAddr,
    is_tls: bool,
}

impl Access {
    /// Creates the state from the configuration, with no groups and no sessions.
    pub fn new(config: &AccessConfig, hostname: &str, login_page: LoginPage) -> Arc<Access> {
        let policy = watch::Sender::new(Arc::new(Policy::new(config, &Groups::default(), hostname)));
        let passwords = Arc::new(Passwords::new());
        Arc::new(Access {
            policy,
            passwords,
            sessions: Sessions::default(),
            shared_sessions: OnceLock::new(),
            hostname: hostname.to_owned(),
            login_page,
        })
    }

    /// Makes logins valid on all servers of this warehouse that have the same users. Needs a Tokio runtime.
    pub fn share_sessions(&self, warehouse: Store) {
        self.shared_sessions.get_or_init(|| SharedSessions::new(warehouse));
    }

    /// Changes who has access. The sessions of a removed credential end, and so does every response in progress whose
    /// reader would now get different permissions.
    pub fn replace(&self, config: &AccessConfig, groups: &Groups) {
        let next = Policy::new(config, groups, &self.hostname);
        // Update the sessions under the policy's lock, so that nobody sees the new policy with the old sessions.
        self.policy.send_modify(|policy| {
            self.sessions.update(|session| next.carry_over(policy, session));
            if let Some(shared) = self.shared_sessions.get() {
                shared.end_revoked(policy, &next);
            }
            *policy = Arc::new(next);
        });
    }

    /// True if addresses other than loopback may be served: either clients must authenticate, or `insecure` is set.
    pub fn may_be_exposed(&self) -> bool {
        let policy = self.policy();
        policy.is_required() || policy.config.insecure
    }

    pub(crate) fn is_required(&self) -> bool {
        self.policy().is_required()
    }

    fn policy(&self) -> Arc<Policy> {
        Arc::clone(&self.policy.borrow())
    }

    /// Authenticates a request, which may involve a password check or a request to the store.
    async fn authenticate(&self, policy: &Policy, caller: &Caller) -> Result<Permissions, AuthError> {
        let authorization = credentials::authorization(&caller.headers);
        let session = match &authorization {
            Some(Authorization::Basic(user, password)) if policy.is_required() => {
                return self.by_password(policy, user, password).await;
            }
            Some(Authorization::Bearer(token)) => Some(token.as_str()),
            _ => credentials::session(&caller.headers, caller.is_tls),
        };
        if let Some((shared, session)) = self.shared_sessions.get().zip(session) {
            shared.refresh(session, policy).await;
        }
        self.identify(policy, caller)
    }

    /// Returns a caller's permissions without any waiting. A password is not checked here, and must already be known to
    /// be right.
    fn identify(&self, policy: &Policy, Caller { headers, peer, is_tls }: &Caller) -> Result<Permissions, AuthError> {
        if !policy.is_required() {
            return Ok(Permissions::everything());
        }
        if let Some(authorization) = credentials::authorization(headers) {
            let permissions = match authorization {
                Authorization::Basic(user, _) => policy.user(&user).map(|known| known.permissions.clone()),
                // A bearer token can also be a session's ID, which database drivers get when they log in over Arrow
                // Flight SQL.
                Authorization::Bearer(token) => {
                    self.by_session_under(policy, &token).or_else(|| policy.by_token(&token))
                }
                Authorization::Unreadable => None,
            };
            return permissions.ok_or(AuthError::Wrong);
        }
        if let Some(user) = policy.proxied(headers, *peer) {
            return policy.by_proxy(user, headers).ok_or(AuthError::Unknown);
        }
        let session = credentials::session(headers, *is_tls).ok_or(AuthError::Missing)?;
        self.by_session_under(policy, session).ok_or(AuthError::Missing)
    }

    /// Waits until a caller who got `permissions` under the policy `then` would get different permissions, or none.
    async fn revoked(self: Arc<Access>, then: Arc<Policy>, caller: Caller, permissions: Permissions) {
        let holds = |now: &Arc<Policy>| {
            let has_same_password = match credentials::authorization(&caller.headers) {
                Some(Authorization::Basic(user, _)) => then.password(&user) == now.password(&user),
                _ => true,
            };
            has_same_password && self.identify(now, &caller).is_ok_and(|found| found == permissions)
        };
        // Waiting cannot fail, because the channel's sender lives as long as `self`.
        let _ = self.policy.subscribe().wait_for(|now| !Arc::ptr_eq(now, &then) && !holds(now)).await;
    }

    /// Authenticates a user by name and password.
    async fn by_password(&self, policy: &Policy, user: &str, password: &str) -> Result<Permissions, AuthError> {
        match (self.passwords.compare(user, policy.password(user), password).await, policy.user(user)) {
            (PasswordCheck::Right, Some(known)) => Ok(known.permissions.clone()),
            (PasswordCheck::TooMany, _) => Err(AuthError::TooMany),
            _ => {
                tracing::warn!(?user, "login failed");
                Err(AuthError::Wrong)
            }
        }
    }

    /// Checks the password and starts a session. Returns the session's ID and its lifetime in seconds.
    async fn log_in(&self, user: &str, password: &str) -> Result<(String, u64), AuthError> {
        let then = self.policy();
        let permissions = self.by_password(&then, user, password).await?;
        if let Some(shared) = self.shared_sessions.get()
            && let Some(session) = shared.start(user, &then).await
        {
            return Ok((session, then.config.session_time.as_secs()));
        }
        // The user may have been removed during the password check. Check against the current policy, and keep it
        // borrowed, so that no reload can come between that check and the session's start.
        let now = self.policy.borrow();
        Ok(self.start_session_under(&now, now.carry_over(&then, &permissions).ok_or(AuthError::Wrong)?))
    }

    async fn log_out(&self, session: &str) {
        self.sessions.end(session);
        if let Some(shared) = self.shared_sessions.get() {
            shared.end(session, &self.policy()).await;
        }
    }

    /// Returns the permissions of the session's user, or `None` if the session is unknown or has ended.
    pub(crate) fn by_session(&self, session: &str) -> Option<Permissions> {
        self.by_session_under(&self.policy(), session)
    }

    fn by_session_under(&self, policy: &Policy, session: &str) -> Option<Permissions> {
        let shared = || self.shared_sessions.get()?.permissions(session, policy);
        self.sessions.permissions(session, Instant::now()).or_else(shared)
    }

    /// True if the request is authenticated by a session cookie.
    pub(crate) fn has_session(&self, headers: &HeaderMap, is_tls: bool) -> bool {
        let session = credentials::session(headers, is_tls).filter(|_| credentials::authorization(headers).is_none());
        session.is_some_and(|session| self.by_session(session).is_some())
    }

    /// Starts a session that only this process knows. Returns the session's ID and its lifetime in seconds.
    pub fn start_session(&self, permissions: Permissions) -> (String, u64) {
        self.start_session_under(&self.policy(), permissions)
    }

    fn start_session_under(&self, policy: &Policy, permissions: Permissions) -> (String, u64) {
        let time = policy.config.session_time;
        (self.sessions.start(permissions, Instant::now(), time), time.as_secs())
    }
}
