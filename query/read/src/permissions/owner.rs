//! The owners of saved reports and dashboards, and the interface through which a server says what they may read.
use super::Permissions;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The team that a saved item belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Owner {
    /// The loggers that a user or token outside any group had when the item got this owner. The item keeps them,
    /// whatever becomes of that user.
    User(String),
    /// One group, or several together. The item has their present loggers.
    Groups(BTreeSet<String>),
}

impl Owner {
    /// Returns the owner that stands for a user: the user's groups, or else the user. `None` on a server without users.
    pub fn from_user(user: &Permissions) -> Option<Owner> {
        if user.groups.is_empty() {
            return user.user.clone().map(Owner::User);
        }
        Some(Owner::Groups(user.groups.clone()))
    }

    /// Returns the owner that is a single group.
    pub fn from_group(name: &str) -> Owner {
        Owner::Groups([name.to_owned()].into())
    }

    /// Returns a text that identifies the owner in a form, such as `group:shop`. No group's name has a comma.
    pub fn id(&self) -> String {
        match self {
            Owner::User(name) => format!("user:{name}"),
            Owner::Groups(names) => format!("group:{}", joined(names, ",")),
        }
    }
}

impl std::fmt::Display for Owner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Owner::User(name) => write!(f, "the loggers of {name}"),
            Owner::Groups(names) if names.len() == 1 => write!(f, "group {}", joined(names, "")),
            Owner::Groups(names) => write!(f, "groups {}", joined(names, " and ")),
        }
    }
}

fn joined(names: &BTreeSet<String>, separator: &str) -> String {
    Vec::from_iter(names.iter().map(String::as_str)).join(separator)
}

/// The users, tokens and groups that a server has now.
pub trait Owners: Send + Sync {
    /// True if the server has any.
    fn has_any(&self) -> bool;

    /// Returns each group, and each user and valid token that is in no group.
    fn all(&self) -> Vec<Owner>;

    /// Returns what the groups or the user may read now, or `None` if they no longer have access.
    fn of_owner(&self, owner: &Owner) -> Option<Permissions>;
}
