//! The listeners of one warehouse: how they find each other, and how a server gets the rows that they have not stored.
//!
//! A listener is a [`Member`]. Its [`Announcer`] keeps `listeners/<name>.json` up to date, and [`router`] serves its
//! unstored rows over Arrow Flight. A server's [`Fleet`] reads the announcements, and contacts those listeners for
//! queries, the live tail and the status. `docs/reference/fleet.md` is the manual. The [`servers`] that share
//! queries find and call each other in the same way.
//!
//! **Invariants.** An announcement is untrusted input: `trust` alone decides which addresses are contacted, and which get
//! signed calls. The token itself goes only to a listener that cannot verify those: see `client`.
//! Every wait for a peer or the store is bounded. A peer whose rows a query may lack is named in the result.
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
mod member;
mod peer;
mod profile;
mod progress;
mod protocol;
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
pub use member::{Local, Member};
pub use profile::{KnownListener, Profile};
pub use service::router;
pub use tail::TailEvent;
pub use token::Token;
pub use trust::reachable_address;

/// The version in this crate's signatures. It follows DataFusion's, so programs should use this path.
pub use arrow;
