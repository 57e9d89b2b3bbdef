//! Logs the requests that `[listener.submit]` does not allow. Otherwise a wrong token would show only in the shipper's
//! own log.
use crate::clock::wall_seconds;
use crate::config::submit::{Denied, SubmitConfig};
use crate::intake::peer::peer_of;
use axum::extract::Request;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// Each reason is logged at most this often.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// How much of a request's path is logged.
const PATH_CHARS_MAX: usize = 100;

/// When each reason was last logged.
#[derive(Debug, Default)]
pub struct Denials(Mutex<HashMap<&'static str, Instant>>);

impl Denials {
    /// Checks that a request may post to all loggers, and logs a denial at a limited rate.
    pub fn check(&self, config: &SubmitConfig, request: &Request) -> Result<(), Denied> {
        let Err(denied) = config.allow_any(request.headers(), wall_seconds()) else { return Ok(()) };
        let mut logged_at = self.0.lock();
        if logged_at.get(reason(denied)).is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
            logged_at.insert(reason(denied), Instant::now());
            let sender = peer_of(request).map(|peer| format!(" from {}", peer.ip())).unwrap_or_default();
            let path: String = request.uri().path().chars().take(PATH_CHARS_MAX).collect();
            tracing::warn!("listener.http: refused a request{sender} to {path:?}: {}", denied.message());
        }
        Err(denied)
    }
}

/// The ledger's rejection reason for a denial.
pub fn reason(denied: Denied) -> &'static str {
    match denied {
        Denied::NoToken | Denied::UnknownLogger => "no_token",
        Denied::WrongToken => "wrong_token",
        Denied::Expired => "expired_token",
        Denied::Origin => "wrong_origin",
    }
}
