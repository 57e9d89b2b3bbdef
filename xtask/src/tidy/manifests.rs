//! Rules about Cargo's view of the workspace: who may depend on whom, a small agent, one set of features, and one Rust version.
use crate::TaskResult;
use crate::command::output;
use crate::paths::read;
use crate::workspace::cargo;
use std::collections::BTreeSet;

/// The allowed dependencies between our packages, without the prefix `metlog-`. An unlisted package is rejected.
/// No query crate imports `formats` or `compactor`.
const MAY_IMPORT: &[(&str, &str)] = &[
    ("wire", ""),
    ("model", "wire"),
    ("runtime", ""),
    ("document", ""),
    ("net", "runtime"),
    ("formats", "wire model runtime"),
    ("metlog", "wire"),
    ("store", "model runtime"),
    ("search", "model"),
    ("writer", "model store search"),
    ("catalog", "model runtime store search"),
    ("kept", "model runtime store catalog"),
    ("compactor", "model runtime filter store writer catalog kept"),
    ("sink", "model runtime formats store writer"),
    ("logs", "model runtime formats"),
    ("shippers", "model formats logs"),
    ("rules", "model formats filter logs"),
    ("listener", "model runtime formats store sink logs shippers rules net"),
    ("filter", "model search"),
    ("read", "model runtime catalog filter"),
    ("engine", "model runtime store catalog kept read"),
    ("api", "runtime read engine"),
    ("graphite", "model runtime read engine api"),
    ("traces", "model runtime read engine api"),
    ("promql", "model runtime engine"),
    ("fleet", "model runtime store read"),
    ("cluster", "model runtime read engine fleet"),
    ("http", "model runtime store listener read fleet net"),
    ("incidents", "model filter"),
    ("reports", "model runtime document store read engine promql incidents"),
    ("alerts", "model runtime document store kept read engine promql incidents reports"),
    ("web", "model formats read engine api traces promql incidents reports alerts"),
    (
        "server",
        "model runtime store listener read engine api graphite traces promql fleet http incidents reports alerts web",
    ),
    ("mesh", "metlog runtime"),
    (
        "daemon",
        "model runtime document formats metlog store compactor sink logs listener read fleet http mesh rules net",
    ),
    ("agent", "store http daemon net"),
    ("benches", "metlog model formats sink listener"),
    ("s3-tests", ""),
    ("xtask", ""),
    ("test-features", "metlog"),
    ("test-libraries", ""),
    ("schemas-fuzz", "wire model formats"),
    ("listener-fuzz", "listener"),
];
/// The composition root, which may import everything.
const BINARY: &str = "metlog-cli";
const AGENT: &str = "metlog-agent";
/// What the agent must not depend on, even indirectly: the beginnings of package names.
const NOT_IN_AGENT: [&str; 4] = ["datafusion", "rdkafka", "metlog-engine", "metlog-web"];

pub(super) fn check(breaches: &mut Vec<String>) -> TaskResult {
    let direct = ["--workspace", "--all-features", "--edges", "normal,build", "--depth", "1", "--prefix", "depth"];
    imports(&tree(&[&direct[..], &["--no-dedupe"]].concat())?, breaches);
    let with_features =
        |selection: &[&str]| tree(&[selection, &["--prefix", "none", "--format", "{p} [{f}]"]].concat());
    let tests = with_features(&["--workspace"])?;
    shared_build(&with_features(&["--edges", "normal,build"])?, &tests, "support/test-features", breaches);
    shared_build(&with_features(&["--package", "metlog-test-libraries"])?, &tests, "support/test-libraries", breaches);
    small_agent(&tree(&["--package", AGENT, "--edges", "normal,build", "--prefix", "none"])?, breaches);
    let released = with_features(&["--package", BINARY, "--package", AGENT, "--edges", "normal,build"])?;
    no_test_features(&released, breaches);
    rust_version(breaches)
}

fn tree(arguments: &[&str]) -> Result<String, String> {
    output(cargo(&["tree", "--locked", "--color", "never"]).args(arguments))
}

/// `tree` has a line for each of our packages, followed by one for each dependency, with depth, name and (for ours) path.
fn imports(tree: &str, breaches: &mut Vec<String>) {
    let mut importer = None;
    for line in tree.lines().filter(|line| line.contains(" (/")) {
        let (depth, rest) = line.split_at(1);
        let name = rest.split(' ').next().unwrap_or_default();
        if depth == "0" {
            importer = MAY_IMPORT.iter().find(|(package, _)| *package == short(name));
            if importer.is_none() && name != BINARY {
                breaches.push(format!("{name}: list its allowed dependencies in {}", file!()));
            }
        } else if let Some((package, _)) =
            importer.filter(|(_, allowed)| !allowed.split(' ').any(|it| it == short(name)))
        {
            breaches.push(format!("metlog-{package} must not import {name}"));
        }
    }
}

fn short(package: &str) -> &str {
    package.strip_prefix("metlog-").unwrap_or(package)
}

/// `tree` has a line for each package that the agent's release build compiles.
fn small_agent(tree: &str, breaches: &mut Vec<String>) {
    for name in NOT_IN_AGENT.into_iter().filter(|name| tree.lines().any(|line| line.starts_with(name))) {
        breaches.push(format!("{AGENT} must not depend on {name}: see `cargo tree --package {AGENT}`"));
    }
}

/// Every package of a smaller build has the same features in the workspace's tests, so that it is compiled once.
fn shared_build(smaller: &str, tests: &str, directory: &str, breaches: &mut Vec<String>) {
    let packages = |tree: &str| -> BTreeSet<String> { tree.lines().map(|line| line.replace(" (*)", "")).collect() };
    for package in packages(smaller).difference(&packages(tests)) {
        breaches.push(format!("{package}: the tests turn on more features; add them to {directory}/Cargo.toml"));
    }
}

/// `tree` has a line for each package of the programs that users install, with its features.
fn no_test_features(tree: &str, breaches: &mut Vec<String>) {
    let is_for_tests = |feature: &str| feature == "test-util" || feature == "toy";
    let packages: BTreeSet<&str> = tree.lines().filter(|line| line.split(['[', ',', ']']).any(is_for_tests)).collect();
    breaches.extend(packages.iter().map(|package| format!("{package}: a release would have a feature for tests")));
}

/// The pinned toolchain is the declared minimum and the one that builds the images, so that both are tested.
fn rust_version(breaches: &mut Vec<String>) -> TaskResult {
    let manifest = read("Cargo.toml")?;
    let version =
        manifest.lines().find_map(|line| line.strip_prefix("rust-version = ")).unwrap_or_default().trim_matches('"');
    let image = format!("/rust:{version}-");
    let channel = format!("channel = \"{version}.");
    for (file, expected) in
        [("rust-toolchain.toml", &channel), ("docker/Dockerfile", &image), ("docker/demo/Dockerfile", &image)]
    {
        if !read(file)?.contains(expected) {
            breaches.push(format!("{file}: does not use Rust {version}, the rust-version of Cargo.toml"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_imports_against_the_layers_and_unknown_packages() {
        let tree = "0metlog-sink v1 (/a)\n1metlog-model v1 (/b)\n1tokio v1\n1metlog-engine v1 (/c)\n0other v1 (/d)\n";
        let mut breaches = Vec::new();
        imports(tree, &mut breaches);
        assert_eq!(breaches.len(), 2);
        assert_eq!(breaches[0], "metlog-sink must not import metlog-engine");
        assert!(breaches[1].starts_with("other: list"));
    }

    #[test]
    fn reports_what_would_make_the_agent_large() {
        let mut breaches = Vec::new();
        small_agent("metlog-agent v1 (/a)\narrow v59\ndatafusion-common v55\n", &mut breaches);
        assert_eq!(breaches.len(), 1);
        assert!(breaches[0].starts_with("metlog-agent must not depend on datafusion:"));
    }

    #[test]
    fn reports_test_features_in_a_release() {
        let mut breaches = Vec::new();
        no_test_features("tokio v1 [rt,test-util]\ntower v1 [util]", &mut breaches);
        assert_eq!(breaches, ["tokio v1 [rt,test-util]: a release would have a feature for tests"]);
    }

    #[test]
    fn reports_features_that_only_the_tests_turn_on() {
        let mut breaches = Vec::new();
        shared_build("a v1 [x]\nb v1 [] (*)", "a v1 [x,y]\nb v1 []\nc v1 []", "support/test-features", &mut breaches);
        assert_eq!(breaches.len(), 1);
        assert!(breaches[0].starts_with("a v1 [x]: "));
    }
}
