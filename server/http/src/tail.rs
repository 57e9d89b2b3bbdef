//! `GET /api/tail`: streams messages as JSON lines, as they arrive.
//!
//! A tail covers this process's listener and its peers. Each listener applies the request's filter itself.
//!
//! A line is a message unless it has the key `missed_batches` or `live`:
//!
//! ```text
//! {"missed_batches": 3, "missed_messages": 120}
//! {"missed_batches": 0, "gap": "messages of the listener web_2 are not shown: no response"}
//! {"live": {"received": 900, "matched": 40, "shown": 10, "skipped": 30, "missed": 0}}
//! ```
//!
//! A slow reader misses messages, and is told how many. With the parameter `rate`, at most that many messages are sent
//! per second, and a `live` line reports the counts each second. A second's allowance can be used at once, so a batch
//! arrives whole, and the messages that the rate skips belong right before the next `live` line.
use crate::error::bad_request;
use arrow::array::RecordBatch;
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use arrow::json::writer::{LineDelimited, WriterBuilder};
use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderName, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::{self, BoxStream};
use metlog_fleet::{Fleet, TailEvent};
use metlog_listener::{Listener, Live, LiveEvent};
use metlog_model::table::Table;
use metlog_read::Permissions;
use metlog_read::filter::{Filter, FilterError, Operator, term};
use metlog_runtime::openapi::Description;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::HashMap;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Interval, MissedTickBehavior, interval, timeout};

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
/// The key of a line that counts messages received, matched, shown, skipped and missed.
pub const COUNTS: &str = "live";

/// Maximum `rate`, in messages per second.
const RATE_MAX: u32 = 1_000;
/// The longest time without output. Proxies end a silent response, by default often after 30 or 60 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(15);
/// The header with which a response tells nginx not to hold it back in a buffer.
const NGINX_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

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
            filter = filter.and(Filter::parse(Table::Messages, &term("severity", Operator::AtMost, severity))?);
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
    let lines = Tail::new(live, peers, permissions, filter, query.rate).lines();
    let headers = [(header::CONTENT_TYPE, "application/x-ndjson"), (NGINX_BUFFERING, "no")];
    (headers, Body::from_stream(never_silent(lines).map(Ok::<_, Infallible>))).into_response()
}

/// Sends a space after each [`SILENCE_MAX`] without a line. JSON allows spaces before a value, so readers need not know
/// about them, whereas they could take a further kind of line for a message.
fn never_silent(lines: BoxStream<'static, Bytes>) -> BoxStream<'static, Bytes> {
    let chunks = stream::unfold(lines, |mut lines| async move {
        let chunk = timeout(SILENCE_MAX, lines.next()).await.unwrap_or(Some(Bytes::from_static(b" ")))?;
        Some((chunk, lines))
    });
    chunks.boxed()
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
    /// Matching messages that the rate left out.
    skipped: u64,
    /// Messages that came too fast to be checked against the filter.
    missed: u64,
}

/// The keys that distinguish a peer's status lines from its messages.
#[derive(Deserialize)]
struct PeerLine {
    live: Option<Counts>,
    missed_batches: Option<u64>,
}

/// Enforces `rate` by tracking how many more messages may be sent in the current second.
struct Budget {
    rate: usize,
    tick: Interval,
    left: usize,
}

impl Budget {
    fn new(rate: u32) -> Budget {
        let mut tick = interval(Duration::from_secs(1));
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Budget { rate: rate as usize, tick, left: rate as usize }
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
                Some(_) = tick => self.next_second(),
                else => return None,
            };
            if !lines.is_empty() {
                return Some(lines);
            }
        }
    }

    /// Renews the allowance, and returns the line of counts.
    fn next_second(&mut self) -> Vec<u8> {
        if let Some(budget) = &mut self.budget {
            budget.left = budget.rate;
        }
        line(&json!({ COUNTS: self.counts }))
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
                    add(&mut self.counts.skipped, now.skipped, before.skipped);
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

    /// Given a number of matching `messages`, returns how many the rate allows now, and counts the others as skipped.
    fn allow(&mut self, messages: usize) -> usize {
        let mut allowed = messages;
        if let Some(budget) = &mut self.budget {
            allowed = messages.min(budget.left);
            budget.left -= allowed;
        }
        self.counts.shown += allowed as u64;
        self.counts.skipped += (messages - allowed) as u64;
        allowed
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
        let matched = filter_record_batch(&seen, &self.filter.select(&seen, self.permissions.services())?)?;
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
        let mut tail = Tail::new(None, None, Permissions::everything(), Filter::all(Table::Messages), Some(2));
        let counts = |n: u64| {
            let counts =
                Counts { received: 2 * n, matched: n, shown: n.min(3), skipped: n.saturating_sub(3), missed: 0 };
            line(&json!({ COUNTS: counts }))
        };
        assert_eq!(tail.peer_lines("a", b"not json}\n{\"pid\":1}\n{\"pid\":"), b"{\"pid\":1}\n");
        let more = b"{\"pid\":2}\n{\"pid\":3}\n{\"missed_batches\":1}\n";
        assert_eq!(tail.peer_lines("b", more), b"{\"pid\":2}\n{\"missed_batches\":1}\n");
        // The last two reports are from a new connection to `a`, whose counts start at zero again.
        for (peer, matched) in [("a", 1), ("b", 5), ("a", 3), ("a", 0), ("a", 2)] {
            assert_eq!(tail.peer_lines(peer, &counts(matched)), b"");
        }
        assert_eq!((tail.counts.received, tail.counts.matched, tail.counts.shown), (20, 10, 2));
        assert_eq!(tail.counts.skipped, 3, "one by this reader's rate, and two by that of `b`");
    }

    #[tokio::test]
    async fn a_batch_can_use_the_rate_of_a_whole_second() {
        let mut tail = Tail::new(None, None, Permissions::everything(), Filter::all(Table::Messages), Some(20));
        assert_eq!([12, 12, 1].map(|messages| tail.allow(messages)), [12, 8, 0]);
        let counts: Value = serde_json::from_slice(&tail.next_second()).unwrap();
        assert_eq!((&counts[COUNTS]["shown"], &counts[COUNTS]["skipped"]), (&json!(20), &json!(5)));
        assert_eq!(tail.allow(21), 20);
    }

    #[tokio::test(start_paused = true)]
    async fn a_quiet_tail_sends_spaces_and_loses_no_line() {
        let late = stream::once(async {
            tokio::time::sleep(SILENCE_MAX * 5 / 2).await;
            Bytes::from_static(b"{}\n")
        });
        let chunks: Vec<Bytes> = never_silent(late.boxed()).collect().await;
        assert_eq!(chunks.concat(), b"  {}\n");
    }
}
