//! Tests of how lost, late and duplicate datagrams are counted.
use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

fn header<'a>(sequence: u64) -> Header<'a> {
    Header { sender: 1, sequence, opened_at: 0, dropped: sequence, pid: 2, hostname: "h", logger: "l", key_id: None }
}

fn beat(sender: u64, next: u64) -> Heartbeat {
    Heartbeat { sender, next, dropped: 0 }
}

proptest! {
    /// For any order with gaps and repeats within the window, each number is new or late exactly once, and the lost
    /// count equals the gaps below the highest.
    #[test]
    fn loss_is_exact(sequences in prop::collection::vec(0u64..SEEN, 1..400)) {
        let mut senders = Senders::default();
        let mut came = BTreeSet::new();
        for sequence in &sequences {
            let verdict = senders.enter(&header(*sequence), 0, None, true, |_, _| ());
            let highest = came.last().copied();
            let expected = if !came.insert(*sequence) { Verdict::Duplicate }
                else if highest.is_some_and(|highest| *sequence < highest) { Verdict::Late }
                else { Verdict::New };
            prop_assert_eq!(verdict, expected);
        }
        let highest = came.last().copied().unwrap_or_default();
        prop_assert_eq!(senders.lost(), highest + 1 - came.len() as u64);
        prop_assert_eq!(senders.rows()[0].duplicates as usize, sequences.len() - came.len());
        prop_assert_eq!(senders.dropped(), highest);
    }
}

proptest! {
    /// A host name moves between three listeners, and finally visits each of them. Each listener counts only the
    /// datagrams that were lost on the way to it.
    #[test]
    fn what_went_elsewhere_is_not_lost(stays in prop::collection::vec((0usize..3, 0u64..900, 0u64..4), 1..12)) {
        let mut listeners: [Senders; 3] = Default::default();
        let mut left_at = [0; 3];
        let mut expected = [0; 3];
        let mut next = 0;
        for (at, arriving, lost) in stays.into_iter().chain((0..3).map(|at| (at, 0, 0))) {
            for _ in 0..3 {
                listeners[at].heartbeat(&Header { dropped: left_at[at] + 1, ..header(0) }, &beat(1, next), 0, None);
            }
            for sequence in next..=next + arriving {
                prop_assert_eq!(listeners[at].enter(&header(sequence), 0, None, true, |_, _| ()), Verdict::New);
            }
            next += arriving + 1 + lost;
            left_at[at] = next;
            expected[at] += lost;
        }
        prop_assert_eq!(listeners.map(|senders| senders.lost()), expected);
    }
}

#[test]
fn a_listener_with_a_new_address_counts_what_went_to_its_old_one() {
    let mut senders = Senders::default();
    senders.enter(&header(0), 0, None, true, |_, _| ());
    senders.heartbeat(&Header { dropped: 1, ..header(0) }, &beat(1, 50), 0, None);
    assert_eq!(senders.lost(), 49);
}

#[test]
fn far_jumps_and_far_repeats() {
    let mut senders = Senders::default();
    for (sequence, verdict, lost) in [
        (5_000, Verdict::New, 0),
        (5_000 + 3 * SEEN, Verdict::New, 3 * SEEN - 1),
        (5_001, Verdict::Duplicate, 3 * SEEN - 1),
        (4_999 + 3 * SEEN, Verdict::Late, 3 * SEEN - 2),
    ] {
        assert_eq!(senders.enter(&header(sequence), 0, None, true, |_, _| ()), verdict);
        assert_eq!(senders.lost(), lost);
    }
}

#[test]
fn an_old_datagram_of_nobody_is_stale() {
    let mut senders = Senders::default();
    assert_eq!(senders.enter(&header(1), 100, Some(50), true, |_, _| ()), Verdict::Stale);
    assert_eq!(senders.enter(&header(1), 40, Some(50), true, |_, _| ()), Verdict::New);
}

#[test]
fn the_silent_are_forgotten_but_not_their_losses() {
    let mut senders = Senders::default();
    for id in 0..=SENDERS_MAX as u64 {
        senders.enter(&Header { sender: id, ..header(2) }, id as i64, None, true, |_, _| ());
    }
    assert_eq!(senders.rows().len(), SENDERS_MAX + 1 - SENDERS_FORGOTTEN);
    assert_eq!(senders.rows()[0].first_seen, SENDERS_FORGOTTEN as i64, "the longest silent go");
    assert_eq!(senders.lost(), 2 * (SENDERS_MAX as u64 + 1));
}

#[test]
fn the_end_of_a_stream_shows_what_was_lost_last() {
    let mut senders = Senders::default();
    senders.enter(&header(0), 0, None, true, |_, _| ());
    for _ in 0..3 {
        senders.heartbeat(&header(0), &beat(1, 5), 0, None);
        assert_eq!(senders.lost(), 4);
    }
    assert_eq!(senders.enter(&header(3), 0, None, true, |_, _| ()), Verdict::Late);
    assert_eq!(senders.enter(&header(5), 0, None, true, |_, _| ()), Verdict::New);
    senders.heartbeat(&header(0), &beat(1, 2), 0, None);
    assert_eq!(senders.lost(), 3);
    senders.heartbeat(&header(0), &beat(9, 7), 0, None);
    assert_eq!(senders.lost(), 10, "of one whose datagrams were all lost");
}

#[test]
fn forged_numbers_stay_small() {
    let mut senders = Senders::default();
    senders.enter(&header(0), 0, None, true, |_, _| ());
    for _ in 0..5 {
        assert_eq!(senders.enter(&header(u64::MAX), 0, None, true, |_, _| ()), Verdict::Implausible);
        assert_eq!(senders.enter(&header(1 << 61), 0, None, true, |_, _| ()), Verdict::Implausible);
        assert_eq!(
            senders.enter(&Header { sender: 2, ..header(u64::MAX) }, 0, None, true, |_, _| ()),
            Verdict::Implausible
        );
        senders.heartbeat(&header(0), &beat(1, u64::MAX), 0, None);
    }
    assert_eq!((senders.lost(), senders.rows()[0].implausible, senders.count()), (0, 10, 1));
    let hour = 3_600 * SECOND;
    assert_eq!(
        senders.enter(&header(1_000_000_000), hour, None, true, |_, _| ()),
        Verdict::New,
        "of an hour in which we were away"
    );
}
