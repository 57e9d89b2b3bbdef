//! Reads the common and combined access log formats of Apache and nginx.
use super::{Unit, add_duration, milliseconds, parts_of, split_at, split_last_word};
use crate::parse::head::without_colours;
use crate::parse::logfmt::unquote;
use crate::record::Record;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

/// Sets the payload to the request and adds the rest as fields. Returns the time; `None` if the line is something else.
pub fn read<'l>(line: &'l str, value: &mut String, record: &mut Record) -> Option<&'l str> {
    let mut add = |key: &str, value: &str| {
        if !matches!(value, "-" | "") {
            record.fields.push(key, value);
        }
    };
    let (who, rest) = split_at(line, b'[')?;
    // An address of IPv6 may be in brackets too.
    let (who, rest) = who.strip_suffix(' ').map(|who| (who, rest)).or_else(|| line.split_once(" ["))?;
    let (time, rest) = split_at(rest, b']').filter(|(time, _)| time.bytes().any(|byte| byte == b'/'))?;
    let rest = rest.strip_prefix(' ')?;
    let (before, last) = split_last_word(who)?;
    let (hosts, ident, user) = match before.strip_suffix(" -") {
        Some(hosts) => (hosts, "-", last),
        // The name of a user may have spaces.
        None => match who.split_once(" - ") {
            Some((hosts, user)) => (hosts, "-", user),
            None => before.rsplit_once(' ').map(|(hosts, ident)| (hosts, ident, last))?,
        },
    };
    let (status, rest) = split_at(unquote(rest, &mut record.payload)?.strip_prefix(' ')?, b' ')?;
    let (bytes, mut rest) = split_at(rest, b' ').unwrap_or((rest, ""));
    let is_number = |text: &str| text == "-" || text.parse::<u64>().is_ok();
    if !is_number(status) || !is_number(bytes) {
        return None;
    }
    origin(hosts, &mut add)?;
    // Nobody runs identd any more, so a virtual host often has its place.
    add(if ident.contains('.') { "vhost" } else { "ident" }, ident);
    add("user", user);
    // Flask's development server colours the request.
    if let Cow::Owned(request) = without_colours(&record.payload) {
        record.payload = request;
    }
    for (key, value) in parts_of(&record.payload).into_iter().flatten() {
        add(key, value);
    }
    add("status", status);
    add("bytes", bytes);
    for key in ["referer", "user_agent"] {
        let Some(after) = unquote(rest, value) else { break };
        add(key, value);
        rest = after.trim_ascii_start();
    }
    // nginx's packages add an empty `X-Forwarded-For`.
    add("extra", if rest == "\"-\"" { "" } else { rest });
    if !rest.is_empty() {
        add_duration(duration(rest), &mut record.fields);
    }
    Some(time)
}

/// The duration among the words that a server adds: by its name, by its unit as in Traefik, or else the first number that
/// looks like nginx's `$request_time`. A bare whole number could be anything.
fn duration(extra: &str) -> Option<f64> {
    let words = || extra.split(' ').map(|word| word.trim_matches(['"', ',', '[', ']']));
    let named = |word: &str| {
        let (name, value) = word.split_once(['=', ':'])?;
        matches!(name, "rt" | "request_time").then(|| milliseconds(value.trim_start_matches('"'), Unit::Seconds))?
    };
    let with_unit = |word: &str| word.ends_with('s').then(|| milliseconds(word, Unit::Seconds))?;
    let bare = |word: &str| {
        let (whole, fraction) = word.split_once('.')?;
        (whole.len() <= 5 && (3..=6).contains(&fraction.len())).then(|| milliseconds(word, Unit::Seconds))?
    };
    (words().find_map(named)).or_else(|| words().next_back().and_then(with_unit)).or_else(|| words().find_map(bare))
}

/// Adds the fields for what precedes the ident: a client or a list of forwarded addresses, perhaps after a virtual host.
/// `None` if it is anything else.
fn origin(text: &str, add: &mut impl FnMut(&str, &str)) -> Option<()> {
    let is_allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b':' | b'-' | b'_' | b'%' | b'[' | b']' | b'*')
    };
    if text.bytes().all(is_allowed) {
        add("client", text);
        return Some(());
    }
    let is_address = |word: &str| word.parse::<IpAddr>().is_ok() || matches!(word, "-" | "unknown");
    let (vhost, list) = match text.split_once(' ') {
        Some((first, list)) if first.bytes().all(is_allowed) && !is_address(first) => (first, list),
        _ => ("", text),
    };
    let addresses = list.split([' ', ',', '(', ')', '"']).filter(|word| !word.is_empty());
    // Apache may look up the name of the client.
    let is_name = vhost.contains(':') && list.bytes().all(is_allowed);
    if vhost.ends_with(':')
        || !(is_name || addresses.clone().all(|it| is_address(it) || it.parse::<SocketAddr>().is_ok()))
    {
        return None;
    }
    add("vhost", vhost);
    let mut known = addresses.filter(|address| *address != "-");
    match (known.next(), known.next()) {
        (client, None) => add("client", client.unwrap_or_default()),
        // Only `X-Forwarded-For` on its own has a known order.
        (client, Some(_)) if list.split(", ").all(|address| !address.contains(' ')) => {
            add("client", client.unwrap_or_default());
            add("forwarded_for", list);
        }
        _ => add("addresses", list),
    }
    Some(())
}
