//! The commands that both `metlog` and `metlog-agent` have, each in a file of its name. `shared_paths` is a part of
//! `status`, and `trial` is a part of `check`.
pub mod check;
pub mod health;
pub mod listen;
pub mod man;
pub mod recover;
pub mod reload;
pub mod shared_paths;
pub mod status;
mod trial;

use crate::failure::Failure;
use std::io::{Write, stdout};

/// Writes to stdout; a closed pipe ends the command quietly.
pub fn print(text: &str) -> Result<(), Failure> {
    print_bytes(text.as_bytes())
}

/// Like [`print()`], for bytes that need not be text.
pub fn print_bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut out = stdout().lock();
    out.write_all(bytes).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
}
