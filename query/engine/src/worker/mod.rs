//! Runs queries in separate processes, so that a query can at worst kill its own process.
//!
//! The server side is a [`Pool`]: it starts workers (the same program with another command), gives each one query at a
//! time, supplies the rows that the listener holds, forwards the result to the caller, and kills a worker that takes
//! too long. The worker side is [`run_worker`]: an engine with a kernel-enforced memory limit. They exchange frames
//! (`frame`) over a socket pair; the payloads are defined in `messages`.
//!
//! **Invariants.** The server never parses, plans or evaluates what a user wrote, and never buffers more than a few
//! chunks of a result, except for results it requested itself (`batches`), which are bounded. A worker has just one
//! file descriptor from the server, its end of the channel, and a second if queries may be distributed.
mod affinity;
mod batches;
mod confine;
mod evaluator;
mod exchange;
mod frame;
mod messages;
mod peers;
mod pool;
mod process;
mod remote;
mod round;
mod run;
mod scheduler;
mod shared_view;
mod text;

pub use batches::Streamed;
pub use evaluator::{DEFAULT_EVALUATOR, Evaluator, Task};
pub(crate) use exchange::Reply;
pub use messages::Query;
pub use pool::{Launch, Pool, PoolConfig, StoreOptions, memory_within};
pub use round::Round;
pub use run::{Opened, run_worker, run_worker_with};
