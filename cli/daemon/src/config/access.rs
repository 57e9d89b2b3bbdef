//! The `[access]` section: who has access, and how they authenticate.
use super::document::{Document, Section, ValueError};
use super::query::QueryConfig;
use super::values;
use ipnet::IpNet;
use metlog_http::access::{AccessConfig, Groups, TlsFiles, Token, User, password, token};
use metlog_read::Permissions;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use toml::de::DeValue;

/// The warning for a query port that stays on loopback, although `METLOG_BIND` asks for another IP address.
pub(crate) const ON_LOOPBACK: &str = "query.listen: only on loopback, because readers need not log in. To reach it from \
    outside, add [[access.users]] or [[access.tokens]], or set `insecure = true` in [access], and restart. To keep it \
    on loopback without this warning, set query.listen";

/// Reads `[access]`, including the users, tokens and groups.
pub(super) fn read(root: &mut Section<'_>, is_insecure_by_default: bool) -> (AccessConfig, Groups) {
    let mut section = root.section("access");
    let trusted_proxies = section.read("trusted_proxies", networks).unwrap_or_default();
    let groups = groups(&mut section);
    let users = users(&mut section, &groups, !trusted_proxies.is_empty());
    let tokens = tokens(&mut section, &groups);
    let day = Duration::from_secs(86_400);
    let config = AccessConfig {
        users,
        tokens,
        insecure: section.read("insecure", values::boolean).unwrap_or(is_insecure_by_default),
        trusted_proxies,
        user_header: section.read("user_header", header).unwrap_or_else(|| "x-forwarded-user".to_owned()),
        hosts: section.read("hosts", values::texts).unwrap_or_default(),
        session_time: section
            .read("session_time", values::duration(Duration::from_secs(60)..=90 * day))
            .unwrap_or(Duration::from_secs(12 * 3_600)),
        tls: tls(&mut section, |_| ()).0,
    };
    if !config.trusted_proxies.is_empty() && config.users.is_empty() && groups.is_empty() {
        let message = "requires [[access.users]] or [[access.groups]]: other users have no permissions";
        section.problem("trusted_proxies", message);
    }
    if !groups.is_empty() && config.trusted_proxies.is_empty() && !config.is_required() {
        section
            .problem("groups", "requires `trusted_proxies`, [[access.users]] or [[access.tokens]]: nobody can log in");
    }
    if !groups.is_empty() && groups.header == config.user_header {
        section.problem("groups", "requires a `group_header` other than `user_header`");
    }
    section.finish();
    (config, groups)
}

/// Whether queries may be served on addresses other than loopback. They may if readers must log in, or if `insecure` is
/// set.
pub(crate) fn allows_remote(access: &AccessConfig, groups: &Groups) -> bool {
    access.is_required() || !groups.is_empty() || access.insecure
}

/// Reports an error if a query address is reachable beyond loopback without authentication, unless `insecure` is set.
pub(super) fn check(document: &Document<'_>, access: &AccessConfig, groups: &Groups, query: &QueryConfig) {
    if allows_remote(access, groups) {
        return;
    }
    let open = |address: &&SocketAddr| !address.ip().to_canonical().is_loopback();
    for (key, addresses) in [("query.listen", &query.listen), ("query.flight", &query.flight)] {
        let Some(address) = addresses.iter().find(open) else { continue };
        let message = format!(
            "anyone who can reach {address} could read everything: configure [[access.users]] or \
             [[access.tokens]], or set `insecure = true` in [access]"
        );
        document.conflict(&[key], message);
    }
}

/// Describes the first entry whose `loggers` have a `*`. As a prefix, it would grant more than it has so far.
pub(crate) fn logger_pattern_problem(access: &AccessConfig, groups: &Groups) -> Option<String> {
    let of_users = access.users.iter().map(|user| &user.permissions);
    let of_tokens = access.tokens.iter().map(|token| &token.permissions);
    groups.permissions.values().chain(of_users).chain(of_tokens).find_map(|permissions| {
        let pattern = permissions.loggers()?.iter().find(|logger| logger.contains('*'))?;
        let name = permissions.user()?;
        Some(format!(
            "access: `{pattern}` in the loggers of {name} is no pattern there, and matches only that very name. Give \
             the pattern to a service in [[services]] and name that service, or remove `loggers` to allow all"
        ))
    })
}

/// Reads the certificate and key of a `tls` table. The closure `more` reads any other keys of the table.
pub(super) fn tls<T>(section: &mut Section<'_>, more: impl FnOnce(&mut Section<'_>) -> T) -> (Option<TlsFiles>, T) {
    let mut tls = section.section("tls");
    let files = (tls.read("certificate", values::path), tls.read("key", values::path));
    let has = (tls.has("certificate"), tls.has("key"));
    match has {
        (true, false) => tls.problem("certificate", "needs a `key` as well"),
        (false, true) => tls.problem("key", "needs a `certificate` as well"),
        _ => (),
    }
    let more = more(&mut tls);
    tls.finish();
    let (Some(certificate), Some(key)) = files else { return (None, more) };
    (Some(TlsFiles { certificate, key }), more)
}

fn users(section: &mut Section<'_>, groups: &Groups, may_lack_passwords: bool) -> Vec<User> {
    let mut users = Vec::new();
    let mut names = BTreeSet::new();
    for mut user in section.sections("users") {
        let name = name(&mut user, &mut names);
        let password = user.read("password", password_hash);
        if !user.has("password") && !may_lack_passwords {
            user.problem("password", "is required: generate it with `metlog password`");
        }
        let permissions = member_permissions(&mut user, name.as_deref(), groups);
        user.finish();
        users.extend(name.zip(permissions).map(|(name, permissions)| User { name, password, permissions }));
    }
    users
}

fn tokens(section: &mut Section<'_>, groups: &Groups) -> Vec<Token> {
    let mut tokens = Vec::new();
    let mut names = BTreeSet::new();
    for mut token in section.sections("tokens") {
        let name = name(&mut token, &mut names);
        let sha256 = token.read("sha256", sha256);
        if !token.has("sha256") {
            token.problem("sha256", "is required: generate it with `metlog token`");
        }
        let expires = token.read("expires", time);
        let permissions = member_permissions(&mut token, name.as_deref(), groups);
        token.finish();
        tokens.extend(sha256.zip(permissions).map(|(sha256, permissions)| Token { sha256, expires, permissions }));
    }
    tokens
}

fn groups(section: &mut Section<'_>) -> Groups {
    let header = section.read("group_header", header).unwrap_or_else(|| "x-forwarded-groups".to_owned());
    let mut groups = Groups { header, ..Groups::default() };
    for mut group in section.sections("groups") {
        let name = group.read("name", group_name);
        group.require("name");
        if let Some((permissions, name)) = permissions(&mut group, name.as_deref()).zip(name)
            && groups.permissions.insert(name, permissions).is_some()
        {
            group.problem("name", "is already in use: names must be unique");
        }
        group.finish();
    }
    groups
}

fn group_name(value: &DeValue<'_>) -> Result<String, ValueError> {
    let name = values::text(value)?;
    match name.contains(',') || name.trim() != name {
        true => Err(ValueError::Constraint {
            rule: "must not contain commas, which separate groups, nor begin or end with a space",
        }),
        false => Ok(name),
    }
}

pub(super) fn name(section: &mut Section<'_>, names: &mut BTreeSet<String>) -> Option<String> {
    let name = section.read("name", user_name);
    section.require("name");
    if name.as_ref().is_some_and(|name| !names.insert(name.clone())) {
        section.problem("name", "is already in use: names must be unique");
    }
    name
}

#[derive(Clone, Copy)]
enum Role {
    Reader,
    Editor,
    Admin,
}

/// Reads the permissions of a user or token: either those of its `groups`, or its own.
fn member_permissions(section: &mut Section<'_>, name: Option<&str>, groups: &Groups) -> Option<Permissions> {
    let own = permissions(section, name);
    let names = section.read("groups", |value| known_groups(value, groups));
    if !section.has("groups") {
        return own;
    }

    for key in ["role", "loggers"].into_iter().filter(|key| section.has(key)) {
        section.problem(key, "comes from `groups`: remove one of the two keys");
    }
    groups.together(name?, names?.iter().map(String::as_str))
}

fn known_groups(value: &DeValue<'_>, groups: &Groups) -> Result<Vec<String>, ValueError> {
    let names = values::texts(value)?;
    if names.is_empty() {
        return Err(ValueError::Constraint { rule: "must name at least one of [[access.groups]]" });
    }
    match names.iter().find(|name| !groups.permissions.contains_key(*name)) {
        Some(unknown) => Err(ValueError::item(unknown, "is not in [[access.groups]]")),
        None => Ok(names),
    }
}

fn permissions(section: &mut Section<'_>, name: Option<&str>) -> Option<Permissions> {
    let roles = &[("reader", Role::Reader), ("editor", Role::Editor), ("admin", Role::Admin)];
    let role = section.read("role", values::choice(roles));
    let loggers = section.read("loggers", values::texts);
    let name = name?;
    match role.unwrap_or(Role::Reader) {
        // `loggers` is `None` both for an invalid list and for an absent one, which means all loggers. Give no
        // permissions for an invalid list, so that a mistake cannot widen access.
        _ if section.has("loggers") && loggers.is_none() => None,
        _ if section.has("role") && role.is_none() => None,
        Role::Admin if loggers.is_some() => {
            section.problem("loggers", "an admin sees all loggers: remove this key, or use the reader role");
            None
        }
        Role::Admin => Some(Permissions::admin(name)),
        Role::Editor => Some(Permissions::editor(name, loggers)),
        Role::Reader => Some(Permissions::reader(name, loggers)),
    }
}

fn user_name(value: &DeValue<'_>) -> Result<String, ValueError> {
    let name = values::text(value)?;
    match name.contains([':', '\n', '\r', '\0']) {
        true => Err(ValueError::Contains { what: "colons or line breaks, which HTTP authentication does not allow" }),
        false => Ok(name),
    }
}

fn password_hash(value: &DeValue<'_>) -> Result<String, ValueError> {
    let hash = values::text(value)?;
    password::check_hash(&hash).map_err(ValueError::refused)?;
    Ok(hash)
}

pub(super) fn sha256(value: &DeValue<'_>) -> Result<[u8; 32], ValueError> {
    let text = values::text(value)?;
    token::parse_hash(&text)
        .ok_or(ValueError::Malformed { expected: "64 hexadecimal digits, as printed by `metlog token`" })
}

/// Parses a date such as `"2027-01-31"`, which means the end of that day, or a time such as `"2027-01-31T12:00:00Z"`.
/// The quotes are optional. Returns seconds since 1970.
pub(super) fn time(value: &DeValue<'_>) -> Result<i64, ValueError> {
    let refused = || ValueError::Malformed {
        expected: "a date such as \"2027-01-31\" or a time such as \"2027-01-31T12:00:00Z\"",
    };
    let text = match value {
        DeValue::Datetime(time) => time.to_string(),
        value => values::text(value).map_err(|_| refused())?,
    };
    token::parse_time(&text).ok_or_else(refused)
}

fn header(value: &DeValue<'_>) -> Result<String, ValueError> {
    let name = values::text(value)?.to_ascii_lowercase();
    match reqwest::header::HeaderName::try_from(&name) {
        Ok(_) if name != "authorization" && name != "cookie" && name != "host" => Ok(name),
        _ => Err(ValueError::Malformed { expected: "a header name such as \"X-Forwarded-User\"" }),
    }
}

pub(super) fn networks(value: &DeValue<'_>) -> Result<Vec<IpNet>, ValueError> {
    let parse = |text: &String| {
        text.parse().or_else(|_| text.parse::<IpAddr>().map(IpNet::from)).map_err(|_| {
            ValueError::item(text, "is neither an address such as \"127.0.0.1\" nor a network such as \"10.0.0.0/8\"")
        })
    };
    values::texts(value)?.iter().map(parse).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mistakes_in_groups_are_named() {
        for (text, expected) in [
            ("groups = [{ name = 'a' }]", "requires `trusted_proxies`"),
            ("trusted_proxies = ['::1']\ngroups = []", "requires [[access.users]] or [[access.groups]]"),
            ("trusted_proxies = ['::1']\ngroup_header = 'X-Forwarded-User'\ngroups = [{ name = 'a' }]", "other than"),
            ("groups = [{ name = 'cn=a,ou=b' }]", "must not contain commas"),
            ("groups = [{ role = 'admin' }]", "name: is required"),
            ("groups = [{ name = 'a' }, { name = 'a' }]", "must be unique"),
            ("users = [{ name = 'ann', groups = ['a'] }]", "is not in [[access.groups]]"),
            ("tokens = [{ name = 'ci', groups = [] }]", "must name at least one"),
            ("groups = [{ name = 'a' }]\nusers = [{ name = 'ann', groups = ['a'], role = 'admin' }]", "comes from"),
        ] {
            let found = crate::config::tests::problems(&format!("[access]\n{text}"));
            assert!(found.contains(expected), "{found}");
        }
    }

    #[test]
    fn parses_proxies_as_networks_or_single_addresses() {
        let parse = |text: &str| networks(DeValue::parse(&format!("[\"{text}\"]")).unwrap().get_ref());
        for (text, network) in [("10.0.0.0/8", "10.0.0.0/8"), ("127.0.0.1", "127.0.0.1/32"), ("::1", "::1/128")] {
            assert_eq!(parse(text).unwrap()[0].to_string(), network);
        }
        for invalid in ["", "10.0.0.0/33", "10.0.0.0/", "example.org", "::1/129", "10.0.0/8"] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
