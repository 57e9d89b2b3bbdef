//! Says what the names of files suggest about rotations.
//!
//! A name is seldom proof: Celery writes `worker.log` and `worker-1.log` at the same time. So except for
//! [`extended_log`], these functions only choose the files that `identify` compares, and the files that share a plan.
use chrono::NaiveDate;
use metlog_model::rotation::{DATE_DIGITS, originals, uncompressed, uncompressed_name};
use std::ffi::OsStr;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

/// The most digits that count a log's rotations. A longer number is more likely a process ID.
const COUNTER_DIGITS_MAX: usize = 3;

/// Whether a file is named like a rotation of `log`, in whichever directory.
pub(crate) fn is_named_after(file: &Path, log: &Path) -> bool {
    originals(file).iter().any(|original| original.file_name() == log.file_name())
}

/// Whether a file's name is that of `log` with a suffix that is usual only for rotations: `app.log.1`, `app.log.gz` and
/// `app-2025-03-04.log`, but not `worker-1.log`.
pub(crate) fn is_usual_rotation(file: &Path, log: &Path) -> bool {
    let (Some(name), Some(log_name)) = (file.file_name(), log.file_name()) else { return false };
    let has_suffix_at_end = name.as_bytes().starts_with(log_name.as_bytes()) && log.extension().is_some();
    let is_usual = has_suffix_at_end || uncompressed(file).is_some() || has_counter(file, log) || adds_date(file, log);
    is_usual && is_named_after(file, log)
}

/// Whether a file's name is the whole name of `log`, followed by a counter, a date or a compression suffix. Programs do
/// not give such names to live logs, unlike `worker-2.log`, `app-2025-03-04.log` or `app.log.4711`.
pub(crate) fn extends_name(file: &Path, log: &Path) -> bool {
    let Some(log_name) = log.file_name() else { return false };
    let name = uncompressed_name(file);
    let has_suffix = name == log_name.as_bytes() || has_counter(file, log) || adds_date(file, log);
    name.starts_with(log_name.as_bytes()) && has_suffix && is_named_after(file, log)
}

/// The live log beside a file, if the file [extends its name](extends_name) and is no newer. A rotation is never written
/// after its log, whereas a program that numbers its files may go on from `app.log` to `app.log.1`.
pub(crate) fn extended_log(file: &Path) -> Option<PathBuf> {
    let modified = |path: &Path| path.metadata().ok().filter(Metadata::is_file)?.modified().ok();
    let mut logs = originals(file).into_iter().filter(|log| extends_name(file, log));
    logs.find(|log| modified(log).zip(modified(file)).is_some_and(|(live, own)| own <= live))
}

/// Whether moving the file of `log` to `path` looks like a rotation, as from `app.log.0` to `old/app.log.1`.
pub(crate) fn looks_rotated(log: &Path, path: &Path) -> bool {
    is_named_after(path, log) || letters(path) == letters(log)
}

/// A path that is the same for the files that hand a plan on to each other: `app.log`, `app.log.1` and
/// `app-2025-03-04.log`, but not `app-1.log`.
pub(crate) fn series_of(path: &Path) -> PathBuf {
    let unnumbered = without_counter(path);
    let undated = originals(&unnumbered).into_iter().rfind(|original| adds_date(&unnumbered, original));
    undated.unwrap_or(unnumbered)
}

/// The path without the counter and the compression suffix at its end.
pub(crate) fn without_counter(path: &Path) -> PathBuf {
    let plain = uncompressed(path).unwrap_or_else(|| path.to_owned());
    originals(&plain).into_iter().find(|original| has_counter(&plain, original)).unwrap_or(plain)
}

/// Whether a file's name is that of `original` with `.old`, or with a counter such as `.1`.
fn has_counter(file: &Path, original: &Path) -> bool {
    let name = uncompressed_name(file);
    let Some([b'.', counter @ ..]) = name.strip_prefix(uncompressed_name(original).as_slice()) else { return false };
    counter == b"old" || (counter.len() <= COUNTER_DIGITS_MAX && counter.iter().all(u8::is_ascii_digit))
}

/// Whether a file's name is that of `original` with a date added, such as `-2025-03-04`.
fn adds_date(file: &Path, original: &Path) -> bool {
    let name = uncompressed_name(file);
    // The date is the first eight digits after the point at which the two names diverge.
    let common = name.iter().zip(uncompressed_name(original)).take_while(|(own, other)| *own == other).count();
    let digits = name[common..].iter().filter(|byte| byte.is_ascii_digit()).map(|byte| char::from(*byte));
    let digits = String::from_iter(digits.take(DATE_DIGITS));
    digits.len() == DATE_DIGITS && digits.starts_with("20") && NaiveDate::parse_from_str(&digits, "%Y%m%d").is_ok()
}

/// True if two names in one directory differ only in their numbers, punctuation and compression.
pub(crate) fn are_related(a: &Path, b: &Path) -> bool {
    a.parent() == b.parent() && letters(a) == letters(b)
}

/// A path that is the same for all names that [`are_related`].
pub(crate) fn family_of(path: &Path) -> PathBuf {
    path.parent().unwrap_or(path).join(OsStr::from_bytes(&letters(path)))
}

/// A file's name without digits, punctuation and any compression suffix.
fn letters(path: &Path) -> Vec<u8> {
    uncompressed_name(path).into_iter().filter(|c| !c.is_ascii_digit() && !c.is_ascii_punctuation()).collect()
}

/// The path with `#` for each number in the file's name, and without any compression suffix.
pub(crate) fn shape_of(path: &Path) -> PathBuf {
    path.with_file_name(OsStr::from_bytes(&without_numbers(&uncompressed_name(path))))
}

fn without_numbers(text: &[u8]) -> Vec<u8> {
    let runs = text.chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    runs.map(|run| if run[0].is_ascii_digit() { b'#' } else { run[0] }).collect()
}

/// The numbers in a file's name.
pub(crate) fn numbers_of(path: &Path) -> Vec<u64> {
    let value = |digits: &[u8]| {
        digits.iter().fold(0_u64, |value, digit| value.saturating_mul(10).saturating_add(u64::from(digit - b'0')))
    };
    uncompressed_name(path).split(|byte| !byte.is_ascii_digit()).filter(|run| !run.is_empty()).map(value).collect()
}

/// Whether a file has a lower counter than a known `rotation` of a `log`. Each argument is the numbers in a name. The
/// rotation has then passed through the file's name, so no other log can be written there.
pub(crate) fn counts_below(file: &[u64], rotation: &[u64], log: &[u64]) -> bool {
    let is_counter = |number: u64| number < 10_u64.pow(COUNTER_DIGITS_MAX as u32);
    let difference = file.iter().zip(rotation).find(|(file, rotation)| file != rotation);
    file.len() <= log.len() + 1 && difference.is_some_and(|(file, rotation)| file < rotation && is_counter(*rotation))
}

/// Whether a file is numbered like a known `rotation` of a `log`. Each argument is the numbers in a name. The file must
/// keep those of the log's numbers that the rotation has kept, so `worker-2.log.1` is not like `worker-1.log.2`.
pub(crate) fn is_numbered_like(file: &[u64], rotation: &[u64], log: &[u64]) -> bool {
    file > log && log.iter().zip(rotation).zip(file).all(|((log, rotation), file)| log != rotation || log == file)
}
