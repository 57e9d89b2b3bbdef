//! Decides which changed keys a running process can apply. Such keys are *live*, and every other key needs a restart.
use super::credentials;
use crate::config::Config;
use crate::config::keys::{LIVE, READERS, RETENTION, RULES};
use crate::failure::Failure;
use std::collections::BTreeSet;

/// Whether `key` is `path` itself, or a key in the table at `path`.
fn is_within(key: &str, path: &str) -> bool {
    key.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

pub(super) fn has(keys: &BTreeSet<String>, path: &str) -> bool {
    keys.iter().any(|key| is_within(key, path))
}

/// Whether `key` can be applied without a restart. `changed` has all changed keys, `started` is the configuration that
/// the process started with, and `new` is the reloaded one.
pub(crate) fn is_live(key: &str, changed: &BTreeSet<String>, started: &Config, new: &Config) -> bool {
    let is_in = |paths: &[&str]| paths.iter().any(|path| is_within(key, path));
    let keeps = |paths: &[&str]| !paths.iter().any(|path| has(changed, path));
    let both = |has: fn(&Config) -> bool| has(started) && has(new);
    let is_same_store = credentials::is_same_store(&started.sinks.parquet, &new.sinks.parquet);
    match key {
        // A certificate can be replaced, but turning TLS on or off would break the address's existing clients.
        _ if is_in(&["access.tls"]) => both(|config| config.access.tls.is_some()),
        "listener.tls.certificate" | "listener.tls.key" => both(|config| config.listener.tls.is_some()),
        "fleet.tls.certificate" | "fleet.tls.key" => {
            keeps(&["fleet.tls.ca", "fleet.tls.name"])
                && both(|config| config.fleet.as_ref().is_some_and(|fleet| fleet.certificate.is_some()))
        }
        // `listener.keys` has the keys that senders sign their datagrams with. They can be replaced, but signing cannot
        // be turned on or off, because each journal file records at its start whether signatures are required.
        //
        // With `[mesh]`, this process also runs a network prober, which signs its results with the first key that the
        // list had at start-up. That key must stay in the list.
        _ if is_in(&["listener.keys"]) => {
            let of_prober = started.listener.keys.first().filter(|_| started.mesh.is_there);
            both(|config| !config.listener.keys.is_empty())
                && of_prober.is_none_or(|key| new.listener.keys.contains(key))
        }
        // `listener.kubernetes` changes only with a restart. If it has changed, new log files must wait too. They would
        // otherwise be read without the pods' annotations from the Kubernetes API, so the logs of pods that an
        // annotation excludes would be stored.
        _ if is_in(&["listener.files"]) => keeps(&["listener.kubernetes"]),
        // The destination of the data changes only with a restart, whether it is a store or the gateways to which this
        // host forwards. A token, credential or retention that changes along with the destination must wait too, or it
        // would be applied to the old one.
        "sink.forward.token" => keeps(&["sink.forward.gateways"]),
        _ if credentials::is_key(key) => is_same_store,
        _ if is_in(&RETENTION) => is_same_store && started.warehouse.compactor == new.warehouse.compactor,
        _ => is_in(LIVE) || is_in(&RULES),
    }
}

/// Returns warnings if the reload opens an address to anyone. That happens when it removes the last token for sending
/// messages, or the last user, token or group for reading.
///
/// # Errors
/// If the file also changes those addresses, for example to loopback. An address changes only with a restart, so the
/// old one would be open to anyone until then.
pub(crate) fn check_openings(
    applied: &BTreeSet<String>,
    needs_restart: &BTreeSet<String>,
    new: &Config,
) -> Result<Vec<String>, Failure> {
    let mut warnings = Vec::new();
    let sending = (&["listener.submit.tokens"][..], &["listener.http"][..], new.listener.submit.is_open_to_all());
    let reading = (&READERS[..], &["query.listen", "query.flight"][..], !new.requires_authentication());
    for (credentials, addresses, is_open) in [sending, reading] {
        let Some(key) = credentials.iter().find(|key| is_open && has(applied, key)) else { continue };
        if let Some(address) = addresses.iter().find(|address| has(needs_restart, address)) {
            return Err(Failure::usage(format!(
                "{key}: the present {address} would be open to anyone, since it changes only with a restart: restart instead"
            )));
        }
        warnings.push(format!("{key}: {} now serves anyone who can reach it", addresses[0]));
    }
    Ok(warnings)
}

/// Returns a warning if the new file has fewer privacy rules than the number `in_force`.
///
/// # Errors
/// If privacy rules are gone from the file, and a key that needs a restart is gone too. Such a file is probably
/// incomplete, because it was read while it was being written.
pub(crate) fn check_privacy(
    in_force: usize,
    needs_restart: &BTreeSet<String>,
    new: &Config,
) -> Result<Option<String>, Failure> {
    let left = new.listener.privacy.len();
    if left >= in_force {
        return Ok(None);
    }
    match needs_restart.iter().find(|key| !new.settings.has(key)) {
        Some(key) => Err(Failure::usage(format!(
            "privacy.rules: the file has lost some of them and {key}, so it may be incomplete: if not, restart"
        ))),
        None => {
            Ok(Some(format!("privacy.rules: {left} of {in_force} are left, and what the others covered is now stored")))
        }
    }
}
