//! How a confined worker runs tasks and exchanges their rows, whether it coordinates the query or is lent to it.
mod channel;
mod member;
mod outlet;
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

/// The link's thread walks plans for their statistics, and plans can be deep.
const STACK_BYTES: usize = 8 << 20;

/// What a worker keeps from one query to the next.
pub(crate) struct Process {
    pub(crate) link: Arc<Link>,
    /// Where plans run.
    runtime: Handle,
    /// By the ID of their loans.
    members: Mutex<HashMap<String, Weak<Member>>>,
}

impl Process {
    /// Serves the worker's end of its link on a thread of its own, so that a worker whose other threads all compute is
    /// not taken for frozen. Must be called in the runtime that runs plans.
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

    fn answer(&self, request: Request, body: Bytes) -> Reply {
        let Request::Deliver { loan } = request else { return ready(Err(io::ErrorKind::InvalidInput.into())) };
        match self.members.lock().get(&loan).and_then(Weak::upgrade) {
            Some(member) => Box::pin(member.answer(body)),
            None => ready(Err(io::Error::other("its worker has left the query"))),
        }
    }
}
