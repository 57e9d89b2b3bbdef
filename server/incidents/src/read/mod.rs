//! The queries, which all go through a `warehouse`.
//!
//! `system` reads the `figures` of all services by minute: of their `operations`, `peers`, `messages`, `queues`,
//! `timers` and `histograms`. `earlier` adds the same hours of earlier days. `traces` and `evidence` run only if
//! something is wrong, and read only its first minutes. A `cache` has the results about `spans`, and those that are
//! `kept` of earlier days.
pub(crate) mod cache;
mod earlier;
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
pub(crate) mod system;
mod timers;
pub(crate) mod traces;
pub(crate) mod warehouse;
