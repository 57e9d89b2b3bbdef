//! The Prometheus exporters that the listener scrapes: `[[listener.scrape]]`.
use super::document::{Section, ValueError};
use super::{files, values};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use metlog_formats::prometheus::scrape::Target;
use metlog_listener::config::ScrapeJob;
use metlog_logs::files::Pattern;
use reqwest::Url;
use reqwest::header::HeaderValue;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;
use toml::de::DeValue;

type Labels = BTreeMap<String, String>;

/// The label with the listener's name, which keeps series apart when several listeners each scrape the same local
/// address on their own host. `host` and `hostname` are unsuitable, because exporters use those labels themselves.
const SCRAPED_BY: &str = "scraped_by";
const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(86_400);

/// Reads all scrape jobs from `[listener]`. `name` is the listener's name.
pub fn read(listener: &mut Section<'_>, name: &str) -> Vec<ScrapeJob> {
    let mut known = BTreeSet::new();
    listener.sections("scrape").into_iter().map(|section| job(section, name, &mut known)).collect()
}

/// Reads one job. `known` has the label sets of earlier targets, to detect targets that would produce the same series.
fn job(mut section: Section<'_>, listener: &str, known: &mut BTreeSet<Labels>) -> ScrapeJob {
    let mut job = ScrapeJob::default();
    job.targets = targets(&mut section, listener, known);
    job.interval = section.read("interval", values::duration(INTERVAL_MIN..=INTERVAL_MAX)).unwrap_or(job.interval);
    let timeout = section.read("timeout", values::duration(INTERVAL_MIN..=job.interval));
    job.timeout = timeout.unwrap_or(job.timeout.min(job.interval));
    let page_max = section.read("page_max", values::size(1 << 10..=20 << 20));
    job.page_bytes_max = page_max.map_or(job.page_bytes_max, |bytes| bytes as usize);
    job.keep = patterns(&mut section, "keep");
    job.drop = patterns(&mut section, "drop");
    job.authorization = authorization(&mut section);
    job.token_file = section.read("token_file", values::path);
    job.ca_file = section.read("ca_file", values::path);
    job.cert_file = section.read("cert_file", values::path);
    job.key_file = section.read("key_file", values::path);
    if section.has("cert_file") != section.has("key_file") {
        section.problem("key_file", "`cert_file` and `key_file` go together");
    }
    section.finish();
    job
}

fn patterns(section: &mut Section<'_>, key: &'static str) -> Vec<Pattern> {
    let patterns = section.read(key, files::patterns).unwrap_or_default();
    for invalid in patterns.iter().filter(|pattern| metlog_listener::scrape_regex(pattern.as_str()).is_err()) {
        section.problem(key, format!("`{invalid}` is not a valid regular expression, and no metric has such a name"));
    }
    patterns
}

/// Returns an error message for each job whose token or certificate files cannot be used.
pub fn file_problems(jobs: &[ScrapeJob]) -> Vec<String> {
    let problem =
        |(at, job)| Some(format!("listener.scrape[{at}]: {}", metlog_listener::check_scrape_files(job).err()?));
    jobs.iter().enumerate().filter_map(problem).collect()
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

fn targets(section: &mut Section<'_>, listener: &str, known: &mut BTreeSet<Labels>) -> Vec<(Url, Target)> {
    for key in ["job", "targets"].into_iter().filter(|key| !section.has(key)) {
        section.problem(key, "is required");
    }
    let job = section.read("job", values::text).unwrap_or_default();
    let urls = section.read("targets", urls).unwrap_or_default();
    let fields = section.texts("fields", |name, value| match name {
        _ if name.is_empty() || value.is_empty() => Err(ValueError::Constraint { rule: "needs a name and a value" }),
        _ if name == "job" || name.starts_with("__") => {
            Err(ValueError::Constraint { rule: "is a label that cannot be set here" })
        }
        _ => Ok((name.to_owned(), value.to_owned())),
    });
    let honors_labels = section.read("honor_labels", values::boolean).unwrap_or_default();
    let mut targets = Vec::new();
    for url in urls {
        let instance = format!("{}:{}", url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or(80));
        let mut target = Target::default();
        target.labels = [("job".to_owned(), job.clone()), ("instance".to_owned(), instance.clone())].into();
        if is_local(&url) && fields.iter().all(|(name, _)| name != "instance") {
            target.labels.insert(SCRAPED_BY.to_owned(), listener.to_owned());
        }
        target.labels.extend(fields.iter().cloned());
        target.honors_labels = honors_labels;
        if !known.insert(target.labels.clone()) {
            let advice = "give it a [[listener.scrape]] with another `job`, or other `fields`";
            section.problem("targets", format!("{instance} would have the same series as another target: {advice}"));
        }
        targets.push((url, target));
    }
    targets
}

fn urls(value: &DeValue<'_>) -> Result<Vec<Url>, ValueError> {
    let url = |text: &String| {
        let (scheme, rest) = text.split_once("://").filter(|(it, _)| !it.contains('/')).unwrap_or(("http", text));
        let mut url = Url::parse(&format!("{scheme}://{rest}")).ok()?;
        // Only a target without any path defaults to `/metrics`. An explicit `/` is kept.
        if !rest.split('?').next()?.contains('/') {
            url.set_path("/metrics");
        }
        (matches!(url.scheme(), "http" | "https") && !url.authority().contains('@')).then_some(url)
    };
    let rule = "must list addresses such as \"127.0.0.1:9100\", or URLs without credentials such as \
        \"https://app.example.org/stats\"";
    values::texts(value)?.iter().map(url).collect::<Option<_>>().ok_or(ValueError::Constraint { rule })
}

fn authorization(section: &mut Section<'_>) -> Option<HeaderValue> {
    let header = |text: String| {
        metlog_sink::http::header("authorization", &text).map(|(_, value)| value).map_err(ValueError::refused)
    };
    let bearer = section.read("token", |value| header(format!("Bearer {}", values::text(value)?)));
    let user = section.read("user", values::text).unwrap_or_default();
    let basic = section.read("password", |value| {
        header(format!("Basic {}", BASE64_STANDARD.encode(format!("{user}:{}", values::text(value)?))))
    });
    if section.has("user") != section.has("password") {
        section.problem("password", "`user` and `password` go together");
    }
    let given: Vec<_> = ["token", "token_file", "password"].into_iter().filter(|key| section.has(key)).collect();
    if let [first, second, ..] = given[..] {
        section.problem(second, format!("cannot be combined with `{first}`"));
    }
    bearer.or(basic)
}

#[cfg(test)]
mod tests {
    use crate::config::tests::{config, problems};

    #[test]
    fn a_target_is_an_address_or_a_url() {
        let text = "[[listener.scrape]]\njob = 'j'\ninterval = '2s'\nuser = 'ann'\npassword = 'MARKER-1'\n\
            targets = ['a:9100', 'https://b', 'http://[::1]:1/', 'c:2/probe?target=http://d']";
        let job = config(text).intake.scrape.remove(0);
        let found = job.targets.iter().map(|(url, target)| [url.as_str(), &target.labels["instance"]]);
        let expected = [
            ["http://a:9100/metrics", "a:9100"],
            ["https://b/metrics", "b:443"],
            ["http://[::1]:1/", "[::1]:1"],
            ["http://c:2/probe?target=http://d", "c:2"],
        ];
        assert_eq!(Vec::from_iter(found), expected);
        assert_eq!(job.timeout, job.interval);
        assert!(job.authorization.is_some_and(|it| it == "Basic YW5uOk1BUktFUi0x" && it.is_sensitive()));
    }

    #[test]
    fn a_local_target_is_labelled_with_its_listener_unless_it_has_a_name() {
        let label = |keys: &str| {
            let text = format!("[listener]\nname = 'web_1'\n[[listener.scrape]]\njob = 'j'\n{keys}");
            config(&text).intake.scrape[0].targets[0].1.labels.get("scraped_by").cloned()
        };
        for address in ["127.0.0.1:1", "127.0.1.1:1", "LOCALHOST:1", "[::1]:1", "0.0.0.0:1", "[::ffff:127.0.0.1]:1"] {
            assert_eq!(label(&format!("targets = ['{address}']")).as_deref(), Some("web_1"), "{address}");
        }
        assert_eq!(label("targets = ['192.0.2.1:1']"), None);
        assert_eq!(label("targets = ['127.0.0.1:1']\nfields.instance = 'a'"), None);
    }

    #[test]
    fn mistakes_are_named() {
        for (keys, expected) in [
            ("", "targets: is required"),
            ("targets = ['ftp://a']", "must list addresses"),
            ("targets = ['ann:MARKER-2@a']", "without credentials"),
            ("targets = ['a:1/x', 'a:1/y']", "a:1 would have the same series"),
            ("interval = '1s'\ntimeout = '2s'", "timeout: must be from 100ms to 1s"),
            ("fields.__name__ = 'a'", "cannot be set here"),
            ("token = 'MARKER-3'\ntoken_file = 'a'", "cannot be combined with `token`"),
            ("user = 'ann'", "go together"),
            ("cert_file = 'a'", "`cert_file` and `key_file` go together"),
            ("keep = ['node_(cpu']", "not a valid regular expression"),
        ] {
            let found = problems(&format!("[[listener.scrape]]\njob = 'j'\n{keys}"));
            assert!(found.contains(expected) && !found.contains("MARKER"), "{found}");
        }
    }
}
