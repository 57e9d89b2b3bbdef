//! The rows of a simulated fleet, and a server whose queries are answered from them.
//!
//! The rules are real, and so are the schemas of their results, which the engine makes once. Only the values are
//! computed here, because thousands of real queries would take minutes.
use crate::rule::Rule;
use crate::runner::{Alerts, Config, RunQueryAs};
use crate::saved::SavedRules;
use crate::tests::Receiver;
use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray};
use arrow::compute::cast;
use arrow::datatypes::SchemaRef;
use metlog_engine::Engine;
use metlog_engine::output::MaybePartial;
use metlog_model::time::{MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_reports::statement::Prepared;
use object_store::memory::InMemory;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

pub(super) const SERVICES: [&str; 3] = ["web", "shop", "batch"];
pub(super) const WINDOW: Micros = 5 * MINUTE;
pub(super) const START: Micros = 1_800_000_000 * SECOND;
/// A listener that dies takes with it the rows that it has received for this long.
const UNSTORED: Micros = 2 * MINUTE;

const BY_SERVICE: &str = "select service_of(logger, fields['service.name']) as service, count(*) as n from messages \
                          where timestamp >= :from and timestamp < :to";

/// What a rule measures.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Quantity {
    Errors,
    PercentOfErrors,
    Messages,
}

impl Quantity {
    pub(super) fn of(self, Sum { messages, errors }: Sum) -> Option<f64> {
        match self {
            Quantity::Errors => Some(errors as f64),
            Quantity::PercentOfErrors => (messages > 0).then(|| 100.0 * errors as f64 / messages as f64),
            Quantity::Messages => Some(messages as f64),
        }
    }
}

#[derive(Clone)]
pub(super) struct Watched {
    pub rule: Rule,
    pub quantity: Quantity,
    text: String,
    schema: SchemaRef,
}

/// Returns rules as the manual and the form make them.
pub(super) async fn rules() -> Vec<Watched> {
    let errors = format!("sql = \"{BY_SERVICE} and severity <= 3 group by 1\"");
    let messages = format!("sql = \"{BY_SERVICE} group by 1\"");
    let ratio = "[query]\nkind = 'ratio'\npart = 'severity<=3'\nby = 'service'";
    let engine = Engine::new(metlog_engine::Config::default(), Arc::new(InMemory::new()), "".into(), None).unwrap();

    let mut all = Vec::new();
    for (name, query, alert, quantity) in [
        ("any-error", errors.as_str(), "threshold = '> 0'", Quantity::Errors),
        ("errors", &errors, "threshold = '> 10'", Quantity::Errors),
        ("lasting-errors", &errors, "threshold = '> 10'\nfor = '4m'", Quantity::Errors),
        ("share", ratio, "threshold = '> 20'", Quantity::PercentOfErrors),
        ("quiet", &messages, "threshold = '< 10'", Quantity::Messages),
        ("quiet-chart", "[query]\nby = 'service'", "threshold = '< 1'", Quantity::Messages),
    ] {
        let text = format!("title = '{name}'\n{query}\n[alert]\nwindow = '5m'\n{alert}");
        let rule = Rule::read(name, &text).unwrap().unwrap();
        let schema = engine.query(&rule.sql_at(START)).await.unwrap().schema();
        all.push(Watched { rule, quantity, text, schema });
    }
    all
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Sum {
    pub messages: i64,
    pub errors: i64,
}

impl std::ops::AddAssign for Sum {
    fn add_assign(&mut self, other: Sum) {
        self.messages += other.messages;
        self.errors += other.errors;
    }
}

/// Messages that have the same time, and arrive together.
#[derive(Debug, Clone)]
pub(super) struct Sent {
    pub service: usize,
    pub time: Micros,
    pub received: Micros,
    /// True if they go to the listener that dies at times.
    pub is_on_frail_host: bool,
    pub sum: Sum,
}

#[derive(Default)]
pub(super) struct World {
    pub now: Micros,
    pub sent: Vec<Sent>,
    /// When the frail listener is down.
    pub outages: Vec<Range<Micros>>,
}

impl World {
    pub(super) fn outage(&self) -> Option<&Range<Micros>> {
        self.outages.iter().find(|outage| outage.contains(&self.now))
    }

    pub(super) fn received(&self) -> impl Iterator<Item = &Sent> {
        self.sent.iter().filter(|sent| sent.received <= self.now)
    }

    /// Returns what queries can see.
    pub(super) fn visible(&self) -> impl Iterator<Item = &Sent> {
        let stored_until = self.outage().map_or(Micros::MAX, |outage| outage.start - UNSTORED);
        self.received().filter(move |sent| !sent.is_on_frail_host || sent.received < stored_until)
    }

    fn answer(&self, query: &Prepared, rules: &[Watched]) -> RecordBatch {
        let sql = &query.filled.sql;
        let without_times = |sql: &str| sql.replace(|it: char| it.is_ascii_digit(), "");
        let shape = without_times(sql);
        let watched = rules.iter().find(|it| without_times(&it.rule.sql_at(START)) == shape);
        let batch = watched.map_or_else(|| self.count_by_time(sql), |watched| self.measure(query, watched));
        MaybePartial::new(batch, self.outage().map(|_| "the listener frail is down".to_owned())).into_marked()
    }

    fn count_by_time(&self, sql: &str) -> RecordBatch {
        let times = sql.split('\'').filter_map(|text| chrono::DateTime::parse_from_rfc3339(text).ok());
        let [start, _, seconds_from, end] = Vec::from_iter(times.map(|time| time.timestamp_micros()))[..] else {
            panic!("unknown query: {sql}")
        };
        let mut counts: BTreeMap<Micros, i64> = BTreeMap::new();
        for Sent { time, sum, .. } in self.visible().filter(|sent| (start..end).contains(&sent.time)) {
            let unit = if *time < seconds_from { MINUTE } else { SECOND };
            *counts.entry(time / unit * unit).or_default() += sum.messages;
        }
        let starts: ArrayRef = Arc::new(Int64Array::from_iter_values(counts.keys().copied()));
        RecordBatch::try_from_iter([
            ("bucket", starts),
            ("n", Arc::new(Int64Array::from_iter_values(counts.into_values()))),
        ])
        .unwrap()
    }

    fn measure(&self, query: &Prepared, Watched { rule, quantity, schema, .. }: &Watched) -> RecordBatch {
        let arrived_before = query.as_of.and_then(|as_of| as_of.arrived_before).unwrap_or(Micros::MAX);
        let mut sums: BTreeMap<&str, Sum> = BTreeMap::new();
        for sent in self.visible().filter(|sent| sent.received < arrived_before && sent.time < query.range.end) {
            if sent.time >= query.range.start && (*quantity != Quantity::Errors || sent.sum.errors > 0) {
                *sums.entry(SERVICES[sent.service]).or_default() += sent.sum;
            } else if rule.details.is_chart && *quantity == Quantity::Messages {
                sums.entry(SERVICES[sent.service]).or_default();
            }
        }
        let services: ArrayRef = Arc::new(StringArray::from_iter_values(sums.keys()));
        let values: ArrayRef = Arc::new(Float64Array::from_iter(sums.values().map(|sum| quantity.of(*sum))));
        let columns = [services, values].into_iter().zip(schema.fields());
        let columns = columns.map(|(column, field)| cast(&column, field.data_type()).unwrap());
        RecordBatch::try_new(Arc::clone(schema), columns.collect()).unwrap()
    }
}

/// A rule's name and a service.
pub(super) type Subject = (String, String);

pub(super) struct Server {
    pub alerts: Alerts,
    pub world: Arc<Mutex<World>>,
    /// The alerts that the receiver takes to be firing, each with its first summary.
    pub firing: BTreeMap<Subject, String>,
    rules: Vec<Watched>,
    receiver: Receiver,
    folder: tempfile::TempDir,
}

impl Server {
    pub(super) async fn new(rules: &[Watched], world: World) -> Server {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("reports")).unwrap();
        for Watched { rule, text, .. } in rules {
            std::fs::write(folder.path().join(format!("reports/{}.toml", rule.name)), text).unwrap();
        }
        let world = Arc::new(Mutex::new(world));
        let receiver = Receiver::new().await;
        let alerts = start(folder.path(), rules, &world, &receiver);
        Server { alerts, world, firing: BTreeMap::new(), rules: rules.to_vec(), receiver, folder }
    }

    pub(super) fn restart(&mut self) {
        self.alerts = start(self.folder.path(), &self.rules, &self.world, &self.receiver);
    }

    /// Starts a server on a new disk, which takes over the open alerts.
    pub(super) fn replace(&mut self) {
        let open = self.alerts.state.lock().unresolved(|_| Some(String::new()));
        std::fs::remove_file(&self.alerts.config.state).unwrap();
        self.restart();
        open.into_iter().for_each(|alert| self.alerts.state.lock().inherit(alert));
    }

    /// Evaluates the rules, and notifies. Returns the alerts that begin, and those that end.
    pub(super) async fn step(&mut self, now: Micros) -> (Vec<Subject>, Vec<Subject>) {
        self.world.lock().now = now;
        self.alerts.evaluate_due(now).await;
        assert!(self.alerts.tell(now).await);

        let mut begun = Vec::new();
        let mut ended = Vec::new();
        for alert in self.receiver.taken().iter().flat_map(|body| body["alerts"].as_array().unwrap()) {
            let labels = &alert["labels"];
            if labels["problem"] == "partial_results" {
                continue;
            }
            let summary = alert["annotations"]["summary"].as_str().unwrap();
            let text = |name: &str| labels[name].as_str().unwrap_or_else(|| panic!("{summary}")).to_owned();
            let subject = (text("rule"), text("service"));
            if alert["status"] == "resolved" {
                self.firing.remove(&subject);
                ended.push(subject);
            } else if !self.firing.contains_key(&subject) {
                self.firing.insert(subject.clone(), summary.to_owned());
                begun.push(subject);
            }
        }
        (begun, ended)
    }
}

fn start(folder: &std::path::Path, rules: &[Watched], world: &Arc<Mutex<World>>, receiver: &Receiver) -> Alerts {
    let rules = rules.to_vec();
    let world = Arc::clone(world);
    let run_query: RunQueryAs =
        Box::new(move |query, _| Box::pin(std::future::ready(Ok(vec![world.lock().answer(&query, &rules)]))));
    let config = Config { rules: folder.join("reports"), url: String::new(), state: folder.join("alerts.json") };
    let mut alerts = Alerts::resume(config, run_query, SavedRules::default(), &[receiver.as_default()]).unwrap();
    alerts.can_rewind = true;
    alerts
}
