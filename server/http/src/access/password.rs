//! Hashes and verifies passwords with argon2id. Only a few checks run at once, so that logins cannot starve message
//! intake.
use argon2::{Algorithm, Argon2, Params, Version};
use argon2::{PasswordHash, PasswordHasher, PasswordVerifier};
use parking_lot::Mutex;
use sha2::{Digest, Sha256};
use std::collections::HashSet;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;

/// The most password checks that run at once. With the default cost, each takes 19 MiB and one CPU.
const AT_ONCE: usize = 2;

/// The most checks that run or wait. Further ones are refused immediately.
const WAITING_MAX: usize = 64;

/// Maximum number of verified user and password pairs to cache.
const KNOWN_MAX: usize = 1_024;

/// Maximum password length, in bytes.
pub const PASSWORD_BYTES_MAX: usize = 1_024;

/// Maximum memory cost of a configured hash, in KiB.
const MEMORY_KIB_MAX: u32 = 1 << 20;

/// A dummy hash for unknown users, so that their check takes as long as that of a hash with the default cost.
static DUMMY_HASH: LazyLock<Option<String>> = LazyLock::new(|| hash("nobody's").ok());

/// Hashes a password for the configuration: argon2id with 19 MiB, 2 passes, as the OWASP security guidelines recommend.
///
/// # Errors
/// If the argon2 library fails, which no password causes.
pub fn hash(password: &str) -> Result<String, String> {
    let argon = Argon2::new(Algorithm::Argon2id, Version::V0x13, Params::default());
    argon.hash_password(password.as_bytes()).map(|hash| hash.to_string()).map_err(|error| error.to_string())
}

/// Validates a configured hash.
///
/// # Errors
/// If the text is not an argon2id hash, or its memory cost is too high.
pub fn check_hash(hash: &str) -> Result<(), String> {
    let refused = || "must be an argon2id hash, as printed by `metlog password`".to_owned();
    let parsed = PasswordHash::new(hash).map_err(|_| refused())?;
    let params = Params::try_from(&parsed).map_err(|_| refused())?;
    if parsed.algorithm != Algorithm::Argon2id.ident() || parsed.hash.is_none() || parsed.salt.is_none() {
        return Err(refused());
    }
    if params.m_cost() > MEMORY_KIB_MAX {
        return Err("needs more than 1 GiB per login: lower the memory cost".to_owned());
    }
    Ok(())
}

fn is_right(hash: &str, password: &str) -> bool {
    let Ok(parsed) = PasswordHash::new(hash) else { return false };
    Argon2::default().verify_password(password.as_bytes(), &parsed).is_ok()
}

/// The result of a password check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum PasswordCheck {
    /// The password is correct.
    Right,
    /// The password is wrong, or there is no such user.
    Wrong,
    /// Too many checks are in progress.
    TooMany,
}

/// Verifies passwords, a few at a time.
pub(super) struct Passwords {
    running: Semaphore,
    queue: Semaphore,
    /// The cache of successful checks. Each entry is a digest of the user, the hash and the password, salted with this
    /// process's random `key`.
    known: Mutex<HashSet<[u8; 32]>>,
    key: [u8; 32],
}

impl Passwords {
    /// Starts with an empty cache.
    pub(super) fn new() -> Passwords {
        Passwords {
            running: Semaphore::new(AT_ONCE),
            queue: Semaphore::new(WAITING_MAX),
            known: Mutex::default(),
            key: rand::random(),
        }
    }

    fn digest(&self, user: &str, hash: &str, password: &str) -> [u8; 32] {
        let mut digest = Sha256::new();
        digest.update(self.key);
        for part in [user, hash, password] {
            digest.update((part.len() as u64).to_be_bytes());
            digest.update(part);
        }
        digest.finalize().into()
    }

    /// Verifies a password against the user's `hash`, which is `None` for an unknown user. An unknown user is checked
    /// against a dummy hash, so timing does not reveal who exists, provided that the configured hashes have the default
    /// cost. A user and password that were verified before succeed immediately.
    pub(super) async fn compare(
        self: &Arc<Passwords>,
        user: &str,
        hash: Option<&str>,
        password: &str,
    ) -> PasswordCheck {
        if password.len() > PASSWORD_BYTES_MAX {
            return PasswordCheck::Wrong;
        }
        let digest = hash.map(|hash| self.digest(user, hash, password));
        if digest.is_some_and(|digest| self.known.lock().contains(&digest)) {
            return PasswordCheck::Right;
        }
        let Ok(_slot) = self.queue.try_acquire() else { return PasswordCheck::TooMany };
        let Ok(_permit) = self.running.acquire().await else { return PasswordCheck::TooMany };
        let expected = hash.map(str::to_owned);
        let password = password.to_owned();
        let compared = tokio::task::spawn_blocking(move || match (&expected, &*DUMMY_HASH) {
            (Some(hash), _) => is_right(hash, &password),
            (None, Some(hash)) => {
                is_right(hash, &password);
                false
            }
            (None, None) => false,
        });
        match (compared.await, digest) {
            (Ok(true), Some(digest)) => {
                self.remember(digest);
                PasswordCheck::Right
            }
            _ => PasswordCheck::Wrong,
        }
    }

    fn remember(&self, digest: [u8; 32]) {
        let mut known = self.known.lock();
        if known.len() >= KNOWN_MAX {
            known.clear();
        }
        known.insert(digest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_password_is_right_for_its_user_only() {
        let passwords = Arc::new(Passwords::new());
        let hash = hash("horse:battery").unwrap();
        assert!(hash.starts_with("$argon2id$v=19$m=19456,t=2,p=1$"), "{hash}");
        check_hash(&hash).unwrap();
        assert_eq!(passwords.compare("ann", Some(&hash), "horse").await, PasswordCheck::Wrong);
        assert_eq!(passwords.compare("ann", Some(&hash), "horse:battery").await, PasswordCheck::Right);
        assert_eq!(passwords.known.lock().len(), 1);
        assert_eq!(passwords.compare("ann", Some(&hash), "horse:battery").await, PasswordCheck::Right);
        assert_eq!(passwords.compare("nobody", None, "nobody's").await, PasswordCheck::Wrong);
        assert_eq!(passwords.compare("ann", Some(&hash), &"x".repeat(2_000)).await, PasswordCheck::Wrong);
        assert_eq!(passwords.known.lock().len(), 1, "what is wrong is not remembered");
    }

    /// Guarantees: a client that tries many passwords has to wait, and the queue is bounded.
    #[tokio::test]
    async fn many_comparisons_are_refused() {
        let passwords = Arc::new(Passwords::new());
        let _running = passwords.running.acquire_many(AT_ONCE as u32).await.unwrap();
        let _queue = passwords.queue.acquire_many(WAITING_MAX as u32).await.unwrap();
        assert_eq!(passwords.compare("ann", None, "x").await, PasswordCheck::TooMany);
    }

    #[test]
    fn other_hashes_are_refused() {
        let other = "$argon2i$v=19$m=19456,t=2,p=1$c29tZXNhbHRzb21l$iWh06vD8Fy27wf9npn6FXWiCX4K6pW6Ue1Bnzz07Z8A";
        for hash in ["secret", "$2b$12$abcdefghijklmnopqrstuv", other, "$argon2id$v=19$m=19456,t=2,p=1$c29tZXNhbHQ"] {
            assert!(check_hash(hash).is_err(), "{hash}");
        }
        let large = "$argon2id$v=19$m=2097152,t=2,p=1$c29tZXNhbHRzb21l$iWh06vD8Fy27wf9npn6FXWiCX4K6pW6Ue1Bnzz07Z8A";
        assert!(check_hash(large).unwrap_err().contains("1 GiB"));
    }
}
