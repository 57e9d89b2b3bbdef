//! `metlog check`: validates a configuration file, summarises it, and lists what was not checked.
use super::print;
use crate::arguments::{AddressOptions, CheckOptions};
use crate::client::runtime;
use crate::config::{self, Config, Program};
use crate::failure::Failure;
use crate::output::plural::counted;
use crate::startup::{carbon, fleet, sinks};
use metlog_compactor::Selection;
use metlog_formats::Socket;
use metlog_http::certificate::Validity;
use metlog_listener::SERVERS;
use metlog_listener::config::At;
use metlog_listener::sampling::Sampling;
use metlog_model::table::Table;
use metlog_model::time::rfc3339;
use metlog_net::Tls;
use metlog_sink::AnySink;
use metlog_store::{SERVICES_COVERED_SINCE_KEY, Store};

/// Tells the user what can only be checked when the server starts.
const NOT_CHECKED: &str = "Not checked: whether the addresses are free, and whether the data directory is writable";

/// Validates the file, and prints a short summary and any warnings.
///
/// With `--online`, also probes the sinks. With `--lines`, prints no summary, but what the configured rules make of
/// those log lines. `check_server` checks what only a server has, such as alert rules, and returns its part of the
/// summary.
///
/// # Errors
/// Exit code 2 if the file is invalid. With `--online`, exit code 1 if a sink, a certificate or the file of
/// sampling strategies is unusable.
pub fn run(
    program: Program,
    options: &CheckOptions,
    check_server: fn(&Config) -> Result<String, Failure>,
) -> Result<(), Failure> {
    let config = config::load_for(program, Some(&options.config), None, &AddressOptions::default())?;
    if let Some(lines) = &options.lines {
        return super::trial::run(&config, lines, options.logger.as_deref());
    }
    if let Some(problem) = config.logger_pattern_problem() {
        return Err(Failure::usage(problem));
    }
    metlog_sink::kafka::check_properties(&config.sinks.kafka)
        .map_err(|why| Failure::usage(format!("sink.kafka: {why}")))?;
    let of_server = check_server(&config)?;
    let mut files = crate::config::scrape::TargetFiles::default();
    files.read_new(&config.scrape);
    let (targets, problems) = files.targets(&config.scrape);
    print(&format!("{}: fine\n{}{of_server}", options.config.display(), summary(&config, targets.count())))?;
    problems.iter().for_each(|warning| tracing::warn!("{warning}"));
    print(&older_rows_note(&config).unwrap_or_default())?;
    config.warn_of_unused();
    if let Some(warning) = config.query_token_warning(&config.query).filter(|_| program == Program::Metlog) {
        tracing::warn!("{warning}");
    }
    // A problem with a file that a scrape job names is only a warning. This check may run on another host than the one
    // that the configuration is for, where the file does exist.
    config.scrape_file_problems().iter().for_each(|problem| tracing::warn!("{problem}"));

    // That also holds for the files without which nothing starts, unless `--online` says that this is their host.
    let mut unusable = certificate_problems(&config);
    unusable.extend(Sampling::open(&config.listener.sampling, &config.listener.data).err());
    if options.online {
        let tried = online(&config, unusable);
        return print(&format!("{NOT_CHECKED}.\n")).and(tried);
    }
    unusable.iter().for_each(|problem| tracing::warn!("{problem}"));
    if let Some(url) = &config.sinks.parquet.url {
        sinks::report_ignored_credentials(url, &config.sinks.parquet.options);
    }
    print(&format!(
        "{NOT_CHECKED}; nor whether the store and the other sinks are reachable and accept data (use --online).\n"
    ))
}

/// Says how to extend the shorter times of loggers to the rows of their services from before an upgrade. `None` if
/// there are no such times, or the warehouse is a directory without such rows. A bucket is not asked.
fn older_rows_note(config: &Config) -> Option<String> {
    let mut lines = String::new();
    for (table, key) in [(Table::Messages, "service_message_retention"), (Table::Spans, "service_retention")] {
        let mut header = Some(format!("  [warehouse.{key}]\n"));
        for rule in config.warehouse.settings.retention_rules().filter(|rule| rule.filter().table() == table) {
            if let (Selection::ServiceSinceUpgrade(service), Some(keep)) = (rule.selection(), rule.keep) {
                lines.extend(header.take());
                lines += &format!("  {} = \"{}\"\n", serde_json::json!(service), config::format_duration(keep));
            }
        }
    }

    let is_new = config.sinks.parquet.directory().is_some_and(|directory| {
        match std::fs::read_to_string(directory.join(SERVICES_COVERED_SINCE_KEY)) {
            Ok(since) => since == rfc3339(0),
            Err(_) => directory.join(Table::Messages.name()).try_exists().is_ok_and(|exists| !exists),
        }
    });
    (!lines.is_empty() && !is_new).then(|| {
        format!(
            "warehouse.logger_retention also covers the services with these names. If metlog 0.1.1 or earlier created \
             the warehouse, it spares their rows from before the first pass of a later release with this setting. To \
             expire those too, add:\n{lines}"
        )
    })
}

/// Says which certificates cannot be loaded, or are not valid now. Warns of those that expire soon.
fn certificate_problems(config: &Config) -> Vec<String> {
    let of_fleet = config.fleet.as_ref().and_then(|fleet| fleet.certificate.as_ref());
    let loaded = [
        ("listener.tls", config.listener.tls.as_ref().map(|tls| Tls::load(&tls.certificate, &tls.key))),
        ("access.tls", config.access.tls.as_ref().map(|tls| Tls::load(&tls.certificate, &tls.key))),
        ("fleet.tls", of_fleet.map(|tls| Tls::load(&tls.certificate, &tls.key))),
    ];

    let mut problems = Vec::new();
    for (table, tls) in loaded {
        match tls {
            Some(Ok(tls)) => {
                let Some(validity) = Validity::new(table, &tls) else { continue };
                if let Some(warning) = validity.warning() {
                    tracing::warn!("{warning}");
                }
                problems.extend(validity.problem());
            }
            Some(Err(why)) => problems.push(format!("{table}: {why}")),
            None => (),
        }
    }
    problems
}

/// Probes each sink of the configured listener. If the listener forwards its rows to gateways, probes each of those
/// too.
///
/// Fails if a probe fails, if other listeners write the same metric paths to carbon, or if `broken`, the list of
/// problems found earlier, is not empty.
fn online(config: &Config, mut broken: Vec<String>) -> Result<(), Failure> {
    let warehouse = sinks::open_warehouse_if_any(config)?;
    let mut sinks = sinks::open(config, warehouse.clone())?;
    let runtime = runtime()?;
    let mut tried = runtime.block_on(AnySink::probe_all(&mut sinks));
    // Unless the listener forwards its rows, the first sink writes to the store. A store can pass its probe and still
    // lack something that metlog relies on, such as conditional writes. Look for such *quirks*, and count the store as
    // unusable if it has any.
    if let Some((_, usable @ Ok(()))) = tried.first_mut() {
        let quirks: Vec<_> =
            runtime.block_on(metlog_store::quirks(&warehouse)).iter().map(ToString::to_string).collect();
        if !quirks.is_empty() {
            *usable = Err(metlog_sink::SinkError::retry(quirks.join("; ")));
        }
    }
    if let Some(AnySink::Gateways(forward)) = sinks.first_mut() {
        let known = broken.len();
        for (url, checked) in runtime.block_on(forward.check_each()) {
            match checked.is_fault() {
                true => broken.push(format!("sink.forward: {url}: {checked}")),
                false => print(&format!("gateway {url}: {checked}\n"))?,
            }
        }
        // If a gateway has failed, the probe of the forwarding sink may still have passed, because it needs only one
        // working gateway. Drop the probe's result, so that the sink is not reported as usable.
        if broken.len() > known {
            tried.retain(|(name, _)| *name != metlog_sink::forward::NAME);
        }
    }
    for (name, result) in &tried {
        match result {
            Ok(()) => print(&format!("sink.{name}: reachable and usable\n"))?,
            Err(error) => broken.push(format!("sink.{name}: {error}")),
        }
    }
    broken.extend(runtime.block_on(problem_among_others(config, &warehouse)));
    if broken.is_empty() { Ok(()) } else { Err(Failure::failed(broken.join("; "))) }
}

/// Returns the problem if this process could not call its fleet, or would send the same metric paths to carbon as a
/// running listener of that fleet or of this host.
async fn problem_among_others(config: &Config, warehouse: &Store) -> Option<String> {
    let fleet = match fleet::open(config, warehouse, None) {
        Ok(fleet) => fleet,
        Err(failure) => return Some(failure.to_string()),
    };
    let profile = fleet::profile(config);
    profile.carbon.as_ref()?;

    let in_fleet = match fleet {
        Some(fleet) => fleet.predict_overwriting(&config.listener.name, profile).await,
        None => None,
    };
    let problem = in_fleet.or(carbon::predict_refusal(config).await)?;
    Some(format!("sink.graphite: this listener {}", metlog_read::escape(&problem)))
}

/// Describes where a socket listens.
fn listens(listener: &metlog_listener::config::Config, socket: &Socket) -> String {
    let listen = listener.sockets.iter().find(|listen| listen.socket.key == socket.key);
    match listen.map(|listen| &listen.at) {
        Some(At::Path(path)) => path.display().to_string(),
        Some(At::Addresses(list)) => list.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        None => "nowhere".to_owned(),
    }
}

/// Describes where one of the listener's input servers listens, such as the one with the key `otlp_http`.
fn serves(listener: &metlog_listener::config::Config, key: &str) -> String {
    let Some(serve) = listener.servers.iter().find(|serve| serve.key == key) else { return "nowhere".to_owned() };
    let list = serve.addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    if serve.is_default { format!("{list} if free") } else { list }
}

fn access(config: &Config) -> String {
    let users = counted(config.access.users.len() as u64, "user");
    let tokens = counted(config.access.tokens.len() as u64, "token");
    match config.groups.permissions.len() as u64 {
        _ if !config.requires_authentication() => "anyone who can reach the address".to_owned(),
        0 => format!("{users} and {tokens}"),
        groups => format!("{users}, {} and {tokens}", counted(groups, "group")),
    }
}

fn summary(config: &Config, targets: usize) -> String {
    let listener = &config.listener;
    let sinks = &config.sinks;
    let mut lines = vec![("listener", listener.name.clone())];
    lines.extend(metlog_formats::sockets().iter().map(|socket| (socket.key, listens(listener, socket))));
    lines.extend(SERVERS.iter().map(|server| (server.key, serves(listener, server.key))));
    lines.extend([
        ("signatures", if listener.keys.is_empty() { "not required" } else { "required" }.to_owned()),
        ("privacy rules", listener.privacy.len().to_string()),
        ("rules", config.intake.rules.rules.len().to_string()),
        ("data", listener.data.display().to_string()),
        ("warehouse", sinks.parquet.place().to_owned()),
        ("queries", config.query.listen.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")),
        ("access", access(config)),
    ]);
    let settings = &config.warehouse.settings;
    for table in Table::ALL {
        let Some(retention) = settings.retention.get(table.name()) else { continue };
        let rules = retention.rules.iter().map(Some).chain([None]);
        lines.extend(rules.map(|rule| ("retention", config::describe_retention(settings, table, rule))));
    }
    let followed = config.intake.files.iter().flat_map(|input| &input.paths);
    lines.extend(followed.map(|path| ("follows", path.display().to_string())));
    lines.extend((targets > 0).then(|| ("scrape", counted(targets as u64, "target"))));
    lines.extend(sinks.forward.as_ref().map(|forward| ("gateways", forward.gateways.join(", "))));
    for (name, sink) in sinks.optional() {
        lines.extend(sink.summary().into_iter().map(|line| (name, line)));
    }
    lines.iter().map(|(name, value)| format!("  {name:<16} {value}\n")).collect()
}
