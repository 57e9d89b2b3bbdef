//! The `[web]` section: the operator's customisations of the web UI.
use super::document::{Section, ValueError};
use super::values;
use metlog_http::SubPath;
use reqwest::Url;
use std::path::{Path, PathBuf};
use toml::de::DeValue;

/// The settings of the `[web]` section.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WebConfig {
    /// The folder with the operator's own report files.
    pub reports: Option<PathBuf>,
    /// The URL at which users reach the server, if that is not its own address.
    pub url: Option<Url>,
    /// The path of `url`, unless that is the root.
    pub sub_path: Option<SubPath>,
}

/// Reads the section. Relative paths are resolved against `folder`.
pub(super) fn read(root: &mut Section<'_>, folder: &Path) -> WebConfig {
    let mut section = root.section("web");
    let reports = section.read("reports", values::path).map(|path| folder.join(path));
    let (url, sub_path) = section.read("url", public_url).unzip();
    section.finish();
    WebConfig { reports, url, sub_path: sub_path.flatten() }
}

fn public_url(value: &DeValue<'_>) -> Result<(Url, Option<SubPath>), ValueError> {
    let malformed = || ValueError::Malformed { expected: "a URL such as \"https://example.org/metlog\"" };
    let url = Url::parse(&values::text(value)?).map_err(|_| malformed())?;
    if !["http", "https"].contains(&url.scheme()) || url.query().is_some() || url.fragment().is_some() {
        return Err(malformed());
    }
    let sub_path = SubPath::from_path(url.path()).map_err(ValueError::refused)?;
    Ok((url, sub_path))
}
