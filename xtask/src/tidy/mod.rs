//! House rules as tests: a rule that is not enforced automatically decays.
mod cycles;
mod manifests;
mod registries;

use crate::TaskResult;
use crate::paths::{read, root};
use crate::workspace::files;
use std::path::{Path, PathBuf};

/// A Rust file with more lines almost certainly has more than one job.
const LINES_MAX: usize = 700;

/// A Rust file and its text.
type Source = (PathBuf, String);

/// Checks all rules and reports every violation.
pub(crate) fn check() -> TaskResult {
    let mut breaches = Vec::new();
    let mut sources = Vec::new();
    for file in files()? {
        match file.extension().and_then(|extension| extension.to_str()) {
            Some("rs") => {
                let text = read(&file)?;
                source(&file, &text, &mut breaches);
                registries::check(&file, &text, &mut breaches);
                sources.push((file, text));
            }
            Some("md") => document(&root(), &file, &read(&file)?, &mut breaches),
            _ => (),
        }
    }
    cycles::check(&sources, &mut breaches);
    unrun_examples(&sources, &mut breaches);
    manifests::check(&mut breaches)?;
    if breaches.is_empty() { Ok(()) } else { Err(format!("untidy:\n{}", breaches.join("\n"))) }
}

/// Whether a Rust file is compiled only for tests or benchmarks.
pub(crate) fn is_test(file: &Path) -> bool {
    file.iter().any(|part| part == "tests" || part == "tests.rs" || part == "benches")
}

/// The text before the file's inline test module.
fn without_tests(text: &str) -> &str {
    let is_inline = |(at, _): &(usize, &str)| text[*at..].lines().nth(2).is_some_and(|line| line.ends_with('{'));
    text.match_indices("\n#[cfg(test)]\nmod ").find(is_inline).map_or(text, |(at, _)| &text[..at])
}

/// Most libraries have `doctest = false`, which saves a run of rustdoc, and would leave an example untested.
fn unrun_examples(sources: &[Source], breaches: &mut Vec<String>) {
    for (file, text) in sources {
        let comments = text.lines().filter_map(|line| line.trim().strip_prefix("///").or(line.strip_prefix("//!")));
        let mut opening_fences = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
        if !opening_fences.any(|language| ["", "rust", "no_run"].contains(&language)) {
            continue;
        }
        let manifest = file.ancestors().find_map(|directory| read(directory.join("Cargo.toml")).ok());
        if manifest.is_some_and(|manifest| manifest.contains("\ndoctest = false")) {
            breaches.push(format!("{}: its example is not run, as its crate has `doctest = false`", file.display()));
        }
    }
}

fn source(file: &Path, text: &str, breaches: &mut Vec<String>) {
    let head = text.lines().find(|line| !line.starts_with("#![") && !line.trim().is_empty()).unwrap_or_default();
    if !head.starts_with("//!") {
        breaches.push(format!("{}: does not begin by saying what it owns", file.display()));
    }
    let lines = text.lines().count();
    if lines > LINES_MAX {
        breaches.push(format!("{}: {lines} lines, at most {LINES_MAX}: split it by its jobs", file.display()));
    }
}

/// Relative links, and backticked words that look like repository files, must refer to existing files.
fn document(root: &Path, file: &Path, text: &str, breaches: &mut Vec<String>) {
    for link in text.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next()) {
        let is_relative = !link.is_empty() && !link.contains([':', ' ', '"', '\'']) && !link.starts_with('/');
        if is_relative && !root.join(file).with_file_name(link).exists() {
            breaches.push(format!("{}: links to {link}, which is not there", file.display()));
        }
    }
    for quoted in text.split('`').skip(1).step_by(2) {
        let named = quoted.split_once('/').is_some_and(|(first, _)| root.join(first).is_dir() && !first.is_empty());
        let plain = quoted.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/._-".contains(&byte));
        // Relative to the root, or to the package's own folder, as its users see it.
        let is_there = file.ancestors().skip(1).any(|folder| root.join(folder).join(quoted).exists());
        let is_generated = ["data/", "target/"].iter().any(|directory| quoted.starts_with(directory));
        if named && plain && !is_generated && !is_there {
            breaches.push(format!("{}: names `{quoted}`, which is not there", file.display()));
        }
    }
}
