//! Tests what queries see of peers that are up, down, slow or stopped, and which rows and columns are transferred.
use super::*;
use crate::TailEvent;
use metlog_engine::ErrorKind;
use metlog_engine::peers::{PeerRows, PeerSnapshot, Piece, Selection};
use metlog_model::fleet::FleetStatus;
use metlog_model::time::{Hour, rfc3339};
use metlog_read::peers::Portion;

#[tokio::test]
async fn down_peer_is_named_and_its_stored_rows_are_read() {
    let warehouse = Warehouse::new();
    let _a = warehouse.listener("a", &["a1"]).await;
    let b = warehouse.listener("b", &["b1"]).await;
    let server = warehouse.server(config());
    b.write(&warehouse.store).await;
    b.accept("b2");
    assert_eq!(complete(&server, ALL).await, ["a1", "b1", "b2"]);
    b.journal().health = Health::Failing;
    let (rows, partial) = query(&server, ALL).await;
    assert_eq!(rows, ["a1", "b1"]);
    let reason = "unstored rows of the listener b are missing: Compute error: it is broken. If its host is retired, \
                  delete `listeners/b.json` from the warehouse";
    assert_eq!(partial.unwrap(), reason);
    let strict = server.query(ALL).await.err().unwrap();
    assert!(strict.kind == ErrorKind::Storage && strict.message == reason, "{strict}");
    let state = "select name || ' ' || state || ' ' || held from listeners";
    assert_eq!(complete(&server, state).await, ["a up 1", "b down 2"]);
    assert!(complete(&server, "select table_name from information_schema.columns").await.contains(&"listeners".into()));
    b.journal().health = Health::Good;
    assert_eq!(complete(&server, ALL).await, ["a1", "b1", "b2"]);
}

#[tokio::test]
async fn slow_peer_makes_the_result_partial_until_it_is_gone() {
    let warehouse = Warehouse::new();
    warehouse.listener("a", &["a1", "a2"]).await.journal().health = Health::Hanging;
    let hasty = Config { timeout: Duration::from_millis(200), ..config() };
    let fleet = warehouse.fleet(hasty.clone());
    fleet.refresh().await;
    let (rows, partial) = query(&warehouse.engine(fleet, None), ALL).await;
    assert!(rows.is_empty() && partial.unwrap().starts_with("unstored rows of the listener a are missing"));
    let fleet = warehouse.fleet(Config { gone_after: Duration::ZERO, ..hasty });
    fleet.refresh().await;
    let server = warehouse.engine(fleet.clone(), None);
    until(async || query(&server, ALL).await == (Vec::new(), None)).await;
    assert!(
        fleet
            .status()
            .await
            .unwrap()
            .warnings()
            .contains(&"a is gone, and had 2 unstored messages at its last contact".into())
    );
}

#[tokio::test]
async fn stopped_peer_is_missed_only_if_it_left_rows_behind() {
    let warehouse = Warehouse::new();
    let server = warehouse.server(config());
    for (name, stores) in [("a", true), ("b", false)] {
        let mut process = warehouse.start(Warehouse::fake(name, &[name]), Options::default()).await;
        if stores {
            process.store(&warehouse.store).await;
        }
        process.announcer.take().unwrap().stop().await;
        until(async || warehouse.announcement(name).await["stopped"] == true).await;
        process.journal().health = Health::Failing;
        let missing = "unstored rows of the listener b are missing: it stopped before it had stored everything. \
                       If its host is retired, delete `listeners/b.json` from the warehouse";
        assert_eq!(query(&server, ALL).await, (vec!["a".to_owned()], (!stores).then(|| missing.to_owned())));
    }
}

#[tokio::test]
async fn old_ranges_contact_only_peers_with_old_rows() {
    let warehouse = Warehouse::new();
    let recent = warehouse.listener("recent", &["r1"]).await;
    let late = warehouse.start(Warehouse::fake("late", &["l1"]), Options::default()).await;
    let time = hours_ago(72);
    late.accept_at(time, "l0");
    until(async || warehouse.announcement("late").await["oldest"] == time).await;
    let server = warehouse.server(config());
    let calls = recent.calls.load(Ordering::SeqCst);
    let before = rfc3339(hours_ago(1));
    let date = Hour::of(time).date();
    for sql in [
        format!("{ALL} where timestamp < '{before}'"),
        format!("{ALL} where dt = '{date}'"),
        format!("{ALL} where timestamp = '{}' or timestamp < '2001-01-01T00:00:00Z'", rfc3339(time)),
        format!("{ALL} where timestamp < '{before}' order by timestamp desc limit 5"),
    ] {
        assert_eq!(complete(&server, &sql).await, ["l0"], "{sql}");
        assert_eq!(recent.calls.load(Ordering::SeqCst), calls, "{sql}");
    }
    let mixed = format!("{ALL} where timestamp < '{before}' and pid in (select pid from messages where logger = 'r')");
    assert_eq!(complete(&server, &mixed).await, ["l0"]);
    assert_eq!(complete(&server, &format!("{ALL} where dt >= '{date}'")).await, ["l0", "l1", "r1"]);
}

/// A wrapper around a fleet that records the messages which peers send. It runs `after_snapshot` between taking the
/// peers' snapshots and listing the store.
#[derive(Clone)]
pub(super) struct Spy {
    pub(super) fleet: Fleet,
    pub(super) after_snapshot: Arc<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>,
    pub(super) sent: Arc<Mutex<Vec<arrow_flight::FlightData>>>,
}

impl Spy {
    pub(super) fn new(fleet: Fleet) -> Spy {
        Spy { fleet, after_snapshot: Arc::new(|| async {}.boxed()), sent: Arc::default() }
    }

    /// Returns the numbers of rows and columns that the only peer has sent since the last call.
    pub(super) fn transferred(&self) -> (usize, usize) {
        let sent = std::mem::take(&mut *self.sent.lock());
        let batches = arrow_flight::utils::flight_data_to_batches(&sent).unwrap_or_default();
        (batches.iter().map(RecordBatch::num_rows).sum(), batches.first().map_or(0, RecordBatch::num_columns))
    }
}

impl Peers for Spy {
    fn snapshot(&self, latest: i64, permissions: Permissions) -> BoxFuture<'_, Result<PeerSnapshot, ArrowError>> {
        async move {
            let PeerSnapshot { coverage, rows } = self.fleet.snapshot(latest, permissions).await?;
            (self.after_snapshot)().await;
            Ok(PeerSnapshot { coverage, rows: Arc::new(SpyRows(rows, self.clone())) })
        }
        .boxed()
    }

    fn status(&self) -> BoxFuture<'_, Result<FleetStatus, ArrowError>> {
        self.fleet.status()
    }
}

struct SpyRows(Arc<dyn PeerRows>, Spy);

impl PeerRows for SpyRows {
    fn read(&self, selection: Selection) -> BoxStream<'static, Result<Piece, ArrowError>> {
        self.read_portion(selection, Portion::All)
    }

    fn read_portion(&self, selection: Selection, portion: Portion) -> BoxStream<'static, Result<Piece, ArrowError>> {
        let sent = Arc::clone(&self.1.sent);
        let pieces = self.0.read_portion(selection, portion);
        pieces.inspect(move |piece| sent.lock().extend(piece.as_ref().unwrap().data.clone())).boxed()
    }
}

#[tokio::test]
async fn peers_send_only_the_rows_and_columns_that_can_match() {
    let warehouse = Warehouse::new();
    let payloads = ["a", "10", "9", "Ab.c", "a b", "q\"(\\", "=x or y", "é%_", "and"];
    let peer = warehouse.listener("peer", &payloads).await;
    let spy = Spy::new(warehouse.fleet(config()));
    let server = warehouse.engine(spy.clone(), None);
    let local = Some((peer.fake.clone() as Arc<dyn Hot>, decoder()));
    let local = Engine::new(Default::default(), warehouse.store.objects.clone(), Default::default(), local).unwrap();
    let equalities = payloads.map(|payload| (format!("payload = '{payload}' or fields['k'] = '{payload}'"), 1));
    let conditions = [
        ("logger = 'a' and pid > 1", 2),
        ("pid <= 1 or (logger = 'a' and pid = 3)", 4),
        ("payload in ('9', '10', 'a b', 'and', 'x')", 4),
        ("fields['k'] != 'a'", 8),
        ("array_has(tokens, 'a b')", 1),
        ("contains(payload, '.')", 1),
        ("payload like '%b.c'", 1),
        ("payload ilike 'ab%'", 1),
        ("payload ~ '^[0-9]+$'", 2),
        ("payload ilike '%AB.%' or exception_text(fields) ilike '%AB.%'", 1),
        (r"payload ~ '(?i)\bB' or exception_text(fields) ~ '(?i)\bB'", 1),
        ("array_has(map_values(fields), 'a b')", 1),
        ("timestamp > now() + interval '1 hour'", 0),
        ("logger = 'a' and length(payload) = 1", 3),
        ("fields['k'] > '2'", 8),
        ("payload not like 'a%'", 6),
        ("payload like 'é\\%%'", 1),
        ("try_cast(fields['k'] as double) > 9", 1),
        // This condition cannot be passed to the peer, which therefore sends all rows.
        ("logger = 'a' or length(payload) = 2", 9),
    ];
    for (condition, rows) in
        conditions.map(|(condition, rows)| (condition.to_owned(), rows)).into_iter().chain(equalities)
    {
        let sql = format!("{ALL} where {condition}");
        assert_eq!(complete(&server, &sql).await, complete(&local, &sql).await, "{condition}");
        assert_eq!(spy.transferred().0, rows, "{condition}");
    }
    assert_eq!(complete(&server, "select cast(count(*) as varchar) from messages").await, ["9"]);
    assert_eq!(spy.transferred(), (9, 0));
    assert_eq!(complete(&server, "select distinct max(dt) from messages").await.len(), 1);
    assert_eq!(spy.transferred(), (9, 1));
}

#[tokio::test]
async fn large_and_cold_segments_arrive_whole() {
    let warehouse = Warehouse::new();
    let peer = warehouse.listener("peer", &[]).await;
    let mut expected: Vec<String> = (0..4_000).map(|number| format!("{number:0300}")).collect();
    expected.push("x".repeat(5 << 20));
    let rows = |payloads: &[String]| payloads.iter().map(|payload| (hours_ago(0), payload.clone())).collect();
    *peer.journal() =
        Journal { segments: expected.chunks(1_500).map(rows).collect(), warm_from: 1, ..Journal::default() };
    assert!(complete(&warehouse.server(config()), ALL).await == expected);
}

#[tokio::test]
async fn tail_follows_peers_that_join_and_reports_an_outage() {
    let warehouse = Warehouse::new();
    warehouse.listener("a", &[]).await.journal().health = Health::Failing;
    let mut tail = warehouse.fleet(config()).tail(Value::Null, Permissions::everything()).await;
    let gap = "messages of the listener a are not shown: Compute error: it is broken";
    assert_eq!(tail.recv().await, Some(TailEvent::Gap(gap.to_owned())));
    warehouse.listener("b", &[]).await;
    assert_eq!(tail.recv().await, Some(TailEvent::Lines { listener: "b".to_owned(), lines: "b".into() }));
}
