//! The commands of `metlog`. Most have a file or directory of their own name. `import` is in `open`, `listen` is in
//! `up`, and `compact`, `delete` and `verify` are in `warehouse`. Most of the commands that `metlog-agent` also has are
//! in the crate `metlog-daemon`.
pub mod check_rules;
pub mod completions;
pub mod ddl;
pub mod decode;
pub mod incidents;
pub mod mesh;
pub mod open;
pub mod password;
pub mod query;
pub mod query_worker;
pub mod replay;
pub mod resend;
pub mod send;
pub mod serve;
pub mod tail;
pub mod token;
pub mod top;
pub mod up;
pub mod warehouse;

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
