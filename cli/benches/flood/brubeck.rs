//! Runs GitHub's brubeck under the same load, for comparison. Brubeck is a statsd server in C that has no journal.
//!
//! Brubeck runs with one worker and `recvfrom`. With its setting `multimsg` above 1, it parses stale buffers again and
//! overcounts.
use crate::process::{cpu_seconds, free_port, peak_kib};
use crate::shapes::Shape;
use crate::{RunResult, SECONDS, connected};
use serde_json::json;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Sends for less than one flush interval, and measures until brubeck has flushed that interval.
pub(crate) fn run(program: &Path, shape: &Shape) -> RunResult {
    let folder = tempfile::tempdir().unwrap();
    let carbon = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = free_port();
    let config = json!({
        "sharding": false, "server_name": "self", "dumpfile": "dump", "capacity": 15,
        "backends": [{"type": "carbon", "address": "127.0.0.1", "port": carbon.local_addr().unwrap().port(), "frequency": 10}],
        "samplers": [{"type": "statsd", "address": "127.0.0.1", "port": port, "workers": 1, "multimsg": 1}],
    });
    std::fs::write(folder.path().join("config.json"), config.to_string()).unwrap();
    let mut command = Command::new(program);
    let mut child =
        command.args(["--config", "config.json"]).current_dir(&folder).stderr(Stdio::null()).spawn().unwrap();
    let lines = BufReader::new(carbon.accept().unwrap().0).lines();
    let flushed = std::thread::spawn(|| lines.map_while(Result::ok).collect::<Vec<_>>());
    std::thread::sleep(Duration::from_millis(500));
    let sent = (shape.send)(&connected(port), Instant::now() + Duration::from_secs(SECONDS));
    std::thread::sleep(Duration::from_secs(13 - SECONDS));
    let cpu_seconds = cpu_seconds(child.id());
    let peak_mib = peak_kib(child.id()).unwrap() / 1024;
    let sockets = std::fs::read_to_string("/proc/net/udp").unwrap();
    let socket = sockets.lines().find(|line| line.contains(&format!(": 0100007F:{port:04X} "))).unwrap();
    let dropped = socket.split_whitespace().last().unwrap().parse().unwrap();
    child.kill().and_then(|()| child.wait()).unwrap();
    let flushed = flushed.join().unwrap();
    let total = |name: &str| {
        flushed.iter().filter_map(|line| line.strip_prefix(name)?.split(' ').next()?.parse::<u64>().ok()).sum::<u64>()
    };
    let rejected = total("self.errors ");
    RunResult { sent, received: total("self.metrics ") + rejected, rejected, dropped, cpu_seconds, peak_mib }
}
