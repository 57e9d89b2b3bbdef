//! Raises the kernel's limit on queued datagrams for Unix sockets, which is 10 by default, whatever their size.
//!
//! Beyond the limit, a sender blocks or gets `EAGAIN`. The kernel does not notify the receiver, so only senders can
//! count these refusals. A socket keeps the limit that was in effect when it was created.
use std::path::Path;

/// The kernel's limit for this network namespace.
const LIMIT_FILE: &str = "/proc/sys/net/unix/max_dgram_qlen";
/// The requested limit: about 1 ms of traffic from a fast sender.
const WANTED_DATAGRAMS: u64 = 512;

/// Raises the limit, if permitted, and reports the effective value. Must run before a Unix datagram socket is created.
pub(super) fn ensure() {
    match raise(Path::new(LIMIT_FILE)) {
        LimitOutcome::Enough => (),
        LimitOutcome::Raised(before) => tracing::info!(
            "net.unix.max_dgram_qlen raised from {before} to {WANTED_DATAGRAMS}: this is the queue length of \
             Unix datagram sockets"
        ),
        LimitOutcome::Small(limit) => tracing::warn!(
            "Unix datagram sockets queue only {limit} datagrams (net.unix.max_dgram_qlen): larger bursts \
             fail at the sender and are not counted here; set it to {WANTED_DATAGRAMS}, or use a stream \
             socket"
        ),
    }
}

#[derive(Debug, PartialEq, Eq)]
enum LimitOutcome {
    /// The limit is high enough, or unreadable and so unknown.
    Enough,
    /// The limit was raised from this value.
    Raised(u64),
    /// The limit could not be raised from this value.
    Small(u64),
}

fn raise(file: &Path) -> LimitOutcome {
    let read = || std::fs::read_to_string(file).ok()?.trim().parse::<u64>().ok();
    match read() {
        Some(limit) if limit < WANTED_DATAGRAMS => {
            // Do not create the file if it is absent, since it is a kernel setting.
            if let Ok(mut setting) = std::fs::OpenOptions::new().write(true).truncate(true).open(file) {
                let _ = std::io::Write::write_all(&mut setting, WANTED_DATAGRAMS.to_string().as_bytes());
            }
            let is_raised = read().is_some_and(|raised| raised >= WANTED_DATAGRAMS);
            if is_raised { LimitOutcome::Raised(limit) } else { LimitOutcome::Small(limit) }
        }
        _ => LimitOutcome::Enough,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_limit_is_raised_where_that_is_permitted() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("max_dgram_qlen");
        assert_eq!(raise(&file), LimitOutcome::Enough, "where there is none, nothing is known");
        assert!(!file.exists());
        std::fs::write(&file, "10\n").unwrap();
        assert_eq!(raise(&file), LimitOutcome::Raised(10));
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "512");
        assert_eq!(raise(&file), LimitOutcome::Enough);
        std::fs::write(&file, "4096\n").unwrap();
        assert_eq!(raise(&file), LimitOutcome::Enough, "what is higher stays");
    }

    #[test]
    fn what_may_not_be_raised_is_told() {
        // A kernel setting with a small value that not even root can write.
        assert!(matches!(raise(Path::new("/proc/sys/kernel/cap_last_cap")), LimitOutcome::Small(1..WANTED_DATAGRAMS)));
    }
}
