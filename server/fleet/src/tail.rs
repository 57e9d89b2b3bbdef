//! Follows the live tails of all peers, including peers that start or come back later.
use crate::fleet::Fleet;
use crate::protocol::Call;
use arrow_flight::FlightData;
use bytes::Bytes;
use metlog_read::Permissions;
use serde_json::Value;
use std::collections::HashSet;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tonic::Streaming;

/// How often peers that are not being followed yet are called again.
const CALL_INTERVAL: Duration = Duration::from_secs(1);
/// How many events can wait for the reader. If the reader falls further behind, each peer skips messages, and reports
/// how many.
const EVENTS_MAX: usize = 4;

/// An event in the combined live tail of all peers.
#[derive(Debug, PartialEq, Eq)]
pub enum TailEvent {
    /// Lines from one peer, as that peer's own `/api/tail` would send them.
    Lines {
        /// The name of the peer.
        listener: String,
        /// Whole lines, which are not validated.
        lines: Bytes,
    },
    /// Some peers' messages are missing, for the given reason. Sent once for each outage.
    Gap(String),
}

impl Fleet {
    /// Starts following all peers, and returns once those that respond are being followed. `parameters` are the query
    /// parameters of `/api/tail`.
    pub async fn tail(&self, parameters: Value, permissions: Permissions) -> mpsc::Receiver<TailEvent> {
        let (events, received) = mpsc::channel(EVENTS_MAX);
        let (started, has_started) = oneshot::channel();
        let fleet = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                () = fleet.follow(Call::Tail(parameters), permissions, &events, started) => (),
                () = events.closed() => (),
            }
        });
        let _ = has_started.await;
        received
    }

    async fn follow(
        &self,
        call: Call,
        permissions: Permissions,
        events: &mpsc::Sender<TailEvent>,
        started: oneshot::Sender<()>,
    ) {
        let mut tails = JoinSet::new();
        let mut followed = HashSet::new();
        let mut started = Some(started);
        let mut reported = HashSet::new();
        loop {
            while let Some(Ok(ended)) = tails.try_join_next() {
                followed.remove(&ended);
            }
            let (mut peers, error) = self.directory.peers().await;
            peers.retain(|peer| !followed.contains(&peer.name));
            // Each gap has the name of its listener, or `None` if the listing failed, so that it is reported only once.
            let mut gaps: Vec<(Option<String>, String)> = error.map(|error| (None, error)).into_iter().collect();
            for (peer, reply) in self.call(peers, call.clone(), &permissions).await {
                let name = peer.name.clone();
                if let Some(reply) = reply {
                    followed.insert(name.clone());
                    tails.spawn(forward(name, reply.rest, events.clone()));
                } else if let Some(why) = self.problem(&peer) {
                    gaps.push((Some(name.clone()), format!("messages of the listener {name} are not shown: {why}")));
                }
            }
            // After the first round of calls, let `tail` return.
            drop(started.take());
            let before = std::mem::replace(&mut reported, gaps.iter().map(|(of, _)| of.clone()).collect());
            for (_, gap) in gaps.into_iter().filter(|(of, _)| !before.contains(of)) {
                let _ = events.send(TailEvent::Gap(gap)).await;
            }
            tokio::time::sleep(CALL_INTERVAL).await;
        }
    }
}

/// Forwards one peer's lines to `events`, and returns the listener's name when its tail ends.
async fn forward(listener: String, mut messages: Streaming<FlightData>, events: mpsc::Sender<TailEvent>) -> String {
    while let Ok(Some(message)) = messages.message().await {
        let _ = events.send(TailEvent::Lines { listener: listener.clone(), lines: message.app_metadata }).await;
    }
    listener
}
