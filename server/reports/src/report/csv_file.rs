//! Lists and reads the CSV files in the reports folder, each of which is a table.
//!
//! A CSV file's *settings* are the TOML file of the same name, which says who else may read the table:
//!
//! ```toml
//! loggers = ["shop"]
//! ```
use super::folder::FILE_BYTES_MAX;
use crate::chart::TABLE;
use crate::statement::Language;
use metlog_document::value::{any_text, list};
use metlog_document::{Document, Problem};
use metlog_engine::Permissions;
use std::io::Read;
use std::path::{Path, PathBuf};

/// Maximum size of a CSV file.
const CSV_BYTES_MAX: u64 = 64 << 20;
/// The extensions of CSV files. Some programs on Windows write capitals.
const EXTENSIONS: [&str; 2] = ["csv", "CSV"];

/// A CSV file in the reports folder.
#[derive(Debug, Clone)]
pub struct CsvFile {
    /// Where the file is.
    pub path: PathBuf,
}

impl CsvFile {
    /// Returns a folder's CSV files, sorted by name. Hidden files, such as an editor's locks, are left out. Whoever
    /// lists the folder's reports says if it cannot be read.
    pub fn all_in(folder: &Path) -> Vec<CsvFile> {
        let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
        let visible = entries.filter(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
        let mut paths = Vec::from_iter(visible.map(|entry| entry.path()));
        paths.retain(|path| path.extension().is_some_and(|extension| EXTENSIONS.iter().any(|it| extension == *it)));
        paths.sort();
        paths.into_iter().map(|path| CsvFile { path }).collect()
    }

    /// Returns the name of the table, which is the file's without the extension.
    pub fn name(&self) -> String {
        self.path.file_stem().unwrap_or_default().to_string_lossy().into_owned()
    }

    /// Reads the file.
    ///
    /// # Errors
    /// If it cannot be read, is not a regular file, or is too large.
    pub fn content(&self) -> Result<Vec<u8>, Problem> {
        content_of(&self.path, CSV_BYTES_MAX)
    }

    /// Returns the loggers whose readers may read the table, besides the users who may read everything.
    ///
    /// # Errors
    /// The problems of the settings.
    pub fn loggers(&self) -> Result<Vec<String>, Vec<Problem>> {
        let Some(text) = settings_in(&self.path.with_extension("toml")) else { return Ok(Vec::new()) };
        let document = Document::parse(&text).map_err(|problem| vec![problem])?;
        let mut root = document.root();
        let loggers = root.read("loggers", |value| list(value, any_text)).unwrap_or_default();
        root.finish();

        let problems = document.take_problems();
        if problems.is_empty() { Ok(loggers) } else { Err(problems) }
    }

    /// Returns true if this user may read the table.
    pub(crate) fn is_for(&self, reader: &Permissions) -> Result<bool, Vec<Problem>> {
        Ok(!reader.is_restricted() || self.loggers()?.iter().any(|logger| reader.sees_logger(logger)))
    }
}

/// Returns the text of a TOML file that is the settings of a CSV file. A file with a query is a report, even if someone
/// has saved its result beside it. So is a file that is not valid TOML, which is thus listed as an invalid report.
pub(super) fn settings_in(file: &Path) -> Option<String> {
    EXTENSIONS.iter().find(|extension| file.with_extension(extension).exists())?;
    let text = String::from_utf8(content_of(file, FILE_BYTES_MAX).ok()?).ok()?;

    let keys = [Language::Sql.key(), Language::Promql.key(), TABLE];
    let has_query = |document: Document<'_>| keys.iter().any(|key| document.root().has(key));
    let is_report = Document::parse(&text).map_or(true, has_query);
    (!is_report).then_some(text)
}

fn content_of(file: &Path, bytes_max: u64) -> Result<Vec<u8>, Problem> {
    let unreadable = |error: std::io::Error| Problem::from_message(format!("cannot be read: {error}"));
    let metadata = file.metadata().map_err(unreadable)?;
    let mut bytes = Vec::new();
    if metadata.is_file() && metadata.len() <= bytes_max {
        bytes.reserve_exact(metadata.len() as usize);
        std::fs::File::open(file).and_then(|it| it.take(bytes_max + 1).read_to_end(&mut bytes)).map_err(unreadable)?;
    }
    if !metadata.is_file() || metadata.len().max(bytes.len() as u64) > bytes_max {
        return Err(Problem::from_message(format!("must be a regular file of at most {} MiB", bytes_max >> 20)));
    }
    Ok(bytes)
}
