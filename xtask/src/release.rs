//! `cargo xtask release`: builds all files of a release, after checking that its parts name one version.
use crate::TaskResult;
use crate::arguments::Arguments;
use crate::paths::{read, root};
use crate::stages::deploy;
use crate::workspace::packaged_binaries;

/// The workspace's version.
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The other files with a version, and the text before it.
const VERSIONED: [(&str, &str); 3] = [
    ("clients/python/pyproject.toml", "version = \""),
    ("clients/js/package.json", "  \"version\": \""),
    ("docker/helm/metlog/Chart.yaml", "appVersion: \""),
];

pub(crate) fn build(arguments: &Arguments) -> TaskResult {
    if let Some(name) = arguments.names.first() {
        return Err(format!("unexpected `{name}`: a release has all files; `cargo xtask package` builds single ones"));
    }
    // First, since compiling takes far longer.
    check_versions(VERSION, arguments.option("--tag"))?;
    deploy::release(&arguments.binary_or(packaged_binaries)?, &root().join("dist").join(VERSION))
}

fn check_versions(version: &str, tag: Option<&str>) -> TaskResult {
    if let Some(tag) = tag.filter(|tag| tag.strip_prefix('v') != Some(version)) {
        return Err(format!("the tag is {tag}, but the version in Cargo.toml needs v{version}"));
    }
    for (file, before) in VERSIONED {
        if !read(file)?.contains(&format!("\n{before}{version}\"")) {
            return Err(format!("{file} does not have the version of Cargo.toml, {version}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_and_chart_have_the_version_of_the_workspace() {
        assert_eq!(check_versions(VERSION, Some(&format!("v{VERSION}"))), Ok(()));
        assert!(check_versions("0.0.1", None).unwrap_err().starts_with("clients/python/pyproject.toml does not"));
    }

    #[test]
    fn a_tag_of_another_version_is_refused() {
        assert!(check_versions(VERSION, Some("v0.0.1")).unwrap_err().starts_with("the tag is v0.0.1"));
    }
}
