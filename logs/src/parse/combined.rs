//! Reads the common and combined access log formats of Apache and nginx.
use super::logfmt::unquote;
use crate::record::Record;

/// Sets the payload to the request and adds the rest as fields. Returns the time; `None` if the line is something else.
pub fn read<'l>(line: &'l str, value: &mut String, record: &mut Record) -> Option<&'l str> {
    let mut add = |key: &str, value: &str| {
        if !matches!(value, "-" | "") {
            record.fields.push(key, value);
        }
    };
    let (who, rest) = line.split_once(" [")?;
    let (time, rest) = rest.split_once("] ").filter(|(time, _)| time.contains('/'))?;
    let (mut client, mut who) = who.split_once(' ')?;
    // Apache's `vhost_combined` starts with the virtual host and its port.
    if client.contains(':') && who.split(' ').count() == 3 && !who.starts_with("- ") {
        add("vhost", client);
        (client, who) = who.split_once(' ')?;
    }
    let (ident, user) = who.split_once(' ')?;
    let mut words = unquote(rest, &mut record.payload)?.strip_prefix(' ')?.splitn(3, ' ');
    let (status, bytes, mut rest) = (words.next()?, words.next()?, words.next().unwrap_or_default());
    let is_number = |text: &str| text == "-" || text.parse::<u64>().is_ok();
    if !is_number(status) || !is_number(bytes) {
        return None;
    }
    for (key, value) in [("client", client), ("ident", ident), ("user", user)] {
        add(key, value);
    }
    if let Some((start, protocol)) = record.payload.rsplit_once(' ')
        && let Some((method, path)) = start.split_once(' ').filter(|_| protocol.starts_with("HTTP/"))
    {
        for (key, value) in [("method", method), ("path", path), ("protocol", protocol)] {
            add(key, value);
        }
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
    Some(time)
}
