//! Incidents: what is wrong with the services at some time, since when, and why.
//!
//! [`Report::read`] takes a time and a [`Warehouse`] that runs SQL. `read` has the queries, `judge` has the rules, and
//! `describe` turns the result into the [`Incident`] that pages, alerts and the API share. One such run is called a
//! *judgement*. Between judgements, the caller keeps a [`Memory`], which records what was usual before each long
//! incident.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod describe;
mod judge;
mod pieces;
mod read;
mod report;
pub mod requests;
pub mod version;

pub use describe::extent::grouped;
pub use describe::incident::{Incident, Loss, Member, PAGE};
pub use describe::links::Link;
pub use describe::sentence::{Phrase, time_of_day};
pub use judge::harm::{Harm, Severity};
pub use judge::memory::Memory;
pub use judge::rules::{Episode, Symptom};
pub use judge::sample::{Role, Span};
pub use judge::system::{Charts, Earlier, Node, Operation, Operations, Peer, Sent, Source, System, Target};
pub use judge::{activity, deploys, figures};
pub use metlog_filter::conventions;
pub use read::cache::Cache;
pub use read::earlier::earlier_times;
pub use read::peers::dependencies;
pub use read::warehouse::{
    Error, NewException, Reply, Row, Rows, SqlForTime, Trouble, TroubledRows, Warehouse, rows as read_rows,
};
pub use report::Report;
