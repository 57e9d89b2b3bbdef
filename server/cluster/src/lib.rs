//! Runs one query on several servers. The pieces of the plan are executed by `datafusion-distributed`, which the
//! comments in this crate call "the library".
//!
//! # An example
//!
//! ```sql
//! select logger, count(*) from messages where payload like '%refused%' group by 1
//! ```
//!
//! The worker that gets this query is the *coordinator*. As on a single server, it takes a snapshot of the recent rows,
//! and lists the objects.
//!
//! 1. The scan is large, so the coordinator *borrows* one worker from each other server that has one free. This *loan*
//!    lasts until the run of the query ends.
//! 2. `plan` cuts the scan into one share for each server, by a hash of each object's key. The scan, the filter and the
//!    partial count become a *stage* with one *task* for each server. Only the coordinator's task has the hot rows.
//! 3. `encoding` serializes the task of each borrowed worker, and `worker` streams the partial counts back.
//! 4. The coordinator adds up the partial counts.
//!
//! Workers never connect to each other. Each worker has a socket, the `link`, to its own server. That server's
//! [`Relay`] signs the worker's calls and forwards them:
//!
//! ```text
//! coordinator --link--> server --signed HTTP/2--> other server --link--> borrowed worker
//! ```
//!
//! # Invariants
//!
//! - A plan node runs on another server only if the node survives encoding and decoding unchanged.
//! - Only workers, whose memory is limited, decode plans. A server never does.
//! - No batch is dropped or repeated unnoticed. A failed call fails the attempt, and the engine then starts over on the
//!   coordinator alone, unless rows have already been sent to the client.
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
