//! The Prometheus exporters that the listener scrapes: `[[listener.scrape]]`.
mod target_files;
mod targets;

pub(crate) use target_files::TargetFiles;
pub(crate) use targets::Job;

use super::document::{Section, ValueError};
use super::{defaults, files, values};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use metlog_document::value::{list, scalar};
use metlog_listener::config::{Config, ScrapeJob};
use metlog_logs::files::Pattern;
use reqwest::header::HeaderValue;
use std::time::Duration;
use targets::{Group, Labels, METRICS_PATH, SCHEME, Targets};
use toml::de::DeValue;

const INTERVAL_MIN: Duration = Duration::from_millis(100);
const INTERVAL_MAX: Duration = Duration::from_secs(86_400);

/// Reads all scrape jobs from `[listener]`. `config` is what has been read of that section.
pub(crate) fn read(listener: &mut Section<'_>, config: &Config) -> Vec<Job> {
    let mut known = Targets::default();
    listener.sections("scrape").into_iter().map(|section| job(section, config, &mut known)).collect()
}

/// Reads one job. `known` has the earlier targets, to detect targets that would produce the same series.
fn job(mut section: Section<'_>, listener: &Config, known: &mut Targets) -> Job {
    // A container's ID would start new series with each container.
    let host = if defaults::is_container_id(&listener.hostname) { &listener.name } else { &listener.hostname };
    let mut job = Job {
        labels: labels(&mut section),
        settings: settings(&mut section),
        parameters: section.read("params", parameters).unwrap_or_default(),
        exporter: section.read("exporter", exporter),
        honors_labels: section.read("honor_labels", values::boolean).unwrap_or_default(),
        listener: listener.name.clone(),
        host: host.clone(),
        files: section.read("target_files", |value| list(value, target_files::pattern)).unwrap_or_default(),
        groups: Vec::new(),
    };
    if !section.has("target_files") && !section.has("groups") {
        section.require("targets");
    }
    job.groups.push(group(&mut section, Labels::new(), &job, known));
    for mut entry in section.sections("groups") {
        entry.require("targets");
        let labels = Labels::from_iter(entry.texts("labels", label));
        job.groups.push(group(&mut entry, labels, &job, known));
        entry.finish();
    }
    section.finish();
    job
}

fn settings(section: &mut Section<'_>) -> ScrapeJob {
    let mut job = ScrapeJob::default();
    job.interval = section.read("interval", values::duration(INTERVAL_MIN..=INTERVAL_MAX)).unwrap_or(job.interval);
    let timeout = section.read("timeout", values::duration(INTERVAL_MIN..=job.interval));
    job.timeout = timeout.unwrap_or(job.timeout.min(job.interval));
    let page_max = section.read("page_max", values::size(1 << 10..=20 << 20));
    job.page_bytes_max = page_max.map_or(job.page_bytes_max, |bytes| bytes as usize);
    job.keep = patterns(section, "keep");
    job.drop = patterns(section, "drop");
    job.authorization = authorization(section);
    job.token_file = section.read("token_file", values::path);
    job.ca_file = section.read("ca_file", values::path);
    job.cert_file = section.read("cert_file", values::path);
    job.key_file = section.read("key_file", values::path);
    if section.has("cert_file") != section.has("key_file") {
        section.problem("key_file", "`cert_file` and `key_file` go together");
    }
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
pub(crate) fn file_problems(jobs: &[Job]) -> Vec<String> {
    let problem = |(at, job): (usize, &Job)| {
        Some(format!("listener.scrape[{at}]: {}", metlog_listener::check_scrape_files(&job.settings).err()?))
    };
    jobs.iter().enumerate().filter_map(problem).collect()
}

/// Reads the labels that a job gives all its targets.
fn labels(section: &mut Section<'_>) -> Labels {
    section.require("job");
    let mut labels = Labels::from_iter(section.texts("fields", |name, value| match name {
        _ if name == "job" || name.starts_with("__") => {
            Err(ValueError::Constraint { rule: "is a label that cannot be set here" })
        }
        _ => label(name, value),
    }));
    labels.insert("job".to_owned(), section.read("job", values::text).unwrap_or_default());
    let scheme = section.read("scheme", values::choice(&[("http", "http"), ("https", "https")]));
    labels.extend(scheme.map(|scheme| (SCHEME.to_owned(), scheme.to_owned())));
    labels.extend(section.read("metrics_path", values::text).map(|path| (METRICS_PATH.to_owned(), path)));
    labels
}

fn label(name: &str, value: &str) -> Result<(String, String), ValueError> {
    if name.is_empty() || value.is_empty() {
        return Err(ValueError::Constraint { rule: "needs a name and a value" });
    }
    Ok((name.to_owned(), value.to_owned()))
}

/// Reads `params`, where a name has one value or a list.
fn parameters(value: &DeValue<'_>) -> Result<Vec<(String, String)>, ValueError> {
    let table = value.as_table().ok_or(ValueError::Malformed { expected: "a table such as { module = \"icmp\" }" })?;
    let mut pairs = Vec::new();
    for (name, values) in table.iter() {
        pairs.extend(list(values.get_ref(), scalar)?.into_iter().map(|value| (name.get_ref().to_string(), value)));
    }
    Ok(pairs)
}

fn exporter(value: &DeValue<'_>) -> Result<String, ValueError> {
    let address = values::text(value)?;
    let expected = "an address or a URL without credentials, such as \"127.0.0.1:9115/probe\"";
    targets::url(&address, &Labels::new()).map(|_| address).ok_or(ValueError::Malformed { expected })
}

/// Reads the `targets` of a job or of one of its `groups`, and reports those that cannot be added to `known`.
fn group(section: &mut Section<'_>, labels: Labels, job: &Job, known: &mut Targets) -> Group {
    let addresses = section.read("targets", values::texts).unwrap_or_default();
    let group = Group { addresses, labels, is_from_file: false };
    for problem in known.add(job, &group) {
        section.problem("targets", problem);
    }
    group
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
    use super::*;
    use crate::config::tests::{config, problems};

    fn targets(text: &str) -> Targets {
        TargetFiles::default().targets(&config(text).scrape).0
    }

    /// Returns the URL and the labels of each target of a job with these keys.
    fn described(keys: &str) -> Vec<String> {
        let all = targets(&format!("[listener]\nname = 'web_1'\n[[listener.scrape]]\njob = 'j'\n{keys}")).jobs;
        let all = all.iter().flat_map(|job| &job.targets);
        all.map(|(url, target)| format!("{url} {}", Vec::from_iter(target.labels.values().cloned()).join(",")))
            .collect()
    }

    #[test]
    fn a_group_overrides_its_job() {
        let keys = "scheme = 'https'\nmetrics_path = '/m'\nparams = { a = 1, 'b[]' = ['x', 'y'] }\nfields.env = 'prod'\n\
            targets = ['a:1', 'http://b/own?c=d']\n[[listener.scrape.groups]]\ntargets = ['a:1']\n\
            labels = { env = 'test', job = 'k', __scheme__ = 'http', __param_a = '&', __meta_x = 'y' }";
        let expected = [
            "https://a:1/m?a=1&b%5B%5D=x&b%5B%5D=y prod,a:1,j",
            "http://b/own?c=d&a=1&b%5B%5D=x&b%5B%5D=y prod,b:80,j",
            "http://a:1/m?b%5B%5D=x&b%5B%5D=y&a=%26 test,a:1,k",
        ];
        assert_eq!(described(keys), expected);
    }

    #[test]
    fn an_exporter_is_asked_about_each_target() {
        let keys = "exporter = 'localhost:9115/probe?module=a'\ntargets = ['https://Shop/?a=1&b', 'https://Shop/b']\n\
            groups = [{ targets = ['::1'], labels.__param_module = 'icmp' }]";
        let expected = [
            "http://localhost:9115/probe?module=a&target=https%3A%2F%2FShop%2F%3Fa%3D1%26b https://Shop/?a=1&b,j,web_1",
            "http://localhost:9115/probe?module=a&target=https%3A%2F%2FShop%2Fb https://Shop/b,j,web_1",
            "http://localhost:9115/probe?module=icmp&target=%3A%3A1 ::1,j,web_1",
        ];
        assert_eq!(described(keys), expected);
    }

    #[test]
    fn an_instance_that_every_host_has_gets_this_hosts_name() {
        for (hostname, keys, expected) in [
            ("web-1", "targets = ['a:1', 'LocalHost:1', '127.0.0.1:2', '[::1]:3']", "a:1 web-1:1 web-1:2 web-1:3"),
            ("web-1", "targets = ['127.0.0.2:1', 'a.localhost:1']", "web-1/127.0.0.2:1 web-1/a.localhost:1"),
            ("web-1", "targets = ['localhost:1']\nfields.instance = 'own'", "own"),
            ("web-1", "targets = ['a:1', 'http://localhost']\nexporter = 'localhost:1'", "a:1 web-1/http://localhost"),
            ("web-1", "targets = ['localhost:1']\nexporter = 'prober:1'", "localhost:1"),
            ("3f9c0a7be412", "targets = ['localhost:1']", "shop:1"),
        ] {
            let text = format!("[listener]\nname = 'shop'\nhostname = '{hostname}'\n[[listener.scrape]]\njob = 'j'\n");
            let job = targets(&(text + keys)).jobs.remove(0);
            let instances = Vec::from_iter(job.targets.iter().map(|(_, target)| target.labels["instance"].as_str()));
            assert_eq!(instances.join(" "), expected, "{keys}");
        }
    }

    #[test]
    fn a_target_is_an_address_or_a_url() {
        let text = "[[listener.scrape]]\njob = 'j'\ninterval = '2s'\nuser = 'ann'\npassword = 'MARKER-1'\n\
            targets = ['a:9100', 'https://b', 'http://[2001:db8::1]:1/', 'c:2/probe?target=http://d']";
        let job = targets(text).jobs.remove(0);
        let found = job.targets.iter().map(|(url, target)| [url.as_str(), &target.labels["instance"]]);
        let expected = [
            ["http://a:9100/metrics", "a:9100"],
            ["https://b/metrics", "b:443"],
            ["http://[2001:db8::1]:1/", "[2001:db8::1]:1"],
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
            targets(&text).jobs[0].targets[0].1.labels.get("scraped_by").cloned()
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
            ("target_files = ['/etc/targets/*']", "must end in .json, .yml or .yaml"),
            ("exporter = 'ann:MARKER-4@a'", "exporter: must be an address"),
            ("groups = [{ labels.a = 'b' }]", "groups[0].targets: is required"),
            ("groups = [{ targets = ['a'], labels.__scheme__ = 'ftp' }]", "`a` is no target of HTTP or HTTPS"),
            ("groups = [{ targets = ['a'], labels.__scrape_timeout__ = '1m' }]", "from 100ms to 15s, not `1m`"),
            ("groups = [{ targets = ['a'], labels.__param_target = 'b' }, { targets = ['a'] }]", "set `exporter`"),
            ("cert_file = 'a'", "`cert_file` and `key_file` go together"),
            ("keep = ['node_(cpu']", "not a valid regular expression"),
        ] {
            let found = problems(&format!("[[listener.scrape]]\njob = 'j'\n{keys}"));
            assert!(found.contains(expected) && !found.contains("MARKER"), "{found}");
        }
    }
}
