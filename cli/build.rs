//! Finds the commit that `metlog --version` prints, and passes it to the compiler as `METLOG_COMMIT`.
use std::path::{Path, PathBuf};
use std::process::Command;

/// `git archive` replaces this placeholder with the commit's hash and date, as `.gitattributes` requests.
const ARCHIVED: &str = "$Format:%H %cs$";
/// The length is fixed, because the length of Git's own abbreviations differs between clones.
const HASH_DIGITS: usize = 8;

fn main() {
    // Without a `rerun-if` line, Cargo would run this script again after every change in the package.
    println!("cargo::rerun-if-env-changed=METLOG_COMMIT");
    let given = std::env::var("METLOG_COMMIT").ok().filter(|commit| !commit.is_empty());
    let known = given.or_else(|| (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned()));
    let is_for_users = is_for_users();
    let found = known.or_else(|| if is_for_users { checked_out() } else { None });
    let commit = match found.as_deref().map(|found| found.split_once(' ').unwrap_or((found, "unknown date"))) {
        Some((hash, date)) => format!("{hash:.HASH_DIGITS$} {date}"),
        None if is_for_users => "unknown commit".to_owned(),
        None => "development build".to_owned(),
    };
    println!("cargo::rustc-env=METLOG_COMMIT={commit}");
}

/// Whether this build is meant for users. A development build names no commit, because the binary would otherwise have
/// to be linked again after every commit.
fn is_for_users() -> bool {
    // The variable `PROFILE` says `release` for every profile that inherits from `release`, so take the real name from
    // `OUT_DIR`, which ends in `<profile>/build/<package>/<hash>/out`.
    let out = PathBuf::from(std::env::var_os("OUT_DIR").unwrap_or_default());
    let profile = out.ancestors().nth(4).and_then(Path::file_name).unwrap_or_default();
    profile != "debug" && profile != "checks"
}

/// Returns the hash and date of `HEAD`, and tells Cargo to watch the files that change when `HEAD` moves.
fn checked_out() -> Option<String> {
    // Require `.git` in the project's root. Otherwise a copy of the source inside another repository would report that
    // repository's commit.
    let package = std::env::current_dir().ok()?;
    let root = package.ancestors().find(|directory| directory.join("cli/build.rs").exists())?;
    if !root.join(".git").exists() {
        return None;
    }
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"]);
    for name in ["HEAD", "logs/HEAD", "reftable"].into_iter().chain(branch.as_deref()) {
        // Cargo treats a missing file as changed, and would recompile in every build.
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["log", "-1", "--no-show-signature", "--format=%H %cs"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim_end().to_owned())
}
