//! Runs queries in separate processes, so that a query can at worst kill its own process.
//!
//! The server side is a [`Pool`]. The pool starts *workers*, which are the same program with another command, and gives
//! each worker one query at a time. The pool also forwards results to callers, kills a worker that takes too long, and
//! supplies hot rows. The worker side is [`run_worker`]: an engine with a kernel-enforced memory limit. The two sides
//! exchange frames (`frame`) over a socket pair, the *channel*, and the payloads are defined in `messages`.
//!
//! # Invariants
//!
//! - The server never parses, plans or runs a user's SQL. The server evaluates only the simple conditions with which a
//!   worker requests hot rows.
//! - The server buffers only a few chunks of a result. The exception is a result from which the server builds its own
//!   response, such as a web page (`batches`). Such a result has a size limit.
//! - A worker inherits one file descriptor for the channel, and a second if queries may be distributed over several
//!   servers.
mod affinity;
mod batches;
mod confine;
mod exchange;
mod frame;
mod messages;
mod peers;
mod pool;
mod process;
mod remote;
mod reports;
mod round;
mod run;
mod scheduler;
mod shared_basis;
mod text;

pub use batches::Streamed;
pub use exchange::Reply;
pub use messages::{Begin, Query};
pub use pool::{Launch, Pool, PoolConfig, StoreOptions, memory_within};
pub use round::Round;
pub use run::{Opened, run_worker};
