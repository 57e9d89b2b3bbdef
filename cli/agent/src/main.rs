//! The `metlog-agent` binary: `metlog listen` without SQL, the web UI, the compactor and Kafka.
//!
//! It allocates from the C library, which needs less memory than the mimalloc of `metlog`.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod arguments;
mod completions;
mod listen;

use arguments::Command;
use metlog_daemon::commands::{check, health, man, print, recover, reload, status};
use metlog_daemon::config::Program;
use metlog_daemon::failure::Failure;
use metlog_daemon::output::logs;
use metlog_daemon::startup::{footprint, private};
// The tests need only its features, without which Cargo would call it unused.
#[cfg(test)]
use metlog_test_libraries as _;
use std::process::ExitCode;

fn main() -> ExitCode {
    run().map_or_else(|failure| failure.report(), |()| ExitCode::SUCCESS)
}

fn run() -> Result<(), Failure> {
    let (log_options, command) = arguments::parse(std::env::args_os()).unwrap_or_else(|error| error.exit());
    // Manual pages are for every account.
    if !matches!(command, Command::Man(_)) {
        private::restrict_umask();
    }
    if let Command::Listen(_) = command {
        metlog_net::inherited::inherit_sockets();
        footprint::allow_huge_pages(false);
    }
    // Connections may use only a share of the descriptor limit, since the journal always needs descriptors too. A
    // higher limit therefore allows more connections.
    metlog_net::raise_descriptor_limit();
    logs::start(&log_options).map_err(Failure::usage)?;
    match command {
        Command::Listen(options) => listen::run(&options),
        Command::Status(options) => status::run(&options),
        Command::Health(options) => health::run(&options),
        Command::Check(options) => check::run(Program::Agent, &options, |_| Ok(String::new())),
        Command::Reload(options) => reload::run(&options),
        Command::Recover(options) => recover::run(Program::Agent, &options),
        Command::Completions { shell } => print(&completions::script(shell)),
        Command::Man(options) => man::run(arguments::command(), &options),
    }
}
