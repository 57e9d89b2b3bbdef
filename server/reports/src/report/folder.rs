//! Lists and reads the report files in the reports folder.
use metlog_document::Problem;
use std::io;
use std::path::{Path, PathBuf};

/// Maximum size of a file.
const FILE_BYTES_MAX: u64 = 256 * 1024;

/// Returns the sorted paths of the report files in a folder.
///
/// # Errors
/// If the folder cannot be listed.
pub fn files_in(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = std::fs::read_dir(folder)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| path.extension().is_some_and(|extension| extension == "toml"));
    files.sort();
    Ok(files)
}

/// Returns the name of the report in a file, which is the file's name without the extension.
pub fn name_of(file: &Path) -> String {
    file.file_stem().unwrap_or_default().to_string_lossy().into_owned()
}

/// Reads the text of a report's file.
///
/// # Errors
/// If the file cannot be read, is not a regular file, or is too large.
pub fn text_of(file: &Path) -> Result<String, Vec<Problem>> {
    let text = match file.metadata() {
        Ok(metadata) if !metadata.is_file() || metadata.len() > FILE_BYTES_MAX => {
            return Err(vec![Problem::from_message(format!(
                "must be a regular file of at most {FILE_BYTES_MAX} bytes"
            ))]);
        }
        _ => std::fs::read_to_string(file),
    };
    text.map_err(|error| vec![Problem::from_message(format!("cannot be read: {error}"))])
}
