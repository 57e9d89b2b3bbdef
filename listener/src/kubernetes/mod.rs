//! Fetches the metadata of this node's pods from the Kubernetes API, to label their containers' logs.
//!
//! `api` keeps `pods` up to date in the background. The thread that reads log files only consults `pods`, and never
//! waits for the API. The files of an unknown pod are deferred, for as long as `unknown` decides, while other files are
//! read.
mod api;
mod client;
mod pods;
mod unknown;

pub(crate) use api::watch;
pub use client::node;
pub(crate) use pods::Pods;
