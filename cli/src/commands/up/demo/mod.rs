//! The demo for `metlog up --demo`: a small shop that reports its activity through the client library, as any
//! application would.
pub mod history;
mod mesh;
mod order;
mod shop;

use metlog::{Client, Config, Destination};
use metlog_schemas::wire::v1::SigningKey;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use shop::{Event, Shop};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// Starter queries.
pub const QUERIES: [&str; 3] = [
    "select type, logger, count(*) as n from messages group by type, logger order by n desc",
    "select fields['path'] as path, approx_percentile_cont(cast(fields['ms'] as double), 0.95) as p95_ms from messages where type = 'page' group by path order by p95_ms desc",
    "select timestamp, name, count, min, max from metrics where name like 'shop.%' order by timestamp desc, name limit 10",
];

/// Average events per second.
const RATE: f64 = 50.0;
/// Maximum wait between events, so that stopping is prompt.
const WAIT_MAX: Duration = Duration::from_millis(250);

/// A running demo; stops on drop.
#[derive(Debug)]
pub struct Demo {
    end: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Demo {
    /// Starts the demo. `addresses` are the listener's bound addresses; `key` is a key it accepts.
    ///
    /// # Errors
    /// A human-readable message if there is nowhere to send to.
    pub fn start(addresses: &[(String, String)], key: Option<&SigningKey>) -> Result<Demo, String> {
        let client = Client::new(client_config(addresses, key)?).map_err(|error| format!("--demo: {error}"))?;
        let client = Arc::new(client);
        let mut demo = Demo { end: Arc::default(), threads: Vec::new() };
        let spawn = |name: &str, run: fn(&Client, &AtomicBool)| {
            let (client, end) = (Arc::clone(&client), Arc::clone(&demo.end));
            let thread = std::thread::Builder::new().name(name.into()).spawn(move || run(&client, &end));
            thread.map_err(|error| format!("--demo: {error}"))
        };
        demo.threads = vec![spawn("demo", run)?, spawn("demo-orders", order::run)?];
        if let Some((_, address)) = addresses.iter().find(|(bound, _)| bound == "metlog") {
            let (address, key, end) = (address.clone(), key.cloned(), Arc::clone(&demo.end));
            let thread = std::thread::Builder::new().name("demo-mesh".into());
            let thread = thread.spawn(move || mesh::run(&address, key.as_ref(), &end));
            demo.threads.push(thread.map_err(|error| format!("--demo: {error}"))?);
        }
        Ok(demo)
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        self.end.store(true, Ordering::Relaxed);
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
    }
}

fn client_config(addresses: &[(String, String)], key: Option<&SigningKey>) -> Result<Config, String> {
    let find = |name: &str| addresses.iter().find(|(bound, _)| bound == name).map(|(_, address)| reachable(address));
    let metlog: Destination = find("metlog").ok_or("--demo: no listener.metlog to send to")?.as_str().into();
    let config = Config::default().destinations([metlog]).logger("shop.web").default_type("page");
    let config = match find("statsd") {
        Some(statsd) => config.statsd_destination(statsd.as_str()),
        None => config.statsd(false),
    };
    Ok(match key {
        Some(key) => config.key(key.id.clone(), key.secret.clone()),
        None => config,
    })
}

/// Converts a bound address to one that can be sent to.
pub(crate) fn reachable(bound: &str) -> String {
    match bound.rsplit_once(':') {
        _ if bound.starts_with('/') => format!("unix:{bound}"),
        Some(("0.0.0.0", port)) => format!("127.0.0.1:{port}"),
        Some(("[::]", port)) => format!("[::1]:{port}"),
        _ => bound.to_owned(),
    }
}

/// Sends the shop's events until `end`.
fn run(client: &Client, end: &AtomicBool) {
    let (mut shop, mut sessions) = (Shop { random: StdRng::from_rng(&mut rand::rng()) }, 40_i64);
    while !end.load(Ordering::Relaxed) {
        send(client, &shop.event());
        sessions = (sessions + shop.random.random_range(-1..=1)).clamp(1, 200);
        client.gauge("shop.sessions", sessions);
        // Users act independently, so gaps are exponentially distributed and some events cluster.
        let share: f64 = shop.random.random_range(f64::EPSILON..1.0);
        std::thread::sleep(Duration::from_secs_f64(-share.ln() / RATE).min(WAIT_MAX));
    }
}

fn send(client: &Client, event: &Event) {
    let message = client.message(&event.payload).of_type(event.r#type).logger(event.logger).severity(event.severity);
    let message = message.tokens(&event.tokens).field("user", event.user);
    event.fields.iter().fold(message, |message, (key, value)| message.field(key, value.as_str())).send();
    client.count(event.counter.0, event.counter.1 as i64);
    if let Some((name, ms)) = event.timer {
        client.timing(name, Duration::from_secs_f64(ms / 1e3));
    }
    if event.r#type == "page" {
        client.set("shop.visitors", event.user);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sends_a_message_for_each_event_of_every_type() {
        let (destination, captured) = Destination::capture();
        let client = Client::new(Config::default().destination(destination).statsd(false)).unwrap();
        let mut shop = Shop { random: StdRng::seed_from_u64(7) };
        let events: Vec<Event> = (0..300).map(|_| shop.event()).collect();
        events.iter().for_each(|event| send(&client, event));
        assert!(client.flush_timeout(Duration::from_secs(120)));
        let types: Vec<String> = captured.messages().into_iter().map(|message| message.r#type).collect();
        assert_eq!(types, events.iter().map(|event| event.r#type).collect::<Vec<_>>());
        assert!(["page", "login", "checkout", "error"].iter().all(|wanted| types.iter().any(|sent| sent == wanted)));
    }

    #[test]
    fn bound_addresses_become_ones_to_send_to() {
        for (bound, reached) in [
            ("0.0.0.0:5565", "127.0.0.1:5565"),
            ("[::]:5565", "[::1]:5565"),
            ("127.0.0.1:1", "127.0.0.1:1"),
            ("/run/m.sock", "unix:/run/m.sock"),
        ] {
            assert_eq!(reachable(bound), reached);
        }
        assert!(client_config(&[("statsd".into(), "127.0.0.1:1".into())], None).is_err());
    }
}
