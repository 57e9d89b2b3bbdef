//! Starts a fresh `metlog up` for each run, and reads the process's statistics from `/proc` and from its HTTP API.
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A running binary, killed on drop.
pub(crate) struct Process {
    child: Child,
    /// The UDP port for Metlog messages.
    pub metlog: u16,
    /// The UDP port for statsd lines.
    pub statsd: u16,
    /// The UDP port for Jaeger's spans in Thrift's compact protocol.
    pub jaeger: u16,
    http: u16,
}

pub(crate) fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

impl Process {
    /// Starts `binary` with its data in the empty `folder`, and with `window` as the statsd flush interval.
    pub(crate) fn start(binary: &Path, folder: &Path, window: &str) -> Process {
        let [metlog, statsd, jaeger, http] = [(); 4].map(|()| free_port());
        let config = folder.join("metlog.toml");
        let text = format!(
            "data = \"{}/data\"\n[listener]\nmetlog = \"127.0.0.1:{metlog}\"\nstatsd = \"127.0.0.1:{statsd}\"\n\
             jaeger_compact = \"127.0.0.1:{jaeger}\"\n\
             [statsd]\nflush_interval = \"{window}\"\n[sink.parquet]\nroll_after = \"2s\"\n[query]\nlisten = \"127.0.0.1:{http}\"\n",
            folder.display()
        );
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new(binary);
        command.args(["up", "--config"]).arg(&config).stdout(Stdio::null());
        let child = command.spawn().unwrap_or_else(|error| panic!("{}: {error}", binary.display()));
        let process = Process { child, metlog, statsd, jaeger, http };
        while TcpStream::connect(("127.0.0.1", http)).is_err() {
            std::thread::sleep(Duration::from_millis(20));
        }
        // The server binds the port early in its start-up, so only a response proves that start-up has finished.
        process.ledger();
        process
    }

    /// Sends a request such as `GET /metrics`, and returns the response's body. HTTP/1.0 avoids chunked encoding.
    pub(crate) fn request(&self, method_and_path: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.http)).unwrap();
        let headers = format!("host: localhost\r\ncontent-type: application/json\r\ncontent-length: {}", body.len());
        stream.write_all(format!("{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes()).unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).unwrap();
        response.split_once("\r\n\r\n").unwrap().1.to_owned()
    }

    /// Runs a SQL query, and returns each row as a JSON object.
    pub(crate) fn sql(&self, query: &str) -> Vec<serde_json::Value> {
        let response = self.request("POST /api/sql", &serde_json::json!({ "query": query }).to_string());
        serde_json::from_str(&response).unwrap_or_else(|_| panic!("{response}"))
    }

    /// Fetches the server's ledger, which counts what became of the received messages.
    pub(crate) fn ledger(&self) -> serde_json::Value {
        serde_json::from_str(&self.request("GET /api/ledger", "")).unwrap()
    }

    /// Waits until no received message is still waiting to be stored, and returns the ledger.
    pub(crate) fn drained(&self) -> serde_json::Value {
        loop {
            std::thread::sleep(Duration::from_millis(200));
            let ledger = self.ledger();
            if ledger["held"] == 0 {
                return ledger;
            }
        }
    }

    /// Returns the user and system CPU time of the process, in seconds.
    pub(crate) fn cpu_seconds(&self) -> f64 {
        cpu_seconds(self.child.id())
    }

    /// Returns the sum of the peak resident memory of the process and of its children, in MiB.
    pub(crate) fn peak_mib(&self) -> u64 {
        let id = self.child.id();
        let children = std::fs::read_to_string(format!("/proc/{id}/task/{id}/children")).unwrap_or_default();
        let children = children.split_whitespace().filter_map(|child| child.parse().ok());
        std::iter::once(id).chain(children).filter_map(peak_kib).sum::<u64>() / 1024
    }
}

pub(crate) fn cpu_seconds(process: u32) -> f64 {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat")).unwrap();
    let fields: Vec<&str> = stat.rsplit_once(')').unwrap().1.split_whitespace().collect();
    let ticks: u64 = fields[11..13].iter().map(|ticks| ticks.parse::<u64>().unwrap()).sum();
    ticks as f64 / 100.0
}

pub(crate) fn peak_kib(process: u32) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:"))?;
    line.split_whitespace().next()?.parse().ok()
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
