//! The names of a log's *rotations*, such as `app.log.1` and `app-2025-03-04.log.gz` for `app.log`.
//!
//! Log rotation renames a full log file, so one log consists of several files. The functions here go from a file's name
//! back to the name of its log, without looking at the disk.
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The message field that holds the path of the log, as OpenTelemetry and the Elastic Common Schema name it. The key
/// `path` is not used, because access logs have the request's path there.
pub const PATH_FIELD: &str = "log.file.path";

/// The extensions of compressed files.
const COMPRESSED: [&str; 7] = ["gz", "zst", "zstd", "xz", "bz2", "lz4", "zip"];
/// The longest file name that common file systems allow.
const FILE_NAME_BYTES_MAX: usize = 255;
/// The number of digits in a date such as `2025-03-04`.
pub const DATE_DIGITS: usize = 8;

/// The path without the extension of a compressed file, if it has one.
pub fn uncompressed(path: &Path) -> Option<PathBuf> {
    let extension = path.extension()?;
    let is_compressed = COMPRESSED.iter().any(|known| extension == *known);
    if is_compressed { Some(path.with_extension("")) } else { None }
}

/// The file's name without any extension of a compressed file.
pub fn uncompressed_name(path: &Path) -> Vec<u8> {
    let shortened = uncompressed(path);
    let path = shortened.as_deref().unwrap_or(path);
    path.file_name().unwrap_or_default().as_bytes().to_vec()
}

/// The logs of which a file may be a rotation, shortest name first. A rotation adds a number or date, at the end of the
/// name or before the extension, and may be compressed: `app.log.2.gz` and `app.1.log` both lead to `app.log`.
pub fn originals(path: &Path) -> Vec<PathBuf> {
    let file_name = uncompressed_name(path);
    let mut names = Vec::new();
    // `app.1.log` has the stem `app.1` and the extension `.log`. A name without a dot has an empty stem.
    let last_dot = file_name.iter().rposition(|byte| *byte == b'.').unwrap_or(0);
    let (stem, extension) = file_name.split_at(last_dot);
    let separators = (1..file_name.len()).filter(|at| matches!(file_name[*at], b'.' | b'-' | b'_'));
    for at in separators {
        // A suffix at the end of the name, as in `app.log.1`.
        if is_rotation_suffix(&file_name[at..]) {
            names.push(file_name[..at].to_vec());
        }
        // A suffix before the extension, as in `app.1.log`.
        if at < stem.len() && is_rotation_suffix(&stem[at..]) {
            names.push([&stem[..at], extension].concat());
        }
    }
    // Compression alone is a rotation too, as in `app.log.gz`.
    if uncompressed(path).is_some() {
        names.push(file_name.clone());
    }
    names.sort_by_key(Vec::len);
    names.iter().map(|name| path.with_file_name(OsStr::from_bytes(name))).collect()
}

/// True for a suffix that rotation adds: a separator and a number or date, such as `.1` or `-2025-03-04`, or `.old`.
fn is_rotation_suffix(suffix: &[u8]) -> bool {
    match suffix {
        [b'.' | b'-' | b'_', rest @ ..] if rest.first().is_some_and(u8::is_ascii_digit) => {
            // These characters occur in a date with a time, such as `2025-03-04T05:06:07Z`.
            rest.iter().all(|byte| byte.is_ascii_digit() || b".-_:+TZ".contains(byte))
        }
        _ => suffix == b".old",
    }
}

/// The names of all logs to which the file with this name may belong, whichever other files exist.
pub fn log_names(file: &str) -> Vec<String> {
    if file.len() > FILE_NAME_BYTES_MAX || file.contains('/') {
        return Vec::new();
    }
    let mut logs = originals(Path::new(file));
    // A file with a date in its name may be rotated too, as in `app-2025-03-04.log.1`.
    if let Some(shortest) = logs.first() {
        let further_logs = originals(shortest);
        logs.extend(further_logs);
    }
    logs.iter().map(|log| log.to_string_lossy().into_owned()).collect()
}

/// Like [`log_names`], for the logger that a search asks for, which may be the name of a file.
///
/// A name such as `web-1`, with neither a dot nor a date, is assumed to be a container's, and has no logs. Searches for
/// containers are common, and are faster if they do not read [`PATH_FIELD`].
pub fn logs_of_logger(logger: &str) -> Vec<String> {
    let may_be_file = logger.contains('.') || logger.bytes().filter(u8::is_ascii_digit).count() >= DATE_DIGITS;
    if may_be_file { log_names(logger) } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tells_rotations_from_other_files() {
        let check = |log: &str, other: &str| originals(Path::new(other)).contains(&log.into());
        let rotations =
            "app.log.1 app.log.2.gz app.log-20250304 app-2025-03-04T05-06-07.000.log.gz app.1.log app.log.gz";
        for name in rotations.split(' ') {
            assert!(check("app.log", name), "{name}");
        }
        for name in "app.log app.log.state app.log.1.tmp app-error.log app2.log app.1.txt app.log.lock".split(' ') {
            assert!(!check("app.log", name), "{name}");
        }
        assert!(check("access", "access.1") && !check("access", "access_ssl") && !check("access", "access_ssl.1"));
    }
}
