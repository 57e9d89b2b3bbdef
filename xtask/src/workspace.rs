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

/// The README's test command, with a time limit and the time of each test.
pub fn cargo_test(arguments: &[&str]) -> Command {
    let runner = "target.'cfg(unix)'.runner='.ci/timed-tests'";
    cargo(&[&["test", "--workspace", "--locked", "--config", runner], arguments].concat())
}

/// Builds `metlog` for benchmarks and the full tier, with `metlog-agent` beside it.
pub fn checks_binaries() -> Result<PathBuf, String> {
    let programs = ["--package", "metlog-cli", "--package", "metlog-agent"];
    run(cargo(&["build", "--profile", "checks", "--locked"]).args(programs))?;
    Ok(target().join("checks/metlog"))
}

/// Builds `metlog` as packages have it, with `metlog-agent` beside it.
pub fn packaged_binaries() -> Result<PathBuf, String> {
    // One after the other, so that the agent gets none of the features that only the other needs.
    for package in ["metlog-cli", "metlog-agent"] {
        run(&mut cargo(&["build", "--profile", "dist", "--locked", "--package", package]))?;
    }
    Ok(target().join("dist/metlog"))
}

/// Builds an example of the Rust client, with the dependencies that the tests have built.
pub fn example(name: &str) -> Result<PathBuf, String> {
    run(&mut cargo(&["build", "--workspace", "--locked", "--example", name]))?;
    Ok(target().join("debug/examples").join(name))
}

/// Files that git tracks, plus new ones that it does not ignore, so that checks see them before they are committed.
pub fn files() -> Result<Vec<PathBuf>, String> {
    let mut list = Command::new("git");
    let names = crate::command::output(list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
    let root = root();
    Ok(names.split('\0').map(PathBuf::from).filter(|file| root.join(file).is_file()).collect())
}
