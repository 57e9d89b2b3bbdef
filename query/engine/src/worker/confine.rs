//! Confines a worker at start-up: closes inherited files, limits memory, and makes it the first choice of the kernel's
//! out-of-memory (OOM) killer.
//!
//! Memory is limited by `RLIMIT_DATA`. The alternatives are worse. `RLIMIT_AS` would also count address space that the
//! allocator reserves and never touches. An allocator that counts bytes would miss thread stacks. And since server and
//! worker are the same program, the server would have that allocator too, and would receive data more slowly.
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

/// The memory that a worker may use beyond the query's limit. The margin covers the stacks of threads that start later,
/// the object store client's buffers, Parquet footers, and the allocator's per-thread pages. The kernel counts those
/// pages in full, although most are never touched.
const MARGIN_BYTES: u64 = (128 << 20) + (BLOCKING_THREADS_MAX * STACK_BYTES) as u64;

/// The *headroom* is the larger of this and one query's memory limit. A worker that has the headroom left below its own
/// limit can take another query.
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
    // The threshold is the limit minus the headroom, but at least the midpoint between the current use and the limit.
    // The midpoint alone would be too low: thread stacks and the allocator's free lists soon reach it. The worker would
    // then be replaced, and lose its caches.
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
