//! The part that runs in a confined worker, as the coordinator of its own query or as a worker lent to another.
mod channel;
mod coordinator;
mod member;
mod outlet;
mod protocol;

pub(crate) use member::Member;

use crate::link::{Link, Outbox, Reply, Request, ready};
use crate::plan::Thresholds;
use arrow::array::RecordBatch;
use bytes::Bytes;
use coordinator::Coordination;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use metlog_engine::distribution::{Attempt, Cluster, Coordinator};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::io;
use std::os::unix::net::UnixStream;
use std::sync::{Arc, Weak};
use tokio::runtime::Handle;

pub(crate) type Rows = BoxStream<'static, datafusion::error::Result<RecordBatch>>;

/// The link's thread walks plans for their statistics, and plans can be deep.
const STACK_BYTES: usize = 8 << 20;

/// What a worker keeps from one query to the next.
struct Process {
    link: Arc<Link>,
    thresholds: Thresholds,
    /// Where plans run.
    runtime: Handle,
    /// By the ID of their loans.
    members: Mutex<HashMap<String, Weak<Member>>>,
}

struct Joined(Arc<Process>);

/// Sets a worker up for distributed queries. This is a [`metlog_engine::distribution::JoinCluster`].
///
/// # Errors
/// If the settings are not a [`crate::Relay`]'s, or the system lacks the resources for a thread.
pub fn join(settings: Value, socket: UnixStream) -> io::Result<Arc<dyn Cluster>> {
    let (link, outbox) = Link::new();
    let thresholds = serde_json::from_value(settings)?;
    let process = Arc::new(Process { link, thresholds, runtime: Handle::current(), members: Mutex::default() });
    socket.set_nonblocking(true)?;
    // The link has a thread of its own, so that a worker whose other threads all compute is not taken for frozen.
    let served = Arc::clone(&process);
    let thread = std::thread::Builder::new().name("cluster-link".to_owned()).stack_size(STACK_BYTES);
    thread.spawn(move || served.serve_link(socket, outbox))?;
    Ok(Arc::new(Joined(process)))
}

impl Process {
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

impl Cluster for Joined {
    fn coordinate(&self, attempt: Attempt) -> Arc<dyn Coordinator> {
        Arc::new(Coordination::new(Arc::clone(&self.0), attempt))
    }

    fn assist(&self, loan: String, attempt: Attempt) -> BoxFuture<'static, ()> {
        let member = Member::new(Arc::clone(&self.0), loan.clone(), Arc::new(attempt));
        let ended = self.0.link.request(Request::Join { loan }, &[]);
        Box::pin(async move {
            // A link that closes ends the loan too.
            let _ = ended.await;
            member.leave();
        })
    }
}
