//! The settings of glibc's allocator, from which listeners allocate, as do C libraries such as zstd.

pub(crate) use c::limit_heaps;
pub use c::{keep_free, trim};

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
mod c {
    use nix::libc::{M_ARENA_MAX, M_MMAP_THRESHOLD, M_TRIM_THRESHOLD, c_int, malloc_trim, mallopt};

    /// Blocks from this size up always get their own mapping. A fresh mapping's pages take no memory until they are
    /// written, so a large receive buffer costs only the part that is used.
    const MAPPED_BYTES: c_int = 4 << 20;

    fn set(option: c_int, value: c_int) -> bool {
        // SAFETY: `mallopt` only stores an integer, under the allocator's lock.
        unsafe { mallopt(option, value) == 1 }
    }

    /// Makes glibc keep up to `bytes` of free memory at the end of a heap. Returns false if glibc refuses the setting.
    ///
    /// A large block gets its own mapping instead of a place in a heap, and returns to the kernel as soon as it is
    /// freed. So this also sets the size from which that happens, to half of `bytes` but at most 4 MiB.
    ///
    /// With its defaults, glibc returns the pages of each freed row buffer and zstd context, and has to fault them in
    /// again for the next. That takes a quarter of the time of merging small objects.
    pub fn keep_free(bytes: c_int) -> bool {
        set(M_MMAP_THRESHOLD, MAPPED_BYTES.min(bytes / 2)) && set(M_TRIM_THRESHOLD, bytes)
    }

    /// Limits glibc to `count` heaps. Threads that share a heap reuse each other's free memory, but also share a lock.
    /// Must be called before any other thread starts. Returns false if glibc refuses the setting.
    pub(crate) fn limit_heaps(count: usize) -> bool {
        set(M_ARENA_MAX, c_int::try_from(count).unwrap_or(c_int::MAX))
    }

    /// Returns glibc's free memory to the kernel. Threads that allocate from glibc wait meanwhile.
    pub fn trim() {
        // SAFETY: any thread may call `malloc_trim` at any time, and the function touches only free memory.
        unsafe { malloc_trim(0) };
    }
}

/// Stubs for other C libraries, which have no such settings.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod c {
    /// Does nothing, and succeeds.
    pub fn keep_free(_bytes: i32) -> bool {
        true
    }

    /// Does nothing, and succeeds.
    pub(crate) fn limit_heaps(_count: usize) -> bool {
        true
    }

    /// Does nothing.
    pub fn trim() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_c_library_accepts_the_settings() {
        assert!(keep_free(8 << 20));
        assert!(limit_heaps(8));
    }
}
