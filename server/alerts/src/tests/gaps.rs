//! Tests of rules over events that arrive late or are hidden by an outage, with evaluations at irregular times.
use super::*;
use crate::OUTAGE;
use metlog_engine::Bound;
use metlog_engine::output::MaybePartial;
use rand::prelude::*;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
struct World {
    /// The second and the logger of each event that queries can see.
    events: Vec<(i64, String)>,
    is_partial: bool,
}

impl World {
    /// Counts by logger between the two times in the SQL. The logger `a` always has a row.
    fn count(&self, sql: &str) -> RecordBatch {
        let times = sql.split('\'').filter_map(|text| chrono::DateTime::parse_from_rfc3339(text).ok());
        let times: Vec<i64> = times.map(|time| time.timestamp()).collect();
        let mut counts = BTreeMap::from([("a", 0.0)]);
        for (_, logger) in self.events.iter().filter(|(at, _)| (times[0]..times[1]).contains(at)) {
            *counts.entry(logger).or_default() += 1.0;
        }
        let batch = rows(&Vec::from_iter(counts));
        let fields = vec![batch.schema().field(0).clone(), Bound::Lower.mark(batch.schema().field(1).clone())];
        let batch = batch.with_schema(Arc::new(arrow::datatypes::Schema::new(fields))).unwrap();
        MaybePartial::new(batch, self.is_partial.then(|| "web is down".to_owned())).into_marked()
    }
}

struct Server {
    alerts: Alerts,
    world: Arc<Mutex<World>>,
    receiver: Receiver,
    folder: tempfile::TempDir,
}

impl Server {
    async fn new(alert: &str) -> Server {
        let folder = tempfile::tempdir().unwrap();
        write_rule(
            folder.path(),
            &format!("sql = 'select :from, :to'\n[alert]\nevery = '2s'\nwindow = '10s'\n{alert}"),
        );
        let receiver = Receiver::new().await;
        let world = Arc::<Mutex<World>>::default();
        let seen = Arc::clone(&world);
        let run_query: RunQueryAs =
            Box::new(move |query, _| Box::pin(std::future::ready(Ok(vec![seen.lock().count(&query.filled.sql)]))));
        let config = Config {
            rules: folder.path().join("reports"),
            url: String::new(),
            state: folder.path().join("alerts.json"),
        };
        let alerts = Alerts::resume(config, run_query, SavedRules::default(), &[receiver.as_default()]).unwrap();
        Server { alerts, world, receiver, folder }
    }

    fn add(&self, seconds: impl IntoIterator<Item = i64>) {
        self.world.lock().events.extend(seconds.into_iter().map(|at| (at, "a".to_owned())));
    }

    /// Evaluates while rows are up to `delay` seconds behind. Returns each logger, or the outage, with its status.
    async fn step(&self, second: i64, delay: i64, is_partial: bool) -> Vec<String> {
        self.world.lock().is_partial = is_partial;
        let now = second * SECOND;
        self.alerts.evaluate(self.alerts.due_jobs(now).await, now, Some(now - delay * SECOND)).await;
        assert!(self.alerts.tell(now).await);
        let describe = |alert: &Value| {
            let name =
                if alert["labels"]["rule"] == OUTAGE { Some("outage") } else { alert["labels"]["logger"].as_str() };
            format!("{} {}", name.unwrap(), alert["status"].as_str().unwrap())
        };
        self.receiver.taken().iter().flat_map(|body| body["alerts"].as_array().unwrap()).map(describe).collect()
    }
}

#[tokio::test]
async fn every_event_fires_and_then_resolves_once() {
    for seed in 0..8 {
        let mut random = StdRng::seed_from_u64(seed);
        let server = Server::new("threshold = 0").await;
        let delay = [0, 7, 25, 90][seed as usize % 4];
        let outage = 1_200..1_400;
        let mut events = Vec::new();
        for number in 0..30 {
            let at = random.random_range(1_000..1_600);
            let is_hidden = outage.contains(&at) && random.random_bool(0.5);
            events.push((at, if is_hidden { outage.end } else { at + random.random_range(0..=delay) }, number));
        }
        let mut fired = BTreeSet::new();
        let mut resolved = BTreeSet::new();
        let mut now = 1_000;
        while now < 1_900 {
            let arrived = events.iter().filter(|(_, arrival, _)| *arrival <= now);
            server.world.lock().events = arrived.map(|(at, _, number)| (*at, number.to_string())).collect();
            for news in server.step(now, delay, outage.contains(&now)).await {
                let (name, status) = news.split_once(' ').unwrap();
                assert!(!resolved.contains(name), "seed {seed}: {news} after its end");
                assert!(status == "firing" || (fired.contains(name) && !outage.contains(&now)), "seed {seed}: {news}");
                if status == "firing" { &mut fired } else { &mut resolved }.insert(name.to_owned());
            }
            now += random.random_range(2..45);
        }
        assert_eq!(resolved.len(), events.len() + 1, "seed {seed}: {resolved:?}");
    }
}

#[tokio::test]
async fn missing_and_delayed_rows_are_no_silence() {
    let server = Server::new("threshold = '< 1'").await;
    server.add(50..100);
    assert!(server.step(100, 0, false).await.is_empty());
    assert!(server.step(130, 30, false).await.is_empty());
    assert_eq!(server.step(160, 0, true).await, ["outage firing"]);
    server.add(100..170);
    assert_eq!(server.step(170, 0, false).await, ["outage resolved"]);
    server.add(200..230);
    assert_eq!(server.step(230, 0, false).await, ["a firing"], "a real silence, between two evaluations");
}

#[tokio::test]
async fn only_an_unbroken_breach_lasts_long_enough() {
    let server = Server::new("threshold = 0\nfor = '30s'").await;
    server.add([95, 155]);
    assert_eq!(server.step(100, 0, true).await, ["outage firing"]);
    assert!(server.step(160, 0, true).await.is_empty());
    server.add(200..240);
    assert_eq!(server.step(300, 0, true).await, ["a firing"]);
    assert!(server.alerts.seen()[0].alerts[0].summary.ends_with("(partial result: web is down)"));
}

#[tokio::test]
async fn time_that_is_too_long_ago_is_counted() {
    let server = Server::new("threshold = 0").await;
    server.step(100, 0, false).await;
    server.step(100 + 7_200, 0, false).await;
    // Catching up covers an hour plus the interval of 2 s, and the first window reaches back another 5 s.
    assert!(server.alerts.metrics_text().contains("skipped_seconds_total{rule=\"errors\"} 3593\n"));
}

#[tokio::test]
async fn rules_that_were_added_at_different_times_fall_into_step() {
    let server = Server::new("threshold = 0").await;
    let rule = "sql = 'select :from, :to'\n[alert]\nthreshold = 0\nevery = '20s'";
    write_rule(server.folder.path(), rule);
    let mut rounds = Vec::new();
    for second in 0..120 {
        if second < 19 {
            std::fs::write(server.folder.path().join(format!("reports/rule{second}.toml")), rule).unwrap();
        }
        let jobs = server.alerts.due_jobs(second * SECOND).await;
        if second >= 60 && !jobs.is_empty() {
            rounds.push(jobs.len());
        }
        server.alerts.evaluate(jobs, second * SECOND, None).await;
    }
    assert_eq!(rounds, [20; 3]);
}
