//! Reads from a local warehouse on the calling thread, if the bytes are in the kernel's page cache.
//!
//! A search makes a few small reads for each row group, and handing a read to another thread takes longer than the read
//! itself.
use bytes::Bytes;
use rustix::fs::{Mode, OFlags};
use rustix::io::{Errno, ReadWriteFlags, preadv2};
use std::io::IoSliceMut;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct PageCache {
    directory: PathBuf,
    /// Becomes false if the file system does not support non-blocking reads. Such a file system may be remote, where
    /// even opening a file can hang.
    is_supported: AtomicBool,
}

impl PageCache {
    pub(super) fn new(directory: PathBuf) -> PageCache {
        PageCache { directory, is_supported: AtomicBool::new(true) }
    }

    /// Returns the ranges of an object, or `None` unless all ranges are in the page cache. The caller then uses the
    /// store, which waits for the bytes or reports an error.
    pub(super) fn read(&self, key: &str, ranges: &[Range<u64>]) -> Option<Vec<Bytes>> {
        self.is_supported.load(Ordering::Relaxed).then_some(())?;
        let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
        let file = rustix::fs::open(self.directory.join(key), flags, Mode::empty()).ok()?;
        let read = |range: &Range<u64>| {
            let mut bytes = vec![0; (range.end - range.start) as usize];
            let count = preadv2(&file, &mut [IoSliceMut::new(&mut bytes)], range.start, ReadWriteFlags::NOWAIT);
            if count.is_err_and(|error| error != Errno::AGAIN) {
                self.is_supported.store(false, Ordering::Relaxed);
            }
            (count == Ok(bytes.len())).then(|| bytes.into())
        };
        ranges.iter().map(read).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gives_whole_ranges_or_nothing() {
        let directory = tempfile::TempDir::new().unwrap();
        std::fs::write(directory.path().join("object"), "0123456789").unwrap();
        let cache = PageCache::new(directory.path().into());
        let found = cache.read("object", &[1..3, 7..10]);
        let is_supported = cache.is_supported.load(Ordering::Relaxed);
        assert_eq!(found, is_supported.then(|| vec!["12".into(), "789".into()]));
        assert_eq!(cache.read("object", &[1..3, 7..11]), None);
        assert_eq!(cache.read("missing", &[1..3, 7..10]), None);
        assert_eq!(cache.is_supported.load(Ordering::Relaxed), is_supported);
    }
}
