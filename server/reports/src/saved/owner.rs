//! Decides who owns a saved item, and which loggers the item has.
//!
//! An item has the present loggers of its [`Owner`]. Its file also keeps a copy of them, which counts only if the item
//! has no owner, the owner has lost access, or the server has no users.
use super::item::{Item, Origin};
use super::{Error, Library};
use crate::distinct::distinct;
use metlog_engine::Permissions;
use metlog_read::permissions::owner::{Owner, Owners};
use std::collections::BTreeSet;
use std::sync::Arc;

impl Library {
    /// Gives the library the users and groups of its server. Without them, no item gets an owner.
    #[must_use]
    pub fn with_owners(self, owners: Arc<dyn Owners>) -> Library {
        Library { owners: Some(owners), ..self }
    }

    fn owners(&self) -> Option<&dyn Owners> {
        self.owners.as_deref().filter(|owners| owners.has_any())
    }

    /// Returns `None` if the item has no owner with access to this server.
    fn owners_permissions(&self, origin: &Origin) -> Option<Permissions> {
        self.owners()?.of_owner(origin.owner.as_ref()?)
    }

    /// Returns the loggers that an item has now. `None` means all.
    pub fn loggers(&self, origin: &Origin) -> Option<BTreeSet<String>> {
        match self.owners_permissions(origin) {
            Some(owner) => owner.loggers().cloned(),
            None => origin.loggers.clone(),
        }
    }

    /// Replaces the copy of loggers in an item that was read from the store.
    pub(super) fn with_present_loggers(&self, mut item: Item) -> Item {
        item.origin.loggers = self.loggers(&item.origin);
        item
    }

    /// Returns the permissions that an item's rule runs with, or why it does not run. The rule of an item without an
    /// owner reads no more than the item's author may, whose permissions `of_author` returns.
    pub fn permissions_of_rule(
        &self,
        origin: &Origin,
        of_author: impl Fn(&str) -> Option<Permissions>,
    ) -> Result<Permissions, String> {
        let is_gone = |who: String| format!("its {who} no longer has access; save it again to take it over");
        if let Some((owners, owner)) = self.owners().zip(origin.owner.as_ref()) {
            return owners.of_owner(owner).ok_or_else(|| is_gone(format!("owner ({owner})")));
        }
        let author = match &origin.author {
            // Whoever can save on a server without users can read everything.
            None => Permissions::everything(),
            Some(name) => of_author(name).ok_or_else(|| is_gone(format!("author `{name}`")))?,
        };
        Ok(author.within(origin.loggers.as_ref()))
    }

    /// Returns the loggers that an item's rule reads, or would read if it ran. `None` means all.
    pub fn loggers_of_rule(&self, origin: &Origin) -> Option<BTreeSet<String>> {
        match self.permissions_of_rule(origin, |name| self.owners()?.of_author(name)) {
            Ok(permissions) => permissions.loggers().cloned(),
            Err(_) => origin.loggers.clone(),
        }
    }

    /// True if the server has users, but none of them owns the item, so that its loggers follow nobody's.
    pub fn lacks_owner(&self, origin: &Origin) -> bool {
        self.owners().is_some() && self.owners_permissions(origin).is_none()
    }

    /// Returns the loggers that an item's rule lacks, of those that the user may read. For a user who may read all,
    /// these are the loggers of the teams that can see the rule.
    pub fn lacking_loggers(&self, origin: &Origin, user: &Permissions) -> BTreeSet<String> {
        let Some((owners, read)) = self.owners().zip(self.loggers_of_rule(origin)) else { return BTreeSet::new() };
        let mut teams = vec![user.clone()];
        if !user.is_restricted() {
            teams.extend(owners.all().iter().filter_map(|owner| owners.of_owner(owner)));
        }
        teams.retain(|team| team.covers(origin.loggers.as_ref()));
        teams.iter().filter_map(Permissions::loggers).flat_map(|loggers| loggers.difference(&read)).cloned().collect()
    }

    /// Returns the owner that an item gets if the user saves it and chooses none. `before` is `None` for a new item.
    ///
    /// An item that lacks an owner goes to the user only if that cannot take it away from a team: the user has exactly
    /// its loggers, or has saved it before and is restricted to one team.
    pub fn default_owner(&self, before: Option<&Origin>, by: &Permissions) -> Option<Owner> {
        let own = self.owners().and(Owner::from_user(by));
        let Some(before) = before else { return own };
        if !self.lacks_owner(before) {
            return before.owner.clone();
        }
        let is_of_one_team = by.is_restricted() && by.groups().len() <= 1;
        let is_author = before.author.as_deref() == by.user();
        own.filter(|_| by.loggers() == before.loggers.as_ref() || (is_author && is_of_one_team))
    }

    /// Returns the owners that the user may give an item, with the default one first if there is one. An administrator
    /// may choose anybody, and others themselves or one of their groups.
    pub fn possible_owners(&self, before: Option<&Origin>, by: &Permissions) -> Vec<Owner> {
        let Some(owners) = self.owners() else { return Vec::new() };
        let others = match by.is_admin() {
            true => owners.all(),
            false => by.groups().iter().map(|name| Owner::from_group(name)).collect(),
        };
        distinct(self.default_owner(before, by).into_iter().chain(Owner::from_user(by)).chain(others))
    }

    /// Returns the origin of the version that the user is about to save. `chosen` is an [`Owner::id`].
    ///
    /// # Errors
    /// If the user may not choose that owner.
    pub fn next_origin(
        &self,
        before: Option<&Origin>,
        chosen: Option<&str>,
        by: &Permissions,
    ) -> Result<Origin, Error> {
        let owner = match chosen {
            None => self.default_owner(before, by),
            Some(id) => {
                let found = self.possible_owners(before, by).into_iter().find(|owner| owner.id() == id);
                Some(found.ok_or(Error::OtherOwner)?)
            }
        };
        let loggers = before.map_or_else(|| by.loggers().cloned(), |before| before.loggers.clone());
        let origin = Origin { author: by.user().map(str::to_owned), owner, loggers };
        Ok(Origin { loggers: self.loggers(&origin), ..origin })
    }
}
