//! Where the workspace, the installed tools and the build outputs are.
use std::path::{Path, PathBuf};

/// The workspace directory.
pub(crate) fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR").map_or_else(|| PathBuf::from("xtask"), PathBuf::from);
    manifest.parent().map_or_else(PathBuf::new, Path::to_owned)
}

/// Where installed tools outlive a clone: `METLOG_CACHE`, or `metlog` in the user's cache.
pub(crate) fn cache() -> PathBuf {
    let from = |name: &str| std::env::var_os(name).map(PathBuf::from);
    from("METLOG_CACHE")
        .or_else(|| from("XDG_CACHE_HOME").map(|cache| cache.join("metlog")))
        .or_else(|| from("HOME").map(|home| home.join(".cache/metlog")))
        .unwrap_or_else(|| root().join("target/cache"))
}

/// Where Cargo puts the programs that it builds.
pub(crate) fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| root().join("target"), PathBuf::from)
}

/// Reads a text file, given relative to the workspace.
pub(crate) fn read(file: impl AsRef<Path>) -> Result<String, String> {
    std::fs::read_to_string(root().join(&file)).map_err(|error| format!("{}: {error}", file.as_ref().display()))
}
