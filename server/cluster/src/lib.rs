//! One query on several servers, with the stages, workers and shuffle of `datafusion-distributed`.
//!
//! # An example
//!
//! ```sql
//! select logger, count(*) from messages where payload like '%refused%' group by 1
//! ```
//!
//! The worker that gets this query is its *coordinator*. It takes the snapshot and lists the objects, as if alone.
//!
//! 1. The scan is large, so the coordinator *borrows* one worker from each other server.
//! 2. `plan` cuts the scan into one share for each server, by a hash of each object's key. The scan, the filter and the
//!    partial count become a *stage* with one *task* for each server. Only the coordinator's task has the hot rows.
//! 3. `encoding` sends each borrowed worker its task, and `worker` streams the partial counts back.
//! 4. The coordinator adds them up.
//!
//! Workers never connect to each other. Each has a `link` to its own server, whose [`Relay`] makes the signed calls:
//!
//! ```text
//! coordinator --link--> server --signed HTTP/2--> other server --link--> borrowed worker
//! ```
//!
//! **Invariants.** A node runs elsewhere only if decoding it gives the same node. A server never decodes a plan; only
//! its confined workers do. No batch is dropped or repeated unnoticed: a failed call fails the attempt, and the engine
//! then starts again or reports the failure.
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod coordinator;
mod encoding;
mod link;
mod nodes;
mod packet;
mod plan;
mod relay;
mod worker;

pub use coordinator::join;
pub use plan::Thresholds;
pub use relay::{Relay, build_identity};
