//! How an unsuccessful command exits: 1 for a failure, 2 for a usage error.
use crate::config::{LoadError, NoWarehouse};
use crate::output::logs;
use std::fmt::Display;
use std::io::ErrorKind;
use std::process::ExitCode;

/// The messages for stderr, and the exit code.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    code: u8,
    /// The error messages, each of which is printed as a separate error.
    messages: Vec<String>,
}

impl Failure {
    /// The operation failed; exit code 1.
    pub fn failed(message: impl Display) -> Failure {
        Failure { code: 1, messages: vec![message.to_string()] }
    }

    /// The configuration or command line is invalid; exit code 2.
    pub fn usage(message: impl Display) -> Failure {
        Failure { code: 2, messages: vec![message.to_string()] }
    }

    /// Converts an error from writing to stdout. A closed pipe (`metlog tail | head`) gives a silent exit with code 0.
    pub fn output(error: &std::io::Error) -> Failure {
        match error.kind() {
            ErrorKind::BrokenPipe => Failure { code: 0, messages: Vec::new() },
            _ => Failure::failed(format!("cannot write the output: {error}")),
        }
    }

    /// True if there is nothing to report because the output pipe was closed.
    pub fn is_silent(&self) -> bool {
        self.messages.is_empty()
    }

    /// The exit code and the first message.
    pub fn parts(&self) -> (u8, &str) {
        (self.code, self.messages.first().map_or("", String::as_str))
    }

    /// Prints the failure and returns the exit code.
    pub fn report(&self) -> ExitCode {
        self.messages.iter().for_each(|message| logs::say_failure(message));
        ExitCode::from(self.code)
    }
}

impl Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.messages.join("\n"))
    }
}

impl From<NoWarehouse> for Failure {
    fn from(error: NoWarehouse) -> Failure {
        Failure::usage(error)
    }
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Failure {
        let messages = error.to_string().lines().map(str::to_owned).collect();
        Failure { code: 2, messages }
    }
}
