//! Implements the transport through which `datafusion-distributed` ("the library") calls other workers.
//!
//! The library makes two kinds of calls: one starts a task, and one fetches the task's rows. Both go through the
//! [`Member`], this worker's state in the running query.
//!
//! A call for this worker's own task stays in the process. The task of the coordinator is therefore never encoded, and
//! may hold data that only the coordinator has, such as hot rows.
//!
//! The library's traits are implemented without `#[async_trait]`, to save compile time. rustc takes seconds to prove
//! that a `Member` is `Send`, and repeats that proof in every function with lifetime bounds. The trait methods have
//! such bounds, so they contain no async code that would need the proof. Each only calls a function without bounds.
use super::outlet::read_chunk;
use super::protocol::{Call, Task};
use super::{Member, Rows};
use axum::http::HeaderMap;
use datafusion::common::{exec_datafusion_err, internal_datafusion_err, internal_err, not_impl_err};
use datafusion::error::Result;
use datafusion::execution::TaskContext;
use datafusion::physical_plan::metrics::ExecutionPlanMetricsSet;
use datafusion_distributed::{
    ChannelResolver, CoordinatorToWorkerMsg, ExecuteTaskRequest, GetWorkerInfoRequest, GetWorkerInfoResponse,
    MaybeEncoded, SetPlanRequest, TaskKey, WorkerChannel, WorkerToCoordinatorMsg,
};
use futures::future::{BoxFuture, ready};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt, TryStreamExt};
use std::sync::{Arc, Weak};
use std::time::Instant;
use url::Url;

/// Wraps a server's ID in a URL, because the library identifies servers by URL. Nothing connects to the URL.
pub(super) fn url_of(server: &str) -> Result<Url> {
    Url::parse(&format!("metlog://{server}")).map_err(|error| internal_datafusion_err!("a server's ID: {error}"))
}

/// Finds the channel to a server. The reference is weak to avoid a cycle: the member owns DataFusion sessions, and each
/// session owns a resolver.
pub(super) struct Resolver(pub(super) Weak<Member>);

impl Resolver {
    fn channel(&self, url: &Url) -> Result<Box<dyn WorkerChannel>> {
        let member = self.0.upgrade().ok_or_else(|| exec_datafusion_err!("the query has ended"))?;
        Ok(Box::new(Channel { member, server: url.host_str().unwrap_or_default().to_owned() }))
    }
}

impl ChannelResolver for Resolver {
    fn get_worker_client_for_url<'resolver: 'future, 'url: 'future, 'future>(
        &'resolver self,
        url: &'url Url,
    ) -> BoxFuture<'future, Result<Box<dyn WorkerChannel>>> {
        ready(self.channel(url)).boxed()
    }
}

/// Carries this worker's calls to the worker of one server.
#[derive(Clone)]
struct Channel {
    member: Arc<Member>,
    server: String,
}

/// What a worker tells the coordinator while a task runs.
type Updates = BoxStream<'static, Result<WorkerToCoordinatorMsg>>;

fn task_of(key: TaskKey) -> Task {
    Task { stage: key.stage_id, server: key.task_number }
}

impl Channel {
    /// Starts a task, and returns an empty stream of updates. No updates are needed, because a task lasts until this
    /// run of the query ends, and statistics arrive together with the rows.
    fn open(&self, request: SetPlanRequest) -> BoxFuture<'_, Result<Updates>> {
        Box::pin(async move {
            self.start(request).await.map_err(|error| self.member.fail(format!("a task was not started: {error}")))?;
            Ok(stream::empty().boxed())
        })
    }

    async fn start(&self, request: SetPlanRequest) -> Result<()> {
        let MaybeEncoded::Decoded(plan) = request.plan else { return internal_err!("a task was encoded early") };
        let task = task_of(request.task_key);
        let tasks = request.task_count;
        if self.member.is_own(task) {
            return self.member.start(task, tasks, plan).await;
        }
        let plan = self.member.codec.encode(plan)?;
        self.member.call(&self.server, &Call::Start { task, tasks }, &plan).await.map(drop)
    }

    /// Returns a stream of rows for each requested partition.
    fn partitions(&self, request: &ExecuteTaskRequest) -> Vec<Rows> {
        let task = task_of(request.task_key);
        let mut partitions = Vec::new();
        for partition in request.target_partition_start..request.target_partition_end {
            partitions.push(match self.member.is_own(task) {
                true => self.own_rows(task, partition),
                false => self.remote_rows(task, partition),
            });
        }
        partitions
    }

    /// Returns the rows of this worker's own task, and records how long they took. That time is the yardstick for
    /// whether other servers lag.
    fn own_rows(&self, task: Task, partition: usize) -> Rows {
        let member = Arc::clone(&self.member);
        let began = Instant::now();
        let end = stream::once(async move { member.pace.lock().note_own_end(task, partition, began) });
        Arc::clone(&self.member).rows(task, partition).chain(end.filter_map(|()| ready(None))).boxed()
    }

    /// Returns the rows of another server's task, with one call for each chunk of rows.
    fn remote_rows(&self, task: Task, partition: usize) -> Rows {
        let chunks = stream::try_unfold((self.clone(), Some(0)), move |(channel, sequence)| async move {
            let Some(sequence) = sequence else { return Result::<_>::Ok(None) };
            let call = Call::Next { task, partition, sequence };
            let _waiting = channel.member.pace.lock().note_call(task, partition);
            let (is_last, bytes) = channel.member.call(&channel.server, &call, &[]).await?;
            let batches = stream::iter(read_chunk(&bytes)?).map(Ok);
            Ok(Some((batches, (channel, (!is_last).then_some(sequence + 1)))))
        });
        chunks.try_flatten().boxed()
    }
}

impl WorkerChannel for Channel {
    fn coordinator_channel<'channel: 'future, 'context: 'future, 'future>(
        &'channel mut self,
        _: HeaderMap,
        request: SetPlanRequest,
        _: BoxStream<'static, CoordinatorToWorkerMsg>,
        _: ExecutionPlanMetricsSet,
        _: &'context Arc<TaskContext>,
    ) -> BoxFuture<'future, Result<Updates>> {
        self.open(request)
    }

    fn execute_task<'channel: 'future, 'context: 'future, 'future>(
        &'channel mut self,
        _: HeaderMap,
        request: ExecuteTaskRequest,
        _: ExecutionPlanMetricsSet,
        _: &'context Arc<TaskContext>,
    ) -> BoxFuture<'future, Result<Vec<Rows>>> {
        ready(Ok(self.partitions(&request))).boxed()
    }

    fn get_worker_info<'channel: 'future, 'future>(
        &'channel mut self,
        _: GetWorkerInfoRequest,
    ) -> BoxFuture<'future, Result<GetWorkerInfoResponse>> {
        ready(not_impl_err!("servers compare their builds before they lend workers")).boxed()
    }
}
