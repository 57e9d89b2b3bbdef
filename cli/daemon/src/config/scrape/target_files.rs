//! Reads targets from files in Prometheus's `file_sd` format, and keeps the last targets of a file that is broken.
use super::targets::{Group, Job, Targets};
use crate::config::document::ValueError;
use crate::config::values;
use metlog_document::Problem;
use metlog_document::yaml::{self, Node};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use toml::de::DeValue;

/// The text of each file that a pattern matches, or why the files cannot be listed or read.
type Contents = Result<BTreeMap<PathBuf, Result<String, String>>, String>;

/// What is known of the target files of all jobs, by pattern.
#[derive(Default)]
pub(crate) struct TargetFiles(BTreeMap<PathBuf, Matched>);

/// The files that one pattern matches.
#[derive(Default)]
struct Matched {
    last_seen: Option<Contents>,
    /// True if `groups` and `problems` are those of `last_seen`.
    is_parsed: bool,
    groups: BTreeMap<PathBuf, Vec<Group>>,
    problems: Vec<String>,
}

/// Parses a path or pattern. As in Prometheus, it must fix the extension, so that it matches no temporary file.
pub(super) fn pattern(value: &DeValue<'_>) -> Result<PathBuf, ValueError> {
    let path = values::path(value)?;
    if !["json", "yml", "yaml"].iter().any(|extension| has_extension(&path, extension)) {
        return Err(ValueError::Constraint { rule: "must end in .json, .yml or .yaml" });
    }
    Ok(path)
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|own| own.eq_ignore_ascii_case(extension))
}

impl TargetFiles {
    /// Reads those patterns of `jobs` that are new, and forgets those that are gone.
    pub(crate) fn read_new(&mut self, jobs: &[Job]) {
        let patterns = BTreeSet::from_iter(jobs.iter().flat_map(|job| &job.files));
        self.0.retain(|pattern, _| patterns.contains(pattern));
        for pattern in patterns {
            if !self.0.contains_key(pattern) {
                self.0.entry(pattern.clone()).or_default().refresh(pattern);
            }
        }
    }

    /// Reads all files again. Returns true if [`TargetFiles::targets`] may have changed.
    pub(crate) fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        for (pattern, matched) in &mut self.0 {
            has_changed |= matched.refresh(pattern);
        }
        has_changed
    }

    /// Returns the targets of the configuration and of the files, and the problems of the files.
    pub(crate) fn targets(&self, jobs: &[Job]) -> (Targets, Vec<String>) {
        let mut targets = Targets::default();
        // The configuration's own targets come first, so that no file displaces them. They are known to be valid.
        for job in jobs {
            job.groups.iter().for_each(|group| drop(targets.add(job, group)));
        }
        let mut problems = BTreeSet::from_iter(self.0.values().flat_map(|matched| matched.problems.clone()));
        for job in jobs {
            for (path, groups) in job.files.iter().filter_map(|pattern| self.0.get(pattern)).flat_map(|it| &it.groups) {
                let left_out = groups.iter().flat_map(|group| targets.add(job, group));
                problems.extend(left_out.map(|why| format!("{}: a target is left out: {why}", path.display())));
            }
        }
        (targets, problems.iter().map(|problem| format!("listener.scrape.target_files: {problem}")).collect())
    }
}

impl Matched {
    /// Takes up a change once two readings in a row agree, since half of a YAML file is often valid too.
    fn refresh(&mut self, pattern: &Path) -> bool {
        let contents = read(pattern);
        let is_changing = self.last_seen.as_ref().is_some_and(|before| *before != contents);
        let is_due = !is_changing && !self.is_parsed;
        if is_due {
            self.parse(pattern, &contents);
        }
        self.is_parsed = !is_changing;
        self.last_seen = Some(contents);
        is_due
    }

    fn parse(&mut self, pattern: &Path, contents: &Contents) {
        let files = match contents {
            Ok(files) => files,
            Err(why) => return self.problems = vec![why.clone()],
        };
        self.problems = Vec::from_iter(files.is_empty().then(|| format!("{}: no such file", pattern.display())));
        self.groups.retain(|path, _| files.contains_key(path));
        for (path, text) in files {
            match text.as_ref().map_err(String::clone).and_then(|text| groups(path, text)) {
                Ok(groups) => drop(self.groups.insert(path.clone(), groups)),
                Err(why) => {
                    let effect = if self.groups.contains_key(path) { "keeps its last targets" } else { "is ignored" };
                    self.problems.push(format!("{} {effect}: {why}", path.display()));
                }
            }
        }
    }
}

fn read(pattern: &Path) -> Contents {
    let paths = match metlog_logs::files::expand(pattern) {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        paths => paths.map_err(|error| error.to_string())?,
    };
    let text = |path: PathBuf| match std::fs::read_to_string(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => None,
        text => Some((path, text.map_err(|error| error.to_string()))),
    };
    Ok(paths.into_iter().filter_map(text).collect())
}

fn groups(path: &Path, text: &str) -> Result<Vec<Group>, String> {
    let text = text.trim_start_matches('\u{feff}');
    if text.trim().is_empty() {
        return Err("it is empty, as if it were being written; write `[]` for no targets".to_owned());
    }
    if has_extension(path, "json") {
        from_json(text).map_err(|error| error.to_string())
    } else {
        from_yaml(text).map_err(|problem| problem.to_string())
    }
}

fn from_json(text: &str) -> serde_json::Result<Vec<Group>> {
    /// Programs in Go write `null` for an empty list or map. They read it as the empty text, which is no label.
    #[derive(serde::Deserialize)]
    #[serde(deny_unknown_fields, expecting = "an object with `targets` and `labels`")]
    struct Written {
        targets: Option<Vec<String>>,
        labels: Option<BTreeMap<String, Option<String>>>,
    }
    let group = |Written { targets, labels }| Group {
        addresses: targets.unwrap_or_default(),
        labels: labels.into_iter().flatten().filter_map(|(name, value)| Some((name, value?))).collect(),
        is_from_file: true,
    };
    Ok(serde_json::from_str::<Option<Vec<Written>>>(text)?.into_iter().flatten().map(group).collect())
}

fn from_yaml(text: &str) -> Result<Vec<Group>, Problem> {
    let mut groups = Vec::new();
    for document in yaml::documents(text)? {
        for item in document.items()? {
            groups.push(yaml_group(item)?);
        }
    }
    Ok(groups)
}

fn yaml_group(node: &Node) -> Result<Group, Problem> {
    let mut group = Group { is_from_file: true, ..Group::default() };
    for (key, value) in node.entries()? {
        match key {
            "targets" => {
                for address in value.items()? {
                    group.addresses.push(address.text()?.to_owned());
                }
            }
            "labels" => {
                for (name, text) in value.entries()? {
                    group.labels.insert(name.to_owned(), text.text()?.to_owned());
                }
            }
            _ => return Err(value.problem(format!("unknown key `{key}`, expected `targets` or `labels`"))),
        }
    }
    Ok(group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::config;

    struct Folder {
        folder: tempfile::TempDir,
        jobs: Vec<Job>,
        files: TargetFiles,
    }

    impl Folder {
        fn new() -> Folder {
            let folder = tempfile::tempdir().unwrap();
            let patterns = format!("['{0}/*.json', '{0}/*.yml']", folder.path().display());
            let jobs = config(&format!("[[listener.scrape]]\njob = 'j'\ntarget_files = {patterns}")).scrape;
            Folder { folder, jobs, files: TargetFiles::default() }
        }

        /// Writes a file, reads the folder `readings` times, and returns the instances and the file's problems.
        fn after(&mut self, name: &str, text: &str, readings: usize) -> (String, String) {
            std::fs::write(self.folder.path().join(name), text).unwrap();
            self.files.read_new(&self.jobs);
            (0..readings).for_each(|_| _ = self.files.refresh());
            let (targets, mut problems) = self.files.targets(&self.jobs);
            problems.retain(|problem| problem.contains(name));
            let all = targets.jobs.iter().flat_map(|job| &job.targets);
            (Vec::from_iter(all.map(|(_, target)| target.labels["instance"].as_str())).join(" "), problems.join("\n"))
        }
    }

    #[test]
    fn no_beginning_of_a_file_changes_the_targets() {
        let json = "\u{feff}[\r\n\t{\"targets\":\t[\"A:1\", \"b\"], \"labels\": null}]";
        let yaml = "\u{feff}- targets:\r\n  - A:1\r\n  - b\r\n  labels: {rack: 1.10}\r\n";
        for (name, text, readings) in [("a.json", json, 2), ("a.yml", yaml, 1)] {
            let mut folder = Folder::new();
            assert_eq!(folder.after(name, text, 1), ("A:1 b".to_owned(), String::new()));
            for (end, _) in text.char_indices() {
                let (instances, problems) = folder.after(name, &text[..end], readings);
                assert_eq!(instances, "A:1 b", "{end} bytes of {name}");
                assert_eq!(problems.contains("keeps its last targets"), readings == 2, "{problems}");
            }
            assert_eq!(folder.after(name, "[]", 2), (String::new(), String::new()));
            assert!(!folder.files.refresh());
        }
    }

    #[test]
    fn files_that_prometheus_accepts_are_read() {
        for (name, text) in [
            ("a.yml", "- targets: [\n    a,\n    b\n  ]\n"),
            ("a.yml", "- labels: {\nrack: null\n}\n  targets: [\n'a',\nb]\n"),
            ("a.yml", "- targets: [a, b]\n  labels:\n    note: \"two\n  lines\"\n    rack:\n"),
            ("a.json", r#"[{"targets": ["a"], "labels": {"rack": null}}, {"targets": ["b"]}]"#),
        ] {
            assert_eq!(Folder::new().after(name, text, 1), ("a b".to_owned(), String::new()), "{text}");
        }
    }

    #[test]
    fn a_bad_target_costs_only_itself_and_a_bad_file_is_explained() {
        for (text, instances, why) in [
            ("- targets: [a, 'ann:MARKER@b', a, '', c]", "a c", "`b` is no target"),
            ("[{targets: [a]}, {targets: [a], labels: {__param_target: b}}]", "a", "same series"),
            ("[{targets: [a]}, {targets: [b], labels: {__scrape_interval__: soon}}]", "a", "not `soon`"),
            ("- targets: [a]\n  lables: {}", "", "is ignored: line 2: unknown key `lables`"),
            ("targets: [a]", "", "line 1: expected a list"),
            ("\n", "", "it is empty"),
        ] {
            let (found, problems) = Folder::new().after("a.yml", text, 1);
            assert!(
                found == instances && problems.contains(why) && !problems.contains("MARKER"),
                "{found}: {problems}"
            );
        }
    }
}
