//! A stage's time limit and CPU time. Each stage runs in a process of its own, so both are about that one's descendants.
use std::process::Command;
use std::time::Duration;

/// The unit of the times in `/proc`.
const TICKS_PER_SECOND: u64 = 100;

/// Ends this process, and all that it has started, once the limit has passed.
pub fn enforce(stage: &'static str, limit: Duration) {
    std::thread::spawn(move || {
        std::thread::sleep(limit);
        eprintln!("error: stage {stage} did not end within its limit of {} minutes", limit.as_secs() / 60);
        kill_with_descendants(std::process::id());
    });
}

/// The CPU time of the descendants that have ended. One that outlived its parent does not count.
pub fn cpu_seconds() -> u64 {
    let user_and_system = status(std::process::id()).into_iter().skip(13).take(2);
    user_and_system.filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() / TICKS_PER_SECOND
}

/// A process group would be simpler, but Ctrl-C would not reach it, and browsers leave theirs.
fn kill_with_descendants(process: u32) {
    let family = with_descendants(process);
    _ = Command::new("sh").args(["-c", "kill -KILL \"$@\"", "kill"]).args(family.iter().map(u32::to_string)).status();
}

fn with_descendants(process: u32) -> Vec<u32> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    let running = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let parents: Vec<(u32, u32)> = running.filter_map(|id| Some((id, status(id).get(1)?.parse().ok()?))).collect();
    let mut family = vec![process];
    let mut next = 0;
    while let Some(&member) = family.get(next) {
        family.extend(parents.iter().filter(|(_, parent)| *parent == member).map(|(child, _)| child));
        next += 1;
    }
    family
}

/// The fields of `/proc/ID/stat` after the program's name, which may have spaces. None if the process is gone.
fn status(process: u32) -> Vec<String> {
    let line = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap_or_default();
    line.rsplit(')').next().unwrap_or_default().split_whitespace().map(str::to_owned).collect()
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
