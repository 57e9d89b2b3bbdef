//! How Cargo and git are called on the workspace.
use crate::command::run;
use crate::paths::{root, target};
use std::path::PathBuf;
use std::process::Command;

/// `cargo`, without the variables that `cargo run` set for this program; build scripts that watch them would rerun.
pub fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new("cargo");
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command.args(arguments).env("CARGO_TARGET_DIR", target());
    command
}

/// The README's test command. Selecting fewer packages would change features, and compile DataFusion again.
pub fn cargo_test(arguments: &[&str]) -> Command {
    cargo(&[&["test", "--workspace", "--locked"], arguments].concat())
}

/// Builds the binary that the demo and the Rust tests use, with `metlog-agent` beside it.
pub fn development_binary() -> Result<PathBuf, String> {
    run(&mut cargo(&["build", "--locked"]))?;
    Ok(target().join("debug/metlog"))
}

/// Builds the binary that users get.
pub fn release_binary() -> Result<PathBuf, String> {
    run(&mut cargo(&["build", "--release", "--locked", "--package", "metlog-cli"]))?;
    Ok(target().join("release/metlog"))
}

/// The same, with the `metlog-agent` that users get beside it.
pub fn release_binary_and_agent() -> Result<PathBuf, String> {
    let binary = release_binary()?;
    run(&mut cargo(&["build", "--profile", "agent", "--locked", "--package", "metlog-agent"]))?;
    let beside = binary.with_file_name("metlog-agent");
    // It may be a hard link to one of Cargo's own files.
    _ = std::fs::remove_file(&beside);
    let copied = std::fs::copy(target().join("agent/metlog-agent"), &beside);
    copied.map(|_| binary).map_err(|error| format!("{}: {error}", beside.display()))
}

/// Files that git tracks, plus new ones that it does not ignore, so that checks see them before they are committed.
pub fn files() -> Result<Vec<PathBuf>, String> {
    let mut list = Command::new("git");
    let names = crate::command::output(list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
    let root = root();
    Ok(names.split('\0').map(PathBuf::from).filter(|file| root.join(file).is_file()).collect())
}
