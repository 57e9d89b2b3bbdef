//! The one map from paths to stages: the tests that a stage of CI runs, and the code whose change calls for the stage.
//!
//! Most stages test the whole binary, so a subject is a judgement of where a fault would show, and no proof. A stage
//! without a subject always runs, and the full tier runs all stages.
use crate::tidy::is_test;
use std::path::Path;

/// A stage, the paths of its own tests, and the paths of the code that it checks. Each path is a prefix.
#[rustfmt::skip]
const SUBJECTS: &[(&str, &str, &str)] = &[
    ("page", "", "tests/page server/web server/reports server/incidents server/src cli/src/commands/up"),
    ("views", "tests/page", "server/web server/reports server/incidents schemas/filter query/engine query/promql query/read"),
    ("clients", "clients/js clients/python", "metlog schemas/examples schemas/wire listener/src/senders"),
    ("oldest-rust", "", "metlog schemas/wire"),
    ("logs", "tests/logs tests/rules tests/tracing", "listener schemas/formats schemas/filter server/http cli/src cli/daemon"),
    ("fleet", "tests/fleet tests/reload", "server/fleet server/http server/reports server/src query/read listener/src sink cli/src cli/daemon cli/agent"),
    ("warehouse", "tests/warehouse tests/stores", "warehouse sink listener/src query/engine cli/src cli/daemon"),
    ("queries", "tests/query tests/graphite", "query warehouse server/reports server/incidents server/http server/src sink/src/graphite cli/src cli/daemon"),
    ("metrics", "tests/metrics tests/prometheus", "query/promql query/engine listener/src schemas/formats warehouse server/reports cli/src cli/daemon"),
    ("cluster", "tests/cluster", "server/cluster server/fleet query/engine cli/src/startup"),
    ("manual", "tests/manual", "README.md docs/start docs/guides docs/reference/deploying.md docker cli server/http"),
    ("openapi", "tests/query/openapi.py", "query server/http server/src server/fleet listener/src"),
    ("engines", "tests/query/engines.py", "warehouse sink/src/parquet cli/src/commands/ddl"),
    ("mesh", "tests/mesh mesh/src/discovery/tests", "mesh metlog cli/src/commands/mesh server/web/reports"),
    ("kafka", "tests/pipeline/kafka_sink.py sink/tests/peers", "sink listener/src/delivery cli/daemon/src/config/sinks"),
    ("graphite", "", "tests/graphite query/graphite"),
    ("chart", "", "tests/deploy docker/helm cli/daemon/src/config"),
    ("tracers", "", "tests/tracing schemas/formats listener/src/intake listener/src/sampling query/traces"),
    ("flight", "", "tests/query query/engine server/http server/src"),
    ("iceberg", "tests/engines", "warehouse server/http"),
    ("otlp", "", "tests/tracing metlog schemas/formats listener/src/intake query/traces query/engine"),
    ("s3", "sink/s3-tests cli/tests/binary/s3.rs", "sink warehouse cli/daemon"),
    ("notebook", "tests/query/notebook.py", "query/engine clients/python/src docs/reference/querying.md"),
];
/// The code that every stage builds on.
const FOUNDATIONS: &str = "Cargo. rust-toolchain.toml schemas/model support/ xtask/src/stages \
                           tests/support tests/environments tests/conftest.py tests/pytest.ini";

/// The paths of a stage's own tests.
pub fn test_paths(stage: &str) -> impl Iterator<Item = &'static str> {
    SUBJECTS.iter().filter(move |(name, ..)| *name == stage).flat_map(|(_, tests, _)| tests.split_whitespace())
}

/// Whether the stage runs whatever has changed.
pub fn always_runs(stage: &str) -> bool {
    SUBJECTS.iter().all(|(name, ..)| *name != stage)
}

/// Whether a change to these files calls for the stage.
pub fn is_called_for(stage: &str, files: &[impl AsRef<Path>]) -> bool {
    let Some((_, tests, code)) = SUBJECTS.iter().find(|(name, ..)| *name == stage) else { return true };
    files.iter().map(AsRef::as_ref).any(|file| {
        let is_checked = has_prefix(file, code) || has_prefix(file, FOUNDATIONS);
        has_prefix(file, tests) || (is_checked && !has_only_test_cases(file))
    })
}

/// Rust's tests and pytest's files count as no stage's code, so they call only for the stages that run them. A stage
/// whose scripts lie among pytest's files therefore lists that directory as code.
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
    use crate::stages::STAGES;

    fn added_by(file: &str) -> Vec<&'static str> {
        SUBJECTS.iter().map(|(stage, ..)| *stage).filter(|stage| is_called_for(stage, &[file])).collect()
    }

    #[test]
    fn code_calls_for_the_stages_that_check_it() {
        assert_eq!(added_by("server/web/src/view/mod.rs"), ["page", "views"]);
        assert_eq!(added_by("server/incidents/src/lib.rs"), ["page", "views", "queries"]);
        assert!(added_by("cli/daemon/src/config/alert.rs").contains(&"queries"));
        assert!(added_by("docker/helm/metlog/values.yaml").contains(&"chart"));
        assert_eq!(added_by("Cargo.lock").len(), SUBJECTS.len());
    }

    /// `oldest-rust` only compiles.
    #[test]
    fn all_product_code_calls_for_a_stage_that_runs_it() {
        let elsewhere = "xtask benches tests schemas/fuzz";
        let mut files = crate::workspace::files().unwrap();
        files.retain(|file| file.iter().any(|part| part == "src") && !is_test(file) && !has_prefix(file, elsewhere));
        files.retain(|file| added_by(&file.to_string_lossy()).iter().all(|stage| *stage == "oldest-rust"));
        assert!(files.is_empty(), "{files:?}");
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
    fn subjects_name_existing_stages_and_paths() {
        let files = crate::workspace::files().unwrap();
        for (stage, tests, code) in SUBJECTS {
            assert!(STAGES.iter().any(|known| known.name == *stage), "{stage}");
            for prefix in [*tests, *code, FOUNDATIONS].into_iter().flat_map(str::split_whitespace) {
                assert!(files.iter().any(|file| has_prefix(file, prefix)), "{prefix}");
            }
        }
    }
}
