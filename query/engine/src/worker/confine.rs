//! Confines a worker process at start-up: closes inherited files, limits memory, and raises the OOM score.
//!
//! Memory is limited by `RLIMIT_DATA`. `RLIMIT_AS` would also count address space that the allocator reserves and never
//! touches, and an allocator that counts bytes would miss thread stacks. Such an allocator would also slow the
//! receiving of data, since server and worker are the same program.
use nix::sys::prctl::set_pdeathsig;
use nix::sys::resource::{Resource, setrlimit};
use nix::sys::signal::Signal;
use std::fs;
use std::io;
use std::os::fd::RawFd;

/// The stack size of each worker thread. The parser and the planner recurse, and a stack overflow kills the worker.
pub(crate) const STACK_BYTES: usize = 16 << 20;

/// Maximum blocking threads in a worker, for files and decoding.
pub(crate) const BLOCKING_THREADS_MAX: usize = 6;

/// The memory that a worker may use beyond the query's limit. The margin covers the stacks of future threads, the store
/// client's buffers, footers, and the allocator's per-thread pages, which count in full although mostly untouched.
const MARGIN_BYTES: u64 = (128 << 20) + (BLOCKING_THREADS_MAX * STACK_BYTES) as u64;

/// A worker can take another query if this much memory is left below its limit, or one query's memory if that is more.
const HEADROOM_BYTES: u64 = 256 << 20;

/// The score that puts a process first in line for the OOM killer.
const OOM_SCORE: &str = "1000";

/// Closes inherited descriptors except stdin, stdout and stderr. Also makes the process die with the server, be the OOM
/// killer's first choice, and leave no core file. Call this first, before there are other threads.
///
/// # Errors
/// If a system call fails.
pub(crate) fn begin() -> io::Result<()> {
    let inherited: Vec<RawFd> = fs::read_dir("/proc/self/fd")?
        .filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok())
        .filter(|descriptor| *descriptor > 2)
        .collect();
    for descriptor in inherited {
        // One descriptor belonged to the directory listing above and is already closed, so ignore errors.
        let _ = nix::unistd::close(descriptor);
    }
    set_pdeathsig(Signal::SIGKILL)?;
    setrlimit(Resource::RLIMIT_CORE, 0, 0)?;
    // This may be forbidden, in which case the process keeps an ordinary score.
    let _ = fs::write("/proc/self/oom_score_adj", OOM_SCORE);
    Ok(())
}

/// Limits the process's writable memory to the current use, plus twice a query's memory, plus a margin. The kernel
/// refuses more, and a refused allocation kills the process.
///
/// Returns the memory use up to which the process can take another query.
///
/// # Errors
/// If the current use cannot be read, or the limit cannot be set.
pub(crate) fn cap(memory_bytes: usize) -> io::Result<u64> {
    let now = data_bytes()?;
    let bytes_max = now.saturating_add(2 * memory_bytes as u64).saturating_add(MARGIN_BYTES);
    setrlimit(Resource::RLIMIT_DATA, bytes_max, bytes_max)?;
    // Allow any use that leaves the headroom free, and at least the midpoint between the current use and the limit. The
    // midpoint alone would be too strict: thread stacks and the allocator's free lists soon reach it, and a worker that
    // is replaced loses its caches.
    Ok(now.midpoint(bytes_max).max(bytes_max.saturating_sub(HEADROOM_BYTES.max(memory_bytes as u64))))
}

/// Returns this process's private writable memory, as the kernel counts it for `RLIMIT_DATA`.
///
/// # Errors
/// If the kernel does not report the size.
pub(crate) fn data_bytes() -> io::Result<u64> {
    status_bytes("self", "VmData")
}

/// Reads the size `key` from `/proc/…/status`. `process` is a pid or `self`.
///
/// # Errors
/// If the kernel does not report the size.
pub(crate) fn status_bytes(process: &str, key: &str) -> io::Result<u64> {
    let file = format!("/proc/{process}/status");
    let status = fs::read_to_string(&file)?;
    let size =
        |line: &str| line.strip_prefix(key)?.strip_prefix(':')?.trim().strip_suffix("kB")?.trim().parse::<u64>().ok();
    let unknown = || io::Error::new(io::ErrorKind::Unsupported, format!("{file} has no {key}"));
    status.lines().find_map(size).map(|kilobytes| kilobytes << 10).ok_or_else(unknown)
}
