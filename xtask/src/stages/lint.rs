//! Linters and type checkers for Rust, Python, JavaScript and workflows, and the policy for dependencies.
use super::page;
use crate::TaskResult;
use crate::command::{output, output_of_any_status, run};
use crate::parallel::both;
use crate::paths::{cache, read, root, target};
use crate::tools::Tool;
use crate::workspace::{cargo, files};
use std::path::{Path, PathBuf};
use std::process::Command;

const PYTHON: Tool = Tool::Python("lint");
const NODE: Tool = Tool::Node("lint");
const ACTIONLINT: Tool = Tool::Conda("actionlint", &["actionlint=1.7.12"]);
pub(super) const NEEDS: &[Tool] = &[PYTHON, NODE, ACTIONLINT];
pub(super) const CARGO_DENY: Tool = Tool::Conda("cargo-deny", &["cargo-deny=0.19.0"]);

/// Scripts that predate these checks.
const EXEMPT: &str = "xtask/lint/exempt.txt";
/// The stage `clients` checks these with the packages that they import.
const TYPE_CHECKED_WITH_CLIENT: [&str; 1] = ["clients/python/src"];
const LINTED_WITH_CLIENT: [&str; 3] = ["clients/js/benchmarks", "clients/js/lib", "clients/js/test"];
/// The features of the targets that `cargo test --workspace` leaves out.
const OPTIONAL_TARGETS: &str =
    "metlog-schemas-fuzz/targets,metlog-listener-fuzz/targets,metlog-benches/run,metlog-s3-tests/run";

pub(super) fn check() -> TaskResult {
    let scripts = checked(files()?, &read(EXEMPT)?)?;
    let (of_scripts, of_rust) =
        both(|| [python(&scripts), javascript(&scripts), web_ui(), workflows(&scripts)], clippy);
    let failures: Vec<String> = of_scripts.into_iter().chain([of_rust]).filter_map(Result::err).collect();
    if failures.is_empty() { Ok(()) } else { Err(failures.join("\n")) }
}

/// Finds what `cargo clippy -- -D warnings` finds, but with the dependencies that the tests use: see `.ci/lint-only`.
fn clippy() -> TaskResult {
    let mut lint = cargo(&["build", "--workspace", "--locked", "--all-targets", "--keep-going"]);
    lint.args(["--features", OPTIONAL_TARGETS]).env("RUSTC_WORKSPACE_WRAPPER", root().join(".ci/lint-only"));
    // The empty programs of this build must not replace the real ones.
    run(lint.env("CARGO_TARGET_DIR", target().join("lint")))
}

/// Licences, sources and duplicate versions.
pub(super) fn dependencies() -> TaskResult {
    deny(&["bans", "licenses", "sources"])
}

/// RustSec's advisories.
pub(super) fn advisories() -> TaskResult {
    deny(&["advisories"])
}

/// The advisories are in a git repository, which a machine with only a package mirror cannot reach. cargo-deny would
/// then fall back to an old copy without a word.
pub(super) fn missing_advisories() -> Option<String> {
    let probe = ["ls-remote", "https://github.com/RustSec/advisory-db", "HEAD"];
    let why = output(Command::new("git").args(probe).env("GIT_TERMINAL_PROMPT", "0")).err()?;
    Some(format!("RustSec's database could not be fetched: {}", why.trim()))
}

fn deny(checks: &[&str]) -> TaskResult {
    let check = ["--workspace", "--locked", "check", "--hide-inclusion-graph"];
    run(CARGO_DENY.command("cargo-deny").args(check).args(checks))
}

fn python(scripts: &[PathBuf]) -> TaskResult {
    // The Python client has its own configuration.
    let files = outside(with_extension(scripts, &["py", "pyi"]), &["clients/python"]);
    if !files.is_empty() {
        for action in [&["check"][..], &["format", "--check"]] {
            run(PYTHON
                .command("ruff")
                .args(action)
                .args(["--no-cache", "--config", "xtask/lint/ruff.toml"])
                .args(&files))?;
        }
    }
    let mut source = outside(with_extension(scripts, &["py", "pyi"]), &TYPE_CHECKED_WITH_CLIENT);
    source.retain(|file| !is_test(file));
    source.sort_by_key(|file| file.parent());
    // One directory at a time, since scripts in different directories may have the same module name.
    source.chunk_by(|first, second| first.parent() == second.parent()).try_for_each(|files| {
        let options = ["--strict", "--ignore-missing-imports", "--follow-imports=skip", "--cache-dir"];
        // A cache for each directory: mypy trusts an entry whose module has the same name, size and time.
        run(PYTHON.command("mypy").args(options).arg(cache().join("mypy").join(files[0])).args(files))
    })
}

fn javascript(scripts: &[PathBuf]) -> TaskResult {
    let files = outside(with_extension(scripts, &["js", "mjs", "cjs"]), &LINTED_WITH_CLIENT);
    if !files.is_empty() {
        let options = ["--config", "xtask/lint/eslint.config.mjs", "--max-warnings", "0"];
        run(NODE.command("eslint").args(options).args(&files).env("METLOG_NODE_MODULES", NODE.path()))?;
    }
    let mut source = with_extension(scripts, &["js", "mjs", "cjs", "ts", "mts", "cts"]);
    source.retain(|file| !is_test(file));
    if source.is_empty() {
        return Ok(());
    }
    let mut tsc = NODE.command("tsc");
    tsc.args(["--noEmit", "--strict", "--allowJs", "--checkJs", "--pretty", "false", "--module", "nodenext"]);
    tsc.args(["--target", "esnext", "--types", "node", "--typeRoots"]).arg(NODE.path().join("@types"));
    let (is_clean, report) = output_of_any_status(tsc.args(&source))?;
    if !is_clean && !report.contains("error TS") {
        return Err(format!("tsc failed:\n{report}"));
    }
    let errors = type_errors(&report, &source);
    if errors.is_empty() { Ok(()) } else { Err(errors.join("\n")) }
}

/// tsc also checks the exempt files that `source` imports. Only errors in `source`, or in no file, count.
fn type_errors<'a>(report: &'a str, source: &[&Path]) -> Vec<&'a str> {
    let is_in_source = |line: &str| line.split_once('(').is_some_and(|(file, _)| source.contains(&Path::new(file)));
    report.lines().filter(|line| line.starts_with("error") || is_in_source(line)).collect()
}

/// The web UI's scripts have rules of their own, which keep its content policy strict.
fn web_ui() -> TaskResult {
    let scripts = ["server/web/assets", "server/web/vendor/editor.js", "server/web/vendor/vendor.mjs", "tests/page"];
    run(NODE
        .command("eslint")
        .args(["--config", "server/web/eslint.config.mjs", "--max-warnings", "0"])
        .args(scripts))?;
    page::vendor(true)
}

fn workflows(files: &[PathBuf]) -> TaskResult {
    run(ACTIONLINT.command("actionlint").args(files.iter().filter(|file| file.starts_with(".github/workflows"))))
}

/// The files that are not exempt. An entry without a file is an error, since it would exempt a new file of that name.
fn checked(mut files: Vec<PathBuf>, exempt: &str) -> Result<Vec<PathBuf>, String> {
    for entry in exempt.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let at = files.iter().position(|file| file == Path::new(entry));
        files.remove(at.ok_or_else(|| format!("{EXEMPT}: {entry} is gone; remove its line"))?);
    }
    Ok(files)
}

fn with_extension<'a>(files: &'a [PathBuf], extensions: &[&str]) -> Vec<&'a Path> {
    let has_extension = |file: &&Path| extensions.iter().any(|extension| file.extension() == Some(extension.as_ref()));
    files.iter().map(PathBuf::as_path).filter(has_extension).collect()
}

fn outside<'a>(mut files: Vec<&'a Path>, directories: &[&str]) -> Vec<&'a Path> {
    files.retain(|file| !directories.iter().any(|directory| file.starts_with(directory)));
    files
}

fn is_test(file: &Path) -> bool {
    file.iter().any(|part| part == "tests" || part == "test")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_files_are_exempt() {
        let files = || ["tests/old.py", "tests/new.py"].map(PathBuf::from).to_vec();
        assert_eq!(checked(files(), "# why\n\ntests/old.py\n").unwrap(), [Path::new("tests/new.py")]);
        assert!(checked(files(), "tests/gone.py").unwrap_err().contains("tests/gone.py is gone"));
    }

    #[test]
    fn type_errors_of_imported_exempt_files_do_not_count() {
        let report = "lib/old.js(1,2): error TS7006: any\nlib/new.js(3,4): error TS2322: no\nerror TS2688: no types";
        assert_eq!(
            type_errors(report, &[Path::new("lib/new.js")]),
            ["lib/new.js(3,4): error TS2322: no", "error TS2688: no types"]
        );
    }
}
