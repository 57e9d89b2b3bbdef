//! What holds for a key besides its value: whether it is a secret, whether a reload applies it, and which programs act
//! on it. A key that is not named here is no secret, needs a restart, and applies to every program.

/// The keys that decide when stored data is deleted.
pub(crate) const RETENTION: [&str; 6] = [
    "warehouse.retention",
    "warehouse.retention_rules",
    "warehouse.logger_retention",
    "warehouse.service_retention",
    "warehouse.service_message_retention",
    "warehouse.max_bytes",
];
/// The keys that say who may read.
pub(crate) const READERS: [&str; 3] = ["access.users", "access.tokens", "access.groups"];
/// The sections that a reload applies no matter which other keys have changed, except for `access.tls`. Keys that a
/// reload applies only under a condition are in `startup::reload::live`.
pub(crate) const LIVE: &[&str] = &[
    "access",
    "alert",
    "listener.submit",
    "listener.gateway",
    "listener.scrape",
    "sink.graphite.omit_tags",
    "sink.graphite.keep_tags",
];
/// The keys that transform or filter input before it is written to the *journal*, the local files of received messages.
pub(crate) const RULES: [&str; 4] = ["rules", "privacy", "listener.fields", "listener.input_fields"];

/// The keys that take effect only in a program that serves SQL.
pub(crate) const OF_SERVERS: [&str; 4] = ["alert.webhook", "alert.receivers", "web.reports", "query.flight"];

/// Which part of a value is secret.
pub(crate) enum Secret<'k> {
    Whole,
    /// The parts of a URL that can hold a credential.
    Url,
    /// That depends on the name of this HTTP header.
    Header(&'k str),
    /// That depends on the name of this option of the store.
    StoreOption(&'k str),
}

/// Returns what is secret in the value at `path`, such as `["alert", "webhook"]`.
pub(crate) fn secret_at<'k>(path: &[&'k str]) -> Option<Secret<'k>> {
    Some(match path {
        [.., "headers", name] => Secret::Header(name),
        ["sink", "parquet", "options", name] => Secret::StoreOption(name),
        ["sink", "parquet", "url"] => Secret::StoreOption("url"),
        ["sink", "forward", "gateways"] | ["alert", "webhook"] | ["alert", "receivers", "url"] => Secret::Url,
        [.., "token" | "bearer_token" | "password" | "routing_key"]
        | ["listener", "keys", _]
        | ["privacy", "rules", "key"] => Secret::Whole,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::tests::known_keys;

    #[test]
    fn every_listed_key_exists() {
        let known = known_keys();
        for key in [&RETENTION[..], &READERS, LIVE, &RULES, &OF_SERVERS].concat() {
            assert!(known.contains(key), "{key}");
        }
    }

    #[test]
    fn a_key_that_sounds_like_a_secret_is_one() {
        let reviewed = [
            // Names of files.
            "access.tls.key",
            "fleet.tls.key",
            "listener.tls.key",
            // Shown to every user.
            "alert.url",
            "web.url",
            // Its token is in a file.
            "listener.kubernetes.url",
            // Names of columns and fields.
            "listener.files[].message_key",
            "listener.files[].severity_key",
            "listener.files[].time_key",
            "listener.files[].type_key",
            "sink.kafka.topics[].key",
            // The sink registers it.
            "sink.http.url",
        ];
        let mut open = known_keys();
        open.retain(|key| {
            let plain = key.replace("[]", "");
            let sounds_secret = ["token", "password", "secret", "key", "url"].iter().any(|word| key.ends_with(word));
            sounds_secret && secret_at(&Vec::from_iter(plain.split('.'))).is_none() && !reviewed.contains(&key.as_str())
        });
        assert!(open.is_empty(), "add {open:?} to `secret_at`, or to `reviewed` with the reason");
    }
}
