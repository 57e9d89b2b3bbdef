//! Runs the live traffic of `metlog up --demo`: a simulated shop, and a simulated mesh, in which the shop's hosts
//! measure the network between them.
//!
//! Both send to the real sockets of this process's listener.
mod datagrams;
pub(super) mod folder;
pub(super) mod history;
mod hosts;
mod mesh;
pub(super) mod saved;
mod shop;

use datagrams::Datagrams;
use metlog_daemon::client::reachable;
use metlog_listener::Submit;
use metlog_model::time::{HOUR, SECOND};
use metlog_model::wire::v1::SigningKey;
use rand::SeedableRng;
use rand::rngs::StdRng;
use shop::{Sample, Shop};
use socket2::{SockAddr, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The example queries that the start-up text suggests.
pub(super) const QUERIES: [&str; 3] = [
    "select type, logger, count(*) as n from messages group by type, logger order by n desc",
    "select fields['path'] as path, percentile_cont(0.95) within group (order by cast(fields['ms'] as double)) as p95_ms from messages where type = 'page' group by path order by p95_ms desc",
    "select timestamp, name, count, min, max from metrics where name like 'shop.%' order by timestamp desc, name limit 10",
];

/// How long a demo thread sleeps at a time, and how long one send may block. It is short, so that the demo stops
/// promptly.
const LOOK: Duration = Duration::from_millis(100);

/// A request that ended longer ago than this was missed.
const LATE: i64 = 10 * SECOND;
/// How far back missed requests are made up for.
const MISSED_MAX: i64 = 3 * HOUR;

/// Why the demo cannot start.
#[derive(Debug, thiserror::Error)]
pub(super) enum DemoError {
    #[error("--demo: no listener.metlog to send to")]
    NoSocket,
    #[error("--demo: {address}: {cause}")]
    Connect { address: String, cause: io::Error },
    #[error("--demo: {0}")]
    Spawn(io::Error),
}

/// A running demo; stops on drop.
#[derive(Debug, Default)]
pub(super) struct Demo {
    end: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Demo {
    /// Starts the demo. `addresses` are the listener's bound addresses, and `key` is a signing key that the listener
    /// accepts.
    ///
    /// # Errors
    /// If there is nowhere to send to, or a thread cannot be started.
    pub(super) fn start(addresses: &[(String, String)], key: Option<&SigningKey>) -> Result<Demo, DemoError> {
        let outlet = |name: &str| {
            let found = addresses.iter().find(|(bound, _)| bound == name);
            found
                .map(|(_, address)| {
                    connect(address).map_err(|cause| DemoError::Connect { address: address.clone(), cause })
                })
                .transpose()
        };
        let metlog = || outlet("metlog")?.ok_or(DemoError::NoSocket);
        let mut demo = Demo::default();
        let socket = metlog()?;
        let statsd = outlet("statsd")?;
        let signing = key.cloned();
        demo.spawn("demo", move |end| run(&socket, statsd.as_ref(), signing, end))?;
        let socket = metlog()?;
        let signing = key.cloned();
        demo.spawn("demo-mesh", move |end| mesh::run(&socket, signing, end))?;
        Ok(demo)
    }

    /// Starts submitting the simulated hosts' Prometheus metrics.
    ///
    /// They are handed to the listener within the process, because the HTTP port that would take them (`listener.http`)
    /// is off by default.
    pub(super) fn scraping(self, submit: Submit) -> Demo {
        let end = Arc::clone(&self.end);
        tokio::spawn(async move {
            while !end.load(Ordering::Relaxed) {
                // A refused scrape only leaves a gap in the charts.
                _ = hosts::submit(&submit, &[now()]).await;
                tokio::time::sleep(Duration::from_micros(hosts::INTERVAL.unsigned_abs())).await;
            }
        });
        self
    }

    fn spawn(&mut self, name: &str, run: impl FnOnce(&AtomicBool) + Send + 'static) -> Result<(), DemoError> {
        let end = Arc::clone(&self.end);
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || run(&end));
        self.threads.push(thread.map_err(DemoError::Spawn)?);
        Ok(())
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

/// Opens a socket that sends datagrams to one of the listener's bound addresses.
fn connect(bound: &str) -> io::Result<Socket> {
    let address = match bound.starts_with('/') {
        true => SockAddr::unix(bound)?,
        false => reachable(bound).parse::<SocketAddr>().map_err(io::Error::other)?.into(),
    };
    let socket = Socket::new(address.domain(), Type::DGRAM, None)?;
    socket.set_write_timeout(Some(LOOK))?;
    socket.connect(&address).map(|()| socket)
}

/// Returns the current time in microseconds since the Unix epoch.
fn now() -> i64 {
    chrono::Utc::now().timestamp_micros()
}

fn this_host() -> String {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    if name.trim().is_empty() { "localhost".to_owned() } else { name.trim().to_owned() }
}

/// Sends the data of each simulated request when that request ends. Runs until `end` is set.
fn run(metlog: &Socket, statsd: Option<&Socket>, key: Option<SigningKey>, end: &AtomicBool) {
    let mut shop = Shop { random: StdRng::from_rng(&mut rand::rng()), start: now() };
    let mut datagrams = Datagrams::new(&this_host(), key);
    let mut at = shop.start;
    // Start with a checkout, so that the backend services appear at once. Otherwise that could take over a minute.
    let mut request = shop.request(at, Some(shop::Kind::Checkout));
    while !end.load(Ordering::Relaxed) {
        if now() < request.end {
            std::thread::sleep(LOOK);
            continue;
        }
        datagrams.add(now(), &request);
        for datagram in datagrams.take() {
            // A failed send needs no handling: the listener sees a gap in the sequence numbers, and counts the loss.
            _ = metlog.send(&datagram);
        }

        // After a suspension of the host, the missed requests are sent, slowly enough for the socket's buffer. statsd
        // has no times, so their samples would all count now.
        if now() - request.end > LATE {
            std::thread::sleep(Duration::from_millis(1));
        } else if let Some(statsd) = statsd {
            _ = statsd.send(request.samples.iter().map(statsd_line).collect::<String>().as_bytes());
        }
        at = shop.next(at.max(now() - MISSED_MAX));
        request = shop.request(at, None);
    }
}

fn statsd_line(Sample { service, name, is_timer, value }: &Sample) -> String {
    format!("{name}:{value}|{}|#service:{}\n", if *is_timer { "ms" } else { "c" }, service.name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn needs_a_listener_to_send_to() {
        assert!(Demo::start(&[], None).unwrap_err().to_string().contains("no listener.metlog"));
    }
}
