//! The `[limits]` section: the total memory budget, and the features that a *small* budget, one below 256 MiB, turns
//! off.
//!
//! The default budget depends on the memory of the cgroup or the machine. The program `metlog` leaves room for its
//! compactor, a child process. The smaller program `metlog-agent` has no compactor:
//!
//! | available MiB | budget of `metlog-agent` | budget of `metlog` |
//! |---|---|---|
//! | 2,048 | 1,535 | 1,280 |
//! | 512 | 383 | 256 |
//! | 192 | 128 | 96 |
use super::document::{Document, Section};
use super::{CompactorHost, Config, Program, program, values};
use metlog_listener::config::scale::{MEMORY_BYTES_FULL, MEMORY_BYTES_MIN, is_small};
use metlog_runtime::budget::Budget;
use std::path::Path;

const MEMORY_MAX: u64 = 16 << 40;
/// The share of the machine's or cgroup's memory, in percent, that the default budget may take. The lower bounds in
/// `default_bytes` take precedence.
const DEFAULT_PERCENT: u64 = 75;
/// In a small budget, received rows that wait in memory to be stored may use the budget divided by this number.
const WAITING_FRACTION: u64 = 8;

/// The upper bound of the compactor's default memory limit.
const COMPACTOR_BYTES: u64 = 512 << 20;
/// The lower bound of the compactor's default memory limit, which is what merging needs.
const COMPACTOR_BYTES_MIN: u64 = 224 << 20;
/// Within its bounds, the compactor's default memory limit is the available memory divided by this number.
const COMPACTOR_FRACTION: u64 = 4;
/// The memory that the default budget leaves for the server's code, stacks and buffers, if there is enough.
const PROGRAM_BYTES: u64 = 256 << 20;

/// Reads `[limits]`, and returns the memory budget. The default depends on the available memory.
pub(super) fn read(root: &mut Section<'_>, program: Program) -> Budget {
    let mut section = root.section("limits");
    let memory = section.read("memory", values::size(MEMORY_BYTES_MIN..=MEMORY_MAX));
    section.finish();
    Budget::new(memory.unwrap_or_else(|| default_bytes(available_bytes(Path::new("/")), program)))
}

/// Returns the lower of the cgroup's limit and the machine's memory. `root` is the directory with `proc` and `sys`.
fn available_bytes(root: &Path) -> u64 {
    [cgroup_bytes(root), memory_bytes(root)].into_iter().flatten().min().unwrap_or(MEMORY_MAX)
}

/// Returns the default budget for a process that may use `available` bytes.
fn default_bytes(available: u64, program: Program) -> u64 {
    let most = available / 100 * DEFAULT_PERCENT;
    let bytes = match program {
        // Below 256 MiB, the program's own code and stacks take a larger share, so the budget gets less than
        // `DEFAULT_PERCENT`.
        Program::Agent if available < MEMORY_BYTES_FULL => available / 3 * 2,
        Program::Agent => most.max(MEMORY_BYTES_FULL),
        // A budget of 256 MiB and a compactor do not both fit, so choose a small budget, which runs no compactor.
        Program::Metlog if available < 2 * MEMORY_BYTES_FULL => available / 2,
        Program::Metlog => (available - compactor_share(available) - PROGRAM_BYTES).min(most).max(MEMORY_BYTES_FULL),
    };
    bytes.max(MEMORY_BYTES_MIN)
}

fn compactor_share(available: u64) -> u64 {
    (available / COMPACTOR_FRACTION).clamp(COMPACTOR_BYTES_MIN, COMPACTOR_BYTES)
}

/// Fits the other settings to the available memory.
///
/// Unless the configuration sets `roll_after` or `roll_bytes`, segments may be closed early to save memory. Unless it
/// sets `warehouse.memory`, the compactor's limit follows the machine's size.
///
/// A small budget also limits the rows that wait in memory, and turns off the listener's compactor. Settings that such
/// a budget cannot support are reported as errors.
pub(super) fn apply(document: &Document<'_>, program: Program, config: &mut Config) {
    let rolls = ["parquet.roll_after", "parquet.roll_bytes", "forward.roll_after", "forward.roll_bytes"];
    config.intake.saves_memory = !rolls.iter().any(|key| document.sets(&format!("sink.{key}")));
    if !document.sets("warehouse.memory") {
        config.warehouse.shared_memory_bytes = compactor_share(available_bytes(Path::new("/")));
    }
    let listener = &mut config.listener;
    if !is_small(&listener.budget) {
        return;
    }
    listener.memory_bytes = listener.memory_bytes.min((listener.budget.bytes_max() / WAITING_FRACTION) as usize);
    if !config.intake.gateway_tokens.is_empty() {
        document.conflict(&["listener.gateway.tokens"], "a gateway needs at least 256MiB of `limits.memory`");
    }
    // Merging needs several times the memory of a small budget.
    if program == Program::Metlog && config.warehouse.compactor == Some(CompactorHost::Listener) {
        let advice = "a listener with less than 256MiB of `limits.memory` has none: raise that";
        program::refuse_compacting(document, advice);
        config.warehouse.compactor = None;
        config.unused.push("merging the warehouse");
    }
}

/// Reads the machine's total memory from `/proc/meminfo`.
fn memory_bytes(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/meminfo")).ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix("kB")?.trim().parse::<u64>().ok().map(|kilobytes| kilobytes << 10)
}

/// The lowest limit among this process's cgroups, v1 and v2. Beyond `memory.high`, the kernel throttles a process.
fn cgroup_bytes(root: &Path) -> Option<u64> {
    let text = std::fs::read_to_string(root.join("proc/self/cgroup")).ok()?;
    let mut least = None;
    for line in text.lines() {
        let mut parts = line.splitn(3, ':').skip(1);
        let (Some(controllers), Some(path)) = (parts.next(), parts.next()) else { continue };
        let (folder, files): (_, &[&str]) = match controllers {
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            controllers if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => continue,
        };
        // Read the limit of each ancestor too, up to the root. A group's limit also applies to the groups below it. The
        // root matters in a container: `path` may be the group's path on the host, while the container sees that group
        // at the root.
        let folders = Path::new(path).ancestors().map(|path| path.strip_prefix("/").unwrap_or(path));
        let paths = folders.flat_map(|path| files.iter().map(move |file| root.join(folder).join(path).join(file)));
        let limits = paths.filter_map(|path| std::fs::read_to_string(path).ok()?.trim().parse::<u64>().ok());
        least = least.into_iter().chain(limits).min();
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::{config, problems};

    #[test]
    fn the_lowest_limit_of_the_machine_and_its_cgroups_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |file: &str, text: &str| {
            let file = root.path().join(file);
            std::fs::create_dir_all(file.parent().unwrap()).unwrap();
            std::fs::write(file, text).unwrap();
        };
        assert_eq!(available_bytes(root.path()), MEMORY_MAX, "where nothing is known");
        write("proc/meminfo", "MemFree:  1 kB\nMemTotal:       8388608 kB\n");
        assert_eq!(available_bytes(root.path()), 8 << 30);
        write("proc/self/cgroup", "1:name=systemd:/x\n4:cpu,memory:/docker/abc\n0::/a/b\n");
        assert_eq!(available_bytes(root.path()), 8 << 30);
        write("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n");
        write("sys/fs/cgroup/a/b/memory.max", "max\n");
        assert_eq!(available_bytes(root.path()), 8 << 30, "no limit is none");
        write("sys/fs/cgroup/a/memory.max", "2147483648\n");
        assert_eq!(available_bytes(root.path()), 2 << 30);
        write("sys/fs/cgroup/memory/docker/abc/memory.limit_in_bytes", "1073741824\n");
        assert_eq!(available_bytes(root.path()), 1 << 30);
        write("sys/fs/cgroup/a/memory.high", "536870912\n");
        assert_eq!(available_bytes(root.path()), 512 << 20);
        write("sys/fs/cgroup/a/b/memory.max", "1048576\n");
        assert_eq!(available_bytes(root.path()), 1 << 20);
    }

    #[test]
    fn the_default_is_a_part_of_what_there_is() {
        let budgets = |cgroup: u64| [Program::Agent, Program::Metlog].map(|of| default_bytes(cgroup << 20, of) >> 20);
        assert_eq!([8_192, 2_048, 1_024, 512].map(budgets), [[6_143; 2], [1_535, 1_280], [767, 512], [383, 256]]);
        assert_eq!([300, 256, 192, 96, 1].map(budgets), [[256, 150], [256, 128], [128, 96], [64; 2], [64; 2]]);
    }

    #[test]
    fn the_budget_and_the_compactor_add_up_to_less_than_the_cgroup() {
        for cgroup in (128..20_000).map(|mebibytes: u64| mebibytes << 20) {
            let budget = default_bytes(cgroup, Program::Metlog);
            let compactor = if is_small(&Budget::new(budget)) { 0 } else { compactor_share(cgroup) };
            assert!(budget + compactor < cgroup, "in {} MiB", cgroup >> 20);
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
