//! Logins that hold on every server of a warehouse.
//!
//! A session needs two things. Its cookie is signed with the salted hash of the user's password, so whoever can only
//! write to the warehouse cannot make one, and a made-up cookie costs no request. And the warehouse has an empty object
//! that is named after the cookie's hash, which a logout deletes for all servers.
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
/// How long a store that has failed is left alone.
const RETRY_WAIT: Duration = Duration::from_secs(10);

/// What a valid cookie says.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Session {
    user: String,
    /// In ms since 1970.
    until: i64,
    cookie_hash: [u8; 32],
}

impl Session {
    /// `None` if it has expired, or was not signed for the user's present password.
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
    /// It was ended here, though its object may still exist.
    Ended,
}

/// What this server goes by while the store fails.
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
    pub fn new(store: Store) -> SharedSessions {
        SharedSessions { store, runtime: Handle::current(), known: Mutex::default() }
    }

    /// Starts a session and returns its cookie; `None` if it cannot be shared.
    pub async fn start(&self, user: &str, policy: &Policy) -> Option<String> {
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
        // If this fails, the next login makes up for it.
        self.runtime.spawn(delete_expired(self.store.clone()));
        Some(cookie)
    }

    /// Learns from the store whether another server has started or ended this session.
    pub async fn refresh(&self, cookie: &str, policy: &Policy) {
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
    pub fn permissions(&self, cookie: &str, policy: &Policy) -> Option<Permissions> {
        let session = Session::from_cookie(cookie, policy).filter(|it| self.status(it) == Some(Status::Open))?;
        Some(policy.user(&session.user)?.permissions.clone())
    }

    /// Ends a session here at once, and on the other servers as soon as the store allows.
    pub async fn end(&self, cookie: &str, policy: &Policy) {
        let Some(session) = Session::from_cookie(cookie, policy) else { return };
        let before = self.known.lock().sessions.insert(session.clone(), Status::Ended);
        if before != Some(Status::Ended) && timeout(STORE_WAIT, self.delete(&session)).await.is_err() {
            tracing::warn!(user = ?session.user, "the logout reaches other servers once the warehouse can be written");
        }
    }

    /// Ends the sessions of passwords that are gone, so that they do not return if that change is undone.
    pub fn end_revoked(&self, before: &Policy, next: &Policy) {
        for (session, status) in &mut self.known.lock().sessions {
            if *status == Status::Open && before.password(&session.user) != next.password(&session.user) {
                *status = Status::Ended;
                self.delete(session);
            }
        }
    }

    /// Tries for as long as the session would last.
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

    /// Returns how many sessions are left.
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
