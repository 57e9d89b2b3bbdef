//! `metlog man`: manual pages, generated from the definition of the command line.
use crate::arguments::ManOptions;
use crate::failure::Failure;

/// Writes `<program>.1`, and `<program>-<command>.1` for each command.
///
/// # Errors
/// If the folder cannot be written to.
pub fn run(program: clap::Command, options: &ManOptions) -> Result<(), Failure> {
    std::fs::create_dir_all(&options.folder)
        .and_then(|()| clap_mangen::generate_to(program, &options.folder))
        .map_err(|error| Failure::failed(format!("{}: {error}", options.folder.display())))
}
