//! Derives a user's permissions from the groups that a trusted proxy names in a request header.
use axum::http::HeaderMap;
use metlog_read::Permissions;
use std::collections::{BTreeMap, BTreeSet};

/// The groups that have access.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Groups {
    /// The header that lists a user's groups, in lower case.
    pub header: String,
    /// The permissions of each group's members, by the group's name.
    pub permissions: BTreeMap<String, Permissions>,
}

impl Groups {
    /// True if no group has access.
    pub fn is_empty(&self) -> bool {
        self.permissions.is_empty()
    }

    /// Returns the combined permissions of the groups that a proxy's request names, or `None` if none of those groups
    /// is configured.
    pub(super) fn of_request(&self, user: &str, headers: &HeaderMap) -> Option<Permissions> {
        let names = headers.get_all(&self.header).iter().flat_map(|line| line.as_bytes().split(|byte| *byte == b','));
        self.together(user, names.filter_map(|name| str::from_utf8(name.trim_ascii()).ok()))
    }

    /// Returns the combined permissions of all groups, which is the most that a user can get through groups.
    pub(super) fn of_all(&self, user: &str) -> Option<Permissions> {
        self.together(user, self.permissions.keys().map(String::as_str))
    }

    /// Combines the permissions of groups into the highest role and the union of the loggers. Returns `None` if none of
    /// the groups is configured.
    pub(super) fn together<'n>(&self, user: &str, names: impl Iterator<Item = &'n str>) -> Option<Permissions> {
        let (names, groups): (Vec<&String>, Vec<&Permissions>) =
            names.filter_map(|name| self.permissions.get_key_value(name)).unzip();
        let loggers: Option<Vec<&BTreeSet<String>>> = groups.iter().map(|group| group.loggers()).collect();
        let loggers = loggers.map(|loggers| loggers.into_iter().flatten().cloned().collect());
        let permissions = match groups[..] {
            [] => return None,
            _ if groups.iter().any(|group| group.is_admin()) => Permissions::admin(user),
            _ if groups.iter().any(|group| group.can_edit()) => Permissions::editor(user, loggers),
            _ => Permissions::reader(user, loggers),
        };
        Some(permissions.in_groups(names.into_iter().cloned().collect()))
    }
}
