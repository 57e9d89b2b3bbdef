//! The commands of `metlog`. Most have a file or directory of their own name. `import` is in `open`, `listen` is in
//! `up`, and `compact`, `delete` and `verify` are in `warehouse`. Most of the commands that `metlog-agent` also has are
//! in the crate `metlog-daemon`.
pub(crate) mod check;
mod check_rules;
mod check_schedule;
pub(crate) mod completions;
pub(crate) mod ddl;
pub(crate) mod decode;
pub(crate) mod incidents;
pub(crate) mod keep;
pub(crate) mod mesh;
pub(crate) mod open;
pub(crate) mod password;
pub(crate) mod query;
pub(crate) mod query_worker;
pub(crate) mod replay;
pub(crate) mod resend;
pub(crate) mod send;
pub(crate) mod serve;
pub(crate) mod tail;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod up;
pub(crate) mod warehouse;

use metlog_daemon::commands::{print, print_bytes};
use std::io::{Read, stdin};
use std::path::Path;

/// Whether the path is `-`, which stands for standard input.
fn is_stdin(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// Reads a file, or stdin if the name is `-`.
fn read_all(file: &Path) -> std::io::Result<Vec<u8>> {
    if !is_stdin(file) {
        return std::fs::read(file);
    }
    let mut bytes = Vec::new();
    stdin().lock().read_to_end(&mut bytes)?;
    Ok(bytes)
}
