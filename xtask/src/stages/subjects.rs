//! The one map from changed files to the stages of CI that they call for.
//!
//! Most stages test the whole binary, so a file calls for every stage, unless it is a test or part of a *leaf*: code or
//! text on which only a few stages depend. A new crate therefore needs no entry here. The full tier runs all stages.
use crate::tidy::is_test;
use std::path::Path;

/// The stages that run only after a change, and the paths of their own tests. Each path is a prefix.
#[rustfmt::skip]
const TESTS: &[(&str, &str)] = &[
    ("page", "tests/page"),
    ("views", "tests/page"),
    ("clients", "clients/js/test clients/python/tests"),
    ("oldest-rust", "tests/environments/rust"),
    ("logs", "tests/logs tests/rules tests/tracing"),
    ("fleet", "tests/fleet tests/reload"),
    ("warehouse", "tests/warehouse tests/stores"),
    ("queries", "tests/query tests/graphite"),
    ("metrics", "tests/metrics tests/prometheus"),
    ("cluster", "tests/cluster"),
    ("manual", "tests/manual tests/page/browser.mjs tests/graphite/graphite_web.py"),
    ("openapi", "tests/query/openapi.py"),
    ("engines", "tests/query/engines.py"),
    ("mesh", "tests/mesh mesh/src/discovery/tests"),
    ("kafka", "tests/pipeline/kafka_sink.py sink/tests/peers"),
    ("graphite", "tests/graphite/graphite_"),
    ("chart", "tests/deploy"),
    ("tracers", "tests/tracing/trace"),
    ("flight", "tests/query/flight.py tests/query/grafana.py tests/query/Jdbc.java"),
    ("iceberg", "tests/engines"),
    ("otlp", "tests/tracing/otlp_senders tests/tracing/trace"),
    ("s3", "sink/s3-tests cli/tests/binary/s3.rs"),
    ("notebook", "tests/query/notebook.py"),
];

/// The paths of each leaf, and the stages that depend on it, besides those that always run.
#[rustfmt::skip]
const LEAVES: &[(&str, &str)] = &[
    ("mesh/", "mesh page fleet kafka"),
    ("docker/helm/", "chart manual"),
    // These stages run examples from the manual.
    ("docs/ README.md", "manual notebook views logs queries metrics flight iceberg otlp tracers"),
    ("CHANGELOG.md CONTRIBUTING.md SECURITY.md tests/README.md", ""),
    (".github/ benches/ clients/java/ tests/attacks/ tests/releases/ xtask/lint/ xtask/src/tidy/", ""),
];

/// The paths of a stage's own tests.
pub(crate) fn test_paths(stage: &str) -> impl Iterator<Item = &'static str> {
    TESTS.iter().filter(move |(name, _)| *name == stage).flat_map(|(_, tests)| tests.split_whitespace())
}

/// Whether the stage runs whatever has changed.
pub(crate) fn always_runs(stage: &str) -> bool {
    test_paths(stage).next().is_none()
}

/// Whether a change to these files calls for the stage.
pub(crate) fn is_called_for(stage: &str, files: &[impl AsRef<Path>]) -> bool {
    always_runs(stage) || files.iter().any(|file| calls_for(file.as_ref(), stage))
}

fn calls_for(file: &Path, stage: &str) -> bool {
    let mut testing = TESTS.iter().filter(|(_, tests)| has_prefix(file, tests)).peekable();
    if testing.peek().is_some() || has_only_test_cases(file) {
        return testing.any(|(name, _)| *name == stage);
    }

    let leaf = LEAVES.iter().find(|(paths, _)| has_prefix(file, paths));
    leaf.is_none_or(|(_, stages)| stages.split_whitespace().any(|name| name == stage))
}

/// Nothing imports Rust's tests and pytest's files, whereas any stage may import a helper such as `tests/support`.
fn has_only_test_cases(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    is_test(file) && (name.ends_with(".rs") || name.starts_with("test_"))
}

fn has_prefix(file: &Path, prefixes: &str) -> bool {
    prefixes.split_whitespace().any(|prefix| file.to_string_lossy().starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::{STAGES, Tier};

    fn added_by(file: &str) -> Vec<&'static str> {
        TESTS.iter().map(|(stage, _)| *stage).filter(|stage| is_called_for(stage, &[file])).collect()
    }

    fn calls_for_all(file: &str) -> bool {
        STAGES.iter().all(|stage| is_called_for(stage.name, &[file]))
    }

    #[test]
    fn product_code_outside_the_mesh_calls_for_every_stage() {
        let elsewhere = "mesh/ clients/java/ xtask/ benches/ sink/s3-tests/";
        let mut files = crate::workspace::files().unwrap();
        files.retain(|file| file.iter().any(|part| part == "src") && !is_test(file) && !has_prefix(file, elsewhere));
        assert!(files.iter().any(|file| file.starts_with("server/web")));

        files.retain(|file| !calls_for_all(&file.to_string_lossy()));
        assert!(files.is_empty(), "{files:?}");
    }

    #[test]
    fn unknown_paths_and_shared_files_call_for_every_stage() {
        let unknown = ["server/future/src/lib.rs", "future/Cargo.toml", "meshes/src/lib.rs"];
        let shared = ["Cargo.lock", ".python-version", "server/web/assets/page.js", "tests/support/clock.py"];
        for file in unknown.into_iter().chain(shared) {
            assert!(calls_for_all(file), "{file}");
        }
    }

    #[test]
    fn a_leaf_calls_for_the_stages_that_depend_on_it() {
        assert_eq!(added_by("mesh/src/lib.rs"), ["page", "fleet", "mesh", "kafka"]);
        assert_eq!(added_by("docker/helm/metlog/values.yaml"), ["manual", "chart"]);
        assert_eq!(added_by("CHANGELOG.md"), [""; 0]);
        assert!(is_called_for("cluster", &["mesh/src/lib.rs", "sink/src/lib.rs"]));
    }

    #[test]
    fn a_test_calls_for_the_stage_that_runs_it() {
        assert_eq!(added_by("tests/tracing/test_milo.py"), ["logs"]);
        assert_eq!(added_by("tests/page/views/alerts.mjs"), ["page", "views"]);
        assert_eq!(added_by("clients/python/tests/test_client.py"), ["clients"]);
        assert_eq!(added_by("cli/tests/binary/s3.rs"), ["s3"]);
        assert_eq!(added_by("query/engine/src/tests/mod.rs"), [""; 0]);
        assert_eq!(added_by("cli/tests/binary/top.rs"), [""; 0]);
    }

    #[test]
    fn linters_rust_tests_and_the_main_path_need_no_change() {
        for stage in ["tidy", "lint", "rust", "path", "pytest", "kills", "carbon", "statsd"] {
            assert!(is_called_for(stage, &[""; 0]), "{stage}");
        }
    }

    #[test]
    fn the_map_names_existing_stages_and_paths() {
        let files = crate::workspace::files().unwrap();
        for (stages, paths) in TESTS.iter().copied().chain(LEAVES.iter().map(|(paths, stages)| (*stages, *paths))) {
            for stage in stages.split_whitespace() {
                assert!(STAGES.iter().any(|known| known.name == stage && known.tier == Tier::Ci), "{stage}");
            }
            for prefix in paths.split_whitespace() {
                assert!(files.iter().any(|file| has_prefix(file, prefix)), "{prefix}");
            }
        }
    }
}
