//! The global allocator: which heap a block comes from.
//!
//! It is mimalloc, because glibc by default keeps returning the pages of large row buffers to the kernel and faulting them
//! in again. But mimalloc gives every thread a page of 4 MiB for each of a dozen sizes between 64 and 512 KiB, which no
//! other thread can use or release. Many columns of rows have those sizes, and any thread may build them. So a listener
//! takes these *medium* blocks from one heap of glibc that all threads share.
use libmimalloc_sys::mi_is_in_heap_region;
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

#[global_allocator]
static HEAPS: Heaps = Heaps::new();

/// Up to this size, the pages of mimalloc are small.
const SMALL_BYTES_MAX: usize = 64 << 10;
/// Beyond this size, it gives each block a page of its own.
const MEDIUM_BYTES_MAX: usize = 512 << 10;
/// What `malloc` guarantees. With more, glibc leaves gaps that it hardly reuses.
const MEDIUM_ALIGN_MAX: usize = 16;
/// The shared heap is quiet if less than this is allocated between two calls of [`trim_if_quiet`].
const QUIET_BYTES: usize = 64 << 20;
/// From this size on, zeroed blocks come from glibc too, which maps fresh pages. mimalloc may write the zeros, and so make
/// all of a receiver's buffer resident.
const SPARSE_BYTES_MIN: usize = 16 << 20;

struct Heaps {
    /// Medium blocks come from the shared heap. Never cleared.
    is_sharing: AtomicBool,
    /// Bytes allocated there since [`trim_if_quiet`].
    shared_bytes: AtomicUsize,
}

#[inline(always)]
fn is_medium(size: usize) -> bool {
    size > SMALL_BYTES_MAX && size <= MEDIUM_BYTES_MAX
}

impl Heaps {
    const fn new() -> Heaps {
        Heaps { is_sharing: AtomicBool::new(false), shared_bytes: AtomicUsize::new(0) }
    }

    /// Whether a new block comes from the shared heap; if so, it is counted.
    #[inline(always)]
    fn shares(&self, layout: Layout) -> bool {
        let shares =
            is_medium(layout.size()) && layout.align() <= MEDIUM_ALIGN_MAX && self.is_sharing.load(Ordering::Relaxed);
        if shares {
            self.shared_bytes.fetch_add(layout.size(), Ordering::Relaxed);
        }
        shares
    }
}

/// The size alone does not tell: the block may be older than the sharing.
#[inline(always)]
#[allow(unsafe_code)]
fn is_shared(block: *mut u8, size: usize) -> bool {
    // SAFETY: it looks any address up in a table, and does not read from it.
    (is_medium(size) || size >= SPARSE_BYTES_MIN) && !unsafe { mi_is_in_heap_region(block.cast_const().cast()) }
}

// SAFETY: both allocators uphold the contract, and each block goes back to the one that it came from.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Heaps {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if self.shares(layout) { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let is_sparse = layout.size() >= SPARSE_BYTES_MIN && self.is_sharing.load(Ordering::Relaxed);
        // SAFETY: as above.
        unsafe {
            if is_sparse || self.shares(layout) { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) }
        }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: as above.
        unsafe {
            if is_shared(block, layout.size()) {
                System.dealloc(block, layout);
            } else {
                MiMalloc.dealloc(block, layout);
            }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        let may_change_heap =
            self.is_sharing.load(Ordering::Relaxed) && (is_medium(size) || is_shared(block, layout.size()));
        // SAFETY: the caller guarantees that `size` makes a valid layout with the same alignment. The two blocks are
        // distinct, and no more is copied than the smaller one holds.
        unsafe {
            if !may_change_heap {
                return MiMalloc.realloc(block, layout, size);
            }
            let moved = self.alloc(Layout::from_size_align_unchecked(size, layout.align()));
            if !moved.is_null() {
                std::ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}

/// Takes medium blocks from the shared heap from now on, if the C library can provide one. Call it before starting any
/// other thread.
pub fn share_medium_blocks() {
    if c::use_one_heap() {
        HEAPS.is_sharing.store(true, Ordering::Relaxed);
    }
}

/// Returns the shared heap's free memory to the kernel, unless it is busy: then the memory is about to be reused, and
/// intake would wait for the heap's lock.
pub fn trim_if_quiet() {
    if HEAPS.shared_bytes.swap(0, Ordering::Relaxed) < QUIET_BYTES {
        c::trim();
    }
}

/// Returns the shared heap's free memory to the kernel if there are this many bytes of it, however busy it is. True if it did.
pub fn trim_if_free(bytes: u64) -> bool {
    let is_much = u64::from(c::free_bytes()) >= bytes;
    if is_much {
        c::trim();
    }
    is_much
}

/// Makes glibc keep some free memory. C code still allocates from it, and Parquet creates two zstd contexts for each column
/// that it reads: faulting those in anew takes a quarter of the time of merging small objects.
pub fn keep_c_memory() -> bool {
    c::keep_free(8 << 20)
}

#[cfg(all(target_os = "linux", target_env = "gnu"))]
#[allow(unsafe_code)]
mod c {
    use nix::libc::{M_ARENA_MAX, M_MMAP_THRESHOLD, M_TRIM_THRESHOLD, c_int, mallinfo, malloc_trim, mallopt};

    fn set(option: c_int, value: c_int) -> bool {
        // SAFETY: it stores an integer under the allocator's lock.
        unsafe { mallopt(option, value) == 1 }
    }

    /// A heap shrinks by itself only if this many bytes are free at its end.
    pub fn keep_free(bytes: c_int) -> bool {
        set(M_MMAP_THRESHOLD, 4 << 20) && set(M_TRIM_THRESHOLD, bytes)
    }

    /// One heap for all threads, which shrinks only in [`trim`].
    pub fn use_one_heap() -> bool {
        set(M_ARENA_MAX, 1) && keep_free(c_int::MAX)
    }

    /// Includes pages that were already returned. It wraps at 4 GiB, but `mallinfo2` would need glibc 2.33.
    pub fn free_bytes() -> u32 {
        // SAFETY: it reads the allocator's lists under its lock.
        let info = unsafe { mallinfo() };
        info.fordblks.cast_unsigned()
    }

    pub fn trim() {
        // SAFETY: any thread may call it at any time, and it touches only free memory.
        unsafe { malloc_trim(0) };
    }
}

/// Other C libraries have no such settings.
#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
mod c {
    pub fn use_one_heap() -> bool {
        false
    }

    pub fn keep_free(_bytes: i32) -> bool {
        true
    }

    pub fn free_bytes() -> u32 {
        0
    }

    pub fn trim() {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_c_library_accepts_the_thresholds() {
        assert!(keep_c_memory());
    }

    #[test]
    #[allow(unsafe_code)]
    fn a_huge_zeroed_block_is_from_the_c_library_until_it_grows() {
        let heaps = Heaps::new();
        let layout = |size| Layout::from_size_align(size, 8).unwrap();
        heaps.is_sharing.store(true, Ordering::Relaxed);
        // SAFETY: each call gets the block's size, and the bytes that are used lie within it.
        unsafe {
            let block = heaps.alloc_zeroed(layout(SPARSE_BYTES_MIN));
            assert!(is_shared(block, SPARSE_BYTES_MIN));
            block.write(7);
            let block = heaps.realloc(block, layout(SPARSE_BYTES_MIN), 2 * SPARSE_BYTES_MIN);
            assert!(!is_shared(block, 2 * SPARSE_BYTES_MIN));
            assert_eq!((*block, *block.add(SPARSE_BYTES_MIN - 1)), (7, 0));
            heaps.dealloc(block, layout(2 * SPARSE_BYTES_MIN));
        }
    }

    #[test]
    #[allow(unsafe_code)]
    fn a_block_keeps_its_content_as_it_moves_between_the_heaps() {
        let heaps = Heaps::new();
        let mut size = 100 << 10;
        let layout = |size| Layout::from_size_align(size, 8).unwrap();
        let steps = [
            (SMALL_BYTES_MAX + 1, true),
            (MEDIUM_BYTES_MAX, true),
            (MEDIUM_BYTES_MAX + 1, false),
            (200 << 10, true),
            (SMALL_BYTES_MAX, false),
            (300 << 10, true),
        ];
        // SAFETY: `size` is always that of `block`, and never less than the bytes that are written and read.
        unsafe {
            let mut block = heaps.alloc(layout(size));
            assert!(!is_shared(block, size));
            block.write_bytes(7, SMALL_BYTES_MAX);
            heaps.is_sharing.store(true, Ordering::Relaxed);
            for (next, should_be_shared) in steps {
                block = heaps.realloc(block, layout(size), next);
                size = next;
                assert_eq!(!mi_is_in_heap_region(block.cast_const().cast()), should_be_shared, "{size}");
                assert!(std::slice::from_raw_parts(block, SMALL_BYTES_MAX).iter().all(|byte| *byte == 7), "{size}");
            }
            heaps.dealloc(block, layout(size));
        }
        let shared: usize = steps.iter().filter(|step| step.1).map(|step| step.0).sum();
        assert_eq!(heaps.shared_bytes.load(Ordering::Relaxed), shared);
    }
}
