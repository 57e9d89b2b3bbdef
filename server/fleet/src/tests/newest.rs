//! Tests queries for the newest rows, for which peers send only a portion of their rows.
use super::queries::Spy;
use super::*;
use metlog_model::time::MINUTE;
use rand::prelude::*;
use std::cmp::Reverse;
use std::collections::BTreeMap;

#[tokio::test]
async fn a_peer_sends_only_its_newest_rows() {
    let warehouse = Warehouse::new();
    let peer = warehouse.listener("peer", &[]).await;
    let now = hours_ago(0);
    (0..2_000).for_each(|number| peer.accept_at(now + number / 10, &number.to_string()));
    let spy = Spy::new(warehouse.fleet(config()));
    let server = warehouse.engine(spy.clone(), None);
    for (rest, sent) in [
        ("order by timestamp desc limit 3", 3),
        ("where logger = '7' order by timestamp desc limit 3 offset 12", 15),
        ("order by timestamp desc, payload limit 3", 10),
    ] {
        assert_eq!(complete(&server, &format!("{ALL} {rest}")).await.len(), 3, "{rest}");
        assert_eq!(spy.transferred().0, sent, "{rest}");
    }
}

#[tokio::test]
async fn the_newest_rows_are_exact_whatever_a_peer_cannot_filter() {
    let mut random = StdRng::seed_from_u64(0);
    let warehouse = Warehouse::new();
    let now = hours_ago(0);
    let mut times = BTreeMap::new();
    for name in ["a", "b", "c"] {
        let peer = warehouse.listener(name, &[]).await;
        let mut row = |_| {
            let payload = format!("{}{:03}", ["x", "y"][random.random_range(0..2)], times.len());
            let time = now - random.random_range(0..20) * 5 * MINUTE;
            times.insert(payload.clone(), time);
            (time, payload)
        };
        let segments = (0..4).map(|_| (0..40).map(&mut row).collect()).collect();
        *peer.journal() = Journal { segments, warm_from: 2, ..Journal::default() };
        // One segment is stored, and the next is both in the store and in the journal.
        peer.store(&warehouse.store).await;
        peer.write(&warehouse.store).await;
    }
    let server = warehouse.server(config());
    for _ in 0..30 {
        let limit = [1, 7, 40, 100][random.random_range(0..4)];
        let divisor: u32 = [1, 2, 9, 70][random.random_range(0..4)];
        let is_restricted = random.random_bool(0.3);
        let breaks_ties = random.random_bool(0.5);
        let matches = |payload: &&String| {
            payload[1..].parse::<u32>().unwrap().is_multiple_of(divisor) && (!is_restricted || payload.starts_with('x'))
        };
        let newest_first = |payload: &String| Reverse(times[payload]);
        let mut expected = Vec::from_iter(times.keys().filter(matches).cloned());
        expected.sort_by_key(newest_first);
        expected.truncate(limit);

        let order = if breaks_ties { "timestamp desc, payload" } else { "timestamp desc" };
        let sql = format!("{ALL} where cast(substr(payload, 2) as int) % {divisor} = 0 order by {order} limit {limit}");
        let reader = Permissions::reader("reader", is_restricted.then(|| vec!["x".to_owned()]));
        let (mut found, partial) = query_as(&server, &sql, &reader).await;
        found.dedup();
        found.sort_by_key(newest_first);
        assert_eq!(partial, None);
        assert!(found.iter().filter(matches).map(newest_first).eq(expected.iter().map(newest_first)), "{sql}");
        assert!(!breaks_ties || found == expected, "{sql}");
    }
}
