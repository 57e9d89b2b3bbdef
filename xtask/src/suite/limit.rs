//! A stage's time limit. Each stage runs in a process of its own, so that all it has started can be found and ended.
use std::process::Command;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

/// Ends this process, and all that it has started, unless the returned value is dropped within the limit.
#[must_use]
pub(super) fn enforce(work: String, limit: Duration) -> Sender<()> {
    let (running, ended) = mpsc::channel();
    std::thread::spawn(move || {
        if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
            eprintln!("error: {work} did not end within its limit of {} minutes", limit.as_secs() / 60);
            kill_with_descendants(std::process::id());
        }
    });
    running
}

/// A process group would be simpler, but Ctrl-C would not reach it, and browsers leave theirs.
fn kill_with_descendants(process: u32) {
    let family = with_descendants(process);
    _ = Command::new("sh").args(["-c", "kill -KILL \"$@\"", "kill"]).args(family.iter().map(u32::to_string)).status();
}

fn with_descendants(process: u32) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let running = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(u32, u32)> = running.filter_map(|id| Some((id, parent_of(id)?))).collect();
    let mut family = vec![process];
    let mut next = 0;
    while let Some(&member) = family.get(next) {
        family.extend(parents.iter().filter(|(_, parent)| *parent == member).map(|(child, _)| child));
        next += 1;
    }
    family
}

/// `None` if the process is gone.
fn parent_of(process: u32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    status.lines().find_map(|line| line.strip_prefix("PPid:"))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{BufRead, BufReader};
    use std::process::Stdio;

    #[test]
    fn a_grandchild_in_another_session_is_ended_too() {
        let script = "setsid sh -c 'echo started; read line; echo survived'; echo survived";
        let mut shell =
            Command::new("sh").args(["-c", script]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(shell.stdout.take().unwrap()).lines().map(Result::unwrap);
        assert_eq!(lines.next().unwrap(), "started");
        kill_with_descendants(shell.id());
        assert!(!shell.wait().unwrap().success());
        assert_eq!(lines.next(), None);
    }
}
