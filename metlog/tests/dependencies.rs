//! Runs cargo to test that the client brings only a few small crates into an application's build, and that the client
//! can be packaged for publishing.
#![allow(clippy::unwrap_used)]
use std::collections::BTreeSet;
use std::process::Command;

/// The client must not depend on a crate whose name begins with one of these.
const FORBIDDEN_PREFIXES: [&str; 12] = [
    "tokio",
    "arrow",
    "parquet",
    "datafusion",
    "serde_json",
    "serde_core",
    "hyper",
    "reqwest",
    "mio",
    "futures",
    "async",
    "metlog-model",
];
/// The most crates that the default features may bring into a build, including `metlog` and `metlog-wire`.
const CRATES_MAX: usize = 24;
/// How many more crates the feature `tracing` may bring.
const TRACING_CRATES_MAX: usize = 3;

/// The names of the crates that an application builds if it uses the client with these features.
fn linked_crates(features: &str) -> BTreeSet<String> {
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["tree", "--package", "metlog", "--edges", "no-dev", "--prefix", "none", "--format", "{p}"]);
    cargo.args(["--offline", "--locked", "--features", features]);
    // Where features are unified for the whole workspace, everything would be linked.
    cargo.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION");
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout).unwrap();
    text.lines().filter_map(|line| line.split_whitespace().next()).map(str::to_owned).collect()
}

/// Checks that the features bring at most `crates_max` crates, and no forbidden one. Finding `expected_crate` shows
/// that the output of `cargo tree` was understood.
fn check_dependencies(features: &str, expected_crate: &str, crates_max: usize) {
    let crates = linked_crates(features);
    assert!(crates.contains("cadence") && crates.contains(expected_crate), "an expected crate is missing: {crates:?}");
    for name in &crates {
        assert!(!FORBIDDEN_PREFIXES.iter().any(|prefix| name.starts_with(prefix)), "{name} is linked: {crates:?}");
    }
    assert!(crates.len() <= crates_max, "{} crates are linked: {crates:?}", crates.len());
}

#[test]
fn the_default_features_bring_few_crates() {
    check_dependencies("", "metlog-wire", CRATES_MAX);
    assert!(!linked_crates("").contains("tracing-core"), "the layer is off by default");
}

#[test]
fn the_tracing_feature_adds_few_crates() {
    check_dependencies("tracing", "tracing-core", CRATES_MAX + TRACING_CRATES_MAX);
}

/// Guarantees: `metlog` and `metlog-wire` can be packaged for publishing, which needs a version for every dependency.
#[test]
fn the_client_can_be_packaged() {
    let target = tempfile::tempdir().unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["package", "--package", "metlog-wire", "--package", "metlog", "--no-verify", "--allow-dirty"]);
    cargo.args(["--offline", "--target-dir"]).arg(target.path());
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
