//! Registers the listener and the TLS certificates with the reloader, and prepares their changes.
use super::{Apply, Change, Reloader};
use crate::config::{Config, keys};
use crate::failure::Failure;
use metlog_http::access::TlsFiles;
use metlog_listener::Listener;
use metlog_net::Tls;
use metlog_sink::forward::Token;
use parking_lot::Mutex;
use std::sync::Arc;

/// Makes every reload read a certificate again, since the files can change while the configuration stays the same.
/// `table` is the certificate's configuration table, and `files` finds the file names in a configuration.
pub fn certificate(reloader: &Reloader, table: &'static str, tls: Option<Tls>, files: fn(&Config) -> Option<TlsFiles>) {
    let Some(tls) = tls else { return };
    reloader.certificates.lock().push((table, tls.clone()));
    reloader.add(move |change| {
        let is_deferred = ["certificate", "key"].iter().any(|key| change.defers(&format!("{table}.{key}")));
        let Some(TlsFiles { certificate, key }) = files(change.config).filter(|_| !is_deferred) else {
            return Ok(None);
        };
        let renewal = tls.renewal(&certificate, &key).map_err(|error| Failure::usage(format!("{table}: {error}")))?;
        Ok(Some(Box::new(move || renewal.apply())))
    });
}

/// Makes reloads update the listener's certificate, rules, signing keys, followed files and tokens.
/// `token` is set on a host that forwards its data to gateways instead of storing it, and authenticates the host there.
pub(crate) fn follow_listener(reloader: &Reloader, listener: &Listener, token: Option<Token>) {
    certificate(reloader, "listener.tls", listener.tls(), |config| {
        config.listener.tls.clone().map(|tls| TlsFiles { certificate: tls.certificate, key: tls.key })
    });
    // Rules are applied first, so that a new input never runs without the privacy rules from the same reload.
    follow_rules(reloader, listener.clone());
    let listener = listener.clone();
    reloader.add(move |change| Ok(Some(inputs(listener.clone(), change))));
    let Some(token) = token else { return };
    reloader.add(move |change| {
        let forward = change.config.sinks.forward.as_ref().filter(|_| change.has("sink.forward.token"));
        let Some(forward) = forward else { return Ok(None) };
        let next = Token::new(&forward.token).map_err(|error| Failure::usage(format!("sink.forward: {error}")))?;
        let token = token.clone();
        Ok(Some(Box::new(move || token.replace(&next))))
    });
}

/// Makes reloads update the listener's rules and signing keys, which the listener replaces together. If only the rules
/// are to change, the keys in force are passed again, because those in the new file may need a restart.
fn follow_rules(reloader: &Reloader, listener: Listener) {
    let keys_in_force = Arc::new(Mutex::new(reloader.started.listener.keys.clone()));
    reloader.add(move |change| {
        let has_keys = change.has("listener.keys");
        if !has_keys && !keys::RULES.iter().any(|path| change.has(path)) {
            return Ok(None);
        }
        let mut config = change.config.listener.clone();
        if !has_keys {
            config.keys.clone_from(&keys_in_force.lock());
        }
        let options = change.config.intake.clone();
        let listener = listener.clone();
        let keys_in_force = Arc::clone(&keys_in_force);
        Ok(Some(Box::new(move || {
            listener.replace_rules(&config, &options);
            *keys_in_force.lock() = config.keys;
        })))
    });
}

fn inputs(listener: Listener, change: &Change<'_>) -> Apply {
    let config = change.config.listener.clone();
    let options = change.config.intake.clone();
    let has_files = change.has("listener.files");
    Box::new(move || {
        if has_files {
            listener.replace_files(&options);
        }
        listener.replace_tokens(config.submit, options.gateway_tokens);
    })
}
