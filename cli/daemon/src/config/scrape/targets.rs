//! Turns a job's addresses and labels into the URLs to scrape and the labels of their series.
//!
//! As in Prometheus, a label that begins with `__` is not stored, and some of them say how a target is scraped.
use super::{INTERVAL_MAX, INTERVAL_MIN};
use crate::config::values::parse_duration;
use metlog_formats::prometheus::scrape::Target;
use metlog_listener::config::ScrapeJob;
use reqwest::Url;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

pub(crate) type Labels = BTreeMap<String, String>;

/// The label with the listener's name, which keeps series apart when several listeners each scrape the same local
/// address on their own host. `host` and `hostname` are unsuitable, because exporters use those labels themselves.
const SCRAPED_BY: &str = "scraped_by";
/// The usual ways to write "this host". Any other local address may be one of several with the same port.
const USUAL_LOCAL_HOSTS: [&str; 5] = ["127.0.0.1", "localhost", "[::1]", "0.0.0.0", "[::]"];
pub(super) const SCHEME: &str = "__scheme__";
pub(super) const METRICS_PATH: &str = "__metrics_path__";

/// One `[[listener.scrape]]`.
#[derive(Debug, Clone, Default)]
pub struct Job {
    /// The settings, without targets.
    pub(super) settings: ScrapeJob,
    /// The labels of targets whose group does not have them: `job`, `fields`, [`SCHEME`] and [`METRICS_PATH`].
    pub(super) labels: Labels,
    pub(super) parameters: Vec<(String, String)>,
    /// The address of an exporter that is asked about each target, which is then not scraped itself.
    pub(super) exporter: Option<String>,
    pub(super) honors_labels: bool,
    pub(super) listener: String,
    /// The name that the targets on this host get.
    pub(super) host: String,
    /// The groups in the configuration itself.
    pub(super) groups: Vec<Group>,
    /// The paths or patterns of files with more groups.
    pub(super) files: Vec<PathBuf>,
}

/// Addresses with the same labels.
#[derive(Debug, Clone, Default)]
pub(super) struct Group {
    pub addresses: Vec<String>,
    pub labels: Labels,
    /// A file may be shared with Prometheus. So `instance` is the address as written, and a target may be repeated.
    pub is_from_file: bool,
}

/// The targets of all jobs.
#[derive(Default)]
pub(crate) struct Targets {
    /// The targets, grouped by their settings.
    pub jobs: Vec<ScrapeJob>,
    urls: BTreeMap<Labels, Url>,
}

impl Targets {
    /// Adds the targets of a group, and returns why any were left out.
    pub(super) fn add(&mut self, job: &Job, group: &Group) -> Vec<String> {
        let mut labels = job.labels.clone();
        labels.extend(group.labels.clone().into_iter().filter(|(_, value)| !value.is_empty()));
        let mut settings = match job.settings_for(&labels) {
            Ok(settings) => settings,
            Err(problem) => return vec![problem],
        };
        let mut problems = Vec::new();
        for address in &group.addresses {
            let Some((url, target)) = job.target(address, &labels, group.is_from_file) else {
                // The credentials or the query may be secret.
                let shown = address.rsplit('@').next().and_then(|rest| rest.split('?').next()).unwrap_or_default();
                problems.push(format!(
                    "`{shown}` is no target of HTTP or HTTPS: `targets` must list addresses such as \"127.0.0.1:9100\", \
                     or URLs without credentials such as \"https://app.example.org/stats\""
                ));
                continue;
            };
            match self.urls.get(&target.labels) {
                Some(known) if *known == url && group.is_from_file => (),
                Some(_) => problems.push(format!(
                    "{} would have the same series as another target: give it another `instance` or other labels. To \
                     probe several addresses, list them as the targets, and set `exporter`",
                    target.labels["instance"]
                )),
                None => {
                    self.urls.insert(target.labels.clone(), url.clone());
                    settings.targets.push((url, target));
                }
            }
        }
        self.jobs.push(settings);
        problems
    }

    /// Returns the number of targets.
    pub(crate) fn count(&self) -> usize {
        self.urls.len()
    }
}

impl Job {
    fn settings_for(&self, labels: &Labels) -> Result<ScrapeJob, String> {
        let time = |name: &str, max: Duration| {
            let Some(text) = labels.get(name) else { return Ok(None) };
            let time = parse_duration(text).filter(|time| (INTERVAL_MIN..=max).contains(time));
            time.map(Some).ok_or_else(|| format!("`{name}` must be from {INTERVAL_MIN:?} to {max:?}, not `{text}`"))
        };
        let mut settings = self.settings.clone();
        settings.interval = time("__scrape_interval__", INTERVAL_MAX)?.unwrap_or(settings.interval);
        let timeout = time("__scrape_timeout__", settings.interval)?;
        settings.timeout = timeout.unwrap_or(settings.timeout.min(settings.interval));
        Ok(settings)
    }

    fn target(&self, address: &str, labels: &Labels, is_from_file: bool) -> Option<(Url, Target)> {
        let mut url = url(self.exporter.as_deref().unwrap_or(address), labels).filter(|_| !address.is_empty())?;
        let mut own = BTreeMap::new();
        own.extend(labels.iter().filter_map(|(name, value)| Some((name.strip_prefix("__param_")?, value.as_str()))));
        own.extend(self.exporter.as_ref().map(|_| ("target", address)));
        // Otherwise the query stays exactly as it was written.
        if !own.is_empty() || !self.parameters.is_empty() {
            let mut shared = Vec::from_iter(url.query_pairs().into_owned().chain(self.parameters.clone()));
            shared.retain(|(name, _)| !own.contains_key(name.as_str()));
            url.query_pairs_mut().clear().extend_pairs(shared).extend_pairs(own);
        }
        let mut target = Target { honors_labels: self.honors_labels, ..Target::default() };
        target.labels.extend(labels.clone().into_iter().filter(|(name, _)| !name.starts_with("__")));
        if !labels.contains_key("instance") {
            target.labels.insert("instance".to_owned(), self.instance(address, &url, is_from_file)?);
            if is_local(&url) {
                target.labels.entry(SCRAPED_BY.to_owned()).or_insert_with(|| self.listener.clone());
            }
        }
        Some((url, target))
    }

    /// Returns the default `instance` of a target that is scraped at `scraped`. An address that is the same on every
    /// host gets this host's name, so that dashboards and rules keep the hosts apart.
    fn instance(&self, address: &str, scraped: &Url, is_from_file: bool) -> Option<String> {
        let is_probed = self.exporter.is_some();
        let is_as_written = is_probed || (is_from_file && !address.contains(['/', '?']));
        let (host, port) = (scraped.host_str()?, scraped.port_or_known_default()?);
        let plain = if is_as_written { address.to_owned() } else { format!("{host}:{port}") };

        let is_here = is_local(scraped) && url(address, &Labels::new()).is_some_and(|own| is_local(&own));
        Some(match is_here {
            false => plain,
            true if !is_probed && USUAL_LOCAL_HOSTS.contains(&host) => format!("{}:{port}", self.host),
            true => format!("{}/{plain}", self.host),
        })
    }
}

/// Returns the URL of an address. The labels give the scheme and the path, unless the address has its own.
pub(super) fn url(address: &str, labels: &Labels) -> Option<Url> {
    let label = |name: &str, default: &'static str| labels.get(name).map_or(default, String::as_str);
    let with_scheme = address.split_once("://").filter(|(scheme, _)| !scheme.contains('/'));
    let (scheme, rest) = with_scheme.unwrap_or((label(SCHEME, "http"), address));
    let mut url = Url::parse(&format!("{scheme}://{rest}")).ok()?;
    // An explicit `/` is a path too.
    if !rest.split('?').next()?.contains('/') {
        url.set_path(label(METRICS_PATH, "/metrics"));
    }
    (matches!(url.scheme(), "http" | "https") && !url.authority().contains('@')).then_some(url)
}

/// Whether the URL refers to the local machine, and therefore to a different machine on each host.
fn is_local(url: &Url) -> bool {
    let host = url.host_str().unwrap_or_default().trim_matches(['[', ']', '.']);
    match host.parse::<IpAddr>() {
        Ok(address) => address.to_canonical().is_loopback() || address.is_unspecified(),
        Err(_) => {
            host.split('.').any(|part| part == "localhost")
                || ["ip6-localhost", "host.docker.internal", "host.containers.internal"].contains(&host)
        }
    }
}
