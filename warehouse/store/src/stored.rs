//! Notes of what a listener has stored, so that an object is missed even if it is lost before any pass has listed it.
//!
//! A note is an empty object, `<listener>-<segment>-<table>@<hour>-…`, that is written after the objects that it names.
//! A compactor deletes it once the catalog expects them all.
use metlog_model::object_path::{ObjectPath, Partition, is_listener_name};
use metlog_model::table::Table;
use metlog_model::time::{Hour, TIMESTAMP_END};

/// The directory of the notes. It cannot clash with a listener's claim, since no listener's name begins with a dot.
pub const DIRECTORY: &str = "_owners/.stored";
/// A note's name lists at most this many places, which keeps it within what file systems allow.
const PLACES_MAX: usize = 6;
const UNKNOWN: &str = "unknown";

/// The keys of the notes for a segment that has an object in each of these places.
pub fn keys(listener: &str, segment: u64, places: &[(Table, Partition)]) -> Vec<String> {
    let place = |(table, partition): &(Table, Partition)| {
        format!("-{}@{}", table.name(), partition.hour().map_or(UNKNOWN.to_owned(), |hour| hour.0.to_string()))
    };
    let names = places.chunks(PLACES_MAX).map(|places| places.iter().map(place).collect::<String>());
    names.map(|places| format!("{DIRECTORY}/{listener}-{segment}{places}")).collect()
}

/// The objects that a note's file name lists; `None` if it is no note, or has a table of a newer release.
pub fn objects(name: &str) -> Option<Vec<ObjectPath>> {
    let mut parts = name.split('-');
    let listener = parts.next().filter(|name| is_listener_name(name))?;
    let segment = parts.next()?.parse().ok()?;
    let object = |place: &str| {
        let (table, hour) = place.split_once('@')?;
        let partition = match hour {
            UNKNOWN => Partition::Unknown,
            number => Hour(number.parse().ok().filter(|hour| *hour <= Hour::of(TIMESTAMP_END).0)?).into(),
        };
        Some(ObjectPath { table: Table::from_name(table)?, partition, listener: listener.to_owned(), segment })
    };
    parts.map(object).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notes_name_every_object_in_short_file_names() {
        let listener = "w".repeat(metlog_model::object_path::LISTENER_BYTES_MAX);
        let partitions = (500_000..500_020).map(|hour| Hour(hour).into()).chain([Partition::Unknown]);
        let places: Vec<_> = partitions.flat_map(|partition| Table::ALL.map(|table| (table, partition))).collect();
        let keys = keys(&listener, u64::MAX, &places);
        let names = keys.iter().map(|key| key.rsplit('/').next().unwrap());
        assert!(names.clone().all(|name| name.len() < 240));
        let named: Vec<ObjectPath> = names.flat_map(|name| objects(name).unwrap()).collect();
        assert!(named.iter().all(|path| path.listener == listener && path.segment == u64::MAX));
        assert_eq!(named.iter().map(|path| (path.table, path.partition)).collect::<Vec<_>>(), places);
        assert_eq!(objects("web-1-colours@5"), None);
    }
}
