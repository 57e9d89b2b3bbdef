//! *Notes* of what a listener has stored. With these notes, the loss of an object is noticed even if no compactor has
//! ever listed the object.
//!
//! A note is an empty object whose name lists the objects of one segment. Hours are counted from 1970:
//!
//! ```text
//! _owners/.stored/web-7-messages@490000-metrics@490000    segment 7 of `web` has objects in two tables
//! ```
//!
//! The listener writes the note after the objects. A compactor deletes the note once the catalog has a record of all
//! these objects.
use metlog_model::object_path::{ObjectPath, Partition, is_listener_name};
use metlog_model::table::Table;
use metlog_model::time::{Hour, TIMESTAMP_END};

/// The directory of the notes. The name cannot clash with the object by which a listener claims its name in `_owners`,
/// since no listener's name begins with a dot.
pub const DIRECTORY: &str = "_owners/.stored";
/// A note lists at most this many objects, which keeps its name within the length that file systems allow.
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

/// Parses a note's file name into the listed objects. Returns `None` for any other name, and for a note that names a
/// table of a newer release.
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
