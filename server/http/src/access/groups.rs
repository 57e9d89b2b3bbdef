//! Derives a user's permissions from the user's groups, which the configuration or a trusted proxy names.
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

    /// Combines the permissions of groups. The user reads the loggers of all, and edits those of the groups that may
    /// edit. Returns `None` if none of the groups is configured.
    pub fn together<'n>(&self, user: &str, names: impl Iterator<Item = &'n str>) -> Option<Permissions> {
        let groups = Vec::from_iter(names.filter_map(|name| self.permissions.get_key_value(name)));
        let editing = Vec::from_iter(groups.iter().copied().filter(|(_, group)| group.can_edit()));

        let permissions = match groups[..] {
            [] => return None,
            _ if groups.iter().any(|(_, group)| group.is_admin()) => Permissions::admin(user),
            _ if editing.is_empty() => Permissions::reader(user, loggers_of(&groups)),
            _ => Permissions::editor(user, loggers_of(&groups)).editing_only(loggers_of(&editing)),
        };

        let giving_role = if editing.is_empty() { groups } else { editing };
        Some(permissions.in_groups(giving_role.into_iter().map(|(name, _)| name.clone()).collect()))
    }
}

/// Returns the union of the groups' loggers. `None` means all.
fn loggers_of(groups: &[(&String, &Permissions)]) -> Option<Vec<String>> {
    let loggers: Option<Vec<&BTreeSet<String>>> = groups.iter().map(|(_, group)| group.loggers()).collect();
    Some(loggers?.into_iter().flatten().cloned().collect())
}
