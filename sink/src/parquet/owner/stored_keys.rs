//! The file `stored_keys` in a data directory, which lists the keys of the most recently stored objects, one per line.
//!
//! A warehouse that was backed up before its data directory lacks the newest objects, and has no record that they ever
//! existed. After a restore, this file shows which objects are missing.
use crate::SinkError;
use crate::parquet::put::ObjectWriter;
use crate::parquet::register::{Register, highest};
use metlog_model::object_path::ObjectPath;
use metlog_store::MISSING_KEY;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

const FILE: &str = "stored_keys";
/// At this file size, the older half is dropped. At one object a minute, the rest covers two days.
const BYTES_MAX: u64 = 512 << 10;

/// Appends keys. The file is not synced, because a lost line only means that a missing object goes unreported.
pub(super) fn append(data: &Path, paths: &[ObjectPath]) -> io::Result<()> {
    let path = data.join(FILE);
    let mut file = File::options().create(true).append(true).open(&path)?;
    file.write_all(paths.iter().map(|path| path.key() + "\n").collect::<String>().as_bytes())?;
    if file.metadata()?.len() < BYTES_MAX {
        return Ok(());
    }
    let contents = fs::read(&path)?;
    // The cut may fall within a line. Reading skips any line that is not a key.
    fs::write(&path, &contents[contents.len() / 2..])
}

/// Writes a marker for compactors about each listed object that the warehouse has never seen. Returns the number of
/// such objects.
pub(super) async fn report_missing(data: &Path, writer: &ObjectWriter) -> Result<usize, SinkError> {
    let path = data.join(FILE);
    let text = fs::read(&path).unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let stored: Vec<ObjectPath> = text.lines().filter_map(ObjectPath::parse).collect();
    let Some(last) = stored.last() else { return Ok(0) };
    // Starting at segment 0 lists the whole register.
    let entries = Register { writer, name: &last.listener }.around(0).await?.unwrap_or_default();
    // The register lists the segments stored under a name. If it is empty, this is a different warehouse and not a
    // restored one.
    let Some(highest_registered) = highest(&entries) else { return Ok(0) };
    let mut missing = 0;
    for unregistered in stored.iter().filter(|path| path.listener == last.listener && path.segment > highest_registered)
    {
        let key = unregistered.key();
        if writer.head(&key).await?.is_none() {
            writer.put_if_allowed(&format!("{MISSING_KEY}/{key}")).await?;
            missing += 1;
        }
    }
    // Remove the list, or the next start would again report a loss that the operator has accepted.
    if missing > 0 {
        fs::remove_file(&path).map_err(SinkError::retry)?;
    }
    Ok(missing)
}
