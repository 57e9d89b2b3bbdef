//! Lists and reads the files in the reports folder: reports in TOML, and *rule files*, which hold alert rules in
//! Prometheus's YAML format. Each such rule is translated into a report.
use super::csv_file::settings_in;
use super::prometheus::{Recording, RecordingRule, RuleFile, RuleGroup, TranslatedRule};
use metlog_document::Problem;
use regex::Regex;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

/// Maximum size of a report's file.
pub const FILE_BYTES_MAX: u64 = 256 * 1024;
/// Maximum size of a rule file, which a generator may fill with thousands of rules.
pub const RULE_FILE_BYTES_MAX: u64 = 2 << 20;

/// Matches the keys that tell a rule file from other YAML in the folder, even if the file has a syntax error.
static RULE_KEYS: LazyLock<Regex> = LazyLock::new(|| {
    let name = r#"\b(?:alert|record)["']?\s*:"#;
    let query = r#"\bexpr["']?\s*:"#;
    let pattern = format!(r"(?ms)^groups:.*\brules:|{name}.*{query}|{query}.*{name}");
    Regex::new(&pattern).expect("a constant pattern is valid")
});

/// What one file of the folder holds.
#[derive(Debug, Default)]
pub struct ReportFile {
    /// The name of each report, with the TOML or the reason why a rule is refused.
    pub reports: Vec<(String, Result<String, Problem>)>,
    /// The groups of a rule file.
    pub groups: Vec<RuleGroup>,
}

/// Returns the sorted paths of the reports and rule files in a folder. The settings of a CSV file are neither.
///
/// # Errors
/// If the folder cannot be listed.
pub fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| {
        is_rule_file(path) || path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
    });
    files.retain(|path| is_rule_file(path) || settings_in(path).is_none());
    files.sort();
    Ok(files)
}

/// Returns true if the file is named like a rule file. Hidden files, such as an editor's locks, are not.
pub fn is_rule_file(file: &Path) -> bool {
    let name = file.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    !name.starts_with('.') && [".yml", ".yaml", ".rules"].iter().any(|extension| name.ends_with(extension))
}

/// Returns a file's name without `.toml`, which is the name of the report in such a file.
pub fn name_of(file: &Path) -> String {
    let name = file.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.rsplit_once('.').filter(|(_, extension)| extension.eq_ignore_ascii_case("toml"));
    stem.map_or(&*name, |(stem, _)| stem).to_owned()
}

/// Returns true if the report or error with this name comes from a rule file.
pub fn is_from_rule_file(name: &str) -> bool {
    name.split(':').any(|file| is_rule_file(Path::new(file)))
}

/// Returns true if a file is named like a rule file, but has no rules. This also works for a file that is too large or
/// is not UTF-8, so that unrelated YAML causes no error.
pub fn is_other_yaml(file: &Path) -> bool {
    let mut start = Vec::new();
    is_rule_file(file)
        && file.is_file()
        && std::fs::File::open(file).and_then(|file| file.take(FILE_BYTES_MAX).read_to_end(&mut start)).is_ok()
        && !RULE_KEYS.is_match(&String::from_utf8_lossy(&start).replace('\0', ""))
}

impl ReportFile {
    /// Reads a file.
    ///
    /// A Prometheus rule is named after its file, title and severity, as in `node.yml:Down:critical`. If a name
    /// repeats, the later rules also get a number. Numbers are a last resort, because removing one rule renumbers the
    /// others, which then lose their alerts and silences. That is why the severity, often the only difference between
    /// two rules, is part of the name. A recording rule has `record` and its metric instead.
    ///
    /// # Errors
    /// If the file cannot be read, is not a regular file, is too large, or is an invalid rule file.
    pub fn read(file: &Path) -> Result<ReportFile, Problem> {
        if is_other_yaml(file) {
            return Ok(ReportFile::default());
        }
        let bytes_max = if is_rule_file(file) { RULE_FILE_BYTES_MAX } else { FILE_BYTES_MAX };
        if file.metadata().is_ok_and(|metadata| !metadata.is_file() || metadata.len() > bytes_max) {
            return Err(Problem::from_message(format!("must be a regular file of at most {bytes_max} bytes")));
        }
        let text = std::fs::read_to_string(file);
        let text = text.map_err(|error| Problem::from_message(format!("cannot be read: {error}")))?;
        if !is_rule_file(file) {
            return Ok(ReportFile { reports: vec![(name_of(file), Ok(text))], groups: Vec::new() });
        }
        if text.contains('\0') {
            return Err(Problem::from_message("must be text in UTF-8".to_owned()));
        }
        let RuleFile { alerts, recordings, mut groups, .. } = RuleFile::read(&text)?;
        let mut counts = BTreeMap::new();
        let mut unique_name = |rule: String| {
            let name = format!("{}:{rule}", name_of(file));
            let count = *counts.entry(name.clone()).and_modify(|count| *count += 1).or_insert(1);
            if count == 1 { name } else { format!("{name}:{count}") }
        };
        let mut reports = Vec::new();
        for TranslatedRule { title, severity, text, group } in alerts {
            let segments = [title].into_iter().chain(severity).map(|segment| segment.replace([':', '/'], "_"));
            let name = unique_name(Vec::from_iter(segments).join(":"));
            groups[group].alerts.push(name.clone());
            reports.push((name, text));
        }
        for RecordingRule { metric, rule, group } in recordings {
            let name = unique_name(format!("record:{}", metric.replace('/', "_")));
            match rule {
                Ok(rule) => groups[group].recordings.push(Recording { name, ..rule }),
                Err(problem) => reports.push((name, Err(problem))),
            }
        }
        let groups = groups.into_iter().map(|group| RuleGroup { file: name_of(file), ..group });
        Ok(ReportFile { reports, groups: groups.collect() })
    }
}
