//! An immutable snapshot of who has access, and the rules for carrying sessions over to the next snapshot at a reload.
use super::config::{AccessConfig, Token, User};
use super::groups::Groups;
use super::token;
use axum::http::HeaderMap;
use metlog_read::Permissions;
use std::net::IpAddr;
use subtle::ConstantTimeEq;

/// The users, tokens and groups that are in force.
#[derive(Debug)]
pub(super) struct Policy {
    pub config: AccessConfig,
    pub groups: Groups,
    /// Host names a browser may use to reach the server on loopback.
    pub hosts: Vec<String>,
}

impl Policy {
    pub(super) fn new(config: &AccessConfig, groups: &Groups, hostname: &str) -> Policy {
        let own = (!hostname.is_empty()).then(|| hostname.to_owned());
        let hosts = config.hosts.iter().cloned().chain(own).collect();
        Policy { config: config.clone(), groups: groups.clone(), hosts }
    }

    /// True if clients must authenticate.
    pub(super) fn is_required(&self) -> bool {
        self.config.is_required() || !self.groups.is_empty()
    }

    pub(super) fn user(&self, name: &str) -> Option<&User> {
        self.config.users.iter().find(|known| known.name == name)
    }

    /// The hash of a user's password.
    pub(super) fn password(&self, user: &str) -> Option<&str> {
        self.user(user)?.password.as_deref()
    }

    /// Returns a token's permissions, or `None` if the token is unknown or has expired.
    pub(super) fn by_token(&self, token: &str) -> Option<Permissions> {
        let hash = token::hash(token);
        // Compare with all tokens, so that the time taken does not reveal which one matches.
        let tokens = self.config.tokens.iter();
        let found =
            tokens.fold(None, |found, known| if known.sha256.ct_eq(&hash).into() { Some(known) } else { found });
        found.filter(|known| known.is_valid()).map(|known| known.permissions.clone())
    }

    /// Whether `peer` is a trusted proxy. An IPv4-mapped IPv6 address counts as IPv4.
    pub(crate) fn is_trusted(&self, peer: IpAddr) -> bool {
        self.config.trusted_proxies.iter().any(|network| network.contains(&peer.to_canonical()))
    }

    /// The user named by a trusted proxy.
    pub(super) fn proxied<'h>(&self, headers: &'h HeaderMap, peer: IpAddr) -> Option<&'h str> {
        let name = headers.get(&self.config.user_header)?;
        self.is_trusted(peer).then(|| str::from_utf8(name.as_bytes()).unwrap_or_default())
    }

    /// Returns a configured user's own permissions. Any other user gets the permissions of the groups that the proxy
    /// names.
    pub(crate) fn by_proxy(&self, user: &str, headers: &HeaderMap) -> Option<Permissions> {
        match self.user(user) {
            Some(known) => Some(known.permissions.clone()),
            None if user.is_empty() => None,
            None => self.groups.of_request(user, headers),
        }
    }

    fn token_named(&self, name: &str) -> Option<&Token> {
        self.config.tokens.iter().find(|token| token.permissions.user() == Some(name))
    }

    /// Returns the new permissions of a session that began under the policy `before`, or `None` if the session must
    /// end. A session records a name, but not which credential started it. So it ends if any credential with that name
    /// is gone. For example, if a user and a token are both named `ann`, removing the token also ends the user's
    /// sessions.
    pub(crate) fn carry_over(&self, before: &Policy, session: &Permissions) -> Option<Permissions> {
        let name = session.user()?;
        let token = before.token_named(name);
        if token.is_some_and(|token| Some(token) != self.token_named(name)) {
            return None;
        }
        match (before.user(name), self.user(name)) {
            (Some(old), Some(new)) if old == new => Some(session.clone()),
            (Some(old), Some(new)) if old.password == new.password && token.is_none() => Some(new.permissions.clone()),
            (Some(_), _) => None,
            // No configured user had this name, so the session is from a token, or from a proxy's groups. If groups
            // were configured, it ends when they change, or when a configured user now has the name.
            (None, new) => {
                (before.groups.is_empty() || (before.groups == self.groups && new.is_none())).then(|| session.clone())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn policy(change: impl FnOnce(&mut AccessConfig)) -> Policy {
        let mut config = AccessConfig {
            users: Vec::new(),
            tokens: Vec::new(),
            insecure: false,
            trusted_proxies: Vec::new(),
            user_header: String::new(),
            hosts: Vec::new(),
            session_time: std::time::Duration::ZERO,
            tls: None,
        };
        change(&mut config);
        Policy::new(&config, &Groups::default(), "")
    }

    #[test]
    fn trusts_proxies_by_network() {
        for (network, peer, expected) in [
            ("10.0.0.0/8", "10.255.3.4", true),
            ("10.1.2.3/8", "10.255.3.4", true),
            ("10.0.0.0/8", "11.0.0.1", false),
            ("127.0.0.1/32", "127.0.0.2", false),
            ("127.0.0.1/32", "::ffff:127.0.0.1", true),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "::1", false),
            ("2001:db8::/33", "2001:db8:7fff::1", true),
            ("2001:db8::/33", "2001:db8:8000::1", false),
        ] {
            let policy = policy(|config| config.trusted_proxies.push(network.parse().unwrap()));
            assert_eq!(policy.is_trusted(peer.parse().unwrap()), expected, "{peer} in {network}");
        }
    }

    #[test]
    fn a_tokens_session_never_gets_the_permissions_of_a_user_with_its_name() {
        let reader = Permissions::reader("ann", None);
        let with = |permissions: Permissions| {
            policy(|config| {
                config.users.push(User { name: "ann".into(), password: None, permissions });
                config.tokens.push(Token { sha256: [0; 32], expires: None, permissions: reader.clone() });
            })
        };
        let before = with(Permissions::editor("ann", None));
        assert_eq!(before.carry_over(&before, &reader), Some(reader.clone()));
        assert_eq!(with(Permissions::admin("ann")).carry_over(&before, &reader), None);
    }
}
