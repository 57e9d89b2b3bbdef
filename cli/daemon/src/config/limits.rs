//! The `[limits]` section: the total memory budget, and what a small one rules out.
use super::document::{Document, Section};
use super::{CompactorHost, Config, Program, program, values};
use metlog_listener::config::scale::{MEMORY_BYTES_FULL, MEMORY_BYTES_MIN, is_small};
use metlog_model::budget::Budget;
use std::path::Path;

const MEMORY_MAX: u64 = 16 << 40;
/// The default budget, as a percentage of the machine's or cgroup's memory.
const DEFAULT_PERCENT: u64 = 75;
/// In a small budget, rows that wait for the store keep this fraction of it.
const WAITING_FRACTION: u64 = 8;

/// Reads the section.
pub fn read(root: &mut Section<'_>, program: Program) -> Budget {
    let mut section = root.section("limits");
    let memory = section.read("memory", values::size(MEMORY_BYTES_MIN..=MEMORY_MAX));
    section.finish();
    // `metlog` needs the full buffers for a query beside intake, so it goes below them only if it is told to.
    let least = if program == Program::Agent { MEMORY_BYTES_MIN } else { MEMORY_BYTES_FULL };
    Budget::new(memory.unwrap_or_else(|| default_bytes(Path::new("/")).max(least)))
}

/// The default on a machine whose file system is at `root`.
fn default_bytes(root: &Path) -> u64 {
    let there = [cgroup_bytes(root), memory_bytes(root)].into_iter().flatten().min();
    match there {
        None => MEMORY_MAX,
        // The program itself takes a larger share of so little.
        Some(bytes @ ..MEMORY_BYTES_FULL) => (bytes / 3 * 2).max(MEMORY_BYTES_MIN),
        Some(bytes) => (bytes / 100 * DEFAULT_PERCENT).max(MEMORY_BYTES_FULL),
    }
}

/// Keeps a listener small where the file leaves room for that.
pub fn apply(document: &Document<'_>, program: Program, config: &mut Config) {
    let rolls = ["parquet.roll_after", "parquet.roll_bytes", "forward.roll_after", "forward.roll_bytes"];
    config.intake.saves_memory = !rolls.iter().any(|key| document.sets(&format!("sink.{key}")));
    let listener = &mut config.listener;
    if !is_small(&listener.budget) {
        return;
    }
    listener.memory_bytes = listener.memory_bytes.min((listener.budget.bytes_max() / WAITING_FRACTION) as usize);
    if !config.intake.gateway_tokens.is_empty() {
        document.conflict(&["listener.gateway.tokens"], "a gateway needs at least 256MiB of `limits.memory`");
    }
    // Merging takes several times such a limit.
    if program == Program::Metlog && config.warehouse.compactor == Some(CompactorHost::Listener) {
        let advice = "a listener with less than 256MiB of `limits.memory` has none: raise that";
        program::refuse_compacting(document, advice);
        config.warehouse.compactor = None;
        config.unused.push("merging the warehouse");
    }
}

/// The machine's memory.
fn memory_bytes(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

/// The lowest limit among this process's cgroups, v1 and v2.
fn cgroup_bytes(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mut least = None;
    for line in text.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (folder, file) = match controllers {
            "" => ("sys/fs/cgroup", "memory.max"),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", "memory.limit_in_bytes")
            }
            _ => continue,
        };
        // In a container the path may be the host's, while the container's own group is at the root.
        let folders = Path::new(path).ancestors().map(|path| path.strip_prefix("/").unwrap_or(path));
        let limits = folders.filter_map(|path| {
            let text = std::fs::read_to_string(root.join(folder).join(path).join(file)).ok()?;
            text.trim().parse::<u64>().ok()
        });
        least = least.into_iter().chain(limits).min();
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{config, problems};

    #[test]
    fn the_default_is_a_part_of_what_there_is() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        };
        assert_eq!(default_bytes(root.path()), MEMORY_MAX, "where nothing is known");
        write("proc/meminfo", "MemFree:  1 kB\nMemTotal:       8388608 kB\n");
        assert_eq!(default_bytes(root.path()) >> 20, 6_143);
        write("proc/self/cgroup", "1:name=systemd:/x\n4:cpu,memory:/docker/abc\n0::/a/b\n");
        assert_eq!(default_bytes(root.path()) >> 20, 6_143);
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        assert_eq!(default_bytes(root.path()) >> 20, 6_143, "no limit is none");
        write("sys/fs/cgroup/a/memory.max", "2147483648\n");
        assert_eq!(default_bytes(root.path()) >> 20, 1_535);
        write("sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes", "1073741824\n");
        assert_eq!(default_bytes(root.path()) >> 20, 767);
        for (cgroup, expected) in [(300, 256), (256, 256), (192, 128), (96, 64), (1, 64)] {
            write("sys/fs/cgroup/a/b/memory.max", &format!("{}\n", cgroup << 20));
            assert_eq!(default_bytes(root.path()), expected << 20, "in {cgroup} MiB");
        }
    }

    #[test]
    fn a_small_limit_shrinks_the_buffers_and_rules_out_merging() {
        let of = |text: &str| {
            let Config { listener, warehouse, .. } = config(&format!("[limits]\nmemory = \"{text}\""));
            (listener.memory_bytes >> 20, listener.receive_buffer >> 20, warehouse.compactor)
        };
        assert_eq!([of("64MiB"), of("256MiB")], [(8, 2, None), (256, 8, Some(CompactorHost::Listener))]);
        assert!(problems("limits.memory = \"63MiB\"").contains("64MiB"));
        let gateway =
            format!("listener.gateway.tokens = [{{ name = 'a', sha256 = '{}', hosts = ['a'] }}]", "0".repeat(64));
        assert!(problems(&format!("limits.memory = '64MiB'\n{gateway}")).contains("a gateway needs at least 256MiB"));
        let expiring = "limits.memory = \"64MiB\"\nwarehouse.max_bytes = \"1GiB\"\n";
        assert!(problems(expiring).contains("warehouse.max_bytes: needs a compactor"));
        config(&format!("{expiring}warehouse.compactor = \"serve\""));
    }

    #[test]
    fn segments_are_sealed_to_save_memory_only_if_the_file_does_not_say_when() {
        let texts = ["", "sink.parquet.roll_after = \"60s\"", "sink.parquet.roll_bytes = \"64MiB\""];
        assert_eq!(texts.map(|text| config(text).intake.saves_memory), [true, false, false]);
    }
}
