//! The queries of a judgement. All queries go through the trait in `warehouse`.
//!
//! - `system` reads the `figures` of all services by minute, with the help of `operations`, `peers`, `messages`,
//!   `queues`, `timers` and `histograms`.
//! - `earlier` adds the same hours of earlier days.
//! - `traces` and `evidence` run only if something is wrong, and read only the first minutes of the fault.
//! - `cache` stores results between judgements: `spans` uses the cache for recent spans, and `kept` for the past.
//! - `ahead` lets the pieces of a long range share their queries, with the help of the counts of a `survey`.
pub(crate) mod ahead;
pub(crate) mod cache;
pub(crate) mod earlier;
mod error;
pub(crate) mod evidence;
mod figures;
mod histograms;
mod kept;
mod messages;
mod operations;
pub(crate) mod peers;
mod queues;
pub(crate) mod spans;
pub(crate) mod survey;
pub(crate) mod system;
mod timers;
pub(crate) mod traces;
pub(crate) mod warehouse;
