//! The part of a distributed query that runs in a worker.
//!
//! The coordinator borrows a worker from each of several other servers, and sends each one tasks. All workers of the
//! loan know it by the same ID.
//!
//! Workers never connect to each other. Each has a link to its own server, and the servers forward the calls. This file
//! serves the worker's end of the link, and passes each incoming call to the [`Member`] for the call's loan.
//!
//! | module | purpose |
//! |---|---|
//! | `member` | this worker's state and tasks in one loan |
//! | `channel` | makes the calls that start tasks and fetch their rows |
//! | `outlet` | buffers a task's rows until another worker fetches them |
//! | `pace` | notices a server that is much slower than the coordinator |
//! | `protocol` | the messages between workers |
mod channel;
mod member;
mod outlet;
mod pace;
mod protocol;

pub(crate) use member::Member;

use crate::link::{Link, Outbox, Reply, Request, ready};
use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::stream::BoxStream;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

pub(crate) type Rows = BoxStream<'static, datafusion::error::Result<RecordBatch>>;

/// The stack size of the thread that serves the link. Each reply to another worker says how much data this worker has
/// scanned. The thread adds that up by walking the tasks' plans recursively, and plans can be deep.
const STACK_BYTES: usize = 8 << 20;

/// The state that a worker keeps from one query to the next.
pub(crate) struct Process {
    /// The socket to this worker's own server.
    pub(crate) link: Arc<Link>,
    /// The runtime that executes plans.
    runtime: Handle,
    /// This worker's state in each loan that it takes part in, by the loan's ID.
    members: Mutex<HashMap<String, Weak<Member>>>,
}

impl Process {
    /// Starts serving the link. Must be called in the runtime that executes plans.
    ///
    /// The link gets a thread of its own. Calls are then answered even while a query keeps all other threads busy, so
    /// that the callers do not time out and give up on this worker.
    pub(crate) fn start(socket: UnixStream) -> io::Result<Arc<Process>> {
        let (link, outbox) = Link::new();
        let process = Arc::new(Process { link, runtime: Handle::current(), members: Mutex::default() });
        socket.set_nonblocking(true)?;
        let served = Arc::clone(&process);
        let thread = std::thread::Builder::new().name("cluster-link".to_owned()).stack_size(STACK_BYTES);
        thread.spawn(move || served.serve_link(socket, outbox))?;
        Ok(process)
    }

    fn serve_link(&self, socket: UnixStream, outbox: Outbox) -> io::Result<()> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let socket = tokio::net::UnixStream::from_std(socket)?;
            Arc::clone(&self.link).run(socket, outbox, &|request, body| self.answer(request, body)).await;
            Ok(())
        })
    }

    /// Answers a call that the server has forwarded from another worker. The server sends no other requests.
    fn answer(&self, request: Request, body: Bytes) -> Reply {
        let Request::Deliver { loan } = request else { return ready(Err(io::ErrorKind::InvalidInput.into())) };
        match self.members.lock().get(&loan).and_then(Weak::upgrade) {
            Some(member) => Box::pin(member.answer(body)),
            None => ready(Err(io::Error::other("its worker has left the query"))),
        }
    }
}
