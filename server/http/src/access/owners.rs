//! Tells the library of saved items who can own an item, and what each owner may read now.
use super::Access;
use metlog_read::Permissions;
use metlog_read::permissions::owner::{Owner, Owners};
use std::collections::BTreeSet;

impl Owners for Access {
    fn has_any(&self) -> bool {
        self.is_required()
    }

    fn all(&self) -> Vec<Owner> {
        let policy = self.policy();
        let tokens = policy.config.tokens.iter().filter(|token| token.is_valid());
        let of_users = policy.config.users.iter().map(|user| &user.permissions);
        let everyone = of_users.chain(tokens.map(|token| &token.permissions));
        let names = BTreeSet::from_iter(everyone.filter(|it| it.groups().is_empty()).filter_map(Permissions::user));
        let groups = policy.groups.permissions.keys().map(|name| Owner::from_group(name));
        groups.chain(names.into_iter().map(|name| Owner::User(name.to_owned()))).collect()
    }

    fn of_owner(&self, owner: &Owner) -> Option<Permissions> {
        let policy = self.policy();
        match owner {
            Owner::User(name) => policy.config.permissions_of(name),
            // With only the remaining groups' loggers, the rule would resolve the others' alerts as if all were well.
            Owner::Groups(names) if !names.iter().all(|name| policy.groups.permissions.contains_key(name)) => None,
            Owner::Groups(names) => policy.groups.together(&owner.to_string(), names.iter().map(String::as_str)),
        }
    }
}
