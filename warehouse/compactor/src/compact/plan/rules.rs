//! The rules that decide which objects and rows survive. Each rule is a pure function of a listing, a manifest and the
//! time, so the tests below need no store.
//!
//! An original's name, such as `web-7`, consists of the listener's name and the number of a segment.
use super::Listing;
use crate::catalog::{HourState, Merged, State};
use crate::compact::context::is_guard;
use crate::compact::settings::Cutoffs;
use crate::layout::Kind;
use crate::storage::Listed;
use metlog_model::time::{HOUR, Hour};
use metlog_store::MOVED;
use object_store::path::Path;
use std::collections::BTreeSet;

/// A listener's last segment counts as [settled](is_settled) after this many µs. By then the listener is assumed to
/// have learnt that the segment is stored.
const SETTLED_AFTER_MICROS: i64 = 7 * 24 * HOUR;

/// Which of an hour's rows the compactor must remove.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::compact) enum Removal {
    /// All rows stay.
    Nothing,
    /// All rows have expired, so the objects are deleted unread.
    WholeHour,
    /// The objects must be read, to find the rows that have expired or are being erased.
    MatchingRows,
}

/// Decides what must be removed from an hour that has objects. `checked_rules` identifies the retention rules that an
/// earlier run of the compactor has found to match none of the hour's rows.
pub(in crate::compact) fn removal(
    cutoffs: &Cutoffs,
    hour: Hour,
    checked_rules: Option<u32>,
    is_erasure: bool,
) -> Removal {
    let has_unchecked_rules = cutoffs.rules(hour).is_some_and(|rules| checked_rules != Some(rules));
    if cutoffs.expires_all(hour) {
        Removal::WholeHour
    } else if is_erasure || has_unchecked_rules {
        Removal::MatchingRows
    } else {
        Removal::Nothing
    }
}

/// True if an original is *settled*: its listener will not store the original again, so a merged object may replace it.
///
/// A listener stores a segment again if it has not learnt that its first attempt succeeded. But it starts on a segment
/// only once it knows that the previous one is stored, so only its `last_segment` is in doubt. For example, `web-7` is
/// settled as soon as `web-8` has been seen.
pub(super) fn is_settled(original: &Listed, last_segment: Option<u64>, now: i64) -> bool {
    original.path.listener == MOVED
        || Kind::from(&original.path) != Kind::Original
        || last_segment.is_some_and(|last| last > original.path.segment)
        || original.meta.last_modified.timestamp_micros() + SETTLED_AFTER_MICROS <= now
}

/// Returns the state of a merged object according to a listing of its hour. `copy_size` is the size of the object's
/// copy, if the copy exists.
///
/// `None` means that the object is dropped from the manifest, so that readers use its inputs instead.
pub(super) fn state_after_listing(merged: &Merged, objects: &[Listed], copy_size: Option<u64>) -> Option<State> {
    let is_swapped = || merged.replacement_in(objects).is_some() && merged.inputs_in(objects).next().is_none();
    match merged.state {
        State::Copy => (copy_size == Some(merged.size)).then_some(State::Copy),
        State::Replacing if !is_swapped() => Some(State::Replacing),
        State::Replacing | State::Replaced => Some(State::Replaced),
    }
}

/// Returns the objects that no reader uses: the guards of finished replacements, inputs that were stored again after a
/// replacement, and the trace summaries of deleted originals.
pub(in crate::compact) fn leftovers(state: &HourState, listing: &Listing) -> Vec<Path> {
    let replaced = Merged::joint_cover(state.merged.iter().filter(|merged| merged.state == State::Replaced));
    let is_replaced = |object: &Listed| replaced.contains(&object.path);
    // Guards are deleted only once the inputs that were stored again are gone. Otherwise other engines would count the
    // rows of these inputs twice.
    let has_doubles = listing.objects.iter().any(is_replaced);
    let is_leftover = |object: &&Listed| if has_doubles { is_replaced(object) } else { is_guard(object) };
    let names: BTreeSet<_> = listing.objects.iter().filter_map(|object| object.meta.location.filename()).collect();
    let orphans =
        listing.summaries.iter().filter(|meta| meta.location.filename().is_some_and(|it| !names.contains(it)));
    let objects = listing.objects.iter().filter(is_leftover).map(|object| &object.meta);
    objects.chain(orphans).map(|meta| meta.location.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Retention;
    use crate::layout::MergedId;
    use metlog_model::object_path::ObjectPath;
    use metlog_model::table::Table;
    use object_store::ObjectMeta;
    use std::time::Duration;

    const TABLE: Table = Table::Spans;
    const AT: Hour = Hour(1_000);
    const SIZE: u64 = 100;

    /// Builds an object that was stored at the time 0.
    fn listed(path: ObjectPath) -> Listed {
        let location = Path::from(path.key());
        let meta = ObjectMeta { location, size: SIZE, last_modified: Default::default(), e_tag: None, version: None };
        Listed { path, meta }
    }

    fn original(listener: &str, segment: u64) -> Listed {
        listed(ObjectPath { table: TABLE, partition: AT.into(), listener: listener.to_owned(), segment })
    }

    fn id() -> MergedId {
        MergedId::new(1, 1)
    }

    /// Builds the merged object of `web-7` and `web-8`.
    fn merged(state: State) -> Merged {
        let inputs = [original("web", 7), original("web", 8)];
        Merged {
            id: id(),
            state,
            created_at: 0,
            size: SIZE,
            sides: Default::default(),
            summary_size: None,
            is_held: false,
            is_filtered: false,
            inputs: crate::catalog::fingerprint(&inputs),
            cover: inputs.iter().map(|input| &input.path).collect(),
        }
    }

    #[test]
    fn hour_is_deleted_unread_only_when_every_rule_has_expired_it() {
        let hours = |count: u64| Duration::from_secs(count * 3_600);
        let rules = vec![crate::RetentionRule::of_logger("debug", hours(10))];
        let retention = Retention { default: Some(hours(100)), rules };
        let cutoffs = Cutoffs::new(TABLE, Some(&retention), AT.start(), 0);
        let checked = cutoffs.rules(Hour(989));
        // Manifests have the checksums of earlier releases.
        assert_eq!(checked, Some(crc32c::crc32c(br#"["debug"][true, false]"#)));
        let other = checked.map(|rules| !rules);
        for (case, hour, checked_rules, is_erasure, expected) in [
            ("within every retention", 990, None, false, Removal::Nothing),
            ("within every retention, in an erasure", 990, None, true, Removal::MatchingRows),
            ("beyond one owner's", 989, None, false, Removal::MatchingRows),
            ("that was checked", 989, checked, false, Removal::Nothing),
            ("that was checked, in an erasure", 989, checked, true, Removal::MatchingRows),
            ("other rules were checked", 989, other, false, Removal::MatchingRows),
            ("the last hour within the default", 900, None, false, Removal::MatchingRows),
            ("beyond all", 899, None, false, Removal::WholeHour),
            ("beyond all, although checked", 899, checked, false, Removal::WholeHour),
        ] {
            assert_eq!(removal(&cutoffs, Hour(hour), checked_rules, is_erasure), expected, "{case}");
        }
    }

    #[test]
    fn without_retention_only_the_size_cap_removes_an_hour() {
        for (floor, hour, expected) in
            [(0, 0, Removal::Nothing), (AT.start(), AT.0, Removal::Nothing), (AT.start(), AT.0 - 1, Removal::WholeHour)]
        {
            let cutoffs = Cutoffs::new(TABLE, None, 2 * AT.start(), floor);
            assert_eq!(removal(&cutoffs, Hour(hour), None, false), expected, "{floor}, {hour}");
        }
    }

    #[test]
    fn original_is_settled_once_its_listener_cannot_store_it_again() {
        for (case, listener, last_segment, now, expected) in [
            ("a later segment is stored", "web", Some(8), 0, true),
            ("the last segment", "web", Some(7), 0, false),
            ("an unknown listener", "web", None, 0, false),
            ("the last segment, after nearly a week", "web", Some(7), SETTLED_AFTER_MICROS - 1, false),
            ("the last segment, after a week", "web", Some(7), SETTLED_AFTER_MICROS, true),
            ("a piece of a move", MOVED, None, 0, true),
            ("a merged object", crate::layout::MERGED, Some(7), 0, true),
        ] {
            assert_eq!(is_settled(&original(listener, 7), last_segment, now), expected, "{case}");
        }
    }

    #[test]
    fn listing_ends_a_replacement_only_when_the_inputs_are_gone_and_drops_only_waiting_copies() {
        use State::{Replaced, Replacing};
        let input = || original("web", 8);
        let replacement = || listed(id().path(TABLE, AT));
        for (case, state, objects, copy_size, expected) in [
            ("a copy", State::Copy, vec![input()], Some(SIZE), Some(State::Copy)),
            ("a copy that is gone", State::Copy, vec![input()], None, None),
            ("a copy that is cut short", State::Copy, vec![input()], Some(SIZE - 1), None),
            ("not in the table yet", Replacing, vec![input()], Some(SIZE), Some(Replacing)),
            ("an input is left", Replacing, vec![replacement(), input()], Some(SIZE), Some(Replacing)),
            ("everything is gone", Replacing, vec![], None, Some(Replacing)),
            ("swapped", Replacing, vec![replacement(), original("web", 9)], None, Some(Replaced)),
            ("an input has returned", Replaced, vec![replacement(), input()], None, Some(Replaced)),
        ] {
            assert_eq!(state_after_listing(&merged(state), &objects, copy_size), expected, "{case}");
        }
    }

    #[test]
    fn leftovers_are_replaced_inputs_and_only_then_guards() {
        let input = || original("web", 8);
        let late = || original("web", 9);
        let replacement = || listed(id().path(TABLE, AT));
        let guard = || original(crate::layout::GUARDS[0], 1);
        for (case, state, objects, expected) in [
            ("the input of a copy", State::Copy, vec![input()], vec![]),
            ("a late original", State::Replaced, vec![replacement(), late()], vec![]),
            ("an input has returned", State::Replaced, vec![replacement(), input(), late()], vec![input()]),
            ("a guard", State::Replaced, vec![replacement(), guard()], vec![guard()]),
            ("a guard beside an input", State::Replaced, vec![replacement(), guard(), input()], vec![input()]),
        ] {
            let state = HourState { merged: vec![merged(state)], ..HourState::default() };
            let expected: Vec<Path> = expected.into_iter().map(|object| object.meta.location).collect();
            assert_eq!(leftovers(&state, &Listing { objects, ..Listing::default() }), expected, "{case}");
        }
    }

    #[test]
    fn summary_is_a_leftover_once_its_original_is_gone() {
        let summary = |segment| {
            let Listed { path, meta } = original("web", segment);
            ObjectMeta { location: Path::from(metlog_model::trace_summary::key(&path)), ..meta }
        };
        let listing = Listing {
            objects: vec![original("web", 7)],
            summaries: vec![summary(7), summary(8)],
            ..Listing::default()
        };
        assert_eq!(leftovers(&HourState::default(), &listing), [summary(8).location]);
    }
}
