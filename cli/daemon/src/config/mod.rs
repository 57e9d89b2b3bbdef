//! Resolves the configuration file and the command line into the effective settings. In the resulting `Config`, all
//! defaults are filled in and all values are parsed.
//!
//! `document` parses the file, `values` parses single values, and one module per section defines that section's keys
//! and defaults. `docker/metlog.toml` documents every key, and a test keeps that file in sync with the code.
//!
//! Two programs read the same file format: `metlog`, which has every feature, and `metlog-agent`, a smaller binary
//! without SQL or a web UI. Both can run a listener.
mod access;
mod alert;
mod defaults;
mod document;
mod expand;
mod files;
mod fleet;
mod forward;
mod intake;
pub(crate) mod keys;
mod limits;
mod listener;
mod mesh;
mod privacy;
mod program;
mod query;
mod removed;
mod rules;
mod sampling;
pub(crate) mod scrape;
mod services;
mod sinks;
mod submit;
#[cfg(test)]
mod tests;
mod values;
mod warehouse;
mod web;

pub use alert::AlertConfig;
pub use document::{ConfigError, Settings, VariableError};
pub use mesh::{Discovery, MeshConfig, with_environment};
pub use metlog_http::access::{AccessConfig, Groups};
pub use program::Program;
pub use query::{PORT_QUERY, QueryConfig};
pub(crate) use sinks::kafka::of_agent as kafka_of_agent;
pub use sinks::{NoWarehouse, ParquetConfig, SinksConfig, local_directory};
pub(crate) use values::format_duration;
pub use warehouse::retention::describe_retention;
pub use warehouse::{CompactorHost, WarehouseConfig};
pub use web::WebConfig;

use crate::arguments::AddressOptions;
use defaults::Defaults;
use document::Document;
use metlog_formats::Transport;
use metlog_listener::config::{At, Listen};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Everything a configuration file can set.
#[derive(Debug, Clone)]
pub struct Config {
    /// The listener's addresses, journal, statsd aggregation and privacy rules.
    pub listener: metlog_listener::config::Config,
    /// The listener's further options, such as followed files, rules and gateway tokens.
    pub intake: metlog_listener::config::Options,
    /// The scrape jobs. They are not in `intake`, since their targets may come from files.
    pub scrape: Vec<scrape::Job>,
    /// Where the listener delivers what it has received.
    pub sinks: SinksConfig,
    /// How the warehouse's objects are merged, and how long they are kept.
    pub warehouse: WarehouseConfig,
    /// The query addresses and the limits of queries.
    pub query: QueryConfig,
    /// Who has access.
    pub access: AccessConfig,
    /// The groups that have access through a trusted proxy.
    pub groups: Groups,
    /// How to reach the fleet, which is all listeners that write to the same warehouse. `None` if this is turned off.
    pub fleet: Option<fleet::FleetConfig>,
    /// The web UI.
    pub web: WebConfig,
    /// Where alert notifications go.
    pub alert: AlertConfig,
    /// The probes that measure the network between hosts.
    pub mesh: MeshConfig,
    /// The rules that assign loggers and metrics to services.
    pub services: metlog_read::service::Rules,
    /// The keys and features of the configuration that this process does not act on, and leaves to a server elsewhere.
    unused: Vec<&'static str>,
    /// Warnings about the defaults that environment variables have given.
    pub default_warnings: Vec<String>,
    /// The file, if there is one.
    pub source: Option<Source>,
    /// The file's keys and values, from which a reload tells what has changed.
    pub settings: Settings,
}

/// A configuration file, and how it was read.
#[derive(Clone)]
pub struct Source {
    /// The file's path.
    pub file: PathBuf,
    context: Context,
}

/// Omits the environment, which has secrets.
impl std::fmt::Debug for Source {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Source").field("file", &self.file).finish_non_exhaustive()
    }
}

impl Source {
    fn read(&self) -> Result<Config, LoadError> {
        let unreadable = |source| LoadError::Unreadable { file: self.file.clone(), source };
        let text = std::fs::read_to_string(&self.file).map_err(unreadable)?;
        let mut config = from_text(&self.file.display().to_string(), &text, &self.context)?;
        let is_warehouse_in_data = config.sinks.forward.is_none() && !config.settings.has("sink.parquet.url");
        let data = is_warehouse_in_data.then_some(config.listener.data.as_path());
        let file = self.context.folder.join(&self.file);
        config.sinks.graphite.set_resend_arguments(&config.listener.hostname, &file, data);
        Ok(Config { source: Some(self.clone()), ..config })
    }

    /// Reads the file again, with the command-line overrides of the first reading.
    ///
    /// # Errors
    /// All problems in the file at once.
    pub(crate) fn read_again(&self) -> Result<Config, LoadError> {
        // Refuse a pipe, which would be empty on the second reading. An empty file is valid, so the process would lose
        // its users and privacy rules.
        if self.file.metadata().is_ok_and(|metadata| !metadata.is_file()) {
            let source = std::io::Error::other("only a regular file can be read again");
            return Err(LoadError::Unreadable { file: self.file.clone(), source });
        }
        self.read()
    }
}

impl Config {
    /// True if readers must authenticate.
    pub fn requires_authentication(&self) -> bool {
        self.access.is_required() || !self.groups.is_empty()
    }

    /// Returns a warning if distributed queries let every listener's host bypass `[access]`. Without `query.token`,
    /// servers accept each other's calls by `fleet.token`, which the listeners have too. `query` has the settings with
    /// which the server was started.
    pub fn query_token_warning(&self, query: &QueryConfig) -> Option<String> {
        let warning = "query.token is not set, so whoever has fleet.token can read all stored rows, whatever [access] \
                       says: give all servers, and no listener, the same query.token";
        (query.is_distributed && query.token.is_none() && self.requires_authentication()).then(|| warning.to_owned())
    }

    /// Returns how long a stop waits for running queries. There is always a limit, because a slowly read download can
    /// last for days. The default suffices for a distributed query that has to run a second time.
    pub fn stop_timeout_for_queries(&self) -> Duration {
        self.intake.stop_timeout.unwrap_or(2 * self.query.time_max)
    }

    /// Returns what is wrong if a reader's `loggers` have a pattern, which grants nothing. `check` refuses such a file,
    /// but a server only warns, so that one which has run with the file still starts.
    pub(crate) fn logger_pattern_problem(&self) -> Option<String> {
        access::logger_pattern_problem(&self.access, &self.groups)
    }

    /// Returns warnings about settings that are valid, but probably do not do what was intended.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.intake.rules.rules.iter().flat_map(rules::warnings));
        warnings.extend(warehouse::retention::warnings(&self.warehouse.settings));
        warnings.extend(self.logger_pattern_problem());
        if !self.scrape.is_empty() && self.intake.rules.fields.iter().any(|(key, _)| key == "instance") {
            warnings.push(
                "listener.fields.instance: scraped series have their own: set it in each job's `fields`".to_owned(),
            );
        }
        warnings.extend(self.sinks.graphite.warning(self.listener.statsd_windows.flush_interval));
        warnings
    }

    /// Returns an error message for each scrape job whose token or certificate files cannot be used.
    pub(crate) fn scrape_file_problems(&self) -> Vec<String> {
        scrape::file_problems(&self.scrape)
    }

    /// Logs the settings that need a server somewhere else, or do less than they suggest.
    pub(crate) fn warn_of_unused(&self) {
        for warning in
            self.warnings().into_iter().chain(forward::open_inputs(self)).chain(self.default_warnings.clone())
        {
            tracing::warn!("{warning}");
        }
        if !self.unused.is_empty() {
            tracing::warn!(
                "{}: left to `metlog up` or `metlog serve`, which must run elsewhere",
                self.unused.join(", ")
            );
        }
    }
}

/// Settings from the machine and the command line.
#[derive(Debug, Clone)]
pub struct Context {
    /// Whether `metlog` or `metlog-agent` reads the file.
    pub program: Program,
    /// Name of this host.
    pub hostname: String,
    /// `--data`: overrides the file's `data`.
    pub data: Option<PathBuf>,
    /// Listen addresses overridden on the command line.
    pub addresses: AddressOptions,
    /// The base folder for relative paths.
    pub folder: PathBuf,
    /// The environment variables for checking the settings of the warehouse's store, whose client takes options such as
    /// credentials from them. `None` skips that check, for commands that never open the store.
    pub environment: Option<Vec<(String, String)>>,
    /// The environment variables in which to look up defaults such as `METLOG_BIND`, for keys that the file leaves out.
    /// They are separate from `environment`, because the defaults apply even when the store is not checked.
    pub defaults: Vec<(String, String)>,
}

impl Context {
    /// Returns the context of this process. `data` is the value of `--data`.
    ///
    /// # Errors
    /// If the current folder no longer exists.
    pub fn of_this_process(data: Option<&Path>) -> Result<Context, LoadError> {
        let unreadable = |source| LoadError::Unreadable { file: "the current directory".into(), source };
        let folder = std::env::current_dir().map_err(unreadable)?;
        let hostname = nix::unistd::gethostname().ok().and_then(|name| name.into_string().ok());
        Ok(Context {
            program: Program::Metlog,
            hostname: hostname.unwrap_or_default(),
            data: data.map(Path::to_owned),
            addresses: AddressOptions::default(),
            folder,
            environment: None,
            defaults: Vec::new(),
        })
    }
}

/// The environment variables that are valid Unicode.
pub fn variables() -> impl Iterator<Item = (String, String)> {
    std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Why the configuration could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The file cannot be read at all.
    #[error("{}: cannot be read: {source}", file.display())]
    Unreadable {
        /// The path of the file.
        file: PathBuf,
        /// The error from reading the file.
        source: std::io::Error,
    },
    /// The file was read but is invalid.
    #[error(transparent)]
    Wrong(#[from] ConfigError),
}

/// Loads the configuration for a process that opens the store: the file, or the defaults if there is none.
///
/// # Errors
/// All problems in the file at once, including anything the store's client would refuse.
pub fn load(file: Option<&Path>, data: Option<&Path>, addresses: &AddressOptions) -> Result<Config, LoadError> {
    load_for(Program::Metlog, file, data, addresses)
}

/// Like [`load`], but `program` says whether `metlog` or `metlog-agent` is running.
///
/// # Errors
/// As for [`load`], and if the file has settings that `program` cannot honour.
pub fn load_for(
    program: Program,
    file: Option<&Path>,
    data: Option<&Path>,
    addresses: &AddressOptions,
) -> Result<Config, LoadError> {
    let context = Context::of_this_process(data)?;
    let environment = Some(variables().collect());
    let defaults = variables().collect();
    read_file(file, &Context { program, environment, defaults, addresses: addresses.clone(), ..context })
}

/// Loads the configuration only to look up a value. The store's options are not checked, because the environment
/// variables that the store needs may be set only for the server.
///
/// # Errors
/// All problems in the file at once.
pub fn look_into(file: Option<&Path>) -> Result<Config, LoadError> {
    read_file(file, &Context { defaults: variables().collect(), ..Context::of_this_process(None)? })
}

/// Reads the file, or the defaults if there is none. Installs the file's `[[services]]` rules for the whole process.
fn read_file(file: Option<&Path>, context: &Context) -> Result<Config, LoadError> {
    let Some(file) = file else { return Ok(from_text("(defaults)", "", context)?) };
    let config = Source { file: file.to_owned(), context: context.clone() }.read()?;
    config.services.clone().install();
    Ok(config)
}

/// Builds the configuration from a file's text. This also reads the targets of `${env:…}` and `${file:…}`, the host's
/// memory size and time zone, and the credential files of a remote store, which are checked for validity.
///
/// # Errors
/// All problems in the text at once.
pub fn from_text(file: &str, text: &str, context: &Context) -> Result<Config, ConfigError> {
    let document = document::parse(file, text)?;
    let mut config = read(&document, context);
    forward::apply(&document, &mut config);
    limits::apply(&document, context.program, &mut config);
    document::finish(file, &document)?;
    Ok(config)
}

fn read(document: &Document<'_>, context: &Context) -> Config {
    let mut root = document.root();
    let defaults = Defaults::new(document, &context.defaults);
    let mut default_warnings = Vec::new();
    let typed = root.read("data", values::path);
    let data = context.data.clone().unwrap_or_else(|| defaults.data(typed, &context.folder, &mut default_warnings));
    let data = context.folder.join(data);
    let mut sink = root.section("sink");
    let sinks = sinks::read(&mut sink, &data, context.environment.as_deref());
    sink.finish();
    let (mut listener, mut intake, scrape) =
        listener::read(document, &mut root, data, &sinks.parquet, context, &defaults);
    // With `acknowledge = "stored"`, a request that has counters is answered only when the counters are stored, which
    // is after the statsd flush interval ends. So the interval defaults to 1 s, to keep that wait short. A listener
    // with a Graphite sink keeps the usual default, because its interval must match the time between the points that
    // Graphite keeps.
    if intake.acknowledges_stored && !document.sets("statsd.flush_interval") && !document.sets("sink.graphite.address")
    {
        listener.statsd_windows.flush_interval = Duration::from_secs(1);
    }
    sinks.graphite.check(document, listener.statsd_windows.flush_interval);
    intake.rules.rules = rules::read(&mut root);
    listener.privacy = privacy::read(&mut root);
    let services = services::read(&mut root);
    let warehouse = warehouse::read(&mut root, sinks.parquet.merged_compression_level, &services);
    let (mut access, groups) = access::read(&mut root, defaults.insecure);
    // `METLOG_BIND` sets the IP address of the default ports, for example to 0.0.0.0 in a container. The query port
    // gives out the stored data, so it follows that variable only if readers must authenticate or `access.insecure` is
    // set. Otherwise the query port stays on loopback.
    let may_bind = access::allows_remote(&access, &groups) || defaults.bind.is_loopback();
    let query_ip = if may_bind { defaults.bind } else { Ipv4Addr::LOCALHOST.into() };
    let query = query::read(&mut root, &context.addresses, query_ip);
    let is_default = !document.sets("query.listen") && context.addresses.http.is_none();
    // Warn that the query port stayed on loopback. `metlog-agent` needs no warning, since it serves no web UI or SQL.
    if !may_bind && is_default && context.program == Program::Metlog {
        default_warnings.push(access::ON_LOOPBACK.to_owned());
    }
    let web = web::read(&mut root, &context.folder);
    access.hosts.extend(web.url.as_ref().and_then(|url| url.host_str()).map(str::to_owned));
    let mesh = mesh::read(&mut root, &context.hostname, context.addresses.listen_offset);
    let fleet = fleet::read(&mut root);
    if query.is_distributed && fleet.as_ref().is_none_or(|fleet| fleet.peers.token.is_none()) {
        let message = "servers sign their calls, so enable the fleet, and set fleet.token and fleet.networks";
        document.conflict(&["query.distributed"], message);
    }
    let fleet_token = fleet.as_ref().and_then(|fleet| fleet.peers.token.clone());
    if query.token.is_some() && query.token == fleet_token {
        document.conflict(&["query.token"], "must differ from fleet.token, which every listener has");
    }
    check_addresses(document, &listener, &query, &mesh, fleet.as_ref());
    access::check(document, &access, &groups, &query);
    let own_url = match &web.url {
        Some(url) => url.to_string(),
        None => alert::own_url(&query.listen, &context.hostname, access.tls.is_some()),
    };
    let alert = alert::read(&mut root, own_url);
    root.finish();
    let unused = program::check(document, context, &sinks, &warehouse, &mesh);
    let settings = Settings::from_table(document.table());
    Config {
        listener,
        intake,
        scrape,
        sinks,
        warehouse,
        query,
        access,
        groups,
        fleet,
        web,
        alert,
        mesh,
        services,
        unused,
        default_warnings,
        source: None,
        settings,
    }
}

/// Reports sockets that are configured with the same port or path.
fn check_addresses(
    document: &Document<'_>,
    listener: &metlog_listener::config::Config,
    query: &QueryConfig,
    mesh: &MeshConfig,
    fleet: Option<&fleet::FleetConfig>,
) {
    let mut udp = Vec::new();
    let mut tcp = Vec::new();
    let mut paths = Vec::new();
    // Some default addresses are skipped at start-up if their port is taken, so those cannot conflict.
    let firm = |listen: &&Listen| !listen.is_default;
    for Listen { socket, at, .. } in listener.sockets.iter().filter(firm) {
        let key = format!("listener.{}", socket.key);
        match at {
            At::Path(path) => paths.push((key, path)),
            At::Addresses(list) if socket.transport == Transport::Udp => {
                udp.extend(list.iter().map(|address| (key.clone(), *address)));
            }
            At::Addresses(list) => tcp.extend(list.iter().map(|address| (key.clone(), *address))),
        }
    }
    tcp.extend(listener.http.iter().map(|address| ("listener.http".to_owned(), *address)));
    for serve in listener.servers.iter().filter(|serve| !serve.is_default) {
        tcp.extend(serve.addresses.iter().map(|address| (format!("listener.{}", serve.key), *address)));
    }
    tcp.extend(query.listen.iter().map(|address| ("query.listen".to_owned(), *address)));
    tcp.extend(query.flight.iter().map(|address| ("query.flight".to_owned(), *address)));
    tcp.extend(fleet.map(|fleet| ("fleet.listen".to_owned(), fleet.peers.listen)));
    if mesh.is_there {
        tcp.push(("mesh.listen".to_owned(), mesh.listen));
        udp.push(("mesh.listen".to_owned(), mesh.listen));
        if mesh.discovery == Discovery::Gossip {
            udp.push(("mesh.gossip".to_owned(), mesh.gossip));
        }
    }
    for (all, is_udp) in [(udp, true), (tcp, false)] {
        // Only a UDP socket on `[::]` leaves IPv4 to another address of its key.
        let own = if is_udp { &all[..] } else { &[] };
        for (at, (key, address)) in all.iter().enumerate() {
            let is_in_the_way = |other: &str, taken: &SocketAddr| {
                meets(taken, address) || covers(own, key, address, taken) || covers(own, other, taken, address)
            };
            if let Some((other, taken)) = all[..at].iter().find(|(other, taken)| is_in_the_way(other, taken)) {
                document.conflict(&[key, other], format!("{key} ({address}) and {other} ({taken}) use the same port"));
            }
        }
    }
    for (at, (key, path)) in paths.iter().enumerate() {
        if let Some((other, _)) = paths[..at].iter().find(|(_, before)| before == path) {
            document.conflict(&[key], format!("{other} uses the same path"));
        }
    }
}

/// True if `address` of `key` is `[::]`, and takes the port of the IPv4 address `other`. It leaves IPv4 alone if `all`
/// has such an address for the same key.
fn covers(all: &[(String, SocketAddr)], key: &str, address: &SocketAddr, other: &SocketAddr) -> bool {
    let any_ipv4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
    address.is_ipv6()
        && address.ip().is_unspecified()
        && meets(&any_ipv4, other)
        && !all.iter().any(|(of, own)| of == key && meets(&any_ipv4, own))
}

/// True if two listen addresses for the same protocol conflict. Port 0 always picks a free port.
fn meets(a: &SocketAddr, b: &SocketAddr) -> bool {
    let any = |ip: IpAddr| ip.is_unspecified();
    a.port() == b.port()
        && a.port() != 0
        && a.is_ipv4() == b.is_ipv4()
        && (a.ip() == b.ip() || any(a.ip()) || any(b.ip()))
}
