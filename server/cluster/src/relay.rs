//! The server's part in distributed queries: borrows and lends workers, and forwards calls between workers without
//! decoding the calls. A server reaches each of its own workers through a socket, the [`Link`].
//!
//! A loan lasts for one run of the query, and has the same ID on all servers.
use crate::link::{Link, Peer, Reply, Request, ready};
use crate::plan::Thresholds;
use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt, join_all};
use metlog_engine::Pool;
use metlog_engine::distribution::WorkerLinks;
use metlog_fleet::servers::{Borrowed, Lender, Server, Servers};
use metlog_model::fleet::{ServerWork, ServersStatus};
use parking_lot::Mutex;
use serde_json::Value;
use std::collections::HashMap;
use std::fs::File;
use std::io::{self, BufReader};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::sync::watch;
use tokio::time::timeout;

/// How long a lent worker may take to stop after the loan has ended, before being killed.
const STOP_WAIT: Duration = Duration::from_secs(1);

/// The buffer size for reading the executable.
const READ_BYTES: usize = 1 << 20;

/// Connects a server's workers with the workers of other servers. Clones share state.
#[derive(Clone)]
pub struct Relay(Arc<State>);

struct State {
    servers: Arc<Servers>,
    thresholds: Thresholds,
    pool: OnceLock<Weak<Pool>>,
    /// The loans that a worker of this server takes part in, as the borrower or as a lent worker.
    loans: Mutex<HashMap<String, Loan>>,
    /// The counts of queries, objects and bytes that the status shows.
    work: Mutex<ServerWork>,
}

struct Loan {
    /// The link to this server's worker, or `None` until a lent worker has joined. Dropping this `Sender` tells the
    /// tasks that watch it that the loan has ended.
    worker: watch::Sender<Option<Arc<Link>>>,
    /// The other servers' workers, if this server is the borrower.
    borrowed: Vec<Borrowed>,
}

impl Loan {
    fn new(worker: Option<Arc<Link>>) -> Loan {
        Loan { worker: watch::Sender::new(worker), borrowed: Vec::new() }
    }
}

/// A guard for a loan in which this server has lent a worker. Dropping it ends the loan.
struct Lent {
    state: Arc<State>,
    loan: String,
}

impl Drop for Lent {
    fn drop(&mut self) {
        self.state.loans.lock().remove(&self.loan);
    }
}

impl Relay {
    /// Creates a relay, which lends no workers until [`Relay::lend_from`] is called.
    pub fn new(servers: Arc<Servers>, thresholds: Thresholds) -> Relay {
        let pool = OnceLock::new();
        Relay(Arc::new(State { servers, thresholds, pool, loans: Mutex::default(), work: Mutex::default() }))
    }

    /// Sets the pool whose workers are lent. The pool must have been created with this relay as its `WorkerLinks`.
    pub fn lend_from(&self, pool: &Arc<Pool>) {
        self.0.pool.get_or_init(|| Arc::downgrade(pool));
    }
}

impl WorkerLinks for Relay {
    fn settings(&self) -> Value {
        serde_json::to_value(self.0.thresholds).unwrap_or_default()
    }

    fn attach(&self, socket: UnixStream) {
        let state = Arc::clone(&self.0);
        tokio::spawn(async move {
            let (link, outbox) = Link::new();
            Arc::clone(&link).run(socket, outbox, &|request, body| state.answer(&link, request, body)).await;
            // The link has closed, so end the worker's loans. The worker has died, or was killed to cancel a query.
            let is_its_own = |loan: &Loan| loan.worker.borrow().as_ref().is_some_and(|it| Arc::ptr_eq(it, &link));
            state.loans.lock().retain(|_, loan| !is_its_own(loan));
        });
    }

    fn status(&self) -> BoxFuture<'_, ServersStatus> {
        Box::pin(self.0.servers.status())
    }
}

impl Lender for Relay {
    fn lend(&self, loan: &str, terms: &[u8]) -> io::Result<BoxFuture<'static, ()>> {
        let state = &self.0;
        let pool = state.pool.get().and_then(Weak::upgrade).ok_or(io::ErrorKind::ResourceBusy)?;
        let terms = serde_json::from_slice(terms)?;
        let mut loans = state.loans.lock();
        if loans.contains_key(loan) {
            return Err(io::Error::other("it has already lent a worker to this query"));
        }
        let working = pool.lend(loan.to_owned(), terms).ok_or(io::ErrorKind::ResourceBusy)?;
        let entry = Loan::new(None);
        let worker = entry.worker.subscribe();
        loans.insert(loan.to_owned(), entry);
        drop(loans);
        state.work.lock().assisted += 1;
        let lent = || Lent { state: Arc::clone(state), loan: loan.to_owned() };
        tokio::spawn(supervise(working, worker.clone(), lent()));
        // The returned future is dropped if the borrower dies, or stops answering the connection's pings. The guard
        // inside the future then ends the loan.
        let guard = lent();
        Ok(Box::pin(end_of(worker).map(|()| drop(guard))))
    }

    fn call(&self, loan: &str, request: Bytes) -> Reply {
        let loans = self.0.loans.lock();
        let Some(entry) = loans.get(loan) else { return ready(Err(ended())) };
        let mut worker = entry.worker.subscribe();
        let loan = loan.to_owned();
        Box::pin(async move {
            let link = worker.wait_for(Option::is_some).await.ok().and_then(|link| link.clone());
            link.ok_or_else(ended)?.request(Request::Deliver { loan }, &request).await
        })
    }

    fn work(&self) -> ServerWork {
        *self.0.work.lock()
    }
}

/// Ends a loan when the lent worker finishes, and kills a worker that keeps running after the loan has ended.
async fn supervise(mut working: BoxFuture<'static, ()>, worker: watch::Receiver<Option<Arc<Link>>>, _lent: Lent) {
    tokio::select! {
        () = &mut working => (),
        () = end_of(worker) => drop(timeout(STOP_WAIT, working).await),
    }
}

/// Waits until the loan has ended, which drops the channel's sender.
async fn end_of(mut worker: watch::Receiver<Option<Arc<Link>>>) {
    while worker.changed().await.is_ok() {}
}

impl State {
    /// Answers a request from one of this server's workers.
    fn answer(self: &Arc<Self>, link: &Arc<Link>, request: Request, body: Bytes) -> Reply {
        match request {
            Request::Peers => ready(self.list(&self.servers.usable())),
            Request::Borrow { loan, wait } => {
                self.loans.lock().insert(loan.clone(), Loan::new(Some(Arc::clone(link))));
                Box::pin(Arc::clone(self).borrow(loan, body, wait))
            }
            Request::Join { loan } => {
                let loans = self.loans.lock();
                let Some(entry) = loans.get(&loan) else { return ready(Ok(Bytes::new())) };
                entry.worker.send_replace(Some(Arc::clone(link)));
                let worker = entry.worker.subscribe();
                Box::pin(async {
                    end_of(worker).await;
                    Ok(Bytes::new())
                })
            }
            Request::Call { loan, server } => match self.servers.find(&server) {
                Some(server) => Box::pin(async move { server.call(&loan, body).await }),
                None => ready(Err(io::Error::other("it is not known to all servers yet, or has stopped"))),
            },
            Request::Leave { loan, objects, bytes, failure } => {
                if let Some(failure) = failure {
                    tracing::warn!("a query cannot use the other servers: {}", metlog_read::escape(&failure));
                }
                self.loans.lock().remove(&loan);
                let mut work = self.work.lock();
                work.objects += objects;
                work.bytes += bytes;
                ready(Ok(Bytes::new()))
            }
            Request::Deliver { .. } => ready(Err(io::ErrorKind::InvalidInput.into())),
        }
    }

    async fn borrow(self: Arc<Self>, loan: String, terms: Bytes, wait: Duration) -> io::Result<Bytes> {
        let asked = self.servers.usable();
        let replies = join_all(asked.iter().map(|server| Server::borrow(server, &loan, terms.clone(), wait))).await;
        let mut lenders = Vec::new();
        let mut loans = self.loans.lock();
        let entry = loans.get_mut(&loan).ok_or_else(ended)?;
        for (server, reply) in asked.into_iter().zip(replies) {
            if let Some(borrowed) = reply {
                entry.borrowed.push(borrowed);
                lenders.push(server);
            }
        }
        self.work.lock().coordinated += u64::from(!lenders.is_empty());
        self.list(&lenders)
    }

    /// Returns this server and then `others`, as a JSON list of peers.
    fn list(&self, others: &[Arc<Server>]) -> io::Result<Bytes> {
        let all = self.servers.own().into_iter().chain(others.iter().map(|server| (server.id(), server.name())));
        let peers: Vec<Peer> = all.map(|(id, name)| Peer { id: id.to_owned(), name: name.to_owned() }).collect();
        Ok(serde_json::to_vec(&peers)?.into())
    }
}

fn ended() -> io::Error {
    io::Error::other("its worker has ended")
}

/// Returns a fingerprint of the executable, and of the configured rules that decide which service a row belongs to.
/// Those rules affect the results of queries.
///
/// Servers with equal fingerprints compute the same rows from the same plan. Version numbers do not tell builds apart,
/// so the whole executable is read.
///
/// # Errors
/// If the executable cannot be read.
pub fn build_identity() -> io::Result<String> {
    let mut checksum = crc32c::Crc32cWriter::new(io::sink());
    let mut program = BufReader::with_capacity(READ_BYTES, File::open("/proc/self/exe")?);
    let bytes = io::copy(&mut program, &mut checksum)?;
    serde_json::to_writer(&mut checksum, metlog_read::service::rules())?;
    Ok(format!("{bytes}-{:08x}", checksum.crc32c()))
}
