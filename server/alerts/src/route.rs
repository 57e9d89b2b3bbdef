//! Which receivers get a rule's alerts.
//!
//! A rule that names no receiver notifies the *default*: all receivers named `default`, or else the only receiver.
use metlog_read::receiver::{DEFAULT_RECEIVER, is_default};
use serde::{Deserialize, Serialize};

/// Why a list of receivers' names cannot be obeyed.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// These names, with commas between them, are not configured.
    #[error("`{0}` is not in this server's configuration")]
    Unknown(String),
    /// No receiver is named, and there is no default among these.
    #[error("nobody would be notified: choose one of the receivers ({0}), or name one of them `{DEFAULT_RECEIVER}`")]
    NoDefault(String),
}

/// Checks that a rule with the receivers `names` notifies them, or the default if it names none. A server without any
/// receivers accepts all rules, since another server may notify.
///
/// # Errors
/// If a name is not `configured`, or nobody would be notified.
pub fn check_receivers(names: &[String], configured: &[String]) -> Result<(), RouteError> {
    let route = Route::new(names, configured);
    match &route.unknown_receiver {
        _ if configured.is_empty() => Ok(()),
        Some(unknown) => Err(RouteError::Unknown(unknown.clone())),
        None if route.reaches_any(configured) => Ok(()),
        None => Err(RouteError::NoDefault(configured.join(", "))),
    }
}

/// Where a rule's new alerts go. `None` stands for the receiver named `default`.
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
    /// Builds the route for the receiver names in a rule. The default replaces any name that is not `configured`.
    pub(crate) fn new(names: &[String], configured: &[String]) -> Route {
        let defaults = Vec::from_iter(configured.iter().filter(|name| is_default(name) || configured.len() == 1));
        let mut reached = if names.is_empty() { defaults.clone() } else { Vec::new() };
        let mut unknown = Vec::new();
        for name in names {
            if name == DEFAULT_RECEIVER {
                reached.extend(&defaults);
            } else if configured.contains(name) {
                reached.push(name);
            } else {
                unknown.push(name.as_str());
                reached.extend(&defaults);
            }
        }

        let first_mentions = reached.iter().enumerate().filter(|(at, name)| !reached[..*at].contains(name));
        let mut receivers = first_mentions.map(|(_, name)| (*name != DEFAULT_RECEIVER).then(|| String::clone(name)));
        let unknown_receiver = (!unknown.is_empty()).then(|| unknown.join(", "));
        Route { receiver: receivers.next().flatten(), more_receivers: receivers.collect(), unknown_receiver }
    }

    /// Adapts the last route of a rule that can no longer be read to the present receivers. Returns true if the route
    /// has changed.
    pub(crate) fn follow(&mut self, configured: &[String]) -> bool {
        let names = Vec::from_iter(self.names().map(str::to_owned));
        let new = Route { unknown_receiver: self.unknown_receiver.clone(), ..Route::new(&names, configured) };
        new.reaches_any(configured) && std::mem::replace(self, new) != *self
    }

    /// Returns true if anybody is notified.
    pub(crate) fn reaches_any(&self, configured: &[String]) -> bool {
        self.names().any(|name| configured.iter().any(|known| known == name))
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

#[cfg(test)]
mod tests {
    use super::*;

    fn list(names: &str) -> Vec<String> {
        names.split_terminator(',').map(str::to_owned).collect()
    }

    #[test]
    fn default_is_every_receiver_of_that_name_or_else_the_only_one() {
        for (names, configured, reached) in [
            ("", "chat", "chat"),
            ("default,chat", "chat", "chat"),
            ("caht", "chat", "chat"),
            ("", "default,chat,default (2)", "default,default (2)"),
            ("chat,caht", "default,chat", "chat,default"),
            ("default,chat", "chat,pager", "chat"),
        ] {
            assert_eq!(Vec::from_iter(Route::new(&list(names), &list(configured)).names()), list(reached), "{names}");
        }
    }

    #[test]
    fn among_several_receivers_without_a_default_a_rule_must_name_one() {
        let check = |names, configured| check_receivers(&list(names), &list(configured));
        assert_eq!(check("", "chat,pager"), Err(RouteError::NoDefault("chat, pager".to_owned())));
        assert_eq!(check("caht", "chat"), Err(RouteError::Unknown("caht".to_owned())));
        assert_eq!([check("pager", "chat,pager"), check("", "chat"), check("chat", "")], [Ok(()), Ok(()), Ok(())]);
    }
}
