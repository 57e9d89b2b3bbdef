//! Tests of how lost, late and duplicate datagrams are counted.
use super::*;
use proptest::prelude::*;
use std::collections::BTreeSet;

const TERMS: Terms = Terms { replay_window: None, must_be_plausible: true, has_heartbeats: true };

/// The senders of a listener whose data directory was created at the time 0, and which has been restarted since.
fn restarted() -> Senders {
    let mut senders = Senders::default();
    senders.start(0);
    senders.start(0);
    senders
}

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
        let mut senders = restarted();
        let mut came = BTreeSet::new();
        for sequence in &sequences {
            let verdict = senders.enter(&header(*sequence), 0, TERMS, |_, _| ());
            let highest = came.last().copied();
            let expected = if !came.insert(*sequence) { Verdict::Duplicate }
                else if highest.is_some_and(|highest| *sequence < highest) { Verdict::Late }
                else { Verdict::New };
            prop_assert_eq!(verdict, expected);
        }
        let highest = came.last().copied().unwrap_or_default();
        prop_assert_eq!(senders.losses().lost, highest + 1 - came.len() as u64);
        prop_assert_eq!(senders.rows()[0].duplicates as usize, sequences.len() - came.len());
        prop_assert_eq!(senders.losses().dropped, highest);
    }
}

proptest! {
    /// A host name moves between three listeners, and finally visits each of them. Each listener counts only the
    /// datagrams that were lost on the way to it.
    #[test]
    fn what_went_elsewhere_is_not_lost(stays in prop::collection::vec((0usize..3, 0u64..900, 0u64..4), 1..12)) {
        let mut listeners: [Senders; 3] = std::array::from_fn(|_| restarted());
        let mut left_at = [0; 3];
        let mut expected = [0; 3];
        let mut next = 0;
        for (at, arriving, lost) in stays.into_iter().chain((0..3).map(|at| (at, 0, 0))) {
            for _ in 0..3 {
                listeners[at].heartbeat(&Header { dropped: left_at[at] + 1, ..header(0) }, (beat(1, next), None), 0, TERMS, |_, _| ());
            }
            for sequence in next..=next + arriving {
                prop_assert_eq!(listeners[at].enter(&header(sequence), 0, TERMS, |_, _| ()), Verdict::New);
            }
            next += arriving + 1 + lost;
            left_at[at] = next;
            expected[at] += lost;
        }
        prop_assert_eq!(listeners.map(|senders| senders.losses().lost), expected);
    }
}

#[test]
fn a_listener_with_a_new_address_counts_what_went_to_its_old_one() {
    let mut senders = restarted();
    senders.enter(&header(0), 0, TERMS, |_, _| ());
    senders.heartbeat(&Header { dropped: 1, ..header(0) }, (beat(1, 50), None), 0, TERMS, |_, _| ());
    assert_eq!(senders.losses().lost, 49);
}

#[test]
fn far_jumps_and_far_repeats() {
    let mut senders = restarted();
    for (sequence, verdict, lost) in [
        (5_000, Verdict::New, 5_000),
        (5_000 + 3 * SEEN, Verdict::New, 4_999 + 3 * SEEN),
        (5_001, Verdict::Duplicate, 4_999 + 3 * SEEN),
        (4_999 + 3 * SEEN, Verdict::Late, 4_998 + 3 * SEEN),
    ] {
        assert_eq!(senders.enter(&header(sequence), 0, TERMS, |_, _| ()), verdict);
        assert_eq!(senders.losses().lost, lost);
    }
}

#[test]
fn an_old_datagram_of_nobody_is_stale() {
    let mut senders = restarted();
    assert_eq!(senders.enter(&header(1), 100, Terms { replay_window: Some(50), ..TERMS }, |_, _| ()), Verdict::Stale);
    assert_eq!(senders.enter(&header(1), 40, Terms { replay_window: Some(50), ..TERMS }, |_, _| ()), Verdict::New);
}

#[test]
fn the_silent_are_forgotten_but_not_their_losses() {
    let mut senders = restarted();
    for id in 0..=SENDERS_MAX as u64 {
        senders.enter(&Header { sender: id, ..header(2) }, id as i64, TERMS, |_, _| ());
    }
    assert_eq!(senders.rows().len(), SENDERS_MAX + 1 - SENDERS_FORGOTTEN);
    assert_eq!(senders.rows()[0].first_seen, SENDERS_FORGOTTEN as i64, "the longest silent go");
    // The last sender comes just after others were forgotten, and so may be one of them.
    assert_eq!(lost_and_unknown(&senders), [2 * SENDERS_MAX as u64, 2]);
}

#[test]
fn the_end_of_a_stream_shows_what_was_lost_last() {
    let mut senders = restarted();
    senders.enter(&header(0), 0, TERMS, |_, _| ());
    for _ in 0..3 {
        senders.heartbeat(&header(0), (beat(1, 5), None), 0, TERMS, |_, _| ());
        assert_eq!(senders.losses().lost, 4);
    }
    assert_eq!(senders.enter(&header(3), 0, TERMS, |_, _| ()), Verdict::Late);
    assert_eq!(senders.enter(&header(5), 0, TERMS, |_, _| ()), Verdict::New);
    senders.heartbeat(&header(0), (beat(1, 2), None), 0, TERMS, |_, _| ());
    assert_eq!(senders.losses().lost, 3);
    senders.heartbeat(&header(0), (beat(9, 7), None), 0, TERMS, |_, _| ());
    assert_eq!(senders.losses().lost, 10, "of one whose datagrams were all lost");
}

#[test]
fn forged_numbers_stay_small() {
    let mut senders = restarted();
    senders.enter(&header(0), 0, TERMS, |_, _| ());
    for _ in 0..5 {
        assert_eq!(senders.enter(&header(u64::MAX), 0, TERMS, |_, _| ()), Verdict::Implausible);
        assert_eq!(senders.enter(&header(1 << 61), 0, TERMS, |_, _| ()), Verdict::Implausible);
        assert_eq!(senders.enter(&Header { sender: 2, ..header(u64::MAX) }, 0, TERMS, |_, _| ()), Verdict::Implausible);
        senders.heartbeat(&header(0), (beat(1, u64::MAX), None), 0, TERMS, |_, _| ());
    }
    assert_eq!((senders.losses().lost, senders.rows()[0].implausible, senders.count()), (0, 10, 1));
    let hour = 3_600 * SECOND;
    assert_eq!(
        senders.enter(&header(1_000_000_000), hour, TERMS, |_, _| ()),
        Verdict::New,
        "of an hour in which we were away"
    );
}

fn lost_and_unknown(senders: &Senders) -> [u64; 2] {
    let losses = senders.losses();
    [losses.lost, losses.unknown]
}

/// Delivers a heartbeat of sender 1, whose clock is a day ahead.
fn report(senders: &mut Senders, now: i64, next: u64, age: i64, drops: Drops) {
    let header = Header { opened_at: now + 86_400 * SECOND, ..header(0) };
    let heartbeat = Heartbeat { dropped: drops.total(), ..beat(1, next) };
    let report = Report { first_sent_at: header.opened_at - age, drops };
    senders.heartbeat(&header, (heartbeat, Some(report)), now, TERMS, |_, _| ());
}

#[test]
fn the_datagrams_before_the_first_are_lost_unless_another_listener_may_have_them() {
    const LOST: [u64; 2] = [1_500, 0];
    const UNKNOWN: [u64; 2] = [0, 1_500];
    // The directory is created at the second 0. `age` is what the sender tells afterwards.
    for (has_restarted, has_peers, second, at_first, age, in_the_end) in [
        (false, false, 10, UNKNOWN, 20, UNKNOWN),
        (false, false, 10, UNKNOWN, 5, LOST),
        (false, false, 100, LOST, 5, LOST),
        (false, false, 100, LOST, 200, UNKNOWN),
        (true, false, 10, LOST, 5, LOST),
        (true, false, 10, LOST, 20, UNKNOWN),
        (true, true, 100, UNKNOWN, 5, UNKNOWN),
    ] {
        let mut senders = Senders::default();
        senders.start(0);
        if has_restarted {
            senders.start(SECOND);
        }
        senders.learn(News { has_peers: Some(has_peers), ..News::default() }, SECOND);

        let now = second * SECOND;
        senders.enter(&header(1_500), now, TERMS, |_, _| ());
        assert_eq!(lost_and_unknown(&senders), at_first, "{has_restarted} {has_peers} {second}");
        for _ in 0..2 {
            report(&mut senders, now, 1_501, age * SECOND, Drops::default());
            assert_eq!(lost_and_unknown(&senders), in_the_end, "{has_restarted} {has_peers} {second} {age}");
        }
        senders.enter(&header(1_499), now, TERMS, |_, _| ());
        assert_eq!(lost_and_unknown(&senders), in_the_end.map(|count| count.saturating_sub(1)));
    }
}

#[test]
fn a_first_number_proves_no_loss_if_the_sender_may_be_older() {
    let mut senders = restarted();
    senders.enter(&header(7), 3_600 * SECOND, Terms { has_heartbeats: false, ..TERMS }, |_, _| ());
    senders.enter(&Header { sender: 2, ..header(1 << 40) }, 3_600 * SECOND, TERMS, |_, _| ());
    assert_eq!(lost_and_unknown(&senders), [0, 7 + (1 << 40)]);
}

#[test]
fn a_segment_of_an_earlier_release_keeps_its_rule() {
    let mut senders = Senders::default();
    let mut changes = Vec::new();
    for (sender, sequence) in [(1, 3), (2, 1_500), (2, 1_502)] {
        senders.enter(&Header { sender, ..header(sequence) }, 0, TERMS, |_, change| changes.push(change));
    }
    assert_eq!(changes, [[3.0, 3.0], [1.0, 2.0]]);
    assert!(senders.stored_causes().is_none());
}

#[test]
fn a_gap_claims_only_the_drops_since_its_sender_was_heard() {
    let mut senders = restarted();
    let arrive = |senders: &mut Senders, sender, sequence| {
        senders.enter(&Header { sender, ..header(sequence) }, 0, TERMS, |_, _| ());
        senders.losses().lost
    };
    assert_eq!([arrive(&mut senders, 1, 0), arrive(&mut senders, 2, 0)], [0, 0]);
    senders.learn(News { own_drops: 3, ..News::default() }, 0);
    assert_eq!([arrive(&mut senders, 1, 3), arrive(&mut senders, 2, 3)], [0, 1]);

    // Four of these five were heartbeats, and hide no later loss.
    senders.learn(News { own_drops: 5, ..News::default() }, 0);
    assert_eq!([arrive(&mut senders, 1, 5), arrive(&mut senders, 1, 8)], [1, 3]);
    let row = &senders.rows()[0];
    assert_eq!((row.lost, row.lost_at_listener), (5, 3));
}

#[test]
fn drops_have_the_causes_that_their_sender_reports() {
    let mut senders = restarted();
    let causes = |senders: &Senders| serde_json::json!(senders.losses().dropped_by_cause);
    senders.enter(&Header { dropped: 5, ..header(0) }, 0, TERMS, |_, _| ());
    assert_eq!(causes(&senders), serde_json::json!({"unreported": 5}));

    // The second heartbeat is the older one.
    report(&mut senders, 0, 1, 0, Drops { too_large: 3, invalid: 2, ..Drops::default() });
    report(&mut senders, 0, 1, 0, Drops { too_large: 1, ..Drops::default() });
    assert_eq!(causes(&senders), serde_json::json!({"too_large": 3, "invalid": 2}));
}

#[test]
fn a_new_sender_keeps_only_the_drops_that_are_younger_than_itself() {
    for (age, lost) in [(8, 0), (2, 3)] {
        let mut senders = restarted();
        senders.learn(News { own_drops: 3, ..News::default() }, 5 * SECOND);
        report(&mut senders, 10 * SECOND, 3, age * SECOND, Drops::default());
        assert_eq!(lost_and_unknown(&senders), [lost, 0]);

        // The other sender has what the first gave back.
        senders.enter(&Header { sender: 2, ..header(3) }, 10 * SECOND, TERMS, |_, _| ());
        assert_eq!(lost_and_unknown(&senders), [3, 0]);
    }
}

#[test]
fn a_heartbeat_that_has_waited_does_not_make_its_sender_younger() {
    let mut senders = restarted();
    senders.learn(News { own_drops: 3, ..News::default() }, 5 * SECOND);
    let report = Report { first_sent_at: SECOND, ..Report::default() };
    let header = Header { opened_at: 2 * SECOND, ..header(0) };
    senders.heartbeat(&header, (beat(1, 3), Some(report)), 10 * SECOND, TERMS, |_, _| ());
    assert_eq!(lost_and_unknown(&senders), [0, 0]);
}
