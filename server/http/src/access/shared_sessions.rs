//! Login sessions that are valid on every server of a warehouse.
//!
//! A session needs both a signed cookie and an empty object in the warehouse:
//!
//! ```text
//! cookie: <user in hex>.<expiry>.<random>.<HMAC>
//! object: .sessions/<expiry>-<SHA-256 of the cookie>
//! ```
//!
//! The cookie is signed with the salted hash of the user's password, which is in the servers' configuration and not in
//! the warehouse. Write access to the warehouse is therefore not enough to forge a session, and a made-up cookie is
//! refused without a request to the store. A logout deletes the object, which ends the session on all servers.
use super::policy::Policy;
use super::sessions::SESSIONS_MAX;
use futures::TryStreamExt;
use hmac::{Hmac, KeyInit, Mac};
use metlog_read::Permissions;
use metlog_store::Store;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutPayload};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashMap;
use std::time::{Duration, Instant};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

const DIRECTORY: &str = ".sessions";
/// The longest that a request waits for the store.
const STORE_WAIT: Duration = Duration::from_secs(3);
/// How long the store is left alone after a failure. Known sessions are accepted without asking the store for this
/// long, and a failed deletion is repeated after this long.
const RETRY_WAIT: Duration = Duration::from_secs(10);

/// The content of a valid cookie.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Session {
    user: String,
    /// When the session expires, in ms since 1970.
    until: i64,
    cookie_hash: [u8; 32],
}

impl Session {
    /// Verifies a cookie. Returns `None` if it has expired, or was not signed for the user's current password.
    fn from_cookie(cookie: &str, policy: &Policy) -> Option<Session> {
        let (claims, signature) = cookie.rsplit_once('.')?;
        let mut parts = claims.split('.');
        let user = String::from_utf8(hex::decode(parts.next()?).ok()?).ok()?;
        let until = parts.next()?.parse().ok().filter(|until| *until > now())?;
        sign(claims, policy.password(&user)?)?.verify_slice(&hex::decode(signature).ok()?).ok()?;
        Some(Session { user, until, cookie_hash: Sha256::digest(cookie).into() })
    }

    fn path(&self, store: &Store) -> Path {
        store.path(&format!("{DIRECTORY}/{}-{}", self.until, hex::encode(self.cookie_hash)))
    }
}

fn sign(claims: &str, password_hash: &str) -> Option<Hmac<Sha256>> {
    Some(Hmac::<Sha256>::new_from_slice(password_hash.as_bytes()).ok()?.chain_update(claims))
}

fn now() -> i64 {
    chrono::Utc::now().timestamp_millis()
}

#[derive(Clone, Copy, PartialEq)]
enum Status {
    Open,
    /// The session was ended on this server, although its object may still exist.
    Ended,
}

/// The sessions that this server has seen, which it relies on while the store is failing.
#[derive(Default)]
struct CachedSessions {
    sessions: HashMap<Session, Status>,
    store_failed_at: Option<Instant>,
}

/// The sessions of a warehouse.
pub(super) struct SharedSessions {
    store: Store,
    runtime: Handle,
    known: Mutex<CachedSessions>,
}

impl SharedSessions {
    pub(super) fn new(store: Store) -> SharedSessions {
        SharedSessions { store, runtime: Handle::current(), known: Mutex::default() }
    }

    /// Starts a session and returns its cookie. Returns `None` if the session cannot be shared.
    pub(super) async fn start(&self, user: &str, policy: &Policy) -> Option<String> {
        if self.forget_expired() >= SESSIONS_MAX {
            return None;
        }
        let until = now().saturating_add(policy.config.session_time.as_millis().try_into().ok()?);
        let claims = format!("{}.{until}.{}", hex::encode(user), hex::encode(rand::random::<[u8; 32]>()));
        let signature = sign(&claims, policy.password(user)?)?.finalize().into_bytes();
        let cookie = format!("{claims}.{}", hex::encode(signature));
        let session = Session::from_cookie(&cookie, policy)?;
        let path = session.path(&self.store);
        if !matches!(timeout(STORE_WAIT, self.store.objects.put(&path, PutPayload::new())).await, Ok(Ok(_))) {
            tracing::warn!(?user, "the login holds only on this server: cannot write to {DIRECTORY}/ in the warehouse");
            return None;
        }
        self.known.lock().sessions.insert(session, Status::Open);
        // If this clean-up fails, the next login repeats it.
        self.runtime.spawn(delete_expired(self.store.clone()));
        Some(cookie)
    }

    /// Asks the store whether another server has started or ended this session.
    pub(super) async fn refresh(&self, cookie: &str, policy: &Policy) {
        let Some(session) = Session::from_cookie(cookie, policy) else { return };
        let has_failed = self.known.lock().store_failed_at.is_some_and(|at| at.elapsed() < RETRY_WAIT);
        if has_failed && self.status(&session).is_some() {
            return;
        }
        let found = timeout(STORE_WAIT, self.store.objects.head(&session.path(&self.store))).await;
        match found {
            Ok(Ok(_)) if self.status(&session).is_some() => (),
            Ok(Ok(_)) => {
                self.forget_expired();
                self.known.lock().sessions.entry(session).or_insert(Status::Open);
            }
            Ok(Err(object_store::Error::NotFound { .. })) => {
                self.known.lock().sessions.remove(&session);
            }
            _ => self.known.lock().store_failed_at = Some(Instant::now()),
        }
    }

    /// The permissions of the session's user, as of the last [`SharedSessions::refresh`].
    pub(super) fn permissions(&self, cookie: &str, policy: &Policy) -> Option<Permissions> {
        let session = Session::from_cookie(cookie, policy).filter(|it| self.status(it) == Some(Status::Open))?;
        Some(policy.user(&session.user)?.permissions.clone())
    }

    /// Ends a session on this server at once, and on the other servers as soon as the store allows.
    pub(super) async fn end(&self, cookie: &str, policy: &Policy) {
        let Some(session) = Session::from_cookie(cookie, policy) else { return };
        let before = self.known.lock().sessions.insert(session.clone(), Status::Ended);
        if before != Some(Status::Ended) && timeout(STORE_WAIT, self.delete(&session)).await.is_err() {
            tracing::warn!(user = ?session.user, "the logout reaches other servers once the warehouse can be written");
        }
    }

    /// Ends the sessions whose password has changed or was removed, so that undoing the change does not revive them.
    pub(crate) fn end_revoked(&self, before: &Policy, next: &Policy) {
        for (session, status) in &mut self.known.lock().sessions {
            if *status == Status::Open && before.password(&session.user) != next.password(&session.user) {
                *status = Status::Ended;
                self.delete(session);
            }
        }
    }

    /// Deletes the session's object in the background, and retries until the session would have expired.
    fn delete(&self, session: &Session) -> JoinHandle<()> {
        let objects = self.store.objects.clone();
        let path = session.path(&self.store);
        let until = session.until;
        self.runtime.spawn(async move {
            while now() < until {
                match objects.delete(&path).await {
                    Ok(()) | Err(object_store::Error::NotFound { .. }) => return,
                    Err(_) => sleep(RETRY_WAIT).await,
                }
            }
        })
    }

    /// Removes expired sessions from the cache, and returns how many sessions are left.
    fn forget_expired(&self) -> usize {
        let now = now();
        let mut known = self.known.lock();
        known.sessions.retain(|session, _| session.until > now);
        known.sessions.len()
    }

    fn status(&self, session: &Session) -> Option<Status> {
        self.known.lock().sessions.get(session).copied()
    }
}

async fn delete_expired(store: Store) -> object_store::Result<()> {
    let mut objects = store.objects.list(Some(&store.path(DIRECTORY)));
    while let Some(object) = objects.try_next().await? {
        let until = object.location.filename().and_then(|name| name.split_once('-')?.0.parse::<i64>().ok());
        if until.is_some_and(|until| until < now()) {
            store.objects.delete(&object.location).await?;
        }
    }
    Ok(())
}
