//! `metlog completions`: a shell completion script, generated from the command-line definition.
use super::print_bytes;
use crate::arguments::{CompletionsOptions, command};
use crate::failure::Failure;

/// Prints the completion script for the chosen shell.
///
/// # Errors
/// If stdout cannot be written to.
pub(crate) fn run(options: &CompletionsOptions) -> Result<(), Failure> {
    let mut script = Vec::new();
    clap_complete::generate(options.shell, &mut command(), "metlog", &mut script);
    print_bytes(&script)
}
