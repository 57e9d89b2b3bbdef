//! Checks that sent messages have arrived, by comparing the server's counts with the sender's.
//!
//! Datagrams in metlog's binary wire format carry a sender ID, so the server counts them exactly, in that sender's row
//! of `/api/senders`. The other format, Metlog JSON, has no sender ID. For JSON, the only evidence is how many messages
//! the server received from anyone in the meantime, and how many datagrams the kernel dropped. A token that
//! is restricted to some loggers may not read those totals, so it can confirm only the binary format.
use crate::arguments::ServerOptions;
use crate::client::{ApiClient, runtime};
use crate::config::PORT_QUERY;
use crate::failure::Failure;
use crate::output::plural::{counted, verb};
use metlog_model::wire::limits::PORT_METLOG;
use reqwest::{Response, StatusCode};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::{SocketAddr, ToSocketAddrs};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// The wait for missing messages ends once the server's counts have not changed for this long.
const QUIET: Duration = Duration::from_secs(1);
/// One poll counts as at most this much of `QUIET`, however long it took. Otherwise a stall of this process or of the
/// server could use up the whole wait, and messages that are merely late would be reported as missing.
const LOOK_MAX: Duration = Duration::from_millis(100);
/// How often the server is polled while waiting.
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// A server that can be asked what has arrived.
#[derive(Debug)]
pub(crate) struct Arrival {
    server: ApiClient,
    runtime: Runtime,
}

/// A sender's row in `/api/senders`. An unknown sender has the default row, with a count of zero.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
struct Row {
    /// The number of distinct datagrams that the server has accepted from this sender.
    datagrams: u64,
}

/// The server's totals just before sending began, if the token may read them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Before(Option<Totals>);

/// The server's counts of all senders.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Deserialize)]
struct Totals {
    received: u64,
    #[serde(default)]
    dropped_by_kernel: u64,
}

/// What was sent.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Sent {
    /// The sender's id.
    pub sender: u64,
    /// The number of datagrams in the binary format, which carry the sender's ID and a sequence number.
    pub datagrams: u64,
    /// The number of all messages, in either format.
    pub messages: u64,
    /// The number of messages in Metlog JSON, which has no sequence numbers.
    pub json: u64,
}

/// A row of `/api/addresses`: a socket on which the server listens.
#[derive(Deserialize)]
struct Bound {
    name: String,
    address: String,
    receive_buffer: Option<usize>,
}

impl Arrival {
    /// Finds the server to ask: the one that `options` specify, or else a local one that listens at `to`, the address
    /// to which the messages are sent. Returns `None` if there is no such server.
    ///
    /// # Errors
    /// If the specified server is invalid.
    pub(crate) fn from_options(options: &ServerOptions, to: &str) -> Result<Option<Arrival>, Failure> {
        let runtime = runtime()?;
        if options.server.is_some() || options.config.is_some() {
            return Ok(Some(Arrival { server: ApiClient::new(options)?, runtime }));
        }
        let Some(address) = beside(to) else { return Ok(None) };
        let server = ApiClient::new(&ServerOptions { server: Some(address.to_string()), ..options.clone() })?;
        let arrival = Arrival { server, runtime };
        Ok(arrival.socket_at(to).is_some().then_some(arrival))
    }

    /// The server's socket that receives what is sent to `to`; `None` if it has none there, or does not respond.
    fn socket_at(&self, to: &str) -> Option<Bound> {
        let bound: Vec<Bound> = self.get("/api/addresses", &[]).ok()?;
        bound.into_iter().find(|bound| bound.name == "metlog" && is_at(&bound.address, to))
    }

    /// The bytes of receive buffer of the server's socket at `to`, if the server tells them.
    pub(crate) fn receive_buffer(&self, to: &str) -> Option<usize> {
        self.socket_at(to)?.receive_buffer
    }

    /// The server's HTTP host and port, for use in messages.
    pub(crate) fn address(&self) -> &str {
        self.server.address()
    }

    /// Reads the server's current counts. Call this before sending, and pass the result to `compare`.
    ///
    /// # Errors
    /// If the server does not respond.
    pub(crate) fn begin(&self) -> Result<Before, Failure> {
        self.totals().map(Before)
    }

    fn totals(&self) -> Result<Option<Totals>, Failure> {
        let path = "/api/ledger";
        self.runtime.block_on(async {
            let response = self.server.get_with_timeout(path, &[]).await?;
            if response.status() == StatusCode::FORBIDDEN {
                return Ok(None);
            }
            self.read(path, response).await.map(Some)
        })
    }

    /// Fetches the server's counts for a sender.
    fn row(&self, sender: u64) -> Result<Row, Failure> {
        let rows: Vec<Row> = self.get("/api/senders", &[("sender", &format!("{sender:016x}"))])?;
        Ok(rows.first().copied().unwrap_or_default())
    }

    /// Returns the sender's sequence numbers, from `from` on, that the server has synced to disk.
    ///
    /// # Errors
    /// If the server does not respond.
    pub(crate) fn synced(&self, sender: u64, from: u64) -> Result<Vec<u64>, Failure> {
        #[derive(Deserialize)]
        struct Synced {
            synced: Vec<u64>,
        }
        let sender = format!("{sender:016x}");
        let rows: Vec<Synced> = self.get("/api/senders", &[("sender", &sender), ("synced_from", &from.to_string())])?;
        Ok(rows.into_iter().flat_map(|row| row.synced).collect())
    }

    /// Waits until everything has arrived or nothing more comes, and describes the outcome.
    ///
    /// # Errors
    /// If something is missing, or the server does not respond.
    pub(crate) fn compare(&self, before: &Before, sent: &Sent) -> Result<String, Failure> {
        let mut found = (Row::default(), before.0);
        let mut quiet = Duration::ZERO;
        let mut looked = Instant::now();
        loop {
            let now = (self.row(sent.sender)?, self.totals()?);
            quiet += looked.elapsed().min(LOOK_MAX);
            looked = Instant::now();
            if now != found {
                found = now;
                quiet = Duration::ZERO;
            }
            let (row, totals) = found;
            let totals = before.0.zip(totals);
            let missing = missing(sent, &row, totals);
            if missing.is_none() && totals.is_none() && sent.json > 0 {
                let messages = counted(sent.json, "message");
                return Ok(format!(
                    "delivery of {messages} in Metlog JSON not verified: that needs a token for all loggers"
                ));
            }
            if missing.is_none() {
                return Ok(format!("{} received everything", self.address()));
            }
            if let Some(missing) = missing.filter(|_| quiet > QUIET) {
                return Err(Failure::failed(format!("not everything arrived at {}: {missing}", self.address())));
            }
            std::thread::sleep(LOOK_AGAIN);
        }
    }

    fn get<T: DeserializeOwned>(&self, path: &str, pairs: &[(&str, &str)]) -> Result<T, Failure> {
        self.runtime.block_on(async { self.read(path, self.server.get_with_timeout(path, pairs).await?).await })
    }

    async fn read<T: DeserializeOwned>(&self, path: &str, response: Response) -> Result<T, Failure> {
        self.server.decode(path, self.server.successful(response).await?).await
    }
}

/// Describes what has not arrived, or returns `None` if nothing is known to be missing. `totals` are those before
/// sending, and now.
fn missing(sent: &Sent, row: &Row, totals: Option<(Totals, Totals)>) -> Option<String> {
    let datagrams = sent.datagrams.saturating_sub(row.datagrams);
    let received = totals.map(|(before, now)| now.received.saturating_sub(before.received));
    let messages = received.map_or(0, |received| sent.messages.saturating_sub(received));
    let dropped = totals.map_or(0, |(before, now)| now.dropped_by_kernel.saturating_sub(before.dropped_by_kernel));
    if datagrams > 0 {
        let all = counted(sent.datagrams, "datagram");
        let least =
            if messages > 0 { format!(", with at least {}", counted(messages, "message")) } else { String::new() };
        return Some(format!("{datagrams} of {all} {} missing{least}", verb(datagrams, "is", "are")));
    }
    if messages > 0 {
        let all = counted(sent.messages, "message");
        return Some(format!("at least {messages} of {all} {} missing", verb(messages, "is", "are")));
    }
    (sent.json > 0 && dropped > 0).then(|| {
        let datagrams = counted(dropped, "datagram");
        format!("the server's kernel dropped {datagrams} in the meantime; the sender is unknown, because Metlog JSON has no sequence numbers")
    })
}

/// Guesses the HTTP address of the server that listens at `to`, if `to` is on this host. `--listen-offset` shifts all
/// ports alike, so the two ports are assumed to be as far apart as their defaults.
fn beside(to: &str) -> Option<SocketAddr> {
    if to.starts_with("unix:") {
        return Some(SocketAddr::from(([127, 0, 0, 1], PORT_QUERY)));
    }
    let address = to.to_socket_addrs().ok()?.find(|address| address.ip().is_loopback())?;
    let port = address.port().checked_add(PORT_QUERY - PORT_METLOG)?;
    Some(SocketAddr::new(address.ip(), port))
}

/// True if data sent to `to` reaches a socket bound to `bound`.
fn is_at(bound: &str, to: &str) -> bool {
    if bound.starts_with("unix:") || to.starts_with("unix:") {
        return bound == to;
    }
    let (Ok(bound), Ok(mut to)) = (bound.parse::<SocketAddr>(), to.to_socket_addrs()) else { return false };
    to.any(|to| to.port() == bound.port() && (bound.ip() == to.ip() || bound.ip().is_unspecified()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(sent: Sent, row: u64, received: u64, dropped: u64, expected: Option<&str>) {
        let before = Totals { received: 1_000, dropped_by_kernel: 5 };
        let now = Totals { received: 1_000 + received, dropped_by_kernel: 5 + dropped };
        let row = Row { datagrams: row };
        assert_eq!(missing(&sent, &row, Some((before, now))).as_deref(), expected);
    }

    #[test]
    fn what_is_missing_is_told_as_far_as_it_is_known() {
        let texts = Sent { datagrams: 10, messages: 100, ..Sent::default() };
        check(texts, 10, 100, 0, None);
        check(texts, 10, 100, 3, None);
        check(texts, 9, 95, 1, Some("1 of 10 datagrams is missing, with at least 5 messages"));
        check(texts, 8, 500, 0, Some("2 of 10 datagrams are missing"));
        let json = Sent { messages: 100, json: 100, ..Sent::default() };
        check(json, 0, 100, 0, None);
        check(json, 0, 99, 1, Some("at least 1 of 100 messages is missing"));
        check(
            json,
            0,
            200,
            1,
            Some(
                "the server's kernel dropped 1 datagram in the meantime; the sender is unknown, because Metlog JSON has no sequence numbers",
            ),
        );
    }

    #[test]
    fn the_senders_row_alone_tells_of_missing_datagrams() {
        let sent = Sent { datagrams: 10, messages: 100, ..Sent::default() };
        assert_eq!(missing(&sent, &Row { datagrams: 10 }, None), None);
        assert_eq!(missing(&sent, &Row { datagrams: 9 }, None).as_deref(), Some("1 of 10 datagrams is missing"));
    }

    #[test]
    fn the_server_beside_an_address_is_found() {
        assert_eq!(beside("127.0.0.1:5565"), Some("127.0.0.1:5580".parse().unwrap()));
        assert_eq!(beside("127.0.0.1:6565"), Some("127.0.0.1:6580".parse().unwrap()));
        assert_eq!(beside("unix:/run/m.sock"), Some("127.0.0.1:5580".parse().unwrap()));
        assert_eq!(beside("192.0.2.1:5565"), None, "another host is asked only where it is named");
        for (bound, to, expected) in [
            ("0.0.0.0:5565", "127.0.0.1:5565", true),
            ("127.0.0.1:5565", "127.0.0.1:5565", true),
            ("127.0.0.1:5566", "127.0.0.1:5565", false),
            ("unix:/a", "unix:/a", true),
            ("unix:/a", "127.0.0.1:5565", false),
        ] {
            assert_eq!(is_at(bound, to), expected, "{bound} {to}");
        }
    }
}
