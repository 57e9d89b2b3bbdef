//! Defines the command line of `metlog-agent`. The doc comments of the commands are the help text.
use clap::error::ErrorKind;
use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use metlog_daemon::arguments::{
    CheckOptions, ConfigOptions, HealthOptions, ListenOptions, LogOptions, ManOptions, ServerOptions, StatusOptions,
    with_exit_codes,
};
use std::ffi::OsString;

#[derive(Debug, Parser)]
#[command(
    name = "metlog-agent",
    version = concat!(env!("CARGO_PKG_VERSION"), " (", env!("METLOG_COMMIT"), ")"),
    about = "Receives and stores messages like `metlog listen`, without the web UI, the compactor and Kafka",
    after_help = "Examples:\n  metlog-agent --config metlog.toml\n  metlog-agent status\n\nQueries, the web UI and merging need `metlog serve` on the same warehouse."
)]
struct Arguments {
    #[command(flatten)]
    listen: ListenOptions,
    #[command(flatten)]
    logs: LogOptions,
    #[command(subcommand)]
    command: Option<Command>,
}

/// The command to run.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Receive and store messages. This is the default.
    Listen(ListenOptions),
    /// Show where every message is. Exits with 1 if something is wrong, or was lost within a day.
    Status(StatusOptions),
    /// Exit with 0 if the listener is accepting messages now; needs no token.
    Health(HealthOptions),
    /// Check a configuration file. Exits with 2 if it has errors, or settings that this program cannot honour.
    Check(CheckOptions),
    /// Make the running listener read its configuration file again. Exits with 2 if it has errors; nothing changes then.
    Reload(ServerOptions),
    /// Offer everything that was set aside to the sinks again; the listener must be stopped.
    Recover(ConfigOptions),
    /// Print a completion script for a shell.
    Completions {
        /// The shell.
        #[arg(value_enum)]
        shell: clap_complete::Shell,
    },
    /// Write manual pages for all commands into a directory.
    Man(ManOptions),
}

/// Returns the definition of the command line, with the exit codes appended to the program's and each command's help.
pub(crate) fn command() -> clap::Command {
    with_exit_codes(Arguments::command())
}

/// Parses a command line whose first word is the program's name. The default command is `listen`.
///
/// # Errors
/// If the command line is invalid, or asks for the help or the version.
pub(crate) fn parse(words: impl IntoIterator<Item = OsString>) -> Result<(LogOptions, Command), clap::Error> {
    let Arguments { listen, logs, command } = Arguments::from_arg_matches(&command().try_get_matches_from(words)?)?;
    match command {
        None => Ok((logs, Command::Listen(listen))),
        Some(command) if listen == ListenOptions::default() => Ok((logs, command)),
        // Options of the default `listen` command would be ignored before another command. Clap's own check for this
        // mistake is not used, because it also refuses `-v status`.
        Some(_) => Err(self::command().error(ErrorKind::ArgumentConflict, "put the options after the command")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn command_of(line: &str) -> Result<Command, clap::Error> {
        parse(line.split(' ').map(OsString::from)).map(|(_, command)| command)
    }

    #[test]
    fn listening_is_the_default_and_no_option_is_ignored() {
        for line in ["metlog-agent --data d -v", "metlog-agent listen --data d"] {
            let Command::Listen(options) = command_of(line).unwrap() else { panic!("{line}") };
            assert_eq!(options.config.data, Some("d".into()));
        }
        assert!(matches!(command_of("metlog-agent -v status"), Ok(Command::Status(_))));
        assert_eq!(command_of("metlog-agent --config f status").unwrap_err().kind(), ErrorKind::ArgumentConflict);
    }
}
