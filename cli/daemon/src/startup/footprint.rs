//! Keeps resident memory small.
//!
//! The commands that receive messages or probe the network run on every host, so their memory matters. Their binary may
//! contain a whole query engine, which they should not pay for.
use nix::libc;
use nix::sys::prctl;
use std::ops::Range;
use std::os::unix::process::CommandExt;
use std::process::Command;

/// Executes this program again with transparent huge pages off. Returns only if huge pages are already off, or if the
/// restart fails.
///
/// A restart is needed because the allocator starts using huge pages before the arguments are parsed, and then keeps 8
/// MB resident for a heap of 2 MB.
pub fn restart_without_huge_pages() {
    if prctl::get_thp_disable() == Ok(false)
        && prctl::set_thp_disable(true).is_ok()
        && prctl::get_thp_disable() == Ok(true)
        && let Ok(program) = std::env::current_exe()
    {
        let error = Command::new(program).args(std::env::args_os().skip(1)).exec();
        tracing::debug!(%error, "cannot restart without huge pages");
    }
}

/// Drops the unmodified pages of the binary and its libraries from resident memory. Most of these pages, such as the
/// relocation table, were needed only to start. The others come back from the page cache on the next use.
pub fn release_startup_pages() {
    for range in unmodified_files(&std::fs::read_to_string("/proc/self/smaps").unwrap_or_default()) {
        // SAFETY: the range is a read-only mapping of a file without any private copy of a page, and this program never
        // unloads a library. The next access therefore reads the same bytes from the file again.
        #[allow(unsafe_code)]
        unsafe {
            libc::madvise(range.start as *mut libc::c_void, range.len(), libc::MADV_DONTNEED);
        }
    }
}

/// Finds the address ranges in `smaps` that are safe to drop: each file's code and its read-only first segment,
/// provided no page has a private copy. Other read-only mappings are left alone. They may hold data that the loader has
/// relocated, which must not be read from the file again.
fn unmodified_files(smaps: &str) -> Vec<Range<usize>> {
    let address = |hex| usize::from_str_radix(hex, 16).ok();
    let mut found = Vec::new();
    let mut current = None;
    for line in smaps.lines() {
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [range, "r-xp", _, _, _, path] | [range, "r--p", "00000000", _, _, path] if path.starts_with('/') => {
                current = range.split_once('-').and_then(|(start, end)| Some(address(start)?..address(end)?));
            }
            ["Anonymous:" | "Swap:", size, _] if size != "0" => current = None,
            ["VmFlags:", ..] => found.extend(current.take()),
            _ => {}
        }
    }
    found
}

/// Allows or forbids transparent huge pages from now on, also for child processes. Huge pages speed up a query's hash
/// tables, but make a listener's short-lived buffers keep 50% more memory resident.
pub fn allow_huge_pages(are_allowed: bool) {
    // Only an optimisation, so a failure is ignored.
    let _ = prctl::set_thp_disable(!are_allowed);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_pages_are_released() {
        let mappings = [
            ("10-20 r--p 00000000 fe:00 7 /bin/metlog", 0),
            ("20-30 r-xp 00001000 fe:00 7 /bin/metlog", 0),
            ("30-40 r--p 00002000 fe:00 7 /bin/metlog", 0),
            ("40-50 rw-p 00000000 fe:00 7 /bin/metlog", 0),
            ("50-60 r-xp 00001000 fe:00 8 /lib/patched.so", 4),
            ("60-70 r-xp 00000000 00:00 0 [vdso]", 0),
        ];
        let smaps = mappings.map(|(head, copied)| format!("{head}\nAnonymous: {copied} kB\nSwap: 0 kB\nVmFlags: rd\n"));
        assert_eq!(unmodified_files(&smaps.concat()), [0x10..0x20, 0x20..0x30]);
        release_startup_pages();
    }
}
