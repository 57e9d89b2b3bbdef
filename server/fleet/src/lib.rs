//! The *fleet* consists of all listeners of one warehouse. This crate lets them find each other, and lets a server
//! fetch the rows that other listeners have not stored yet.
//!
//! A *server* is a process that answers queries. To a listener or a server, the other listeners are *peers*.
//!
//! This process's own listener is a [`Member`]. Its [`Announcer`] writes its *announcement*, the object
//! `listeners/<name>.json` with its address and state. [`router`] serves its unstored rows over Arrow Flight, a gRPC
//! protocol for Arrow data. A server's [`Fleet`] reads the announcements, and contacts those listeners for queries, for
//! the live tail (messages as they arrive) and for the status. The [`servers`] that share queries find and call each
//! other in the same way. `docs/reference/fleet.md` is the manual.
//!
//! # Invariants
//!
//! - An announcement is untrusted input. `trust` alone decides which addresses are contacted, and which get signed
//!   calls.
//! - Calls are signed with the fleet's shared secret, the *token*. The token itself is never sent.
//! - Every wait for a peer or the store is bounded.
//! - If a query's result may lack a peer's rows, the result names that peer.
#![cfg_attr(test, allow(clippy::unwrap_used))]
// gRPC handlers return `Status`, which is large.
#![allow(clippy::result_large_err)]

mod announcement;
mod announcer;
mod carbon;
mod client;
mod config;
mod directory;
mod fleet;
mod flush;
mod gone_hosts;
mod member;
mod peer;
mod profile;
mod progress;
mod protocol;
mod rival;
mod scan;
pub mod servers;
mod service;
mod tail;
#[cfg(test)]
mod tests;
mod token;
mod trust;

pub use announcer::Announcer;
pub use carbon::CarbonTarget;
pub use config::{Config, Error, TlsConfig};
pub use fleet::Fleet;
pub use flush::Flushed;
pub use member::{Local, Member};
pub use profile::{KnownListener, Overwriting, Profile};
pub use service::router;
pub use tail::TailEvent;
pub use token::Token;
pub use trust::reachable_address;
