//! Tests the binary from outside, as a user or a script sees it: exit codes, output, and the whole pipeline.
#![allow(clippy::unwrap_used)]
mod access;
mod alerts;
mod attacks;
mod client_loss;
mod commands;
mod end_to_end;
mod filters;
mod json_logs;
mod permissions;
mod results;
mod running;
mod s3;
mod saving;
mod services;
mod shipping;
mod states;
mod strays;
mod terminal;
mod top;
#[cfg(feature = "toy")]
mod toy;
mod visibility;
