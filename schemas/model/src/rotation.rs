//! The names of a log's *rotations*, such as `app.log.1` and `app-2025-03-04.log.gz` for `app.log`.
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The field for the path of a log, as OpenTelemetry and ECS name it. Access logs have a `path` of their own.
pub const PATH_FIELD: &str = "log.file.path";

/// The extensions of compressed files.
const COMPRESSED: [&str; 7] = ["gz", "zst", "zstd", "xz", "bz2", "lz4", "zip"];
const FILE_NAME_BYTES_MAX: usize = 255;
/// The number of digits in a date.
pub const DATE_DIGITS: usize = 8;

/// The path without the extension of a compressed file, if it has one.
pub fn uncompressed(path: &Path) -> Option<PathBuf> {
    path.extension().filter(|found| COMPRESSED.iter().any(|known| found == known)).map(|_| path.with_extension(""))
}

/// The file's name without any extension of a compressed file.
pub fn uncompressed_name(path: &Path) -> Vec<u8> {
    uncompressed(path).as_deref().unwrap_or(path).file_name().unwrap_or_default().as_bytes().to_vec()
}

/// The logs of which a file may be a rotation, shortest name first. A rotation adds a number or date, at the end of the
/// name or before the extension, and may be compressed: `app.log.2.gz` and `app.1.log` both lead to `app.log`.
pub fn originals(path: &Path) -> Vec<PathBuf> {
    let plain = uncompressed_name(path);
    let mut names = Vec::new();
    let (stem, extension) = plain.split_at(plain.iter().rposition(|byte| *byte == b'.').unwrap_or(0));
    for at in (1..plain.len()).filter(|at| matches!(plain[*at], b'.' | b'-' | b'_')) {
        if is_rotation_suffix(&plain[at..]) {
            names.push(plain[..at].to_vec());
        }
        if stem.get(at..).is_some_and(is_rotation_suffix) {
            names.push([&stem[..at], extension].concat());
        }
    }
    if uncompressed(path).is_some() {
        names.push(plain.clone());
    }
    names.sort_by_key(Vec::len);
    names.iter().map(|name| path.with_file_name(OsStr::from_bytes(name))).collect()
}

/// True for a suffix that rotation adds: a separator and a number or date, such as `.1` or `-2025-03-04`, or `.old`.
fn is_rotation_suffix(suffix: &[u8]) -> bool {
    match suffix {
        [b'.' | b'-' | b'_', rest @ ..] if rest.first().is_some_and(u8::is_ascii_digit) => {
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
    logs.extend(logs.first().map(|shortest| originals(shortest)).unwrap_or_default());
    logs.iter().map(|log| log.to_string_lossy().into_owned()).collect()
}

/// Like [`log_names`], for a logger that a search names. A name such as `web-1`, with neither a dot nor a date, is
/// taken for that of a container. Searches for those are common, and need not pay for reading [`PATH_FIELD`].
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
