//! What happens in the demo shop: random page views, logins, checkouts and errors.
use crate::output::plural::counted;
use metlog::Severity;
use rand::RngExt;
use rand::rngs::StdRng;

const PATHS: [(&str, f64); 4] = [("/", 18.0), ("/search", 55.0), ("/product", 30.0), ("/cart", 42.0)];
const BROWSERS: [&str; 4] = ["firefox", "chrome", "safari", "curl"];
const ERRORS: [(&str, &str); 3] = [
    ("shop.payments", "payment gateway timed out after 5000 ms"),
    ("shop.search", "index is 312 s behind"),
    ("shop.accounts", "too many attempts from one address"),
];

/// One message, and the values that are sent with it.
#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) r#type: &'static str,
    pub(super) logger: &'static str,
    pub(super) severity: Severity,
    pub(super) payload: String,
    pub(super) tokens: Vec<&'static str>,
    pub(super) user: u64,
    /// Besides `user`.
    pub(super) fields: Vec<(&'static str, String)>,
    /// A counter and its increment.
    pub(super) counter: (&'static str, u64),
    /// A timer and its sample, in ms.
    pub(super) timer: Option<(&'static str, f64)>,
}

pub(super) struct Shop {
    pub(super) random: StdRng,
}

impl Shop {
    pub(super) fn event(&mut self) -> Event {
        let event = match self.random.random_range(0..100) {
            0..80 => self.page(),
            80..92 => self.login(),
            92..98 => self.checkout(),
            _ => self.error(),
        };
        // A few users visit often: squaring favours low numbers.
        Event { user: (self.random.random::<f64>().powi(2) * 500.0) as u64, ..event }
    }

    /// A realistic server latency in milliseconds: log-normal, with a long tail.
    pub(super) fn milliseconds(&mut self, median: f64) -> f64 {
        let (radius, angle) = (self.random.random_range(f64::EPSILON..1.0), self.random.random::<f64>());
        let normal = (-2.0 * radius.ln()).sqrt() * (std::f64::consts::TAU * angle).cos();
        median * (0.6 * normal).exp()
    }

    fn page(&mut self) -> Event {
        let (path, median) = PATHS[self.random.random_range(0..PATHS.len())];
        let ms = self.milliseconds(median);
        let status = if self.random.random_bool(0.03) { 404 } else { 200 };
        let browser = BROWSERS[self.random.random_range(0..BROWSERS.len())];
        Event {
            r#type: "page",
            logger: "shop.web",
            payload: format!("GET {path} {status}"),
            tokens: vec![browser, if status == 200 { "ok" } else { "missing" }],
            fields: vec![("path", path.to_owned()), ("status", status.to_string()), ("ms", format!("{ms:.1}"))],
            counter: ("shop.pages", 1),
            timer: Some(("shop.page", ms)),
            ..Event::default()
        }
    }

    fn login(&mut self) -> Event {
        let (payload, outcome, severity, counter) = match self.random.random_bool(0.08) {
            true => ("wrong password", "refused", Severity::WARNING, "shop.logins.refused"),
            false => ("signed in", "ok", Severity::default(), "shop.logins.ok"),
        };
        Event {
            r#type: "login",
            logger: "shop.accounts",
            severity,
            payload: payload.to_owned(),
            tokens: vec!["browserid", "login", outcome],
            counter: (counter, 1),
            ..Event::default()
        }
    }

    fn checkout(&mut self) -> Event {
        let items: u64 = self.random.random_range(1..6);
        let cents: u64 = (0..items).map(|_| self.random.random_range(199..7_999)).sum();
        Event {
            r#type: "checkout",
            logger: "shop.payments",
            payload: format!("{} for {}.{:02}", counted(items, "item"), cents / 100, cents % 100),
            tokens: vec!["checkout", "card"],
            fields: vec![("items", items.to_string()), ("cents", cents.to_string())],
            counter: ("shop.revenue_cents", cents),
            timer: Some(("shop.checkout", self.milliseconds(180.0))),
            ..Event::default()
        }
    }

    fn error(&mut self) -> Event {
        let (logger, payload) = ERRORS[self.random.random_range(0..ERRORS.len())];
        let (payload, counter) = (payload.to_owned(), ("shop.errors", 1));
        Event { r#type: "error", logger, severity: Severity::ERROR, payload, counter, ..Event::default() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::SeedableRng;

    #[test]
    fn times_scatter_around_their_median() {
        let mut shop = Shop { random: StdRng::seed_from_u64(7) };
        let mut times: Vec<f64> = (0..2_001).map(|_| shop.milliseconds(40.0)).collect();
        times.sort_by(f64::total_cmp);
        assert!((35.0..45.0).contains(&times[1_000]), "{}", times[1_000]);
        assert!(times[1_980] > 100.0, "{}", times[1_980]);
        assert!((0..1_000).all(|_| shop.event().user < 500));
    }
}
