//! Remembers a configuration file's keys and values, so that a reload can tell which keys have changed.
use metlog_http::access::token;
use std::collections::{BTreeMap, BTreeSet};
use toml::de::{DeTable, DeValue};

/// The tables that turn something on even if they are empty. Each gets an entry of its own in `Settings`, so that
/// adding or removing the empty table counts as a change.
const SWITCHES: [&str; 2] = ["listener.journald", "mesh"];

/// A hash of each value, by the full path of its key. A list counts as one value, even a list of tables.
#[derive(Clone, Default)]
pub struct Settings(BTreeMap<String, [u8; 32]>);

/// Omits the hashes, since some are hashes of secrets.
impl std::fmt::Debug for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Settings")
    }
}

impl Settings {
    pub(in crate::config) fn from_table(root: &DeTable<'_>) -> Settings {
        let mut settings = Settings::default();
        root.iter().for_each(|(key, value)| settings.add(key.get_ref().to_string(), value.get_ref()));
        settings
    }

    fn add(&mut self, path: String, value: &DeValue<'_>) {
        let Some(table) = value.as_table() else {
            self.0.insert(path, token::hash(&text_of(value)));
            return;
        };
        table.iter().for_each(|(key, value)| self.add(format!("{path}.{}", key.get_ref()), value.get_ref()));
        if SWITCHES.contains(&path.as_str()) {
            self.0.insert(path, token::hash(""));
        }
    }

    /// True if the file sets nothing.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if the file sets this key.
    pub fn has(&self, key: &str) -> bool {
        self.0.contains_key(key)
    }

    /// Returns the keys that only one of the two files sets, or that have different values.
    pub(crate) fn differences(&self, other: &Settings) -> BTreeSet<String> {
        self.0.keys().chain(other.0.keys()).filter(|key| self.0.get(*key) != other.0.get(*key)).cloned().collect()
    }

    /// Copies the value of `key` from `from`, or removes the key if `from` lacks it.
    pub fn copy(&mut self, key: &str, from: &Settings) {
        match from.0.get(key) {
            Some(value) => self.0.insert(key.to_owned(), *value),
            None => self.0.remove(key),
        };
    }
}

/// Formats a value for comparison. The result does not depend on quoting, whitespace or the order of a table's keys:
/// `{ a = 'x', b = 1 }` and `{b=1, a="x"}` give the same text.
fn text_of(value: &DeValue<'_>) -> String {
    match value {
        DeValue::String(text) => format!("{text:?}"),
        DeValue::Integer(number) => number.to_string(),
        DeValue::Float(number) => number.to_string(),
        DeValue::Boolean(truth) => truth.to_string(),
        DeValue::Datetime(time) => time.to_string(),
        DeValue::Array(items) => {
            format!("[{}]", Vec::from_iter(items.iter().map(|it| text_of(it.get_ref()))).join(","))
        }
        DeValue::Table(table) => {
            let entries = table.iter().map(|(key, value)| format!("{:?}={}", key.get_ref(), text_of(value.get_ref())));
            format!("{{{}}}", Vec::from_iter(BTreeSet::from_iter(entries)).join(","))
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::config::tests::config;

    #[test]
    fn only_values_make_a_difference() {
        for (one, other, expected) in [
            ("[listener]\nworkers = 2", "# two\nlistener = { workers = 2 }\n[access]", ""),
            ("[[listener.files]]\npaths = ['a']\ntype = 'b'", "listener.files = [{ type = \"b\", paths = ['a'] }]", ""),
            ("listener.json_tags = ['a', 'b']", "listener.json_tags = ['a,b']", "listener.json_tags"),
            ("listener.workers = 2", "data = 'd'", "data listener.workers"),
            ("", "[listener.journald]", "listener.journald"),
        ] {
            let keys = config(one).settings.differences(&config(other).settings);
            assert_eq!(Vec::from_iter(keys).join(" "), expected, "{one}");
        }
    }
}
