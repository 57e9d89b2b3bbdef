//! The fuzz targets of the decoders, built with the stable compiler and run for a while each.
use super::Context;
use crate::command::run;
use crate::paths::target;
use crate::tools::Tool::{self, Node, Python, System};
use crate::workspace::cargo;

/// libFuzzer is compiled from C++.
pub(super) const NEEDS: &[Tool] = &[System("c++", "g++"), Python("tracers"), Node("tracers")];

/// The coverage that guides libFuzzer. There is no sanitizer: the decoders' few `unsafe` helpers have their own tests, and
/// debug assertions check their preconditions.
const COVERAGE: &str = r#"["-Cpasses=sancov-module", "-Cllvm-args=-sanitizer-coverage-level=4", "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters", "-Cllvm-args=-sanitizer-coverage-pc-table", "-Cllvm-args=-sanitizer-coverage-trace-compares"]"#;

/// The targets and the crates of the decoders. libFuzzer sees no coverage of a crate that is missing here.
const INSTRUMENTED: [&str; 4] = ["metlog-schemas-fuzz", "metlog-formats", "metlog-model", "metlog-wire"];

/// Runs the named targets, or all.
pub(super) fn test(context: &Context) -> crate::TaskResult {
    let seconds = context.arguments.option("--seconds").unwrap_or("10");
    let built = target().join("fuzz");
    // Only our own crates are instrumented, and flags by package are an unstable feature of Cargo.
    let mut build =
        cargo(&["build", "--locked", "--package", "metlog-schemas-fuzz", "--features", "run", "-Zprofile-rustflags"]);
    build.env("RUSTC_BOOTSTRAP", "1").env("CARGO_TARGET_DIR", &built).env("CARGO_BUILD_BUILD_DIR", &built);
    for package in INSTRUMENTED {
        build.arg("--config").arg(format!("profile.dev.package.{package}.rustflags={COVERAGE}"));
        build.arg("--config").arg(format!("profile.dev.package.{package}.opt-level=1"));
    }
    run(&mut build)?;
    let mut script = context.script(Python("tracers"), "tests/pipeline/fuzz.py");
    run(script.args([Node("tracers").path(), built.join("debug")]).arg(seconds).args(&context.arguments.names))
}
