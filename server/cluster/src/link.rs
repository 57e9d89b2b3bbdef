//! The *link*: a socket between a server and one of its workers, on which both sides make requests. Workers use it to
//! reach the workers of other servers in a distributed query.
//!
//! The query's result does not travel on the link but on a separate channel. Otherwise a client that reads the result
//! slowly would block the link, and so hold up other servers.
//!
//! Most requests name a loan. The field `loan` is its ID.
use crate::packet::{HEAD_BYTES_MAX, pack, unpack};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{SinkExt, StreamExt};
use metlog_fleet::servers::MESSAGE_BYTES_MAX;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;
use tokio_util::codec::{FramedRead, FramedWrite, LengthDelimitedCodec};

/// Identifies a running server that can take part in a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Peer {
    pub(crate) id: String,
    pub(crate) name: String,
}

/// A request on a link. Only [`Request::Deliver`] goes from the server to the worker; the worker sends all others.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for a list of [`Peer`]s: this server, followed by the servers that can be given work.
    Peers,
    /// Borrows a worker from each usable server that agrees within `wait`. The body has the query's settings, which all
    /// workers must share. The reply lists this server and the servers that have lent a worker.
    Borrow { loan: String, wait: Duration },
    /// Announces that the sender is the worker that was lent for this loan. The reply comes when the loan ends.
    Join { loan: String },
    /// Sends the body to another server's worker, and returns that worker's reply.
    Call { loan: String, server: String },
    /// Passes on a call from another server's worker.
    Deliver { loan: String },
    /// Ends this worker's part in a loan. Reports how much the worker has read. The worker that borrowed the others
    /// also reports any failure, for the log.
    Leave { loan: String, objects: u64, bytes: u64, failure: Option<String> },
}

/// The start of a message. The number is the request's ID, which the reply or refusal repeats.
#[derive(Serialize, Deserialize)]
enum Head {
    Request(u64, Request),
    Reply(u64),
    Refusal(u64, String),
}

pub(crate) type Reply = BoxFuture<'static, io::Result<Bytes>>;

/// One end of the socket.
pub(crate) struct Link {
    out: mpsc::UnboundedSender<Bytes>,
    /// The requests that await a reply, by ID. `None` once the socket is closed.
    waiting: Mutex<Option<HashMap<u64, oneshot::Sender<io::Result<Bytes>>>>>,
    next: AtomicU64,
}

/// The messages that a link has yet to write. The queue needs no limit, because each message belongs to a pending
/// request.
pub(crate) struct Outbox(mpsc::UnboundedReceiver<Bytes>);

impl Link {
    pub(crate) fn new() -> (Arc<Link>, Outbox) {
        let (out, outbox) = mpsc::unbounded_channel();
        (Arc::new(Link { out, waiting: Mutex::new(Some(HashMap::new())), next: AtomicU64::new(0) }), Outbox(outbox))
    }

    /// Sends a request at once, so that requests arrive in the order of these calls. The reply may be ignored.
    pub(crate) fn request(&self, request: Request, body: &[u8]) -> Reply {
        let id = self.next.fetch_add(1, Ordering::Relaxed);
        let (sender, reply) = oneshot::channel();
        if let Some(waiting) = self.waiting.lock().as_mut() {
            waiting.insert(id, sender);
        }
        let sent = self.send(&Head::Request(id, request), body);
        if sent.is_err() {
            self.take_waiting(id);
        }
        Box::pin(async move {
            sent?;
            reply.await.map_err(|_| closed())?
        })
    }

    fn send(&self, head: &Head, body: &[u8]) -> io::Result<()> {
        if body.len() > MESSAGE_BYTES_MAX {
            let message = format!("a message between servers may have at most {MESSAGE_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        self.out.send(pack(head, body)?).map_err(|_| closed())
    }

    fn take_waiting(&self, id: u64) -> Option<oneshot::Sender<io::Result<Bytes>>> {
        self.waiting.lock().as_mut()?.remove(&id)
    }

    /// Reads and writes messages until the socket closes. `answer` is called in the order of the requests, and the
    /// returned futures run concurrently.
    pub(crate) async fn run(
        self: Arc<Self>,
        socket: UnixStream,
        outbox: Outbox,
        answer: &(dyn Fn(Request, Bytes) -> Reply + Sync),
    ) {
        let (input, output) = socket.into_split();
        let framing =
            || LengthDelimitedCodec::builder().max_frame_length(MESSAGE_BYTES_MAX + HEAD_BYTES_MAX).new_codec();
        let mut tasks = JoinSet::new();
        tasks.spawn(write_all(outbox, FramedWrite::new(output, framing())));
        let mut messages = FramedRead::new(input, framing());
        while let Some(Ok(message)) = messages.next().await {
            let Ok((head, body)) = unpack(&message.freeze()) else { break };
            match head {
                Head::Request(id, request) => drop(tasks.spawn(Arc::clone(&self).reply(id, answer(request, body)))),
                Head::Reply(id) => self.settle(id, Ok(body)),
                Head::Refusal(id, why) => self.settle(id, Err(io::Error::other(why))),
            }
            while tasks.try_join_next().is_some() {}
        }
        *self.waiting.lock() = None;
    }

    async fn reply(self: Arc<Self>, id: u64, reply: Reply) {
        if let Err(error) = reply.await.and_then(|body| self.send(&Head::Reply(id), &body)) {
            // If the socket is closed, nobody is waiting.
            let _ = self.send(&Head::Refusal(id, error.to_string()), &[]);
        }
    }

    fn settle(&self, id: u64, reply: io::Result<Bytes>) {
        if let Some(waiting) = self.take_waiting(id) {
            // The request may have been cancelled.
            let _ = waiting.send(reply);
        }
    }
}

async fn write_all(
    mut outbox: Outbox,
    mut output: FramedWrite<tokio::net::unix::OwnedWriteHalf, LengthDelimitedCodec>,
) {
    while let Some(message) = outbox.0.recv().await {
        if output.send(message).await.is_err() {
            return;
        }
    }
}

/// Wraps a result as a reply that is ready at once.
pub(crate) fn ready(reply: io::Result<Bytes>) -> Reply {
    Box::pin(std::future::ready(reply))
}

fn closed() -> io::Error {
    io::Error::new(io::ErrorKind::BrokenPipe, "its worker has ended")
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::prelude::*;
    use tokio::task::{JoinHandle, yield_now};

    /// Replies with the reversed body, after yielding as often as the body's first byte says. Refuses an empty body.
    fn reverse(request: Request, body: Bytes) -> Reply {
        let Request::Deliver { loan } = request else { return Box::pin(std::future::pending()) };
        Box::pin(async move {
            let turns = *body.first().ok_or_else(|| io::Error::other(loan))?;
            for _ in 0..turns {
                yield_now().await;
            }
            Ok(body.iter().rev().copied().collect())
        })
    }

    fn start(socket: UnixStream) -> (Arc<Link>, JoinHandle<()>) {
        let (link, outbox) = Link::new();
        let running = Arc::clone(&link);
        (link, tokio::spawn(async move { running.run(socket, outbox, &reverse).await }))
    }

    fn connected() -> [(Arc<Link>, JoinHandle<()>); 2] {
        <[UnixStream; 2]>::from(UnixStream::pair().unwrap()).map(start)
    }

    fn deliver(link: &Link, loan: &str, body: &[u8]) -> Reply {
        link.request(Request::Deliver { loan: loan.to_owned() }, body)
    }

    #[tokio::test]
    async fn requests_in_both_directions_get_their_own_replies() {
        let ends = connected();
        let mut random = StdRng::seed_from_u64(0);
        let mut awaited = Vec::new();
        for number in 0..200 {
            // The largest body exceeds the socket's buffer.
            let length = [0, 1, 100, 100, 300_000][random.random_range(0..5)];
            let mut body = vec![0; length];
            random.fill_bytes(&mut body);
            let loan = format!("loan\n{number}");
            let reply = deliver(&ends[random.random_range(0..2)].0, &loan, &body);
            body.reverse();
            // The remaining fifth of the requests are cancelled by dropping the reply.
            if random.random_bool(0.8) {
                awaited.push((reply, if body.is_empty() { Err(loan) } else { Ok(Bytes::from(body)) }));
            }
        }
        for (reply, expected) in awaited {
            assert_eq!(reply.await.map_err(|error| error.to_string()), expected);
        }
    }

    #[tokio::test]
    async fn a_closed_socket_fails_waiting_and_later_requests() {
        let [(link, _), (_, other_end)] = connected();
        let unanswered = link.request(Request::Peers, &[]);
        assert_eq!(deliver(&link, "", &[0, 1]).await.unwrap(), [1, 0][..]);
        other_end.abort();
        assert_eq!(unanswered.await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        assert_eq!(deliver(&link, "", &[0]).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }

    #[tokio::test]
    async fn a_message_that_is_too_large_fails_alone() {
        let [(link, _), _] = connected();
        let error = deliver(&link, "", &vec![0; MESSAGE_BYTES_MAX + 1]).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::InvalidInput);
        assert_eq!(deliver(&link, "", &[0, 1]).await.unwrap(), [1, 0][..]);
    }
}
