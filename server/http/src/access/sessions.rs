//! Keeps the sessions that only this process knows: those of Flight SQL, and logins that cannot be shared through the
//! warehouse.
use super::token;
use metlog_read::Permissions;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The most sessions at one time. A further session replaces the one that would expire first.
pub(crate) const SESSIONS_MAX: usize = 10_000;

struct Session {
    permissions: Permissions,
    until: Instant,
}

/// All sessions, keyed by the hash of the cookie value, so that reading this memory reveals no cookie.
#[derive(Default)]
pub(crate) struct Sessions {
    sessions: Mutex<HashMap<[u8; 32], Session>>,
}

impl Sessions {
    /// Starts a session and returns its cookie value.
    pub(super) fn start(&self, permissions: Permissions, now: Instant, time: Duration) -> String {
        let id = hex::encode(rand::random::<[u8; 32]>());
        let mut sessions = self.sessions.lock();
        sessions.retain(|_, session| session.until > now);
        if sessions.len() >= SESSIONS_MAX {
            let first = sessions.iter().min_by_key(|(_, session)| session.until).map(|(key, _)| *key);
            first.and_then(|first| sessions.remove(&first));
        }
        sessions.insert(token::hash(&id), Session { permissions, until: now + time });
        id
    }

    /// Returns the permissions of the session's user, or `None` if the session is unknown or has expired.
    pub(super) fn permissions(&self, id: &str, now: Instant) -> Option<Permissions> {
        let sessions = self.sessions.lock();
        let session = sessions.get(&token::hash(id))?;
        (session.until > now).then(|| session.permissions.clone())
    }

    /// Ends the session.
    pub(super) fn end(&self, id: &str) {
        self.sessions.lock().remove(&token::hash(id));
    }

    /// Replaces each session's permissions with the result of `next`, and ends the session if that result is `None`.
    pub(super) fn update(&self, next: impl Fn(&Permissions) -> Option<Permissions>) {
        self.sessions
            .lock()
            .retain(|_, session| next(&session.permissions).map(|next| session.permissions = next).is_some());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn sessions_end() {
        let sessions = Sessions::default();
        let now = Instant::now();
        let [a, b] = [(); 2].map(|()| sessions.start(Permissions::admin("ann"), now, MINUTE));
        assert_ne!(a, b);
        let user =
            |id: &str, at| sessions.permissions(id, at).and_then(|permissions| permissions.user().map(str::to_owned));
        assert_eq!(user(&a, now).as_deref(), Some("ann"));
        assert_eq!(user("", now), None);
        sessions.end(&a);
        assert_eq!((user(&a, now), user(&b, now).as_deref()), (None, Some("ann")));
        assert_eq!(user(&b, now + Duration::from_secs(60)), None);
    }

    #[test]
    fn sessions_are_bounded() {
        let sessions = Sessions::default();
        let now = Instant::now();
        let first = sessions.start(Permissions::admin("first"), now, MINUTE);
        for second in 0..SESSIONS_MAX {
            sessions.start(Permissions::admin("ann"), now + Duration::from_micros(1 + second as u64), MINUTE);
        }
        assert_eq!(sessions.sessions.lock().len(), SESSIONS_MAX);
        assert!(sessions.permissions(&first, now).is_none());
    }
}
