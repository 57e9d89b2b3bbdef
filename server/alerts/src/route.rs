//! Which receivers get a rule's alerts.
use metlog_read::receiver::{DEFAULT_RECEIVER, default_names};
use serde::{Deserialize, Serialize};

/// Where a rule's new alerts go. `None` stands for the default receiver.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Route {
    /// The first receiver has its own field, since the state files of earlier releases have only this one.
    receiver: Option<String>,
    more_receivers: Vec<Option<String>>,
    /// The receivers that the rule names and this server lacks, with commas between them.
    pub unknown_receiver: Option<String>,
}

impl Route {
    /// Builds the route for the receiver names in a rule. The default receiver replaces any receiver that does not
    /// exist.
    pub(crate) fn new(names: &[String], exists: impl Fn(&str) -> bool) -> Route {
        let mut receivers = Vec::new();
        let mut unknown = Vec::new();
        for name in names {
            let is_named = name != DEFAULT_RECEIVER;
            if is_named && !exists(name) {
                unknown.push(name.as_str());
            }
            let receiver = (is_named && exists(name)).then(|| name.clone());
            if !receivers.contains(&receiver) && (receiver.is_some() || exists(DEFAULT_RECEIVER)) {
                receivers.push(receiver);
            }
        }
        let mut receivers = receivers.into_iter();
        let unknown_receiver = (!unknown.is_empty()).then(|| unknown.join(", "));
        let mut route =
            Route { receiver: receivers.next().flatten(), more_receivers: receivers.collect(), unknown_receiver };
        route.add_further_defaults(exists);
        route
    }

    /// Lets a route to the default receiver reach all default receivers. Returns true if the route lacked any.
    pub(crate) fn add_further_defaults(&mut self, exists: impl Fn(&str) -> bool) -> bool {
        let count = self.more_receivers.len();
        if self.receivers().any(Option::is_none) {
            for name in default_names().skip(1).take_while(|name| exists(name)) {
                if !self.names().any(|known| known == name) {
                    self.more_receivers.push(Some(name));
                }
            }
        }
        self.more_receivers.len() > count
    }

    /// Returns the receivers. There is always at least one.
    pub(crate) fn receivers(&self) -> impl Iterator<Item = &Option<String>> {
        std::iter::once(&self.receiver).chain(&self.more_receivers)
    }

    /// Returns the names of the receivers. The default receiver may be among them even if none is configured.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.receivers().map(|name| name.as_deref().unwrap_or(DEFAULT_RECEIVER))
    }
}
