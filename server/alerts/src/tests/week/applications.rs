//! Defines the 19 simulated services, grouped into applications that do not call each other.
use super::chance::Chance;

/// The pattern in which requests arrive over a week.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Rhythm {
    /// Busy by day and quiet at night, and less so at weekends.
    Public,
    /// On working days from about 8 to about 18 o'clock.
    Office,
    /// For about 100 minutes each night.
    Nightly,
    /// For one minute out of every so many minutes.
    Cron(i64),
    /// Busy or idle for up to an hour, at random.
    Batches,
    /// Health checks, at even intervals.
    Probes,
}

/// How an application reports its requests.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Telemetry {
    Spans,
    /// All failed traces and one in a hundred of the others, beside a histogram of all requests.
    TailSampled,
    /// Timers and counters at this sample rate.
    Statsd(f64),
    /// A histogram that is scraped.
    Histogram,
}

/// One service's or dependency's part in a request. A dependency has no operation.
#[derive(Debug, Clone, Copy)]
pub(super) struct Hop {
    pub(super) node: &'static str,
    pub(super) operation: Option<&'static str>,
    /// The median duration of the hop's own work.
    pub(super) ms: f64,
}

/// Requests of one kind, each of which passes through all hops.
#[derive(Debug, Clone)]
pub(super) struct Path {
    pub(super) rhythm: Rhythm,
    pub(super) per_minute: f64,
    pub(super) hops: Vec<Hop>,
    /// The standard deviation of the logarithm of the requests' durations.
    pub(super) spread: f64,
}

#[derive(Debug, Clone)]
pub(super) struct Application {
    pub(super) telemetry: Telemetry,
    pub(super) paths: Vec<Path>,
    /// The service whose callers wait for each answer before they ask again, if any.
    pub(super) awaited: &'static str,
}

fn serves(node: &'static str, operation: &'static str, ms: f64) -> Hop {
    Hop { node, operation: Some(operation), ms }
}

fn answers(node: &'static str, ms: f64) -> Hop {
    Hop { node, operation: None, ms }
}

fn path(rhythm: Rhythm, per_minute: f64, spread: f64, hops: &[Hop]) -> Path {
    Path { rhythm, per_minute, hops: hops.to_vec(), spread }
}

pub(super) fn all(chance: &mut Chance) -> Vec<Application> {
    use Rhythm::{Batches, Cron, Nightly, Office, Probes, Public};
    let traced = |paths: Vec<Path>| Application { telemetry: Telemetry::Spans, paths, awaited: "" };
    let waiting_for = |awaited, application| Application { awaited, ..application };
    let alone = |telemetry, rhythm, name, per_minute, ms| Application {
        telemetry,
        awaited: "",
        paths: vec![path(rhythm, per_minute, 0.6, &[serves(name, "", ms)])],
    };
    // Many routes of users have a word that also names health checks.
    let item = *chance.pick(&["GET /item", "GET /health-plans/{id}", "GET /api/health/records"]);
    let pay = *chance.pick(&["POST /pay", "POST /ready-meals", "POST /api/metrics/query"]);
    let orders = *chance.pick(&["GET /orders", "GET /health/orders", "GET /shipping"]);
    let say = *chance.pick(&["POST /say", "POST /ping/{user}"]);
    let probe = *chance.pick(&["GET /healthz", "GET /actuator/health/", "grpc.health.v1.Health/Check"]);
    let web = |route| serves("web", route, 15.0);
    vec![
        waiting_for(
            "web",
            traced(vec![
                path(Public, 300.0, 0.5, &[web(item), serves("catalog", "GET", 8.0), answers("PostgreSQL", 12.0)]),
                path(Public, 120.0, 0.5, &[web("GET /cart"), serves("cart", "GET", 5.0), answers("Redis", 4.0)]),
                path(Public, 25.0, 0.4, &[web(pay), serves("payments", "POST", 10.0), answers("psp", 220.0)]),
                // A rare route, which has always been slow.
                path(Public, 0.1, 0.8, &[serves("web", "GET /export", 4_000.0)]),
                path(Public, 20.0, 0.6, &[serves("mailer", "send", 60.0), answers("smtp", 150.0)]),
            ]),
        ),
        waiting_for(
            "search",
            traced(vec![path(Public, 60.0, 0.7, &[serves("search", "GET /", 20.0), serves("recs", "GET /", 40.0)])]),
        ),
        traced(vec![
            path(Office, 15.0, 0.7, &[serves("backoffice", orders, 80.0)]),
            path(Probes, 4.0, 0.3, &[serves("backoffice", probe, 1.0)]),
        ]),
        // Long polls and websockets.
        traced(vec![
            path(Public, 30.0, 0.5, &[serves("chat", say, 20.0)]),
            path(Public, 20.0, 1.2, &[serves("chat", "GET /poll", 6_000.0)]),
            path(Public, 2.0, 1.2, &[serves("chat", "GET /socket", 120_000.0)]),
            path(Probes, 6.0, 0.3, &[serves("chat", probe, 1.0)]),
        ]),
        alone(Telemetry::Spans, Nightly, "billing", 40.0, 300.0),
        alone(Telemetry::Spans, Cron(10), "sync", 200.0, 100.0),
        alone(Telemetry::Spans, Batches, "encoder", 30.0, 900.0),
        waiting_for("gateway", alone(Telemetry::TailSampled, Public, "gateway", 3_000.0, 30.0)),
        alone(Telemetry::Statsd(0.01), Public, "images", 5_000.0, 25.0),
        waiting_for("mobile", alone(Telemetry::Statsd(0.1), Public, "mobile", 600.0, 70.0)),
        alone(Telemetry::Statsd(1.0), Office, "intranet", 20.0, 120.0),
        waiting_for("ledger", alone(Telemetry::Histogram, Public, "ledger", 400.0, 20.0)),
        alone(Telemetry::Histogram, Public, "wiki", 6.0, 150.0),
    ]
}
