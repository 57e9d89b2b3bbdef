//! `GET /api/tail`: streams messages as JSON lines, as they arrive.
//!
//! Messages arrive at *listeners*, the processes that receive them for the warehouse. A tail covers this process's
//! listener and its *peers*, the other listeners. Each listener applies the request's filter itself.
//!
//! A line is a message unless it has the key `missed_batches` or `live`:
//!
//! ```text
//! {"missed_batches": 3, "missed_messages": 120}
//! {"missed_batches": 0, "gap": "messages of the listener web_2 are not shown: no response"}
//! {"live": {"received": 900, "matched": 40, "shown": 10, "missed": 0}}
//! ```
//!
//! A slow reader misses messages, and is told how many. With the parameter `rate`, at most that many messages are sent
//! per second, and a `live` line reports the counts each second.
use crate::error::bad_request;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use arrow::json::writer::{LineDelimited, WriterBuilder};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::{self, BoxStream};
use metlog_fleet::{Fleet, TailEvent};
use metlog_listener::{Listener, Live, LiveEvent};
use metlog_model::table::Table;
use metlog_read::Permissions;
use metlog_read::filter::{Filter, FilterError, term};
use metlog_runtime::openapi::Description;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval};

/// The OpenAPI description of this file's route.
pub(crate) const OPENAPI: Description = Description::new(include_str!("tail.json"));

/// The key of a line that reports missed rows: the number of batches that came too fast for the reader. Batches of
/// other tables than `messages` count too.
pub const MISSED: &str = "missed_batches";
/// A further key of a `missed_batches` line: how many messages the batches contained, before filtering. The key is
/// omitted for readers who are restricted to some loggers.
pub const MISSED_MESSAGES: &str = "missed_messages";
/// A further key of a `missed_batches` line: which listener's messages are not shown, and why. Such a line has 0 for
/// `missed_batches`.
pub const GAP: &str = "gap";
/// The key of a line that counts messages received, matched, shown and missed.
pub const COUNTS: &str = "live";

/// Maximum `rate`, in messages per second.
const RATE_MAX: u32 = 1_000;
/// The rate is enforced in this many parts of each second, so that the output flows instead of coming in bursts.
const PARTS_OF_SECOND: u32 = 4;

/// The parameters of `/api/tail`; all that are given must match.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TailQuery {
    r#type: Option<String>,
    logger: Option<String>,
    token: Option<String>,
    /// This severity or worse: a number or a name.
    severity: Option<String>,
    /// A substring of the payload.
    text: Option<String>,
    #[serde(default)]
    filter: String,
    /// Maximum messages per second.
    rate: Option<u32>,
}

impl TailQuery {
    fn filter(&self) -> Result<Filter, FilterError> {
        let mut filter = Filter::parse(Table::Messages, &self.filter)?;
        for (column, value) in [("type", &self.r#type), ("logger", &self.logger), ("token", &self.token)] {
            if let Some(value) = value {
                filter = filter.and(Filter::equal(Table::Messages, column, value)?);
            }
        }
        if let Some(severity) = &self.severity {
            filter = filter.and(Filter::parse(Table::Messages, &term("severity", "<=", severity))?);
        }
        if let Some(text) = &self.text {
            filter = filter.and(Filter::containing(Table::Messages, text)?);
        }
        Ok(filter)
    }
}

/// Returns the route that tails this process's listener and its peers.
pub(crate) fn routes(listener: Option<Listener>, fleet: Option<Fleet>) -> Router {
    OPENAPI.register(Router::new(), Router::route, [("/api/tail", get(tail))]).with_state((listener, fleet))
}

/// Returns this listener's lines for a tail that runs on another server, or `None` if the parameters are invalid.
pub(crate) fn for_peer(
    listener: &Listener,
    parameters: Value,
    permissions: Permissions,
) -> Option<BoxStream<'static, Bytes>> {
    let query: TailQuery = serde_json::from_value(parameters).ok()?;
    let rate = query.rate.map(|rate| rate.min(RATE_MAX));
    Some(Tail::new(Some(listener.subscribe()), None, permissions, query.filter().ok()?, rate).lines())
}

/// Streams until the reader disconnects or the listener stops.
async fn tail(
    State((listener, fleet)): State<(Option<Listener>, Option<Fleet>)>,
    permissions: Permissions,
    query: Result<Query<TailQuery>, QueryRejection>,
) -> Response {
    let query = match query {
        Ok(Query(query)) => query,
        Err(rejection) => return bad_request(&rejection.body_text(), json!({})),
    };
    let filter = match query.filter() {
        Ok(filter) => filter,
        Err(error) => {
            let details = json!({"position": error.position, "nearest": error.nearest});
            return bad_request(&error.to_string(), details);
        }
    };
    if query.rate.is_some_and(|rate| !(1..=RATE_MAX).contains(&rate)) {
        return bad_request(&format!("rate must be from 1 to {RATE_MAX} messages per second"), json!({}));
    }
    let live = listener.map(|listener| listener.subscribe());
    let peers = OptionFuture::from(fleet.as_ref().map(|fleet| fleet.tail(json!(query), permissions.clone()))).await;
    let lines = Tail::new(live, peers, permissions, filter, query.rate).lines().map(Ok::<_, Infallible>);
    ([(header::CONTENT_TYPE, "application/x-ndjson")], Body::from_stream(lines)).into_response()
}

/// Message counts since the reader connected.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct Counts {
    /// All messages the reader may see, except missed ones.
    received: u64,
    /// The received messages that match the filter.
    matched: u64,
    /// Matching messages that were sent.
    shown: u64,
    /// Messages that came too fast to be checked against the filter.
    missed: u64,
}

/// The keys that distinguish a peer's status lines from its messages.
#[derive(Deserialize)]
struct PeerLine {
    live: Option<Counts>,
    missed_batches: Option<u64>,
}

/// Enforces `rate` by tracking how many more messages may be sent in the current part of a second.
struct Budget {
    rate: u32,
    tick: Interval,
    ticks: u32,
    left: usize,
}

impl Budget {
    fn new(rate: u32) -> Budget {
        let mut tick = interval(Duration::from_secs(1) / PARTS_OF_SECOND);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Budget { rate, tick, ticks: 0, left: 0 }
    }

    /// Starts the next fraction of a second; returns true at the start of a full second.
    fn refill(&mut self) -> bool {
        let part = self.ticks % PARTS_OF_SECOND;
        self.ticks = self.ticks.wrapping_add(1);
        // The allowances within one second add up to the rate.
        self.left = (self.rate * (part + 1) / PARTS_OF_SECOND - self.rate * part / PARTS_OF_SECOND) as usize;
        part == 0
    }
}

/// The state of one reader's tail.
struct Tail {
    live: Option<Live>,
    peers: Option<mpsc::Receiver<TailEvent>>,
    /// The counts that each peer last reported, from which the increases are computed.
    peer_counts: HashMap<String, Counts>,
    permissions: Permissions,
    filter: Filter,
    counts: Counts,
    budget: Option<Budget>,
}

impl Tail {
    fn new(
        live: Option<Live>,
        peers: Option<mpsc::Receiver<TailEvent>>,
        permissions: Permissions,
        filter: Filter,
        rate: Option<u32>,
    ) -> Tail {
        let counts = Counts::default();
        let budget = rate.map(Budget::new);
        Tail { live, peers, peer_counts: HashMap::new(), permissions, filter, counts, budget }
    }

    fn lines(self) -> BoxStream<'static, Bytes> {
        stream::unfold(self, |mut tail| async move { Some((tail.next_lines().await?.into(), tail)) }).boxed()
    }

    /// The next available lines, never empty; `None` once the listener has stopped.
    async fn next_lines(&mut self) -> Option<Vec<u8>> {
        loop {
            let own = OptionFuture::from(self.live.as_mut().map(Live::next));
            let peers = OptionFuture::from(self.peers.as_mut().map(mpsc::Receiver::recv));
            let tick = OptionFuture::from(self.budget.as_mut().map(|budget| budget.tick.tick()));
            let lines = tokio::select! {
                Some(event) = own => self.own_lines(event?),
                Some(event) = peers => match event? {
                    TailEvent::Lines { listener, lines } => self.peer_lines(&listener, &lines),
                    TailEvent::Gap(why) => line(&json!({ MISSED: 0, GAP: why })),
                },
                Some(_) = tick => match self.budget.as_mut().is_some_and(Budget::refill) {
                    true => line(&json!({ COUNTS: self.counts })),
                    false => Vec::new(),
                },
                else => return None,
            };
            if !lines.is_empty() {
                return Some(lines);
            }
        }
    }

    fn own_lines(&mut self, event: LiveEvent) -> Vec<u8> {
        match event {
            LiveEvent::Missed { batches, rows } => self.missed(batches, rows[Table::Messages]),
            LiveEvent::Rows(rows) if rows.table == Table::Messages => {
                self.render(&rows.batch).unwrap_or_else(|error| {
                    tracing::error!(%error, "messages could not be shown");
                    Vec::new()
                })
            }
            LiveEvent::Rows(_) => Vec::new(),
        }
    }

    /// Returns the lines of a peer that are to be shown. The peer has already applied the permissions and the filter.
    /// The peer's counts are added to this reader's, and the rate applies to all listeners together.
    fn peer_lines(&mut self, peer: &str, lines: &[u8]) -> Vec<u8> {
        let mut shown = Vec::new();
        for text in lines.split_inclusive(|byte| *byte == b'\n').filter(|text| text.ends_with(b"}\n")) {
            match serde_json::from_slice(text) {
                Ok(PeerLine { live: Some(now), .. }) => {
                    let before = self.peer_counts.insert(peer.to_owned(), now).unwrap_or_default();
                    let add = |sum: &mut u64, now: u64, before| *sum = sum.saturating_add(now.saturating_sub(before));
                    add(&mut self.counts.received, now.received, before.received);
                    add(&mut self.counts.matched, now.matched, before.matched);
                    add(&mut self.counts.missed, now.missed, before.missed);
                }
                Ok(PeerLine { missed_batches, .. }) if missed_batches.is_some() || self.allow(1) == 1 => {
                    shown.extend_from_slice(text);
                }
                _ => (),
            }
        }
        shown
    }

    /// Given a number of matching `messages`, returns how many the rate allows now, and counts those as shown.
    fn allow(&mut self, mut messages: usize) -> usize {
        if let Some(budget) = &mut self.budget {
            messages = messages.min(budget.left);
            budget.left -= messages;
        }
        self.counts.shown += messages as u64;
        messages
    }

    /// Returns the line that reports missed rows. A reader who may see only some loggers gets no message count, which
    /// would reveal how much the other loggers send.
    fn missed(&mut self, batches: u64, messages: u64) -> Vec<u8> {
        if self.permissions.is_restricted() {
            return line(&json!({ MISSED: batches }));
        }
        self.counts.missed += messages;
        match messages {
            0 => Vec::new(),
            _ => line(&json!({ MISSED: batches, MISSED_MESSAGES: messages })),
        }
    }

    fn render(&mut self, batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
        let seen = self.permissions.filter(Table::Messages, batch)?;
        let matched = self.filter.apply(&seen)?;
        let shown = matched.slice(0, self.allow(matched.num_rows()));
        self.counts.received += seen.num_rows() as u64;
        self.counts.matched += matched.num_rows() as u64;
        json_lines(&shown)
    }
}

fn line(value: &Value) -> Vec<u8> {
    format!("{value}\n").into_bytes()
}

fn json_lines(batch: &RecordBatch) -> Result<Vec<u8>, ArrowError> {
    if batch.num_rows() == 0 {
        return Ok(Vec::new());
    }
    let mut writer = WriterBuilder::new().with_explicit_nulls(true).build::<_, LineDelimited>(Vec::new());
    writer.write(batch)?;
    writer.finish()?;
    Ok(writer.into_inner())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sql(query: &str) -> Result<String, String> {
        let query: TailQuery = serde_json::from_str(query).map_err(|error| error.to_string())?;
        query.filter().map(|filter| filter.to_sql()).map_err(|error| error.to_string())
    }

    #[test]
    fn all_parameters_must_match() {
        let query = r#"{"type": "a b", "logger": "x'y", "token": "(", "severity": "warning", "text": "type=z", "filter": "pid=1 or pid=2"}"#;
        let expected = "(pid = 1 or pid = 2) and type = 'a b' and logger = 'x''y' and array_has(tokens, '(') \
                        and severity <= 4 and contains(payload, 'type=z')";
        assert_eq!(sql(query).unwrap(), expected);
        assert_eq!(sql("{}").unwrap(), "true");
        assert!(sql(r#"{"severity": "loud"}"#).unwrap_err().contains("not a severity"));
        assert!(sql(r#"{"filter": "tipe=x"}"#).unwrap_err().contains("did you mean `type`"));
    }

    #[tokio::test]
    async fn peers_share_the_rate_and_add_to_the_counts() {
        let mut tail = Tail::new(None, None, Permissions::everything(), Filter::all(Table::Messages), Some(8));
        tail.budget.as_mut().unwrap().refill();
        let counts = |n: u64| line(&json!({ COUNTS: Counts { received: 2 * n, matched: n, ..Counts::default() } }));
        assert_eq!(tail.peer_lines("a", b"not json}\n{\"pid\":1}\n{\"pid\":"), b"{\"pid\":1}\n");
        let more = b"{\"pid\":2}\n{\"pid\":3}\n{\"missed_batches\":1}\n";
        assert_eq!(tail.peer_lines("b", more), b"{\"pid\":2}\n{\"missed_batches\":1}\n");
        // The last two reports are from a new connection to `a`, whose counts start at zero again.
        for (peer, matched) in [("a", 1), ("b", 5), ("a", 3), ("a", 0), ("a", 2)] {
            assert_eq!(tail.peer_lines(peer, &counts(matched)), b"");
        }
        assert_eq!((tail.counts.received, tail.counts.matched, tail.counts.shown), (20, 10, 2));
    }

    #[tokio::test]
    async fn the_parts_of_a_second_add_up_to_the_rate() {
        for rate in [1, 3, 50, RATE_MAX] {
            let mut budget = Budget::new(rate);
            let parts: Vec<(bool, usize)> = (0..8).map(|_| (budget.refill(), budget.left)).collect();
            assert_eq!(parts.iter().map(|(_, left)| left).sum::<usize>(), 2 * rate as usize, "{rate}");
            assert_eq!(parts.iter().filter(|(is_second, _)| *is_second).count(), 2);
        }
    }
}
