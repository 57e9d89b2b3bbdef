//! Admission: decides what may be journaled. Signatures are checked and all rules applied here, before any byte reaches
//! the disk. If none are configured, datagrams pass unchanged.
use crate::config::Config;
use metlog_model::wire::v1::SigningKey;
use metlog_rules::{Rewriter, Rewritten, Rules, Settings};
use metlog_runtime::atomic_file;
use parking_lot::RwLock;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The file in the data directory with the key under which privacy rules keep series apart.
const SERIES_KEY_FILE: &str = "privacy.key";

/// Holds the current [`Checks`], which a reload can replace at any time.
#[derive(Debug)]
pub(crate) struct Admission {
    current: RwLock<Arc<Checks>>,
    /// The checks for [`Trust::Derived`], which have no rules.
    none: Arc<Checks>,
}

/// The signing keys and rules. One batch is checked against the same set throughout.
#[derive(Debug)]
pub(crate) struct Checks {
    keys: Vec<SigningKey>,
    pub rules: Rules,
}

/// The series of Prometheus that the rules drop on one input.
#[derive(Debug)]
pub(crate) struct DroppedSeries {
    pub(super) checks: Arc<Checks>,
    /// The input's key in `[listener]`.
    pub(super) input: Option<&'static str>,
}

impl DroppedSeries {
    pub(crate) fn contains(&self, labels: &[(&str, &str)]) -> bool {
        self.checks.rules.drops_labels(self.input, labels)
    }
}

/// Says where a batch enters the pipeline: which worker handles it, and which constant fields (configured keys and
/// values) its rows get.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Inlet<'f> {
    /// The index of the worker that handles the batch.
    pub worker: usize,
    /// The input's key in `[listener]`, if constant fields can be configured for that key.
    pub input: Option<&'static str>,
    /// The constant fields of an input that has no key in `[listener]`.
    pub fields: &'f [(String, String)],
    /// If set, the batch gets exactly these constant fields, in place of the currently configured ones.
    pub exact: Option<&'f [(String, String)]>,
}

impl Inlet<'static> {
    /// The inlet for the input with this key in `[listener]`.
    pub(crate) fn for_input(worker: usize, input: &'static str) -> Inlet<'static> {
        Inlet { input: Some(input), ..worker.into() }
    }
}

impl From<usize> for Inlet<'_> {
    fn from(worker: usize) -> Self {
        Inlet { worker, input: None, fields: &[], exact: None }
    }
}

/// How the sender of a batch is authorised.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trust {
    /// By a signature, if keys are configured.
    Signature,
    /// The input has already authorised the sender, so no signature is needed.
    Authorised,
    /// This process has computed the batch from stored rows, so no rules or constant fields apply. A second hash, or a
    /// field that names this host, would make other series than the same computation elsewhere.
    Derived,
}

/// The outcome for a datagram.
#[derive(Debug)]
pub(crate) enum Admitted {
    /// The datagram is journaled unchanged.
    AsItIs,
    /// Rules have changed the datagram, and the result is journaled.
    Rewritten(Rewritten),
    /// Nothing is journaled. Holds each reason with its number of messages.
    Refused(Vec<(&'static str, u64)>),
}

impl Admission {
    /// Starts with the signing keys and privacy rules of the configuration.
    pub(crate) fn new(config: &Config) -> Admission {
        let none = Arc::new(Checks { keys: Vec::new(), rules: Rules::new(&[], &Settings::default()) });
        Admission { current: RwLock::new(Checks::new(config, &Settings::default())), none }
    }

    /// Replaces the checks for the batches that begin later.
    pub(crate) fn replace(&self, config: &Config, settings: &Settings) {
        let checks = Checks::new(config, settings);
        *self.current.write() = checks;
    }

    pub(crate) fn current(&self) -> Arc<Checks> {
        self.current.read().clone()
    }

    pub(crate) fn checks_for(&self, trust: Trust) -> Arc<Checks> {
        if trust == Trust::Derived { Arc::clone(&self.none) } else { self.current() }
    }
}

impl Checks {
    fn new(config: &Config, settings: &Settings) -> Arc<Checks> {
        let rules = Rules::new(&config.privacy, settings).with_json_tags(config.json_tags.clone());
        if !rules.privacy.is_empty() {
            let path = config.data.join(SERIES_KEY_FILE);
            match series_key(&path) {
                Ok(key) => rules.privacy.set_series_key(key),
                // The rules then use a random key, so nothing is revealed or rejected.
                Err(error) => tracing::error!("{}: {error}, so series with masked tags begin anew", path.display()),
            }
        }
        Arc::new(Checks { keys: config.keys.clone(), rules })
    }

    /// The part of rejected input that is safe to show to users. With privacy rules that is nothing, since the rules
    /// were not applied to the input.
    pub(crate) fn shown<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        if self.rules.privacy.is_empty() { bytes } else { b"" }
    }

    /// Verifies a datagram's signature and applies the rules. `code` identifies the datagram's format. If the journal
    /// `is_low_on_space`, a datagram that decoding would reject later is refused now.
    pub(crate) fn admit(
        &self,
        code: u8,
        datagram: &[u8],
        trust: Trust,
        is_low_on_space: bool,
        rewriter: &mut Rewriter<'_>,
    ) -> Admitted {
        if !self.keys.is_empty()
            && trust == Trust::Signature
            && let Err(reason) = metlog_formats::verify(code, datagram, &self.keys)
        {
            return Admitted::Refused(vec![(reason, metlog_formats::count(code, datagram))]);
        }
        // Skip the trial decoding for whole requests, such as OTLP's. They are validated on arrival, and decoding a
        // large one twice would slow an already slow path.
        if is_low_on_space
            && !metlog_formats::is_whole(code)
            && let Some(reasons) = metlog_formats::dry_run::rejections(code, datagram)
        {
            return Admitted::Refused(reasons);
        }
        match rewriter.rewrite(code, datagram) {
            None => Admitted::AsItIs,
            // Nothing is left in this format (`kept`) or another (`moved`), and no part counts as accepted
            // (`is_taken`).
            Some(rewritten) if rewritten.kept.is_empty() && rewritten.moved.is_empty() && !rewritten.is_taken => {
                Admitted::Refused(rewritten.rejected)
            }
            Some(rewritten) => Admitted::Rewritten(rewritten),
        }
    }
}

/// Reads the key in a file, which is created with a random key if it is missing.
fn series_key(path: &Path) -> io::Result<Vec<u8>> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            let key: [u8; 32] = rand::random();
            atomic_file::replace(path, &key).map(|()| key.to_vec())
        }
        read => read,
    }
}
