//! The `[web]` section: the operator's customisations of the web UI.
use super::document::Section;
use super::values;
use std::path::{Path, PathBuf};

/// The settings of the `[web]` section.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebConfig {
    /// The folder with the operator's own report files.
    pub reports: Option<PathBuf>,
}

/// Reads the section. Relative paths are resolved against `folder`.
pub fn read(root: &mut Section<'_>, folder: &Path) -> WebConfig {
    let mut section = root.section("web");
    let reports = section.read("reports", values::path).map(|path| folder.join(path));
    section.finish();
    WebConfig { reports }
}
