//! Distinguishes text logs from the other files in a directory such as `/var/log`.
use super::content::{Sample, read_at};
use crate::lines::{is_binary, refuse_archive};
use std::fs::File;
use std::io::{self, ErrorKind};
use std::sync::Arc;

/// How much is examined, after any NULs at the start.
const EXAMINED_BYTES: usize = 8 << 10;

/// Checks that a file holds lines of text, which may be compressed. A damaged file passes, so that reading it reports
/// the damage.
///
/// # Errors
/// If the file is not a text log, or cannot be read.
pub fn require_text(file: &Arc<File>) -> io::Result<()> {
    match Sample::take(file, 0) {
        Ok(sample) => refuse_archive(sample.head())?,
        Err(error) if error.kind() == ErrorKind::Unsupported => return Err(error),
        Err(_) => return Ok(()),
    }
    if !is_binary(&read_at(file, 0, EXAMINED_BYTES)?) {
        return Ok(());
    }
    // A truncation or a crash can leave NULs in a text log too, but then the rest of the file is lines of text.
    let bytes = read_at(file, end_of_hole(file)?, EXAMINED_BYTES)?;
    let has_lines = bytes.contains(&b'\n') || !bytes.contains(&0);
    // NUL and ESC, which begins a colour code, can occur in a text log.
    let is_control = |byte: &u8| byte.is_ascii_control() && !byte.is_ascii_whitespace() && !b"\0\x1b".contains(byte);
    if !has_lines || bytes.is_empty() || bytes.iter().any(is_control) {
        return Err(io::Error::new(ErrorKind::InvalidData, "it is not text"));
    }
    Ok(())
}

/// The offset of the first byte that is not NUL.
fn end_of_hole(file: &File) -> io::Result<u64> {
    let mut offset = 0;
    loop {
        // Seek past holes, because a sparse file such as `lastlog` can have terabytes of NULs.
        offset = match rustix::fs::seek(file, rustix::fs::SeekFrom::Data(offset)) {
            // No data follows the offset.
            Err(rustix::io::Errno::NXIO) => return Ok(file.metadata()?.len()),
            // If the file system cannot seek to data, read on from the same offset.
            data => data.unwrap_or(offset),
        };
        let hole = read_at(file, offset, EXAMINED_BYTES)?.iter().take_while(|byte| **byte == 0).count();
        offset += hole as u64;
        if hole < EXAMINED_BYTES {
            return Ok(offset);
        }
    }
}
