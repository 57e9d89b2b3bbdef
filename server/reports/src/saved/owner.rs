//! Decides who owns a saved item, and which loggers the item has.
//!
//! An item of a group has that group's present loggers. Any other item keeps the loggers in its file. So what an item
//! reads, and who sees and changes it, never depends on what has become of its author.
use super::item::{Item, Origin};
use super::{Error, Library};
use crate::distinct::distinct;
use metlog_engine::Permissions;
use metlog_read::permissions::owner::{Owner, Owners};
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a user has chosen in an item's form. `None` leaves a matter to the library.
#[derive(Debug, Clone)]
pub struct Choice {
    /// The [`Owner::id`] of the item's next owner.
    pub owner: Option<String>,
    /// Whether every user may open the item.
    pub is_shared: Option<bool>,
}

impl Choice {
    /// True if an item already is as chosen.
    pub(super) fn holds_for(&self, origin: &Origin) -> bool {
        self.owner.as_ref().is_none_or(|id| origin.owner.as_ref().is_some_and(|owner| owner.id() == *id))
            && self.is_shared.is_none_or(|is_shared| is_shared == origin.is_shared)
    }
}

impl Library {
    /// Gives the library the users and groups of its server. Without them, no item gets an owner.
    #[must_use]
    pub fn with_owners(self, owners: Arc<dyn Owners>) -> Library {
        Library { owners: Some(owners), ..self }
    }

    fn owners(&self) -> Option<&dyn Owners> {
        self.owners.as_deref().filter(|owners| owners.has_any())
    }

    /// True if the server has users, so that an item can be hidden from some.
    pub fn has_users(&self) -> bool {
        self.owners().is_some()
    }

    /// Returns `None` unless the item belongs to groups that this server has.
    fn group_permissions(&self, origin: &Origin) -> Option<Permissions> {
        self.owners()?.of_owner(origin.group()?)
    }

    /// Returns the loggers that an item has now. `None` means all.
    pub fn loggers(&self, origin: &Origin) -> Option<BTreeSet<String>> {
        match self.group_permissions(origin) {
            Some(group) => group.loggers().cloned(),
            None => origin.loggers.clone(),
        }
    }

    /// Replaces the copy of loggers in an item that was read from the store.
    pub(super) fn with_present_loggers(&self, mut item: Item) -> Item {
        item.origin.loggers = self.loggers(&item.origin);
        item
    }

    /// Returns the permissions that an item's rule runs with, or why it does not run.
    pub fn permissions_of_rule(&self, origin: &Origin) -> Result<Permissions, String> {
        match self.owners().zip(origin.group()) {
            Some((owners, group)) => owners
                .of_owner(group)
                .ok_or_else(|| format!("its owner ({group}) no longer has access; save it again to take it over")),
            None => Ok(Permissions::everything().within(origin.loggers.as_ref())),
        }
    }

    /// Returns the loggers that an item's team has gained, and that the item lacks because it belongs to no group. Leaves
    /// out those that the user may not read.
    pub fn lacking_loggers(&self, origin: &Origin, user: &Permissions) -> BTreeSet<String> {
        let Some((owners, own)) = self.owners().zip(origin.loggers.as_ref()) else { return BTreeSet::new() };
        let teams = match &origin.owner {
            Some(owner @ Owner::User(_)) => vec![owner.clone()],
            _ if self.group_permissions(origin).is_some() => Vec::new(),
            _ => owners.all(),
        };

        let teams = teams.iter().filter_map(|team| owners.of_owner(team)).filter(|team| team.covers(Some(own)));
        let gained = teams.flat_map(|team| team.loggers().map(|loggers| loggers - own).unwrap_or_default());
        gained.filter(|logger| user.sees_logger(logger)).collect()
    }

    /// Returns the owner that an item gets if the user saves it and chooses none, or `None` if the item then just keeps
    /// its loggers. `before` is `None` for a new item.
    ///
    /// An item without a group goes to the user only if that takes it from no team, and adds no other team's loggers.
    pub fn default_owner(&self, before: Option<&Origin>, by: &Permissions) -> Option<Owner> {
        let owners = self.owners()?;
        let Some(before) = before else { return Owner::from_user(by) };
        if self.group_permissions(before).is_some() {
            return before.owner.clone();
        }

        let editor = by.for_editing();
        Owner::from_user(by).filter(|_| editor.loggers() == before.loggers.as_ref() || is_one_team(owners, &editor))
    }

    /// Returns the owners that the user may give an item, with the default one first if there is one. An administrator
    /// may choose anybody, and others themselves or one of the groups in which they edit.
    pub fn possible_owners(&self, before: Option<&Origin>, by: &Permissions) -> Vec<Owner> {
        let Some(owners) = self.owners() else { return Vec::new() };
        let others = match by.is_admin() {
            true => owners.all(),
            false => by.groups().iter().map(|name| Owner::from_group(name)).collect(),
        };
        distinct(self.default_owner(before, by).into_iter().chain(Owner::from_user(by)).chain(others))
    }

    /// Returns the origin of the version that the user is about to save.
    ///
    /// # Errors
    /// If the user may not choose that owner.
    pub fn next_origin(
        &self,
        before: Option<&Origin>,
        chosen: Option<&Choice>,
        by: &Permissions,
    ) -> Result<Origin, Error> {
        let owner = match chosen.and_then(|chosen| chosen.owner.as_ref()) {
            None => self.default_owner(before, by),
            Some(id) => {
                let found = self.possible_owners(before, by).into_iter().find(|owner| owner.id() == *id);
                Some(found.ok_or(Error::OtherOwner)?)
            }
        };

        let own_loggers = || by.for_editing().loggers().cloned();
        let mut next = before.cloned().unwrap_or_else(|| Origin { loggers: own_loggers(), ..Origin::default() });
        next.author = by.user().map(str::to_owned);
        next.is_shared = chosen.and_then(|chosen| chosen.is_shared).unwrap_or(next.is_shared);

        match self.owners().zip(owner) {
            Some((_, owner)) if Owner::from_user(by).as_ref() == Some(&owner) && by.groups().is_empty() => {
                next.loggers = own_loggers();
                next.owner = Some(owner);
            }
            Some((owners, owner)) => {
                next.loggers = owners.of_owner(&owner).ok_or(Error::OtherOwner)?.loggers().cloned();
                next.owner = Some(owner);
            }
            // The item's group was removed. Without it, the rule runs again, with the loggers that it had.
            None if self.has_users() && next.group().is_some() => next.owner = None,
            None => {}
        }
        Ok(next)
    }
}

/// True if an editor's loggers are those of a single team: nobody has only a part of them.
fn is_one_team(owners: &dyn Owners, editor: &Permissions) -> bool {
    let Some(loggers) = editor.loggers().filter(|_| editor.groups().len() <= 1) else { return false };
    let has_only_a_part =
        |other: Permissions| !other.covers(Some(loggers)) && loggers.iter().any(|logger| other.sees_logger(logger));
    !owners.all().iter().filter_map(|owner| owners.of_owner(owner)).any(has_only_a_part)
}
