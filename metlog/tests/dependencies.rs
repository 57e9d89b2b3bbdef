//! What an application compiles when it links the client: a few small crates, proved by cargo itself.
#![allow(clippy::unwrap_used)]
use std::collections::BTreeSet;
use std::process::Command;

/// Crates whose names begin so must never be linked.
const FORBIDDEN: [&str; 12] = [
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
    "metlog-schemas",
];
/// The most crates that the client's default features bring into an application's build, counting its own two.
const CRATES_MAX: usize = 24;
/// How many more crates the feature `tracing` may bring.
const TRACING_CRATES_MAX: usize = 3;

fn linked(features: &str) -> BTreeSet<String> {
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

fn check(features: &str, expected: &str, crates_max: usize) {
    let crates = linked(features);
    assert!(crates.contains("cadence") && crates.contains(expected), "cargo tree told something else: {crates:?}");
    for name in &crates {
        assert!(!FORBIDDEN.iter().any(|forbidden| name.starts_with(forbidden)), "{name} is linked: {crates:?}");
    }
    assert!(crates.len() <= crates_max, "{} crates are linked: {crates:?}", crates.len());
}

#[test]
fn without_features() {
    check("", "metlog-wire", CRATES_MAX);
    assert!(!linked("").contains("tracing-core"), "the layer is off by default");
}

#[test]
fn with_the_tracing_layer() {
    check("tracing", "tracing-core", CRATES_MAX + TRACING_CRATES_MAX);
}

/// Guarantees: the client and what it depends on of ours can be published: every dependency has a version.
#[test]
fn packages_can_be_made() {
    let target = tempfile::tempdir().unwrap();
    let mut cargo = Command::new(env!("CARGO"));
    cargo.args(["package", "--package", "metlog-wire", "--package", "metlog", "--no-verify", "--allow-dirty"]);
    cargo.args(["--offline", "--target-dir"]).arg(target.path());
    let output = cargo.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
