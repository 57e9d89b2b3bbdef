//! Simulates the demo shop: requests, with the messages, spans and metrics that the four services report for each.
//!
//! Both the demo's made-up history and its live traffic come from this model, so there is no break between them.
use crate::output::plural::counted;
use metlog_model::time::{HOUR, SECOND};
use metlog_model::wire::Severity;
use rand::RngExt;
use rand::rngs::StdRng;
use std::ops::Range;

/// Requests per second at the busiest time of day, which is when the demo starts. A development build must be able to
/// take in the whole history at this rate within seconds.
const PEAK_RATE: f64 = 0.6;
/// When a bad release of the payment service was running, relative to the demo's start. It returns every hour, so that
/// the last hour always has a failure to look into.
const INCIDENT: Range<i64> = -24 * 60 * SECOND..-12 * 60 * SECOND;
/// When the session cache failed over to its slow replica, relative to the start. It stays there, so that the overview
/// page always has a current problem to explain.
const FAILOVER: i64 = -7 * 60 * SECOND;

/// The version of all services, apart from the bad release.
pub(super) const VERSION: &str = "2.13.6";
/// The version of the payment service during the incident.
const BAD_VERSION: &str = "2.14.0";

/// The shop's pages, each with its route, the token (label) on the messages about a visit, and its median time in ms.
const PAGES: [(&str, &str, f64); 4] =
    [("/", "visit", 18.0), ("/search", "search", 55.0), ("/product/<id>", "product", 24.0), ("/cart", "cart", 42.0)];
/// The customers' subscription plans. A user's number is the index into this list, modulo its length. Repeating an
/// entry makes it more common.
const PLANS: [&str; 7] = ["free", "plus", "free", "business", "free", "plus", "free"];
/// The countries, which are picked in the same way as the plans.
const COUNTRIES: [&str; 11] = ["US", "DE", "US", "FR", "JP", "US", "DE", "BR", "US", "FR", "DE"];
const BROWSERS: [&str; 4] = ["firefox", "chrome", "safari", "edge"];

/// A process of the shop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Service {
    pub(super) name: &'static str,
    /// The service's host, which is one of the nodes in the module `mesh`; `None` for this host.
    pub(super) host: Option<&'static str>,
    pub(super) pid: i64,
}

pub(super) const WEB: Service = Service { name: "shop.web", host: None, pid: 2_114 };
const ACCOUNTS: Service = Service { name: "shop.accounts", host: Some("eu-1-a2"), pid: 1_873 };
const STOCK: Service = Service { name: "shop.stock", host: Some("eu-1-a3"), pid: 962 };
const PAYMENTS: Service = Service { name: "shop.payments", host: Some("eu-1-b1"), pid: 3_407 };

/// Why a span failed.
#[derive(Debug)]
pub(super) struct Exception {
    pub(super) r#type: &'static str,
    pub(super) message: &'static str,
    frames: &'static str,
}

impl Exception {
    pub(super) fn stack_trace(&self) -> String {
        format!("Traceback (most recent call last):\n{}\n{}: {}", self.frames, self.r#type, self.message)
    }
}

const POOL_TIMEOUT: Exception = Exception {
    r#type: "PoolTimeout",
    message: "no free database connection after 3 s (pool size 2)",
    frames: r#"  File "/srv/payments/app.py", line 58, in authorise
    payment = ledger.reserve(order, amount)
  File "/srv/payments/ledger.py", line 112, in reserve
    with pool.connection(timeout=3) as connection:
  File "/srv/payments/db.py", line 41, in connection
    raise PoolTimeout(self.size, timeout)"#,
};

const GATEWAY_ERROR: Exception = Exception {
    r#type: "ConnectionResetError",
    message: "the card gateway closed the connection",
    frames: r#"  File "/srv/payments/app.py", line 61, in authorise
    answer = gateway.charge(payment)
  File "/srv/payments/gateway.py", line 27, in charge
    return self.session.post(self.url, json=payment.as_json())"#,
};

/// A service's part in a request. Times are in µs.
#[derive(Debug)]
pub(super) struct Span {
    pub(super) id: u64,
    /// The parent span's ID; 0 for the root span.
    pub(super) parent: u64,
    pub(super) service: Service,
    pub(super) method: &'static str,
    pub(super) route: &'static str,
    pub(super) time: Range<i64>,
    pub(super) status: u16,
    pub(super) exception: Option<&'static Exception>,
    /// The `service.version` of the span's resource.
    pub(super) version: &'static str,
}

/// A database or a cache, which appears only in its callers' spans.
#[derive(Debug, Clone, Copy)]
pub(super) struct Store {
    pub(super) system: &'static str,
    pub(super) host: &'static str,
    /// The IP address at which the host answers.
    pub(super) address: &'static str,
    pub(super) operation: &'static str,
}

const SESSIONS: Store = Store { system: "redis", host: "cache-1", address: "10.0.1.17", operation: "SET" };
const SESSIONS_REPLICA: Store = Store { address: "10.0.9.4", ..SESSIONS };
const INVENTORY: Store = Store { system: "postgresql", host: "db-1", address: "10.0.1.32", operation: "UPDATE stock" };

/// A service's call to a store, which becomes a client span.
#[derive(Debug)]
pub(super) struct Call {
    pub(super) id: u64,
    pub(super) parent: u64,
    pub(super) service: Service,
    pub(super) store: Store,
    pub(super) time: Range<i64>,
}

/// A log message of a service.
#[derive(Debug)]
pub(super) struct Log {
    pub(super) at: i64,
    pub(super) service: Service,
    pub(super) logger: &'static str,
    pub(super) r#type: &'static str,
    pub(super) severity: Severity,
    pub(super) payload: String,
    pub(super) tokens: Vec<&'static str>,
    pub(super) fields: Vec<(&'static str, String)>,
}

impl Log {
    fn new(at: i64, service: Service, r#type: &'static str, severity: Severity, payload: String) -> Log {
        Log { at, service, logger: service.name, r#type, severity, payload, tokens: Vec::new(), fields: Vec::new() }
    }
}

/// The increment of a counter, or a timer's sample in ms.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) service: Service,
    pub(super) name: &'static str,
    pub(super) is_timer: bool,
    pub(super) value: f64,
}

/// All that is reported about one request.
#[derive(Debug, Default)]
pub(super) struct Request {
    pub(super) trace_id: [u8; 16],
    pub(super) spans: Vec<Span>,
    pub(super) calls: Vec<Call>,
    pub(super) logs: Vec<Log>,
    pub(super) samples: Vec<Sample>,
    /// When the request's last span ends.
    pub(super) end: i64,
    user: u64,
    /// The ID of the web service's span. The other spans' IDs count up from this one.
    root: u64,
}

impl Request {
    /// Adds a span: the root span for the web service, or a child span for any other service. Later calls of `call` and
    /// `log` refer to this span.
    fn span(&mut self, service: Service, (method, route): (&'static str, &'static str), time: Range<i64>, status: u16) {
        let (id, parent) =
            if service == WEB { (self.root, 0) } else { (self.root + 1 + self.spans.len() as u64, self.root) };
        self.end = self.end.max(time.end);
        self.spans.push(Span { id, parent, service, method, route, time, status, exception: None, version: VERSION });
    }

    /// Adds a call from the last span to a store. The call takes `micros`, and ends shortly before the span does.
    fn call(&mut self, store: Store, micros: i64) {
        let Some(span) = self.spans.last() else { return };
        let end = span.time.end - 200;
        let id = self.root + 100 + self.calls.len() as u64;
        self.calls.push(Call { id, parent: span.id, service: span.service, store, time: end - micros..end });
    }

    /// Adds a message at the end of the last span.
    fn log(&mut self, r#type: &'static str, severity: Severity, payload: String) -> &mut Log {
        let (at, service, id) =
            self.spans.last().map_or((self.end, WEB, 0), |span| (span.time.end, span.service, span.id));
        let ids = [("trace_id", hex::encode(self.trace_id)), ("span_id", format!("{id:016x}"))];
        let fields = ids.into_iter().chain([("user", self.user.to_string())]).collect();
        self.logs.push_mut(Log { fields, ..Log::new(at - 100, service, r#type, severity, payload) })
    }

    fn count(&mut self, service: Service, name: &'static str, increment: u64) {
        self.samples.push(Sample { service, name, is_timer: false, value: increment as f64 });
    }

    fn time(&mut self, service: Service, name: &'static str, micros: i64) {
        self.samples.push(Sample { service, name, is_timer: true, value: micros as f64 / 1e3 });
    }
}

/// The kind of a customer's request.
#[derive(Debug, Clone, Copy)]
pub(super) enum Kind {
    Page,
    Login,
    Checkout,
}

pub(super) struct Shop {
    pub(super) random: StdRng,
    /// When the demo started, µs since 1970.
    pub(super) start: i64,
}

impl Shop {
    /// Returns the time of the request after the one at `at`. Arrivals are a Poisson process with a daily cycle.
    pub(super) fn next(&mut self, at: i64) -> i64 {
        let of_day = (at - self.start) as f64 / (24 * HOUR) as f64 * std::f64::consts::TAU;
        let rate = PEAK_RATE * (0.08 + 0.92 * f64::midpoint(1.0, of_day.cos()).powi(2));
        // During the incident, customers whose payment failed try again.
        let rate = if self.is_broken(at) { 1.4 * rate } else { rate };
        at + (-self.random.random_range(f64::EPSILON..1.0).ln() / rate * SECOND as f64) as i64
    }

    fn is_broken(&self, at: i64) -> bool {
        let since_first = at - self.start - INCIDENT.start;
        since_first >= 0 && since_first % HOUR < INCIDENT.end - INCIDENT.start
    }

    /// Returns the messages about the start and the rollback of the release that caused the incident.
    pub(super) fn releases(&self) -> [Log; 2] {
        let said = [
            (INCIDENT.start, "started release 2.14.0, pool size 2"),
            (INCIDENT.end, "rolled back to 2.13.6, pool size 20"),
        ];
        said.map(|(after, payload)| {
            Log::new(self.start + after, PAYMENTS, "release", Severity::NOTICE, payload.to_owned())
        })
    }

    /// Simulates a request at `at`. If `kind` is `None`, a random kind is chosen.
    pub(super) fn request(&mut self, at: i64, kind: Option<Kind>) -> Request {
        // A few users visit often: squaring favours low numbers.
        let user = (self.random.random::<f64>().powi(2) * 5_000.0) as u64;
        let root = self.random.random_range(1..u64::MAX / 2);
        let mut request = Request { trace_id: self.random.random(), user, root, ..Request::default() };
        match kind.unwrap_or_else(|| self.kind(at)) {
            Kind::Page => self.page(&mut request, at),
            Kind::Login => self.login(&mut request, at),
            Kind::Checkout => self.checkout(&mut request, at),
        }
        for log in &mut request.logs {
            let own = request.spans.iter().find(|span| span.service.name == log.service.name);
            log.fields.push(("service.version", own.map_or(VERSION, |span| span.version).to_owned()));
            if !log.tokens.is_empty() {
                log.fields.push(("plan", PLANS[user as usize % PLANS.len()].to_owned()));
                log.fields.push(("country", COUNTRIES[user as usize % COUNTRIES.len()].to_owned()));
            }
        }
        request
    }

    fn kind(&mut self, at: i64) -> Kind {
        match self.random.random_range(0..if self.is_broken(at) { 140 } else { 100 }) {
            0..76 => Kind::Page,
            76..90 => Kind::Login,
            _ => Kind::Checkout,
        }
    }

    /// Draws a latency in µs from a log-normal distribution whose median is given in ms.
    fn micros(&mut self, median: f64) -> i64 {
        let radius = self.random.random_range(f64::EPSILON..1.0);
        let angle = self.random.random::<f64>();
        let normal = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * angle).cos();
        (1e3 * median * (0.5 * normal).exp()) as i64
    }

    fn page(&mut self, request: &mut Request, at: i64) {
        let (route, event, median) = PAGES[self.random.random_range(0..PAGES.len())];
        let path = route.replace("<id>", &self.random.random_range(100..900).to_string());
        let status = if path != route && self.random.random_bool(0.05) { 404 } else { 200 };
        let took = self.micros(median);
        request.span(WEB, ("GET", route), at..at + took, status);
        let log = request.log("page", Severity::INFORMATIONAL, format!("GET {path} {status}"));
        let browser = BROWSERS[self.random.random_range(0..BROWSERS.len())];
        log.tokens = vec![browser, if status == 200 { "ok" } else { "missing" }, event];
        log.fields.extend([
            ("path", route.to_owned()),
            ("status", status.to_string()),
            ("ms", (took / 1_000).to_string()),
        ]);
        request.count(WEB, "shop.pages", 1);
        request.time(WEB, "shop.page", took);
    }

    fn login(&mut self, request: &mut Request, at: i64) {
        let (payload, outcome, severity, counter, status) = match self.random.random_bool(0.08) {
            true => ("wrong password", "refused", Severity::WARNING, "shop.logins.refused", 401),
            false => ("signed in", "ok", Severity::INFORMATIONAL, "shop.logins.ok", 200),
        };
        let called = at + self.micros(2.0);
        let (cache, median) = if at - self.start < FAILOVER { (SESSIONS, 1.0) } else { (SESSIONS_REPLICA, 900.0) };
        let cached = self.micros(median);
        let answered = called + self.micros(70.0) + cached;
        request.span(ACCOUNTS, ("POST", "/sessions"), called..answered, status);
        request.call(cache, cached);
        request.log("login", severity, payload.to_owned()).tokens = vec!["browserid", "login", outcome];
        request.span(WEB, ("POST", "/login"), at..answered + self.micros(3.0), status);
        request.count(ACCOUNTS, counter, 1);
    }

    fn checkout(&mut self, request: &mut Request, at: i64) {
        let items: u64 = self.random.random_range(1..6);
        let cents: u64 = (0..items).map(|_| self.random.random_range(199..7_999)).sum();
        let called = at + self.micros(4.0);
        let queried = self.micros(5.0);
        let reserved = called + self.micros(7.0) + queried;
        request.span(STOCK, ("POST", "/reservations"), called..reserved, 200);
        request.call(INVENTORY, queried);
        request.log("stock", Severity::INFORMATIONAL, format!("reserved {}", counted(items, "item")));
        request.count(STOCK, "shop.reserved_items", items);

        let called = reserved + self.micros(1.0);
        let exception = match self.is_broken(at) && self.random.random_bool(0.93) {
            true => Some(&POOL_TIMEOUT),
            false => self.random.random_bool(0.01).then_some(&GATEWAY_ERROR),
        };
        let waited = if exception.is_some_and(|it| it.r#type == POOL_TIMEOUT.r#type) { 3 * SECOND } else { 0 };
        let answered = called + waited + self.micros(90.0);
        request.span(PAYMENTS, ("POST", "/authorise"), called..answered, if exception.is_some() { 500 } else { 200 });
        if let Some(payment) = request.spans.last_mut().filter(|_| self.is_broken(at)) {
            payment.version = BAD_VERSION;
        }
        if waited > 0 {
            let log = request.log("database", Severity::WARNING, "connection pool exhausted, waiting".to_owned());
            log.at = called + 1_000;
            log.logger = "shop.payments.db";
        }
        let end = answered + self.micros(6.0);
        request.time(PAYMENTS, "shop.authorise", answered - called);
        request.time(WEB, "shop.checkout", end - at);
        match exception {
            Some(exception) => fail(request, exception, at..end),
            None => {
                let payload = format!("{} for {}.{:02}", counted(items, "item"), cents / 100, cents % 100);
                let log = request.log("checkout", Severity::INFORMATIONAL, payload);
                log.tokens = vec!["checkout", "card"];
                log.fields.extend([("items", items.to_string()), ("cents", cents.to_string())]);
                request.span(WEB, ("POST", "/checkout"), at..end, 200);
                request.count(PAYMENTS, "shop.revenue_cents", cents);
            }
        }
    }
}

/// Ends a checkout whose payment raised an exception. The payment must be the request's last span.
fn fail(request: &mut Request, exception: &'static Exception, time: Range<i64>) {
    if let Some(payment) = request.spans.last_mut() {
        payment.exception = Some(exception);
    }
    request.log("log", Severity::ERROR, "Exception on /authorise [POST]".to_owned()).fields.extend([
        ("exception.type", exception.r#type.to_owned()),
        ("exception.message", exception.message.to_owned()),
        ("exception.stacktrace", exception.stack_trace()),
    ]);
    request.span(WEB, ("POST", "/checkout"), time, 502);
    request.log("log", Severity::ERROR, "checkout failed: shop.payments answered 500".to_owned());
    request.count(PAYMENTS, "shop.errors", 1);
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn times_scatter_around_their_median() {
        let mut shop = Shop { random: StdRng::seed_from_u64(7), start: 0 };
        let mut times: Vec<i64> = (0..2_001).map(|_| shop.micros(40.0)).collect();
        times.sort_unstable();
        assert!((35_000..45_000).contains(&times[1_000]) && times[1_980] > 100_000, "{times:?}");
    }

    #[test]
    fn a_request_is_one_trace_and_each_message_lies_in_its_span() {
        let mut shop = Shop { random: StdRng::seed_from_u64(7), start: 0 };
        for request in (0..400).map(|nth| shop.request(INCIDENT.start + (nth - 200) * SECOND, None)) {
            let root = request.spans.last().unwrap();
            let is_inside = |span: &Span| span.parent == root.id && root.time.contains(&span.time.end);
            assert!(root.parent == 0 && request.spans.iter().rev().skip(1).all(is_inside), "{request:?}");
            for log in &request.logs {
                let span =
                    request.spans.iter().find(|span| log.fields.contains(&("span_id", format!("{:016x}", span.id))));
                assert!(span.is_some_and(|span| span.service == log.service && span.time.contains(&log.at)), "{log:?}");
            }
        }
    }
}
