//! The queries, which all go through a `warehouse`.
//!
//! `system` reads the `figures` of all services by minute: of their `operations`, `peers`, `queues`, `timers` and
//! `histograms`. `traces` and `evidence` run only if something is wrong, and read only its first minutes. A `cache`
//! keeps what was read of `spans`.
pub(crate) mod cache;
pub(crate) mod evidence;
mod figures;
mod histograms;
mod operations;
pub(crate) mod peers;
mod queues;
pub(crate) mod spans;
pub(crate) mod system;
mod timers;
pub(crate) mod traces;
pub(crate) mod warehouse;
