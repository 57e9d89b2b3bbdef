//! Suggests a replacement for an unknown name: the closest spelling, or metlog's name for another system's column.

/// Column names that other systems use, each with metlog's equivalent.
const COLUMNS_ELSEWHERE: [(&str, &str); 17] = [
    ("app", "logger"),
    ("body", "payload"),
    ("date", "dt"),
    ("day", "dt"),
    ("host", "hostname"),
    ("level", "severity"),
    ("message", "payload"),
    ("metric", "name"),
    ("msg", "payload"),
    ("program", "logger"),
    ("service", "logger"),
    ("text", "payload"),
    ("time", "timestamp"),
    ("ts", "timestamp"),
    ("labels", "tags"),
    ("facility", "type"),
    ("process_id", "pid"),
];

/// Returns metlog's name for a column that other systems call `name`.
pub fn called_elsewhere(name: &str) -> Option<&'static str> {
    COLUMNS_ELSEWHERE.iter().find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, ours)| *ours)
}

/// Returns the closest of `names`, if any is close enough: it differs by at most one edit per three letters, or by a
/// single edit. A name of three or more letters is also close to the names that begin with it.
pub fn nearest<'a>(name: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let written = name;
    let name = name.to_lowercase();
    let allowed = (name.chars().count() / 3).max(1);
    let near = names.filter(|other| *other != written).map(|other| {
        let lower = other.to_lowercase();
        let distance = strsim::osa_distance(&name, &lower);
        let is_longer = name.len() >= 3 && (lower.starts_with(&name) || name.starts_with(&lower) && lower.len() >= 3);
        let distance = if is_longer { distance.min(allowed) } else { distance };
        (distance, lower.len().abs_diff(name.len()), other)
    });
    let best = near.filter(|(distance, ..)| *distance <= allowed).min();
    best.map(|(.., other)| other)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_name_is_near() {
        let names = ["timestamp", "received_at", "type", "logger", "severity", "hostname", "pid", "payload", "fields"];
        for (name, expected) in [
            ("loger", Some("logger")),
            ("payloads", Some("payload")),
            ("Hostname", Some("hostname")),
            ("time", Some("timestamp")),
            ("received", Some("received_at")),
            ("tpye", Some("type")),
            ("quux", None),
            ("x", None),
        ] {
            assert_eq!(nearest(name, names.into_iter()), expected, "{name}");
        }
    }
}
