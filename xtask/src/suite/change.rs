//! The change that is being tested: the files that differ from the last commit on which a stage passed.
use crate::TaskResult;
use crate::command::output;
use crate::paths::cache;
use std::path::PathBuf;
use std::process::Command;

/// The files that differ from an earlier commit, committed or not.
pub(super) struct Change {
    pub base: String,
    pub files: Vec<PathBuf>,
}

impl Change {
    /// The change since the `given` commit, or else since the stage's usual base. `None` if the stage has no base.
    pub(super) fn read(stage: &str, given: Option<&str>) -> Result<Option<Change>, String> {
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
}

/// The commit that is checked out, or `None` if there are uncommitted changes.
pub(super) fn clean_commit() -> Option<String> {
    git(&["status", "--porcelain"]).ok().filter(String::is_empty).and_then(|_| commit("HEAD"))
}

/// Makes later runs of the stage on this machine depend on what has changed since this commit. After `None`, the
/// stage runs whatever has changed.
pub(super) fn remember_base(stage: &str, commit: Option<&str>) -> TaskResult {
    let file = bases().join(stage);
    let written = std::fs::create_dir_all(bases()).and_then(|()| std::fs::write(&file, commit.unwrap_or_default()));
    written.map_err(|error| format!("{}: {error}", file.display()))
}

/// The last commit on which the stage passed on this machine. On a new machine, the base is where the branch left
/// `origin/main`, or else the parent of `HEAD`.
fn usual_base(stage: &str) -> Result<Option<String>, String> {
    if let Ok(remembered) = std::fs::read_to_string(bases().join(stage)) {
        return Ok(commit(&remembered));
    }
    let fork = git(&["merge-base", "HEAD", "origin/main"]).ok();
    let base = if fork.is_some() && fork != commit("HEAD") { fork } else { commit("HEAD~") };
    // Unless the base is stored, one more commit would move it, and hide a stage that an interrupted run did not reach.
    remember_base(stage, base.as_deref())?;
    Ok(base)
}

fn bases() -> PathBuf {
    cache().join("bases")
}

fn commit(name: &str) -> Option<String> {
    git(&["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")]).ok()
}

fn git(arguments: &[&str]) -> Result<String, String> {
    Ok(output(Command::new("git").args(arguments))?.trim_end().to_owned())
}
