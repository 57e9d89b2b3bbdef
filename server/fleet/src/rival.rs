//! Finds a starting listener's *rival*: a listener on another host that runs, and has the same paths in the same carbon.
//!
//! An announcement outlasts a killed process, so only a sign of life counts. That is a response or, from a listener that
//! cannot be called, a new announcement. Therefore a listener that could have rivals announces itself every
//! [`HEARTBEAT`].
use crate::announcement::now;
use crate::fleet::Fleet;
use crate::peer::Peer;
use crate::profile::{Profile, is_stored_name};
use crate::protocol::Call;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt};
use metlog_model::time::SECOND;
use metlog_read::Permissions;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// How often a listener is announced if it must be the only host of a carbon on another machine.
pub(crate) const HEARTBEAT: Duration = Duration::from_secs(5);
/// The longest that a slow store delays a start.
const LISTING_WAIT: Duration = Duration::from_secs(2);
/// The longest wait for a sign of life. It allows for a late heartbeat.
const SIGN_WAIT: Duration = Duration::from_secs(8);
const REREAD_AFTER: Duration = Duration::from_millis(500);
/// No new announcement is awaited after one of this age, in µs. It allows for the difference between two clocks.
const AGE_MAX_MICROS: i64 = 60 * SECOND;

impl Fleet {
    /// Returns the name of a rival of the listener that starts with this resolved profile. `configured` and `stored`
    /// are that listener's names in its file and in the warehouse.
    pub fn find_rival<'a>(
        &'a self,
        configured: &'a str,
        stored: &'a str,
        own: &'a Profile,
    ) -> BoxFuture<'a, Option<String>> {
        Box::pin(async move {
            let target = own.carbon.as_ref()?;
            let is_suspect = |peer: &Arc<Peer>| {
                peer.profile().is_some_and(|other| {
                    // A container may start before the one that it replaces has ended.
                    let is_replaced = other.hostname == own.hostname && is_stored_name(&peer.name, configured);
                    peer.name != stored && !is_replaced && other.carbon.as_ref().is_some_and(|it| it.overwrites(target))
                })
            };
            let (peers, _) = timeout(LISTING_WAIT, self.directory.peers()).await.ok()?;
            let mut signs =
                FuturesUnordered::from_iter(peers.into_iter().filter(is_suspect).map(|peer| self.name_if_alive(peer)));
            let first = async {
                while let Some(sign) = signs.next().await {
                    if sign.is_some() {
                        return sign;
                    }
                }
                None
            };
            timeout(SIGN_WAIT, first).await.ok()?
        })
    }

    /// Waits until the peer gives a sign of life, or is known to give none.
    async fn name_if_alive(&self, peer: Arc<Peer>) -> Option<String> {
        let (peer, reply) = self.call(vec![peer], Call::Status, &Permissions::everything()).await.pop()?;
        if reply.is_some() {
            return Some(peer.name.clone());
        }

        while peer.may_run_unheard() && now() - peer.announced_at < AGE_MAX_MICROS {
            sleep(REREAD_AFTER).await;
            let latest = self.directory.reread(&peer.name).await.filter(|latest| latest.may_run_unheard())?;
            if latest.announced_at != peer.announced_at {
                return Some(peer.name.clone());
            }
        }
        None
    }
}
