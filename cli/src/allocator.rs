//! The global allocator of `metlog`, which chooses between mimalloc and glibc's allocator.
//!
//! A process uses one allocator for its whole life. Most commands use mimalloc, which is faster. The subcommands
//! `listen` and `up` use glibc's allocator to save memory: mimalloc keeps pages of every size class for each thread,
//! and no other thread can use or release those pages. Other C libraries are too slow for that choice.
use metlog_daemon::startup::heaps;
use mimalloc::MiMalloc;
use std::alloc::{GlobalAlloc, Layout, System};
use std::fs::File;
use std::io::Read;
use std::sync::LazyLock;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

/// Whether this process allocates from glibc. The first allocation happens before clap parses the arguments, so the
/// initialiser reads the command line itself.
static USES_GLIBC: LazyLock<bool> = LazyLock::new(|| cfg!(target_env = "gnu") && was_started_as_listener());

/// The subcommands that run a listener until it is stopped.
const LISTENER_COMMANDS: [&[u8]; 2] = [b"listen", b"up"];
/// The only option that may come before the subcommand and has a value.
const LOG_FORMAT: &[u8] = b"--log-format";
/// Enough for the program's path and the arguments up to the subcommand.
const COMMAND_LINE_BYTES: usize = 4096;

struct Allocator;

// SAFETY: both allocators uphold the contract, and the choice between them never changes. Making the choice allocates
// nothing.
#[allow(unsafe_code)]
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if *USES_GLIBC { System.alloc(layout) } else { MiMalloc.alloc(layout) } }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if *USES_GLIBC { System.alloc_zeroed(layout) } else { MiMalloc.alloc_zeroed(layout) } }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if *USES_GLIBC { System.dealloc(block, layout) } else { MiMalloc.dealloc(block, layout) } }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller's guarantees are passed on.
        unsafe { if *USES_GLIBC { System.realloc(block, layout, size) } else { MiMalloc.realloc(block, layout, size) } }
    }
}

/// Reads the command line without allocating. Returns false if `/proc` is missing, which only costs memory.
fn was_started_as_listener() -> bool {
    let mut command_line = [0; COMMAND_LINE_BYTES];
    let read = File::open("/proc/self/cmdline").and_then(|mut file| file.read(&mut command_line));
    read.is_ok_and(|length| names_a_listener(&command_line[..length]))
}

/// True if the subcommand in `command_line`, whose arguments each end in a NUL, runs a listener.
fn names_a_listener(command_line: &[u8]) -> bool {
    let mut arguments = command_line.split(|byte| *byte == 0).skip(1);
    while let Some(argument) = arguments.next() {
        if argument == LOG_FORMAT {
            arguments.next();
        } else if !argument.starts_with(b"-") {
            return LISTENER_COMMANDS.contains(&argument);
        }
    }
    false
}

/// The name of this process's allocator.
pub(crate) fn name() -> &'static str {
    if *USES_GLIBC { "glibc" } else { "mimalloc" }
}

/// Returns the free memory of both allocators to the kernel. Threads that allocate from glibc wait meanwhile.
pub(crate) fn release() {
    heaps::trim();
    if *USES_GLIBC {
        return;
    }
    // `mi_collect` does nothing in a thread that has never allocated, because that thread has no heap. So allocate once
    // first.
    drop(std::hint::black_box(Box::new(0)));
    // SAFETY: any thread may call `mi_collect` at any time, and the function touches only free memory.
    #[allow(unsafe_code)]
    unsafe {
        libmimalloc_sys::mi_collect(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_subcommand_says_whether_a_process_is_a_listener() {
        for (command_line, expected) in [
            ("metlog listen --config a.toml", true),
            ("/usr/bin/metlog -vv --log-format json listen", true),
            ("metlog --log-format=json up --demo", true),
            ("metlog query --promql up", false),
            ("metlog query-worker", false),
            ("listen", false),
        ] {
            let arguments = format!("{command_line} ").replace(' ', "\0");
            assert_eq!(names_a_listener(arguments.as_bytes()), expected, "{command_line}");
        }
    }

    #[test]
    #[allow(unsafe_code)]
    fn a_process_that_is_no_listener_uses_mimalloc() {
        let mut block = vec![0_u8; 100];
        block.resize(300 << 10, 7);
        // SAFETY: the function only looks the address up in a table, and does not dereference it.
        assert!(unsafe { libmimalloc_sys::mi_is_in_heap_region(block.as_ptr().cast()) });
        assert_eq!((block[99], block[100]), (0, 7));
    }

    #[test]
    fn releasing_leaves_live_memory_alone() {
        let mut blocks = vec![vec![7_u8; 1 << 20]; 8];
        blocks.truncate(4);
        release();
        assert_eq!(blocks.concat(), vec![7; 4 << 20]);
    }
}
