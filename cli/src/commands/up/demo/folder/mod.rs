//! Writes the demo's folder of reports, in which one report reads another and a CSV file as tables.
use std::io;
use std::path::Path;

/// The folder's name in the data directory.
pub(crate) const NAME: &str = "demo-reports";

const FILES: [(&str, &str); 3] = [
    ("purchases.toml", include_str!("purchases.toml")),
    ("countries.csv", include_str!("countries.csv")),
    ("revenue-by-region.toml", include_str!("revenue-by-region.toml")),
];

/// Creates the folder. One that exists is left alone, since the user may have changed its files.
///
/// # Errors
/// If the files cannot be written.
pub(crate) fn create(folder: &Path) -> io::Result<()> {
    if folder.exists() {
        return Ok(());
    }
    std::fs::create_dir(folder)?;
    FILES.iter().try_for_each(|(name, text)| std::fs::write(folder.join(name), text))
}

/// Adds a report that is kept. It computes yesterday at once, so the history must be there.
///
/// # Errors
/// If the file cannot be written.
pub(crate) fn add_schedule(folder: &Path) -> io::Result<()> {
    metlog_runtime::atomic_file::replace(&folder.join("daily-sales.toml"), include_bytes!("daily-sales.toml"))
}
