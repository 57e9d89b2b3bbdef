//! The `[web]` section: the owner's customisations of the page.
use super::document::Section;
use super::values;
use std::path::{Path, PathBuf};

/// The owner's customisations of the page.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebConfig {
    /// The folder containing the owner's reports.
    pub reports: Option<PathBuf>,
}

/// Reads the section. Relative paths are resolved against `folder`.
pub fn read(root: &mut Section<'_>, folder: &Path) -> WebConfig {
    let mut section = root.section("web");
    let reports = section.read("reports", values::path).map(|path| folder.join(path));
    section.finish();
    WebConfig { reports }
}
