//! The `metlog` binary: parses the command line, reads the configuration, and puts the other crates together.
#![cfg_attr(test, allow(clippy::unwrap_used))]
mod allocator;
mod arguments;
mod client;
mod commands;
#[cfg(test)]
mod reference;
mod startup;

use arguments::{Arguments, Command, ImportOptions, ReplayOptions, SendOptions};
use failure::Failure;
use metlog_daemon::commands::{check, health, man, recover, reload, status};
use metlog_daemon::config::Program;
use metlog_daemon::startup::private;
use metlog_daemon::{config, failure, output};
use output::logs;
use startup::{footprint, heaps};
use std::process::ExitCode;

/// How much free memory the C library's allocator keeps for reuse. Parquet creates two zstd contexts for each column
/// that it reads, and zstd allocates these from the C library. Without a reserve, their pages would be returned to the
/// kernel and faulted in again each time.
const C_FREE_BYTES: i32 = 8 << 20;

fn main() -> ExitCode {
    let arguments = Arguments::of_this_process();
    // Manual pages are for every account.
    if !matches!(arguments.command, Command::Man(_)) {
        private::restrict_umask();
    }
    if let Command::Up(_) | Command::Listen(_) | Command::Serve(_) = arguments.command {
        metlog_net::inherited::inherit_sockets();
    }
    let reads_files = matches!(&arguments.command, Command::Query(options) if !options.files.from_files.is_empty());
    // A client of a server needs less memory than the kernel would clear for huge pages.
    let is_client = matches!(&arguments.command, Command::Query(options) if options.warehouse.is_none())
        || matches!(arguments.command, Command::Import(_) | Command::Replay(_) | Command::Send(_) | Command::Tail(_));
    if reads_files || is_client || matches!(arguments.command, Command::Up(_) | Command::Listen(_) | Command::Open(_)) {
        footprint::allow_huge_pages(false);
    }
    heaps::keep_free(C_FREE_BYTES);
    if let Command::QueryWorker = arguments.command {
        footprint::allow_huge_pages(true);
        // The parent server has already validated the log filter. If a query fails unexpectedly, the server logs the
        // last lines of this worker's stderr.
        let _ = logs::start(&arguments.logs);
        return commands::query_worker::run();
    }
    // Connections may use only a share of the descriptor limit, since the journal always needs descriptors too. A
    // higher limit therefore allows more connections.
    metlog_net::raise_descriptor_limit();
    match logs::start(&arguments.logs).map_err(Failure::usage).and_then(|()| run(arguments.command)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn run(mut command: Command) -> Result<(), Failure> {
    if let Command::Send(SendOptions { given_to, to, server, .. })
    | Command::Replay(ReplayOptions { given_to, to, server, .. })
    | Command::Import(ImportOptions { given_to, to, server, .. }) = &mut command
    {
        *to = given_to.take().map_or_else(|| client::listener_address(server), Ok)?;
    }
    if let Command::Up(_) | Command::Listen(_) = command {
        tracing::debug!("the allocator is {}", allocator::name());
    }
    match command {
        Command::Up(options) => commands::up::run(&options),
        Command::Listen(options) => commands::up::listen(&options),
        Command::Mesh(options) => commands::mesh::run(&options),
        Command::Serve(options) => commands::serve::run(&options),
        Command::Open(options) => commands::open::run(&options),
        Command::Import(options) => commands::open::import(options),
        Command::Query(options) if !options.files.from_files.is_empty() => commands::open::query(*options),
        Command::Query(options) => commands::query::run(&options),
        Command::Send(options) => commands::send::run(&options),
        Command::Replay(options) => commands::replay::run(&options),
        Command::Keep(options) => commands::keep::run(&options),
        Command::Tail(options) => commands::tail::run(&options),
        Command::Top(options) => commands::top::run(&options),
        Command::Incidents(options) => commands::incidents::run(&options),
        Command::Status(options) => status::run(&options),
        Command::Health(options) => health::run(&options),
        Command::Check(options) => check::run(Program::Metlog, &options, commands::check::run),
        Command::Reload(options) => reload::run(&options),
        Command::Decode(options) => commands::decode::run(&options),
        Command::Recover(options) => recover::run(Program::Metlog, &options),
        Command::Resend(options) => commands::resend::run(&options),
        Command::Compact(options) => commands::warehouse::compact::run(&options),
        Command::Delete(options) => commands::warehouse::delete::run(&options),
        Command::Verify(options) => commands::warehouse::verify::run(&options),
        Command::CompactWorker => commands::warehouse::worker::run(),
        Command::Ddl(options) => commands::ddl::run(&options),
        Command::Password => commands::password::run(),
        Command::Token(options) => commands::token::run(&options),
        Command::Completions(options) => commands::completions::run(&options),
        Command::Man(options) => man::run(arguments::command(), &options),
        Command::QueryWorker => Ok(()),
    }
}
