//! What the Kubernetes API knows about the pods of this node, for their containers' logs.
//!
//! `api` keeps `pods` up to date in the background. Log files only look there, so they never wait for a request.
mod api;
mod pods;

pub use api::watch;
pub use pods::Pods;
