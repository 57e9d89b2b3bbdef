//! Reads the common and combined access log formats of Apache and nginx.
//!
//! A line in the combined format, whose last two columns the common format lacks:
//!
//! ```text
//! 10.0.0.1 - ann [04/Mar/2025:05:06:07 +0000] "GET /cart HTTP/1.1" 200 512 "https://shop/" "curl/8.5"
//! client ident user time                      request              status bytes referer    user_agent
//! ```
use super::{Unit, add_duration, milliseconds, parts_of, split_at, split_last_word};
use crate::parse::head::without_colours;
use crate::parse::logfmt::unquote;
use crate::record::Record;
use std::borrow::Cow;
use std::net::{IpAddr, SocketAddr};

/// Sets the record's payload to the request, and adds the other columns as fields. Returns the text of the timestamp,
/// or `None` if the line is not in this format. `value` is scratch space.
pub(crate) fn read<'l>(line: &'l str, value: &mut String, record: &mut Record) -> Option<&'l str> {
    let mut add = |key: &str, value: &str| {
        if !matches!(value, "-" | "") {
            record.fields.push(key, value);
        }
    };
    let (who, rest) = split_before_time(line)?;
    let (time, rest) = split_at(rest, b']').filter(|(time, _)| time.bytes().any(|byte| byte == b'/'))?;
    let rest = rest.strip_prefix(' ')?;
    let Requester { hosts, ident, user } = Requester::parse(who)?;
    let (status, rest) = split_at(unquote(rest, &mut record.payload)?.strip_prefix(' ')?, b' ')?;
    let (bytes, mut rest) = split_at(rest, b' ').unwrap_or((rest, ""));
    let is_number = |text: &str| text == "-" || text.parse::<u64>().is_ok();
    if !is_number(status) || !is_number(bytes) {
        return None;
    }
    add_hosts(hosts, &mut add)?;
    // Nobody runs identd any more, so servers often log the virtual host in the ident column.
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

/// Splits a line at the ` [` that opens its time.
#[inline(always)]
fn split_before_time(line: &str) -> Option<(&str, &str)> {
    let (before, rest) = split_at(line, b'[')?;
    match before.strip_suffix(' ') {
        Some(before) => Some((before, rest)),
        // The first `[` opens an IPv6 address instead of the time.
        None => line.split_once(" ["),
    }
}

/// The columns before the time, such as `10.0.0.1 - ann`.
struct Requester<'l> {
    /// The client or a list of forwarded addresses, optionally after a virtual host.
    hosts: &'l str,
    ident: &'l str,
    user: &'l str,
}

impl<'l> Requester<'l> {
    #[inline(always)]
    fn parse(text: &'l str) -> Option<Requester<'l>> {
        let (before, last) = split_last_word(text)?;
        if let Some(hosts) = before.strip_suffix(" -") {
            return Some(Requester { hosts, ident: "-", user: last });
        }
        // A user name may contain spaces.
        if let Some((hosts, user)) = text.split_once(" - ") {
            return Some(Requester { hosts, ident: "-", user });
        }
        let (hosts, ident) = before.rsplit_once(' ')?;
        Some(Requester { hosts, ident, user: last })
    }
}

/// Finds the request's duration, in milliseconds, among the extra words at the end of a line. Tries a named value
/// (`rt=0.25`), then a last word with a unit (Traefik's `250ms`), then the first number that looks like nginx's
/// `$request_time`. A bare integer is ignored, because it could be anything.
fn duration(extra: &str) -> Option<f64> {
    let words = || extra.split(' ').map(|word| word.trim_matches(['"', ',', '[', ']']));
    words()
        .find_map(named_duration)
        .or_else(|| duration_with_unit(words().next_back()?))
        .or_else(|| words().find_map(bare_duration))
}

fn named_duration(word: &str) -> Option<f64> {
    match word.split_once(['=', ':'])? {
        ("rt" | "request_time", value) => milliseconds(value.trim_start_matches('"'), Unit::Seconds),
        _ => None,
    }
}

fn duration_with_unit(word: &str) -> Option<f64> {
    if word.ends_with('s') { milliseconds(word, Unit::Seconds) } else { None }
}

/// Reads seconds with three to six decimals, such as `0.250`. A longer whole part suggests a timestamp.
fn bare_duration(word: &str) -> Option<f64> {
    let (whole, fraction) = word.split_once('.')?;
    if whole.len() <= 5 && (3..=6).contains(&fraction.len()) { milliseconds(word, Unit::Seconds) } else { None }
}

/// Adds the fields for the text before the ident column: a client or a list of forwarded addresses, optionally after a
/// virtual host. Returns `None` for any other text.
fn add_hosts(text: &str, add: &mut impl FnMut(&str, &str)) -> Option<()> {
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
    // Apache may log the client's host name instead of its address.
    let is_name = vhost.contains(':') && list.bytes().all(is_allowed);
    let is_client = |word: &str| is_address(word) || word.parse::<SocketAddr>().is_ok();
    if vhost.ends_with(':') || !(is_name || addresses.clone().all(is_client)) {
        return None;
    }
    add("vhost", vhost);
    let mut known = addresses.filter(|address| *address != "-");
    match (known.next(), known.next()) {
        (client, None) => add("client", client.unwrap_or_default()),
        // The first address is known to be the client only if the list is a plain `X-Forwarded-For` header.
        (client, Some(_)) if list.split(", ").all(|address| !address.contains(' ')) => {
            add("client", client.unwrap_or_default());
            add("forwarded_for", list);
        }
        _ => add("addresses", list),
    }
    Some(())
}
