//! The probe that sends `GET /` over HTTP, on a fresh connection. The measured time includes the responding program as
//! well as the network.
use super::outcome::{Outcome, ProbeResult};
use super::socket::wall_nanos;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The client uses no pool and no proxy, so that each probe is a new connection to the node itself.
static CLIENT: LazyLock<Option<reqwest::Client>> =
    LazyLock::new(|| reqwest::Client::builder().no_proxy().pool_max_idle_per_host(0).build().ok());

/// Sends the request and returns the outcome. A response with any status counts as received. `late` is how far the
/// agent is behind its schedule.
pub async fn get(to: SocketAddr, timeout: Duration, late: Duration) -> ProbeResult {
    let single = ProbeResult::unanswered(wall_nanos(), late);
    let Some(client) = CLIENT.as_ref() else { return single };
    let started = Instant::now();
    match client.get(format!("http://{to}/")).timeout(timeout).send().await {
        Ok(_) => ProbeResult { outcome: Outcome::Received, rtt: Some(started.elapsed()), ..single },
        Err(error) if error.is_connect() && !error.is_timeout() => ProbeResult { outcome: Outcome::Refused, ..single },
        Err(_) => single,
    }
}
