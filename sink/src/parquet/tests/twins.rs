//! Tests that twins neither overwrite nor duplicate each other's rows, in a store without conditional writes.
//!
//! The warehouse's register has an entry for each recent segment, with the file's salt and length; copies of one file
//! have the same salt. `admit` explains the rules.
//!
//! The tests identify messages by their times: `segment(3, &[1, 2])` is segment 3 of the listener `l`, with messages at
//! 1 and 2 µs. A twin that has given up the name `l` continues as `l.twin`.
use super::faulty::{Fault, Faulty, Request};
use super::*;
use crate::parquet::register::KEPT;

/// The salts of two unrelated journal files.
const FILE: u64 = 1;
const OTHER_FILE: u64 = 2;
/// The lengths of a journal file before and after it has grown.
const SHORT: u64 = 1;
const LONG: u64 = 2;

/// A segment's journal file, with this salt and length.
fn origin(salt: u64, bytes: u64) -> Origin {
    Origin { fingerprint: Fingerprint { salt, bytes, checksum: 0 }, ..Origin::unique() }
}

fn segment(number: u64, timestamps: &[i64]) -> Batch {
    Batch { segment: number, ..batch_of(vec![messages(timestamps)]) }
}

fn sink(store: &Faulty) -> Parquet {
    Parquet::new(Config::default(), store.store())
}

/// Tries to store a segment with a new sink, and returns whether it was refused because its number is already used.
async fn is_refused(store: &Faulty, batch: &Batch, origin: &Origin) -> bool {
    match sink(store).store(batch, origin).await {
        Err(Unstored::Failed(error)) => panic!("{error}"),
        stored => stored.is_err(),
    }
}

/// The times of all stored messages, in order.
async fn stored_times(store: &Faulty) -> Vec<i64> {
    let objects = objects_in(&*store.objects).await.into_iter().filter(|(key, _)| key.starts_with("w/messages/"));
    let mut found: Vec<i64> = objects.flat_map(|(_, bytes)| times(&read(bytes))).collect();
    found.sort_unstable();
    found
}

/// Scenario: two twins store different rows as segment 3 at the same time. One of the twins wins, or both are refused.
#[tokio::test(start_paused = true)]
async fn racing_twins_never_both_get_a_number() {
    let mut winners = 0;
    for seed in 0..40 {
        let store = Faulty::with_latency(seed);
        // Each twin has one message, whose time is also the salt of the twin's journal file.
        let attempt = async |time: i64| !is_refused(&store, &segment(3, &[time]), &origin(time as u64, SHORT)).await;
        let granted = futures::future::join_all([1, 2].map(attempt)).await;
        let mut expected: Vec<i64> = Vec::new();
        for (time, is_granted) in [1, 2].into_iter().zip(granted) {
            if is_granted {
                expected.push(time);
            }
        }
        assert_eq!(stored_times(&store).await, expected, "seed {seed}");
        winners += expected.len();
    }
    assert!((1..40).contains(&winners), "the seeds cover races with and without a winner: {winners}");
}

#[tokio::test]
async fn a_number_stays_used_after_its_objects_and_its_entry_are_gone() {
    let store = Faulty::default();
    // Each segment's salt is its number. Only the highest number and the `KEPT` numbers below keep their entries.
    for number in 1..=2 * KEPT {
        assert!(!is_refused(&store, &segment(number, &[1]), &origin(number, SHORT)).await);
    }
    for key in store.keys("messages").await {
        store.objects.delete(&key.into()).await.unwrap();
    }
    assert_eq!(store.keys("_owners/.segments").await.len() as u64, KEPT + 1);
    // A twin's file, with the unused salt 0, is refused whether or not the number still has its entry.
    for number in [1, KEPT + 1, 2 * KEPT] {
        assert!(is_refused(&store, &segment(number, &[2]), &origin(0, SHORT)).await, "{number}");
    }
    let retried = 2 * KEPT - 1;
    assert!(!is_refused(&store, &segment(retried, &[1]), &origin(retried, SHORT)).await, "a late retry is accepted");
}

/// Scenario: segment 3 was stored with the rows 1 and 2 but without an entry, as earlier releases did.
#[tokio::test]
async fn an_object_without_an_entry_is_overwritten_only_if_no_row_is_lost() {
    for (number, timestamps, expect_refusal) in [
        // The new segment has all the stored rows.
        (3, &[1, 2][..], false),
        (3, &[1, 2, 3], false),
        // The new segment lacks stored rows.
        (3, &[1], true),
        (3, &[5], true),
        // A higher number is already stored.
        (2, &[HOUR], true),
    ] {
        let store = Faulty::default();
        // Unlike `store`, `write` makes no entry.
        sink(&store).write(&segment(3, &[1, 2])).await.unwrap();
        let refused = is_refused(&store, &segment(number, timestamps), &origin(FILE, SHORT)).await;
        assert_eq!(refused, expect_refusal, "{timestamps:?}");
        assert_eq!(stored_times(&store).await, if expect_refusal { &[1, 2] } else { timestamps });
    }
}

/// Scenario: a directory stores all rows but the last. A twin then stores all rows under its new name, and retries.
/// Guarantees: if the twin's file is a longer copy, only the last row is added. If the file is unrelated, all rows are.
#[tokio::test]
async fn equal_rows_are_left_out_only_for_a_copy_of_the_same_file() {
    let many_hours: Vec<i64> = (0..100).map(|hour| hour * HOUR).collect();
    for timestamps in [&[1, 1, HOUR][..], &many_hours] {
        for (salt, expected) in [(FILE, timestamps.len()), (OTHER_FILE, 2 * timestamps.len() - 1)] {
            let store = Faulty::default();
            sink(&store).store(&segment(3, &timestamps[..timestamps.len() - 1]), &origin(FILE, SHORT)).await.unwrap();
            let twin = Batch { listener: "l.twin".into(), ..segment(3, timestamps) };
            let inherited = Origin { history: History::Inherited("l".to_owned()), ..origin(salt, LONG) };
            for _ in 0..2 {
                let receipt = sink(&store).store(&twin, &inherited).await.unwrap();
                assert_eq!((receipt.written as usize, stored_times(&store).await.len()), (timestamps.len(), expected));
            }
        }
    }
}

/// Guarantees: a damaged object does not count as holding a row, at whichever of twenty places the bit is flipped.
#[tokio::test]
async fn a_twin_stores_a_row_again_if_the_stored_object_has_a_flipped_bit() {
    for twentieths in 0..20 {
        let store = Faulty::default();
        sink(&store).store(&segment(3, &[1, 2]), &origin(FILE, LONG)).await.unwrap();
        let path = store.store().path("messages/dt=1970-01-01/hour=00/l-000000000003.parquet");
        let mut bytes = store.objects.get(&path).await.unwrap().bytes().await.unwrap().to_vec();
        let at = bytes.len() * twentieths / 20;
        bytes[at] ^= 1;
        store.objects.put(&path, bytes.into()).await.unwrap();
        let twin = Batch { listener: "l.twin".into(), ..segment(3, &[1]) };
        let inherited = Origin { history: History::Inherited("l".to_owned()), ..origin(FILE, SHORT) };
        sink(&store).store(&twin, &inherited).await.unwrap();
        assert!(store.keys("messages").await.iter().any(|key| key.contains("l.twin")), "byte {at}");
    }
}

/// Scenario: a compactor is replacing an hour's objects. The rows are only in the merged object, which waits under
/// `merged/`, and a guard object in the hour's directory says that the replacement is under way. Guarantees: a twin
/// stores its row again only if the merged object is damaged.
#[tokio::test]
async fn a_twin_finds_its_rows_in_a_pending_merged_object_unless_it_is_damaged() {
    let hour = "messages/dt=1970-01-01/hour=00";
    for is_damaged in [false, true] {
        let store = Faulty::default();
        let path = |key: String| store.store().path(&key);
        sink(&store).store(&segment(3, &[1, 2]), &origin(FILE, LONG)).await.unwrap();
        let copy = path(format!("merged/{hour}/metlog.merged-000000000009.parquet"));
        store.objects.rename(&path(format!("{hour}/l-000000000003.parquet")), &copy).await.unwrap();
        store.objects.put(&path(format!("{hour}/0.metlog.guard-000000000009.parquet")), "x".into()).await.unwrap();
        if is_damaged {
            store.objects.put(&copy, "this is not a Parquet file".into()).await.unwrap();
        }
        let twin = Batch { listener: "l.twin".into(), ..segment(3, &[1]) };
        let inherited = Origin { history: History::Inherited("l".to_owned()), ..origin(FILE, SHORT) };
        sink(&store).store(&twin, &inherited).await.unwrap();
        assert_eq!(store.keys("messages").await.iter().any(|key| key.contains("l.twin")), is_damaged);
    }
}

/// Guarantees: a segment is stored if listing the register is denied, but not if the listing fails for another reason.
#[tokio::test]
async fn only_a_missing_permission_lets_a_segment_go_unchecked() {
    for (fault, expected) in [(Fault::Denied, vec![1]), (Fault::Unavailable, vec![])] {
        let store = Faulty::default();
        store.fail(Request::List, fault);
        let is_stored = sink(&store).store(&segment(3, &[1]), &origin(FILE, SHORT)).await.is_ok();
        assert_eq!((is_stored, stored_times(&store).await), (!expected.is_empty(), expected));
    }
}

/// What the warehouse holds as segment 3 when the complete segment, with the rows 1 and 2, is stored later.
#[derive(Debug)]
struct EarlierObject {
    /// The time of the object's only row.
    time: i64,
    /// Whether a compactor has merged the object.
    is_merged: bool,
    /// Whether the object's entry has been deleted from the register.
    is_pruned: bool,
}

/// Scenario: a damaged segment was set aside after its readable part had been stored, and is now stored whole.
/// Guarantees: the segment overwrites the earlier object only if that object is unmerged and has no other rows.
/// Otherwise the segment is refused, and its missing rows can be stored under another name.
#[tokio::test]
async fn a_segment_that_was_set_aside_replaces_only_its_own_unmerged_part() {
    let hour = "w/messages/dt=1970-01-01/hour=00";
    for (earlier, is_replaced, expected_times) in [
        (EarlierObject { time: 1, is_merged: false, is_pruned: false }, true, &[1, 2][..]),
        (EarlierObject { time: 1, is_merged: false, is_pruned: true }, true, &[1, 2]),
        (EarlierObject { time: 1, is_merged: true, is_pruned: false }, false, &[1, 2]),
        (EarlierObject { time: 1, is_merged: true, is_pruned: true }, false, &[1, 2]),
        // The segment has no row 7, so the earlier object is a twin's.
        (EarlierObject { time: 7, is_merged: false, is_pruned: true }, false, &[1, 2, 7]),
    ] {
        let store = Faulty::default();
        sink(&store).store(&segment(3, &[earlier.time]), &origin(FILE, SHORT)).await.unwrap();
        if earlier.is_merged {
            let original = format!("{hour}/l-000000000003.parquet").into();
            store
                .objects
                .rename(&original, &format!("{hour}/metlog.merged-000000000009.parquet").into())
                .await
                .unwrap();
        }
        if earlier.is_pruned {
            // Storing a much later segment deletes the entry. That segment's row is in another hour, and ignored below.
            sink(&store).store(&segment(4 + KEPT, &[HOUR]), &origin(OTHER_FILE, SHORT)).await.unwrap();
        }
        let whole = segment(3, &[1, 2]);
        assert_eq!(
            is_refused(&store, &whole, &Origin { history: History::SetAside, ..origin(FILE, LONG) }).await,
            !is_replaced
        );
        if !is_replaced {
            let renamed = Batch { listener: "l.recovered".into(), ..whole };
            sink(&store).store(&renamed, &Origin { history: History::Recovered, ..origin(FILE, LONG) }).await.unwrap();
        }
        let mut found = stored_times(&store).await;
        found.retain(|time| *time < HOUR);
        assert_eq!(found, expected_times, "{earlier:?}");
    }
}

/// Scenario: the credentials may not write under `_owners/`, where the register is.
/// Guarantees: the start-up check reports the missing permission, and a twin still cannot overwrite stored rows.
#[tokio::test]
async fn credentials_without_the_register_are_reported_and_overwrite_nothing() {
    for may_list in [true, false] {
        let store = Faulty::with_read_only("_owners");
        assert!(sink(&store).probe().await.unwrap_err().message.contains("in _owners/, objects cannot be written"));
        if !may_list {
            store.fail(Request::List, Fault::Denied);
        }
        assert!(!is_refused(&store, &segment(3, &[1]), &origin(FILE, SHORT)).await);
        assert!(is_refused(&store, &segment(3, &[2]), &origin(OTHER_FILE, SHORT)).await);
        assert_eq!(stored_times(&store).await, [1]);
    }
}
