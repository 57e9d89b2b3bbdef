//! Applies a changed configuration file to the running process, on SIGHUP or on request.
//!
//! Each reloadable *component* of the process, such as a certificate or the rules, takes a change in two phases:
//!
//! 1. Every component prepares its change, which may fail.
//! 2. If all succeeded, every component applies its change, which cannot fail.
//!
//! A file is therefore either refused as a whole, or fully in force except for the keys that need a restart. The module
//! `live` decides which keys those are.
mod components;
mod credentials;
mod live;
pub mod local;
mod scrape;
pub mod store;

pub use components::certificate;
pub(crate) use components::follow_listener;
pub(crate) use scrape::follow_targets;

use crate::config::{Config, Settings, Source, keys};
use crate::failure::Failure;
use crate::output::logs;
use credentials::Credentials;
use metlog_http::certificate::Validity;
use metlog_http::reload::{NotReloaded, Pending, Reload, Reloaded};
use metlog_net::Tls;
use metlog_store::secret::redact;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// How often certificates are checked for past or approaching expiry. Only new findings are logged.
const CERTIFICATE_INTERVAL: Duration = Duration::from_secs(10);

/// A prepared change, which takes effect when called.
pub type Apply = Box<dyn FnOnce()>;

type Component = Box<dyn Fn(&Change<'_>) -> Result<Option<Apply>, Failure> + Send>;

/// A valid file, and how it differs from what is in force.
pub struct Change<'c> {
    /// The whole new configuration.
    pub config: &'c Config,
    /// The options to open the store with from now on, if its credentials have changed.
    pub store_options: Option<Vec<(String, String)>>,
    applied: BTreeSet<String>,
    needs_restart: BTreeSet<String>,
}

impl Change<'_> {
    /// Whether the key `path`, or a key in the table `path`, has a new value that is to be applied.
    pub fn has(&self, path: &str) -> bool {
        live::has(&self.applied, path)
    }

    /// Whether the key `path`, or a key in the table `path`, has a new value that must wait for a restart.
    pub(crate) fn defers(&self, path: &str) -> bool {
        live::has(&self.needs_restart, path)
    }

    /// Whether a retention time or the warehouse's size limit has a new value that is to be applied.
    pub fn has_retention(&self) -> bool {
        keys::RETENTION.iter().any(|path| self.has(path))
    }
}

/// Compares the configuration file with what is in force, and has each component of the process apply its changes.
pub struct Reloader {
    started: Config,
    /// The state in force. The lock is held for a whole reload, so reloads never overlap.
    running: Mutex<Running>,
    /// What the last reload left undone: why the file was refused, or which keys wait for a restart.
    pending: Mutex<Pending>,
    /// The latest result of the function that was given to [`Reloader::warn_with`].
    warning: Arc<Mutex<Option<String>>>,
    /// The certificates that the process serves, each with the name of its configuration table.
    certificates: Mutex<Vec<(&'static str, Tls)>>,
    /// The receiver of SIGHUP, which is kept here until reloading starts.
    hang_ups: Mutex<Option<Signal>>,
    /// The local sockets for requests to reload, which are kept here until reloading starts.
    sockets: Mutex<Option<local::Sockets>>,
}

/// The configuration that is in force, and the components to notify of changes.
struct Running {
    settings: Settings,
    /// How many privacy rules are in force.
    privacy_rules: usize,
    credentials: Credentials,
    components: Vec<Component>,
}

impl Reloader {
    /// Creates the reloader. If the process has a configuration file, SIGHUP no longer ends the process. Both SIGHUP
    /// and `metlog reload` wait until [`Reloader::start`] is called. Needs a Tokio runtime.
    ///
    /// # Errors
    /// If the signal cannot be handled.
    pub fn new(config: &Config) -> Result<Arc<Reloader>, Failure> {
        let hang_ups = config.source.as_ref().map(|_| signal(SignalKind::hangup())).transpose();
        let sockets = config.source.as_ref().map(|source| local::Sockets::bind(&source.file)).transpose();
        let sockets =
            sockets.inspect_err(|error| tracing::warn!("`metlog reload --config` will not find this process: {error}"));
        let privacy_rules = config.listener.privacy.len();
        let credentials = Credentials::new(&config.sinks.parquet, &config.sinks.parquet);
        Ok(Arc::new(Reloader {
            sockets: Mutex::new(sockets.ok().flatten()),
            started: config.clone(),
            running: Mutex::new(Running {
                settings: config.settings.clone(),
                privacy_rules,
                credentials,
                components: Vec::new(),
            }),
            pending: Mutex::default(),
            warning: Arc::default(),
            certificates: Mutex::default(),
            hang_ups: Mutex::new(hang_ups.map_err(Failure::failed)?),
        }))
    }

    /// Adds a component: a function that prepares a change, or returns `None` if the component is unaffected. Changes
    /// are applied in the order in which the components were added.
    pub fn add(&self, component: impl Fn(&Change<'_>) -> Result<Option<Apply>, Failure> + Send + 'static) {
        self.running.lock().components.push(Box::new(component));
    }

    /// Shows the warning that `check` returns in the log and in `/health`, now and after each reload.
    pub fn warn_with(&self, check: impl Fn(&Config) -> Option<String> + Send + 'static) {
        let shown = Arc::clone(&self.warning);
        let show = move |warning: Option<String>| {
            warning.iter().for_each(|warning| tracing::warn!("{warning}"));
            *shown.lock() = warning;
        };
        show(check(&self.started));
        self.add(move |change| {
            let warning = check(change.config);
            let show = show.clone();
            Ok(Some(Box::new(move || show(warning))))
        });
    }

    /// Starts to handle SIGHUP and `metlog reload`, and to log warnings about certificates that expire. Does nothing if
    /// the process has no configuration file. Call this once all components are added. Needs a Tokio runtime.
    pub fn start(self: &Arc<Reloader>) {
        let Some(mut hang_ups) = self.hang_ups.lock().take() else { return };
        if let Some(sockets) = self.sockets.lock().take() {
            sockets.serve(Arc::clone(self) as Arc<dyn Reload>);
        }
        tokio::spawn(Arc::clone(self).log_expiries());
        let reloader = Arc::clone(self);
        tokio::spawn(async move {
            while hang_ups.recv().await.is_some() {
                let reloader = Arc::clone(&reloader);
                // `reload` logs the outcome itself.
                let _ = tokio::task::spawn_blocking(move || reloader.reload()).await;
            }
        });
    }

    async fn log_expiries(self: Arc<Reloader>) {
        let mut logged = Vec::new();
        while !self.certificates.lock().is_empty() {
            let notices: Vec<_> = self.certificates().iter().filter_map(|it| it.problem().or(it.warning())).collect();
            notices.iter().filter(|notice| !logged.contains(*notice)).for_each(|notice| tracing::warn!("{notice}"));
            logged = notices;
            tokio::time::sleep(CERTIFICATE_INTERVAL).await;
        }
    }

    fn apply(&self, running: &mut Running) -> Result<Reloaded, Failure> {
        let source: &Source = self.started.source.as_ref().ok_or_else(|| Failure::usage("there is no file"))?;
        let config = source.read_again()?;
        // Refuse an empty file. One is left behind, for example, when the command in `render > metlog.toml` fails.
        // Applying it would remove all users and privacy rules.
        if config.settings.is_empty() && !running.settings.is_empty() {
            return Err(Failure::usage(format!(
                "{}: has no settings: to use the defaults, restart",
                source.file.display()
            )));
        }
        let mut changed = running.settings.differences(&config.settings);
        // The default of `query.listen` depends on `[access]`: it stays on loopback unless readers must log in. So the
        // address can change although its key has not.
        if config.query.listen != self.started.query.listen {
            changed.insert("query.listen".to_owned());
        }
        let is_live = |key: &String| live::is_live(key, &changed, &self.started, &config);
        let (applied, needs_restart) = changed.iter().cloned().partition(is_live);
        let store = &self.started.sinks.parquet;
        // The store's new credentials, if they differ from those in force and are still for the same store.
        let rotated = credentials::is_same_store(store, &config.sinks.parquet)
            .then(|| Credentials::new(store, &config.sinks.parquet))
            .filter(|new| *new != running.credentials);
        let store_options = rotated.as_ref().map(|new| new.options.clone());
        let mut change = Change { config: &config, store_options, applied, needs_restart };
        let mut warnings = live::check_openings(&change.applied, &change.needs_restart, &config)?;
        warnings.extend(live::check_privacy(running.privacy_rules, &change.needs_restart, &config)?);
        if keys::RULES.iter().any(|path| change.has(path)) {
            warnings.extend(config.warnings());
        }
        let prepared: Vec<_> =
            running.components.iter().map(|component| component(&change)).collect::<Result<_, _>>()?;
        prepared.into_iter().flatten().for_each(|apply| apply());
        change.applied.iter().for_each(|key| running.settings.copy(key, &config.settings));
        running.privacy_rules = config.listener.privacy.len();
        if let Some(rotated) = rotated {
            running.credentials = rotated;
            // If only the content of a credential file has changed, no key differs, so report the table of the store's
            // options as applied.
            if !change.has(credentials::TABLE) {
                change.applied.insert(credentials::TABLE.to_owned());
            }
        }
        let names = |keys: BTreeSet<String>| keys.iter().map(|key| redact(key)).collect();
        Ok(Reloaded { applied: names(change.applied), needs_restart: names(change.needs_restart), warnings })
    }
}

impl Reload for Reloader {
    fn reload(&self) -> Result<Reloaded, NotReloaded> {
        let mut running = self.running.lock();
        let outcome = self.apply(&mut running).map_err(|failure| NotReloaded(redact(&failure.to_string())));
        let mut pending = self.pending.lock();
        match &outcome {
            Ok(reloaded) => {
                *pending = Pending { problems: Vec::new(), warning: restart_text(reloaded) };
                logs::say(&applied_text(reloaded));
                pending.warning.iter().chain(&reloaded.warnings).for_each(|warning| tracing::warn!("{warning}"));
            }
            Err(NotReloaded(why)) => {
                let problem = |line| format!("the configuration was not reloaded: {}", metlog_read::escape(line));
                pending.problems = why.lines().map(problem).collect();
                pending.problems.iter().for_each(|problem| tracing::error!("{problem}"));
            }
        }
        outcome
    }

    fn pending(&self) -> Pending {
        self.pending.lock().clone()
    }

    fn warning(&self) -> Option<String> {
        self.warning.lock().clone()
    }

    fn certificates(&self) -> Vec<Validity> {
        self.certificates.lock().iter().filter_map(|(table, tls)| Validity::new(table, tls)).collect()
    }
}

/// Returns the message that lists the applied keys.
pub(crate) fn applied_text(reloaded: &Reloaded) -> String {
    match reloaded.applied.is_empty() {
        true => "reloaded: no setting was changed".to_owned(),
        false => format!("reloaded: {}", reloaded.applied.join(", ")),
    }
}

/// Returns the message that lists the keys that need a restart, if there are any.
pub(crate) fn restart_text(reloaded: &Reloaded) -> Option<String> {
    let keys = reloaded.needs_restart.join(", ");
    (!keys.is_empty()).then(|| format!("changed, but not in force until a restart: {keys}"))
}
