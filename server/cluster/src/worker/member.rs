//! One worker's part in an attempt. A [`Member`] runs the worker's tasks, calls the other workers, and answers calls
//! from them.
//!
//! The worker is either the coordinator, or was lent to the coordinator by another server. The loan lasts as long as
//! the attempt. Tasks are executed by `datafusion-distributed`, called "the library" below.
//!
//! A task's output has several partitions, which other workers fetch chunk by chunk.
use super::channel::{Resolver, url_of};
use super::outlet::{Chunk, Outlet};
use super::pace::Pace;
use super::protocol::{Answer, Call, Task};
use super::{Process, Rows};
use crate::encoding::Codec;
use crate::link::{Peer, Request};
use crate::nodes::Plan;
use crate::packet::{pack, unpack};
use axum::http::HeaderMap;
use bytes::Bytes;
use datafusion::common::{exec_datafusion_err, internal_datafusion_err};
use datafusion::error::{DataFusionError, Result};
use datafusion::execution::TaskContext;
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::prelude::SessionConfig;
use datafusion_distributed::{
    DistributedExt, DistributedTaskContext, ExecuteTaskRequest, MaybeEncoded, ProducerHead, RouteTasksEvent,
    RouteTasksEventResponse, SetPlanRequest, TaskKey, Worker, WorkerQueryContext,
};
use futures::{StreamExt, TryStreamExt, future, stream};
use metlog_engine::distribution::Attempt;
use metlog_engine::{Error, ErrorKind, Scanned};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::sync::{OnceCell, oneshot, watch};
use tokio::task::JoinSet;
use uuid::Uuid;

pub(crate) struct Member {
    pub(crate) codec: Codec,
    /// The ID of the loan, which is the same on all servers.
    pub(crate) loan: String,
    /// The coordinator's server, followed by the servers that have lent a worker. Set only on the coordinator.
    pub(crate) servers: OnceCell<Vec<Peer>>,
    /// How long this worker's own tasks took, and which other servers it still waits for.
    pub(super) pace: Mutex<Pace>,
    process: Arc<Process>,
    attempt: Arc<Attempt>,
    /// The index of this worker's server in the attempt. A lent worker learns the index from the first task.
    place: AtomicUsize,
    /// The number that the next stage gets.
    stages: AtomicUsize,
    /// `None` once [`Member::leave`] has been called.
    running: Mutex<Option<Running>>,
    /// The plans of this worker's tasks, by stage.
    plans: watch::Sender<HashMap<usize, Plan>>,
    /// The first failure of a call or of a task's start. Later failures are treated as consequences of the first.
    failure: watch::Sender<Option<String>>,
    /// What each other server has read so far, by server ID.
    scanned_by_others: Mutex<HashMap<String, Scanned>>,
}

/// The state that must end with the attempt. Some of the state holds references to the member, so `Member::leave` drops
/// the state explicitly to break the cycle.
struct Running {
    /// The library's executor of tasks.
    worker: Worker,
    /// The library keeps a task until the task's message stream ends. Dropping a sender ends one such stream.
    open_tasks: Vec<oneshot::Sender<()>>,
    /// The buffers from which other workers fetch the output of this worker's tasks, by stage and partition.
    outlets: HashMap<(usize, usize), Arc<tokio::sync::Mutex<Outlet>>>,
    /// The futures that fill the outlets, which are cancelled when this set is dropped.
    work: JoinSet<()>,
}

impl Member {
    pub(crate) fn new(process: Arc<Process>, loan: String, attempt: Arc<Attempt>) -> Arc<Member> {
        Arc::new_cyclic(|member: &Weak<Member>| {
            process.members.lock().insert(loan.clone(), member.clone());
            let base = Arc::clone(attempt.context());
            let member = member.clone();
            let worker = Worker::from_session_builder(move |task: WorkerQueryContext| {
                future::ready(Ok(task_session(&base, &member, task)))
            });
            let running = Running { worker, open_tasks: Vec::new(), outlets: HashMap::new(), work: JoinSet::new() };
            Member {
                codec: Codec::new(Arc::clone(&attempt)),
                loan,
                servers: OnceCell::new(),
                pace: Mutex::default(),
                process,
                attempt,
                place: AtomicUsize::new(0),
                stages: AtomicUsize::new(0),
                running: Mutex::new(Some(running)),
                plans: watch::Sender::default(),
                failure: watch::Sender::default(),
                scanned_by_others: Mutex::default(),
            }
        })
    }

    /// Stops all of this worker's tasks, and ends its part in the loan.
    pub(crate) fn leave(&self) {
        let Scanned { objects, bytes, .. } = self.scanned_here();
        let failure = self.failure().filter(|_| self.servers.initialized());
        self.process.members.lock().remove(&self.loan);
        let running = self.running.lock().take();
        drop(running);
        self.plans.send_replace(HashMap::new());
        drop(self.process.link.request(Request::Leave { loan: self.loan.clone(), objects, bytes, failure }, &[]));
    }

    fn with_running<T>(&self, work: impl FnOnce(&mut Running) -> T) -> Result<T> {
        self.running.lock().as_mut().map(work).ok_or_else(|| exec_datafusion_err!("the query has ended"))
    }

    pub(crate) fn next_stage(&self) -> usize {
        self.stages.fetch_add(1, Ordering::Relaxed)
    }

    pub(super) fn is_own(&self, task: Task) -> bool {
        task.server == self.place.load(Ordering::SeqCst)
    }

    /// Returns a context in which the library sends task `n` of each stage to server `n`.
    pub(crate) fn coordinator_context(self: &Arc<Self>) -> Result<Arc<TaskContext>> {
        let servers = self.servers.get().into_iter().flatten();
        let urls = servers.map(|server| url_of(&server.id)).collect::<Result<Vec<_>>>()?;
        let base = self.attempt.context();
        let mut config = config_with_channels(base, &Arc::downgrade(self));
        config.set_distributed_route_tasks_handler(move |_: RouteTasksEvent<'_>| {
            Some(Ok(RouteTasksEventResponse::new(urls.clone())))
        });
        Ok(Arc::new(TaskContext::default().with_session_config(config).with_runtime(base.runtime_env())))
    }

    /// Hands one of this worker's tasks to the library.
    pub(super) async fn start(&self, task: Task, tasks: usize, plan: Plan) -> Result<()> {
        self.place.store(task.server, Ordering::SeqCst);
        let plan = self.attempt.finish(plan)?;
        let (open, closed) = oneshot::channel();
        let worker = self.with_running(|running| {
            running.open_tasks.push(open);
            running.worker.clone()
        })?;
        let request = SetPlanRequest {
            task_key: key_of(task),
            task_count: tasks,
            plan: MaybeEncoded::Decoded(Arc::clone(&plan)),
            work_unit_feed_declarations: Vec::new(),
            target_worker_url: url_of("own")?,
            query_start_time_ns: 0,
        };
        let until_closed = stream::once(closed).filter_map(|_| future::ready(None)).boxed();
        drop(worker.coordinator_channel(HeaderMap::new(), request, until_closed).await?);
        self.with_running(|_| self.plans.send_modify(|plans| drop(plans.insert(task.stage, plan))))
    }

    /// Returns the rows of one partition of a local task. The stream waits if the task has not arrived yet.
    pub(super) fn rows(self: Arc<Self>, task: Task, partition: usize) -> Rows {
        stream::once(async move { self.open(task, partition).await }).try_flatten().boxed()
    }

    async fn open(&self, task: Task, partition: usize) -> Result<Rows> {
        let request = ExecuteTaskRequest {
            task_key: key_of(task),
            target_partition_start: partition,
            target_partition_end: partition + 1,
            producer_head: self.head_of(task.stage).await?,
        };
        let worker = self.with_running(|running| running.worker.clone())?;
        let (mut partitions, _) = worker.execute_task(request).await?;
        Ok(partitions.pop().ok_or_else(|| internal_datafusion_err!("a task has no partition {partition}"))?.boxed())
    }

    /// Waits for a stage's plan, and returns how the stage's output is partitioned.
    ///
    /// The library expects each request for rows to state this. If the stage's rows are redistributed between servers,
    /// its plan already ends in the repartition. So the answer is read from the plan, and calls between workers need
    /// not carry it.
    async fn head_of(&self, stage: usize) -> Result<ProducerHead> {
        let mut plans = self.plans.subscribe();
        let plans = plans.wait_for(|plans| plans.contains_key(&stage)).await;
        let plans = plans.map_err(|_| exec_datafusion_err!("the query has ended"))?;
        Ok(match plans[&stage].downcast_ref::<RepartitionExec>() {
            Some(last) => {
                ProducerHead::RepartitionExec { partitioning: MaybeEncoded::Decoded(last.partitioning().clone()) }
            }
            None => ProducerHead::None,
        })
    }

    /// Calls another server's worker. Returns whether the reply is the last chunk, and the encoded rows.
    pub(super) async fn call(&self, server: &str, call: &Call, body: &[u8]) -> Result<(bool, Bytes)> {
        let request = Request::Call { loan: self.loan.clone(), server: server.to_owned() };
        let reply = self.process.link.request(request, &pack(call, body)?).await;
        let reply = reply.and_then(|reply| unpack::<Answer>(&reply));
        let (answer, bytes) = reply.map_err(|error| self.fail(format!("{} failed: {error}", self.describe(server))))?;
        self.scanned_by_others.lock().insert(server.to_owned(), answer.scanned);
        Ok((answer.is_last, bytes))
    }

    /// Answers another worker's call.
    pub(super) async fn answer(self: Arc<Self>, request: Bytes) -> io::Result<Bytes> {
        let chunk = match unpack(&request)? {
            (Call::Start { task, tasks }, plan) => {
                self.start_encoded(task, tasks, plan).await.map(|()| Chunk::default())
            }
            (Call::Next { task, partition, sequence }, _) => self.next_chunk(task, partition, sequence).await,
        };
        let why = |error| self.failure().unwrap_or_else(|| Error::from(error).message);
        let chunk = chunk.map_err(why).map_err(io::Error::other)?;
        pack(&Answer { is_last: chunk.is_last, scanned: self.scanned_here() }, &chunk.bytes)
    }

    async fn start_encoded(self: &Arc<Self>, task: Task, tasks: usize, plan: Bytes) -> Result<()> {
        let member = Arc::clone(self);
        let started = self.process.runtime.spawn(async move {
            let plan = member.codec.decode(&plan)?;
            member.start(task, tasks, plan).await
        });
        started.await.map_err(|error| internal_datafusion_err!("a task could not be started: {error}"))?
    }

    async fn next_chunk(self: &Arc<Self>, task: Task, partition: usize, sequence: u64) -> Result<Chunk> {
        let outlet = self.with_running(|running| {
            let outlet = running.outlets.entry((task.stage, partition)).or_insert_with(|| {
                let (outlet, fill) = Outlet::new(Arc::clone(self).rows(task, partition));
                running.work.spawn_on(fill, &self.process.runtime);
                Arc::new(outlet.into())
            });
            Arc::clone(outlet)
        })?;
        outlet.lock().await.next(sequence).await
    }

    /// Records a failure unless an earlier one is known, and returns the error for the first failure.
    pub(super) fn fail(&self, why: String) -> DataFusionError {
        self.failure.send_modify(|first| *first = first.take().or(Some(why)));
        self.error()
    }

    /// Fails the attempt if another server lags. That is when the coordinator's wait for that server exceeds, by
    /// `peer_wait_max`, the time that the coordinator would have needed to do all the work alone. The query can
    /// then start over without the other servers.
    pub(crate) fn fail_if_lagging(&self, peer_wait_max: Duration) {
        let Some(servers) = self.servers.get() else { return };
        // Being slower does not prove that another server lags: this server's share of the scan may just have been
        // small or cached. So also require that the other server has read fewer bytes in all than this one has read
        // without help from its cache. With a `peer_wait_max` of zero, being slower is enough.
        let uncached = self.scanned_here().bytes.min(self.attempt.fetched_bytes());
        let read_by = |server: &Peer| self.scanned_by_others.lock().get(&server.id).map_or(0, |read| read.bytes);
        for place in self.pace.lock().lagging(servers.len(), peer_wait_max) {
            if peer_wait_max.is_zero() || read_by(&servers[place]) < uncached {
                self.fail(format!("the server {} lags far behind", servers[place].name));
            }
        }
    }

    /// Names the server with this ID. Only the coordinator knows the names.
    fn describe(&self, id: &str) -> String {
        let known = self.servers.get().into_iter().flatten().find(|server| server.id == id);
        known.map_or_else(|| "a call to another server".to_owned(), |server| format!("the server {}", server.name))
    }

    /// Waits until the attempt has failed.
    pub(crate) async fn until_failure(&self) -> DataFusionError {
        drop(self.failure.subscribe().wait_for(Option::is_some).await);
        self.error()
    }

    pub(crate) fn failure(&self) -> Option<String> {
        self.failure.borrow().clone()
    }

    /// Returns the error for the first failure. A user sees this error only if the query can no longer start over.
    fn error(&self) -> DataFusionError {
        let why = self.failure().unwrap_or_default();
        Error::new(ErrorKind::Storage, format!("after the result had begun, {why}; run the query again")).into()
    }

    fn scanned_here(&self) -> Scanned {
        let mut sum = Scanned::default();
        for plan in self.plans.borrow().values() {
            sum += Attempt::scanned(plan);
        }
        sum
    }

    /// Returns the total that all workers have read. The figures of other workers are as of their last answers.
    pub(crate) fn scanned_everywhere(&self) -> Scanned {
        let mut sum = self.scanned_here();
        for scanned in self.scanned_by_others.lock().values() {
            sum += *scanned;
        }
        sum
    }
}

/// Returns the library's key for a task. The query ID is nil because each attempt has a separate library `Worker`.
fn key_of(task: Task) -> TaskKey {
    TaskKey { query_id: Uuid::nil(), stage_id: task.stage, task_number: task.server }
}

fn config_with_channels(base: &TaskContext, member: &Weak<Member>) -> SessionConfig {
    let mut config = base.session_config().clone();
    config.set_distributed_channel_resolver(Resolver(member.clone()));
    config
}

/// Builds the session of one task from the attempt's settings and memory pool, and the task's index in the stage.
fn task_session(base: &TaskContext, member: &Weak<Member>, mut task: WorkerQueryContext) -> SessionState {
    let mut config = config_with_channels(base, member);
    if let Some(place) = task.builder.config().as_ref().and_then(SessionConfig::get_extension::<DistributedTaskContext>)
    {
        config.set_extension(place);
    }
    SessionStateBuilder::new().with_config(config).with_runtime_env(base.runtime_env()).build()
}
