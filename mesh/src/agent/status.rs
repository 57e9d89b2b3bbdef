//! The log messages that a mesh agent writes to the table `messages`: the agent's CPU and memory usage (type
//! `mesh.agent`), and nodes that join, leave or are lost (type `mesh.node`).
use super::round::Shared;
use crate::node::{State, View};
use metlog::Client;
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// The number of probe intervals between two reports of usage. With the default interval, that is a minute.
const USAGE_INTERVALS: u32 = 6;
/// A node that is discovered this soon after the agent's start was most likely there before, and is not reported.
const STARTUP: Duration = Duration::from_secs(15);

/// Periodically reports the CPU time and memory that the process has used, with the node's labels. Never returns.
pub(crate) async fn report_usage(shared: Arc<Shared>) {
    let own = &shared.config.own;
    let labels: Vec<_> = own.labels.iter().map(|(key, value)| (format!("label.{key}"), value.as_str())).collect();
    loop {
        let since = Instant::now();
        let cpu_before = cpu_micros();
        tokio::time::sleep(shared.config.probing.kept(0).interval * USAGE_INTERVALS).await;
        let mut message = shared
            .client
            .message("usage of the mesh agent")
            .of_type("mesh.agent")
            .field("seconds", since.elapsed().as_secs_f64())
            .field("cpu_micros", cpu_micros() - cpu_before)
            .field("probes", shared.probes.swap(0, Ordering::Relaxed));
        if let Some(bytes) = resident_bytes() {
            message = message.field("resident_bytes", bytes);
        }
        labels.iter().fold(message, |message, (key, value)| message.field(key, *value)).send();
    }
}

/// Logs each node whose state has changed to joining, leaving or lost between two lists of the mesh's nodes.
pub(crate) fn report_changes(client: &Client, before: &View, after: &View, uptime: Duration) {
    for node in after.nodes.iter().filter(|node| node.state != State::Alive) {
        if before.node(&node.name).map_or(uptime >= STARTUP, |known| known.state != node.state) {
            let text = format!("{} is {}", node.name, node.state.name());
            let message = client.message(&text).of_type("mesh.node").timestamp(node.since);
            message.field("node", node.name.as_str()).field("state", node.state.name()).send();
        }
    }
}

fn cpu_micros() -> i64 {
    getrusage(UsageWho::RUSAGE_SELF).map_or(0, |usage| (usage.user_time() + usage.system_time()).num_microseconds())
}

fn resident_bytes() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?.split_whitespace().next()?;
    Some(kibibytes.parse::<u64>().ok()? * 1_024)
}
