//! Runs tasks in a confined worker process and exchanges rows with other workers, both as the coordinator of a query
//! and as a worker that was lent to another server's coordinator.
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

/// The stack size of the link's thread, which walks plans recursively to collect statistics. Plans can be deep.
const STACK_BYTES: usize = 8 << 20;

/// The state that a worker keeps from one query to the next.
pub(crate) struct Process {
    pub(crate) link: Arc<Link>,
    /// The runtime that executes plans.
    runtime: Handle,
    /// This worker's parts in running queries. The key is the loan ID, by which all workers of one run identify that
    /// run.
    members: Mutex<HashMap<String, Weak<Member>>>,
}

impl Process {
    /// Serves the worker's end of the link on a dedicated thread, so that a worker whose other threads are all busy
    /// does not look frozen. Must be called in the runtime that executes plans.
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
