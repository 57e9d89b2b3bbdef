//! The change that is being tested, and which of the dearer stages of CI it calls for.
//!
//! Every stage tests the whole binary, so this is a judgement of where a fault would show, and no proof. The full tier
//! runs all stages.
use super::inputs::may_use;
use crate::TaskResult;
use crate::command::output;
use crate::paths::cache;
use crate::stages::pytest;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Stages that run only after a change to a path with one of these beginnings, or to their directories of pytest
/// files. The others of CI always run.
const SUBJECTS: &[(&str, &str)] = &[
    ("page", "server/web server/reports server/incidents server/src cli/src/commands/up tests/page"),
    ("views", "server/web server/reports server/incidents query/filter query/engine"),
    ("clients", "clients/js clients/python schemas/examples schemas/wire listener/src/senders"),
    ("logs", "listener schemas/formats query/filter cli/src cli/daemon"),
    ("fleet", "server/fleet server/http query/read listener/src sink cli/daemon cli/agent"),
    ("warehouse", "warehouse sink listener/src query/engine cli/src cli/daemon"),
    ("queries", "query warehouse server/reports sink/src/graphite"),
    ("metrics", "query/promql query/engine listener/src schemas/formats warehouse"),
    ("manual", "README.md docs/start docs/guides docs/reference/deploying.md docker cli server/http tests/manual"),
    ("openapi", "query server/http server/src server/fleet listener/src tests/query/openapi.py"),
    ("engines", "warehouse sink/src/parquet cli/src/commands/ddl tests/query/engines.py"),
    ("mesh", "mesh cli/src/commands/mesh server/web/reports tests/mesh"),
    ("kafka", "sink listener/src/delivery tests/pipeline/kafka_sink.py"),
    ("graphite", "query/graphite tests/graphite"),
    ("tracers", "schemas/formats listener/src/intake listener/src/sampling query/traces tests/tracing"),
    ("flight", "query/engine server/http server/src tests/query"),
    ("iceberg", "warehouse server/http tests/engines"),
    ("otlp", "schemas/formats listener/src/intake query/traces query/engine tests/tracing"),
    ("s3", "sink warehouse cli/daemon cli/tests/binary/s3.rs"),
    ("notebook", "query/engine clients/python docs/reference/querying.md tests/query/notebook.py"),
];
/// What all of them build on.
const FOUNDATIONS: &str = "Cargo. rust-toolchain.toml schemas/model schemas/runtime xtask/src/stages \
                           tests/support tests/environments tests/conftest.py tests/pytest.ini";

/// The files that differ from an earlier commit, committed or not.
pub struct Change {
    pub base: String,
    files: Vec<PathBuf>,
}

impl Change {
    /// The change since the `given` commit, or else the stage's usual one. `None` if there is none to compare with.
    pub fn read(stage: &str, given: Option<&str>) -> Result<Option<Change>, String> {
        let base = match given {
            Some(name) => Some(commit(name).ok_or_else(|| format!("--since: there is no commit `{name}`"))?),
            None => usual_base(stage)?,
        };
        let Some(base) = base else { return Ok(None) };
        let changed = git(&["diff", "-z", "--name-only", "--no-renames", &base, "--"])?;
        let new = git(&["ls-files", "-z", "--others", "--exclude-standard"])?;
        let files = (changed + &new).split_terminator('\0').map(PathBuf::from).collect();
        Ok(Some(Change { base, files }))
    }

    pub fn calls_for(&self, stage: &str) -> bool {
        let Some((_, subjects)) = SUBJECTS.iter().find(|(name, _)| *name == stage) else { return true };
        let mut used = self.files.iter().filter(|file| may_use(stage, file));
        used.any(|file| is_among(file, subjects) || is_among(file, FOUNDATIONS) || pytest::stage_of(file) == stage)
    }
}

/// The commit that is checked out, unless a file differs from it.
pub fn clean_commit() -> Option<String> {
    git(&["status", "--porcelain"]).ok().filter(String::is_empty).and_then(|_| commit("HEAD"))
}

/// Makes later runs of the stage on this machine depend on what has changed since this commit. After `None`, it runs
/// whatever has changed.
pub fn remember_base(stage: &str, commit: Option<&str>) -> TaskResult {
    let file = bases().join(stage);
    let written = std::fs::create_dir_all(bases()).and_then(|()| std::fs::write(&file, commit.unwrap_or_default()));
    written.map_err(|error| format!("{}: {error}", file.display()))
}

/// The last commit on which the stage passed on this machine. On a new one, it is where the branch left `origin/main`,
/// or else the parent.
fn usual_base(stage: &str) -> Result<Option<String>, String> {
    if let Ok(remembered) = std::fs::read_to_string(bases().join(stage)) {
        return Ok(commit(&remembered));
    }
    let fork = git(&["merge-base", "HEAD", "origin/main"]).ok();
    let base = if fork.is_some() && fork != commit("HEAD") { fork } else { commit("HEAD~") };
    // Otherwise one more commit would move the base, and hide a stage that an interrupted run did not reach.
    remember_base(stage, base.as_deref())?;
    Ok(base)
}

fn bases() -> PathBuf {
    cache().join("bases")
}

fn is_among(file: &Path, beginnings: &str) -> bool {
    beginnings.split_whitespace().any(|beginning| file.to_string_lossy().starts_with(beginning))
}

fn commit(name: &str) -> Option<String> {
    git(&["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")]).ok()
}

fn git(arguments: &[&str]) -> Result<String, String> {
    Ok(output(Command::new("git").args(arguments))?.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::STAGES;

    fn added_by(file: &str) -> Vec<&'static str> {
        let change = Change { base: String::new(), files: vec![file.into()] };
        SUBJECTS.iter().map(|(stage, _)| *stage).filter(|stage| change.calls_for(stage)).collect()
    }

    #[test]
    fn a_change_calls_for_the_stages_of_its_subject() {
        assert_eq!(added_by("server/web/src/view/mod.rs"), ["page", "views"]);
        assert_eq!(added_by("tests/logs/test_files.py"), ["logs"]);
        assert_eq!(added_by("query/engine/src/tests/mod.rs"), [""; 0]);
        assert_eq!(added_by("Cargo.lock").len(), SUBJECTS.len());
    }

    #[test]
    fn linters_rust_tests_and_the_main_path_need_no_change() {
        let change = Change { base: String::new(), files: Vec::new() };
        for stage in ["tidy", "lint", "rust", "path", "pytest", "kills", "carbon", "statsd"] {
            assert!(change.calls_for(stage), "{stage}");
        }
    }

    #[test]
    fn subjects_name_existing_stages_and_paths() {
        let exists = |beginning: &str| {
            let path = crate::paths::root().join(beginning);
            let mut neighbours = std::fs::read_dir(path.parent().unwrap()).unwrap().flatten();
            neighbours.any(|entry| entry.path().to_string_lossy().starts_with(&*path.to_string_lossy()))
        };
        for (stage, subjects) in SUBJECTS {
            assert!(STAGES.iter().any(|known| known.name == *stage), "{stage}");
            for beginning in subjects.split_whitespace().chain(FOUNDATIONS.split_whitespace()) {
                assert!(exists(beginning), "{beginning}");
            }
        }
    }
}
