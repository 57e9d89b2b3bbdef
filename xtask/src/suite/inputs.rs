//! Which files a stage depends on, and a fingerprint of them.
//!
//! A stage depends on every file, unless a rule here says otherwise. A missing rule therefore costs time, but never
//! lets a stage count as proven when it is not. There are two kinds of exception:
//!
//! - A test file matters only to the stages that run it. Editing `tests/attacks/junk.py` reruns `attacks`.
//! - A page of the manual matters only to the stages whose code names it. Editing `querying.md` reruns `notebook`,
//!   because `tests/query/notebook.py` has the string `"reference/querying.md"`.
//!
//! `tidy` and `lint` read all files, and the two `manual` stages all pages.
use crate::command::output;
use crate::paths::root;
use crate::stages::pytest;
use crate::tidy::is_test;
use crate::workspace::files;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::Command;

/// Test files, or their directories, with the only stages that use them.
const PRIVATE: &[(&str, &[&str])] = &[
    ("tests/attacks", &["attacks"]),
    ("tests/deploy", &["deploy", "pytest", "pytest-full"]),
    ("docker/release.py", &["deploy"]),
    ("tests/engines", &["hive", "iceberg", "spark", "trino", "manual"]),
    ("tests/manual", &["manual", "manual-full"]),
    ("tests/metrics", &["metrics", "pytest-full", "prometheus"]),
    ("tests/page", &["page", "views", "logs", "pytest-full", "manual", "manual-full", "deploy"]),
    ("tests/path", &["path"]),
    ("tests/support/path_guide.py", &["path", "hive", "manual"]),
    ("tests/prometheus", &["metrics", "pytest-full", "prometheus", "manual"]),
    ("tests/query/grafana.py", &["flight"]),
    ("tests/query/notebook.py", &["notebook"]),
    ("tests/tracing/trace_readers.py", &["otlp"]),
    ("clients/js/test", &["clients"]),
    ("clients/python/tests", &["clients"]),
];
/// The stages that run Rust tests.
pub const RUST_STAGES: &[&str] = &["rust", "cases", "promql", "toy", "crates", "carbon", "s3", "kafka", "mesh"];

/// The files of the workspace, as they are at one time.
pub struct Tree {
    files: Vec<File>,
}

struct File {
    path: PathBuf,
    /// Git's hash of the content.
    hash: String,
    /// The Markdown files that its code names in strings, without their directories.
    named_pages: Vec<String>,
}

impl Tree {
    /// Includes changes and new files that are not committed.
    pub fn read() -> Result<Tree, String> {
        let paths = files()?;
        let hashes = content_hashes(&paths)?;
        let read = |(path, hash): (PathBuf, String)| {
            let is_code = path.extension().is_some_and(|it| ["rs", "py", "js", "mjs"].iter().any(|known| it == *known));
            let code = if is_code { std::fs::read_to_string(root().join(&path)).ok() } else { None };
            File { named_pages: named_pages(&code.unwrap_or_default()), path, hash }
        };
        Ok(Tree { files: paths.into_iter().zip(hashes).map(read).collect() })
    }

    /// Changes when a file that the stage depends on does, or the `build` that it tests.
    pub fn fingerprint(&self, stage: &str, build: &str) -> String {
        let mut inputs: Vec<&File> = self.files.iter().filter(|file| self.is_input(file, stage)).collect();
        // Git lists new files first, and committing them must not change the fingerprint.
        inputs.sort_by_key(|file| &file.path);
        let mut hasher = DefaultHasher::new();
        build.hash(&mut hasher);
        for file in inputs {
            (&file.path, &file.hash).hash(&mut hasher);
        }
        format!("{:016x}", hasher.finish())
    }

    fn is_input(&self, file: &File, stage: &str) -> bool {
        if stage == "tidy" {
            return true;
        }
        if !is_page(&file.path) {
            return stage == "lint" || may_use(stage, &file.path);
        }
        let name = file.path.file_name().unwrap_or_default();
        let mut readers = self.files.iter().filter(|reader| reader.named_pages.iter().any(|page| name == &**page));
        stage.starts_with("manual") || readers.any(|reader| reads_pages_in(&reader.path, stage))
    }
}

/// Git's hash of each file.
pub fn content_hashes(files: &[PathBuf]) -> Result<Vec<String>, String> {
    let hashes = output(Command::new("git").args(["hash-object", "--no-filters", "--"]).args(files))?;
    Ok(hashes.lines().map(str::to_owned).collect())
}

/// The Markdown files in other directories are parts of packages, and some are compiled.
fn is_page(file: &Path) -> bool {
    let is_text_or_picture = file.extension().is_some_and(|it| ["md", "png", "svg"].iter().any(|known| it == *known));
    is_text_or_picture && (file.starts_with("docs") || file.iter().count() == 1)
}

/// False if the file is a test that only other stages run.
pub fn may_use(stage: &str, file: &Path) -> bool {
    if let Some((_, stages)) = PRIVATE.iter().find(|(path, _)| file.starts_with(path)) {
        return stages.contains(&stage);
    }
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    if name.ends_with(".rs") && is_test(file) {
        RUST_STAGES.contains(&stage)
    } else if file.starts_with("tests") && name.starts_with("test_") && name.ends_with(".py") {
        stage == pytest::stage_of(file) || stage == "pytest-full"
    } else {
        true
    }
}

/// Whether the stage runs the code in `reader` that opens a page. Of Rust's code, only tests do.
fn reads_pages_in(reader: &Path, stage: &str) -> bool {
    if reader.extension().is_some_and(|extension| extension == "rs") {
        return ["rust", "promql"].contains(&stage);
    }
    may_use(stage, reader)
}

/// The names of Markdown files at the end of a string or path, such as `rules.md` in `"docs/rules.md"`.
fn named_pages(code: &str) -> Vec<String> {
    let ends = [".md\"", ".md'"].into_iter().flat_map(|end| code.match_indices(end));
    let stems = ends.filter_map(|(at, _)| code[..at].rsplit(['"', '\'', '/']).next());
    stems.map(|stem| format!("{stem}.md")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stages::STAGES;

    const FILES: [(&str, &str); 11] = [
        ("README.md", ""),
        ("docs/design.md", ""),
        ("docs/monitoring.md", ""),
        ("docs/querying.md", ""),
        ("listener/src/status.rs", "// See docs/design.md.\nread(\"../docs/monitoring.md\")"),
        ("listener/src/tests.rs", ""),
        ("metlog/README.md", ""),
        ("tests/attacks/junk.py", ""),
        ("tests/logs/test_files.py", ""),
        ("tests/query/notebook.py", "ROOT / \"docs\" / \"querying.md\""),
        ("tests/support/new.py", "open('README.md')"),
    ];

    fn tree(edited: &str) -> Tree {
        let files = FILES.map(|(path, code)| File {
            path: path.into(),
            hash: (path == edited).to_string(),
            named_pages: named_pages(code),
        });
        Tree { files: files.into() }
    }

    fn rerun_after_editing(file: &str) -> Vec<&'static str> {
        let names = STAGES.iter().map(|stage| stage.name);
        names.filter(|stage| tree("").fingerprint(stage, "dev") != tree(file).fingerprint(stage, "dev")).collect()
    }

    #[test]
    fn a_page_reruns_only_the_stages_that_read_it() {
        assert_eq!(rerun_after_editing("docs/design.md"), ["tidy", "manual", "manual-full"]);
        assert_eq!(rerun_after_editing("docs/querying.md"), ["tidy", "manual", "notebook", "manual-full"]);
        assert_eq!(rerun_after_editing("docs/monitoring.md"), ["tidy", "rust", "promql", "manual", "manual-full"]);
    }

    #[test]
    fn a_test_reruns_only_the_stages_that_run_it() {
        assert_eq!(rerun_after_editing("tests/attacks/junk.py"), ["tidy", "lint", "attacks"]);
        assert_eq!(rerun_after_editing("tests/logs/test_files.py"), ["tidy", "lint", "logs", "pytest-full"]);
        assert!(!rerun_after_editing("listener/src/tests.rs").contains(&"page"));
    }

    #[test]
    fn source_shared_code_and_the_pages_that_it_reads_rerun_everything() {
        for file in ["listener/src/status.rs", "metlog/README.md", "tests/support/new.py", "README.md"] {
            assert_eq!(rerun_after_editing(file).len(), STAGES.len(), "{file}");
        }
    }

    #[test]
    fn another_build_has_another_fingerprint_but_another_order_of_files_does_not() {
        let mut reversed = tree("");
        reversed.files.reverse();
        assert_eq!(reversed.fingerprint("page", "dev"), tree("").fingerprint("page", "dev"));
        assert_ne!(tree("").fingerprint("page", "checks"), tree("").fingerprint("page", "dev"));
    }

    #[test]
    fn rules_name_existing_files_and_stages() {
        let named = PRIVATE.iter().flat_map(|(_, stages)| *stages).chain(RUST_STAGES);
        let unknown: Vec<_> = named.filter(|name| STAGES.iter().all(|stage| stage.name != **name)).collect();
        assert_eq!(unknown, [&""; 0]);
        let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        assert!(PRIVATE.iter().all(|(path, _)| workspace.join(path).exists()));
    }
}
