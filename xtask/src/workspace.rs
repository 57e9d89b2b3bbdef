//! How Cargo and git are called on the workspace.
use crate::command::{output, run};
use crate::parallel::cores;
use crate::paths::{root, target};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::PathBuf;
use std::process::Command;

/// `cargo`, without the variables that `cargo run` set for this program; build scripts that watch them would rerun.
pub(crate) fn cargo(arguments: &[&str]) -> Command {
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
pub(crate) fn cargo_test(arguments: &[&str]) -> Command {
    let runner = "target.'cfg(unix)'.runner='.ci/timed-tests'";
    let mut test = cargo(&[&["test", "--workspace", "--locked", "--config", runner], arguments].concat());
    // Many tests wait for a window or a peer.
    test.env("RUST_TEST_THREADS", (3 * cores()).to_string());
    test
}

/// Builds `metlog` for benchmarks and the full tier, with `metlog-agent` beside it.
pub(crate) fn checks_binaries() -> Result<PathBuf, String> {
    let programs = ["--package", "metlog-cli", "--package", "metlog-agent"];
    run(cargo(&["build", "--profile", "checks", "--locked"]).args(programs))?;
    Ok(target().join("checks/metlog"))
}

/// Builds `metlog` as packages have it, with `metlog-agent` beside it.
pub(crate) fn packaged_binaries() -> Result<PathBuf, String> {
    // The packages are built separately, so that the agent gets none of the features that only `metlog` needs.
    for package in ["metlog-cli", "metlog-agent"] {
        run(&mut cargo(&["build", "--profile", "dist", "--locked", "--package", package]))?;
    }
    Ok(target().join("dist/metlog"))
}

/// Builds an example of the Rust client, with the dependencies that the tests have built.
pub(crate) fn example(name: &str) -> Result<PathBuf, String> {
    run(&mut cargo(&["build", "--workspace", "--locked", "--example", name]))?;
    Ok(target().join("debug/examples").join(name))
}

/// Files that git tracks, plus new ones that it does not ignore, so that checks also see uncommitted files.
pub(crate) fn files() -> Result<Vec<PathBuf>, String> {
    let mut list = Command::new("git");
    let names = output(list.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]))?;
    let root = root();
    Ok(names.split('\0').map(PathBuf::from).filter(|file| root.join(file).is_file()).collect())
}

/// Git's hash of each file's content.
pub(crate) fn content_hashes(files: &[PathBuf]) -> Result<Vec<String>, String> {
    let hashes = output(Command::new("git").args(["hash-object", "--no-filters", "--"]).args(files))?;
    Ok(hashes.lines().map(str::to_owned).collect())
}

/// A hash of the names and contents of all [`files`].
pub(crate) fn tree_hash() -> Result<String, String> {
    let mut files = files()?;
    // Git lists new files first, and committing a file must not change the hash.
    files.sort();
    let mut hasher = DefaultHasher::new();
    (&files, content_hashes(&files)?).hash(&mut hasher);
    Ok(format!("{:016x}", hasher.finish()))
}
