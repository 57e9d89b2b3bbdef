//! A seeded simulation which checks that every row is seen exactly once.
//!
//! Listeners store, fail and restart, and a compactor merges. These steps happen between queries, and also between a
//! query's snapshots of the peers and its listing of the store.
use super::queries::Spy;
use super::*;
use metlog_compactor::{Compactor, Mode, Settings};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeSet;

const QUERIES: usize = 15;

struct World {
    warehouse: Arc<Warehouse>,
    /// The simulated listeners. The first belongs to the server that runs the queries.
    listeners: Vec<Arc<Fake>>,
    random: StdRng,
    sent: usize,
}

impl World {
    async fn steps(&mut self) {
        for _ in 0..self.random.random_range(0..6) {
            let at = self.random.random_range(0..self.listeners.len());
            let listener = Arc::clone(&self.listeners[at]);
            let store = &self.warehouse.store;
            match self.random.random_range(0..14) {
                _ if listener.journal().health != Health::Good => self.restart(at).await,
                0..5 => {
                    self.sent += 1;
                    listener.accept_at(hours_ago(self.random.random_range(2..4)), &self.sent.to_string());
                }
                5..7 => listener.write(store).await,
                7..10 => listener.store(store).await,
                10..12 => {
                    let store = store.clone();
                    let runtime = tokio::runtime::Handle::current();
                    let pass = move || {
                        runtime.block_on(async { Compactor::new(store, Settings::default()).run(Mode::Complete).await })
                    };
                    assert!(tokio::task::spawn_blocking(pass).await.unwrap().unwrap().errors.is_empty());
                }
                12 if at > 0 => listener.journal().health = Health::Failing,
                _ => self.restart(at).await,
            }
        }
    }

    /// Restarts a peer. The old process fails from now on, and the new one has the same journal with no rows in memory.
    async fn restart(&mut self, at: usize) {
        if at == 0 {
            return;
        }
        let old = &self.listeners[at];
        let new = Warehouse::fake(&self.listeners[at].name, &[]);
        {
            let mut old = old.journal();
            old.health = Health::Failing;
            let segments = old.segments.iter().cloned().chain([Vec::new()]).collect();
            *new.journal() =
                Journal { segments, stored: old.stored, warm_from: old.segments.len(), health: Health::Good };
        }
        self.warehouse.start(Arc::clone(&new), Options::default()).await;
        self.listeners[at] = new;
    }

    /// Returns the rows that a query must see, and the listeners that the result must name as missing.
    fn expected(&self) -> (BTreeSet<String>, Vec<String>) {
        let mut rows = BTreeSet::new();
        let mut down = Vec::new();
        for listener in &self.listeners {
            let journal = listener.journal();
            let is_up = journal.health == Health::Good;
            let segments = &journal.segments[..if is_up { journal.segments.len() } else { journal.stored }];
            rows.extend(segments.iter().flatten().map(|(_, payload)| payload.clone()));
            down.extend((!is_up).then(|| listener.name.clone()));
        }
        (rows, down)
    }
}

async fn run(seed: u64) {
    let warehouse = Arc::new(Warehouse::new());
    let mut listeners = vec![Warehouse::fake("own", &[])];
    for name in ["peer1", "peer2", "peer3"] {
        listeners.push(warehouse.listener(name, &[]).await.fake);
    }
    let own = Arc::clone(&listeners[0]);
    let world = World { warehouse: Arc::clone(&warehouse), listeners, random: StdRng::seed_from_u64(seed), sent: 0 };
    let world = Arc::new(tokio::sync::Mutex::new(world));
    let shared = Arc::clone(&world);
    let after_snapshot = Arc::new(move || {
        let world = Arc::clone(&shared);
        async move { world.lock().await.steps().await }.boxed()
    });
    // Only a server with a listener reuses listings.
    let engine = warehouse.engine(Spy { after_snapshot, ..Spy::new(warehouse.fleet(config())) }, Some(own));
    for number in 0..QUERIES {
        world.lock().await.steps().await;
        let (expected, down) = world.lock().await.expected();
        // Every other query aggregates, to exercise the cache of partial aggregates between queries.
        let grouped =
            "select payload || case when count(*) > 1 then ' twice' else '' end from messages group by payload";
        let (rows, partial) = query(&engine, if number % 2 == 0 { ALL } else { grouped }).await;
        let seen = BTreeSet::from_iter(rows.iter().cloned());
        let context = format!("seed {seed}, query {number}: {rows:?}");
        assert!(seen.len() == rows.len() && !context.contains("twice"), "{context}");
        assert!(seen.is_superset(&expected), "{context} lacks some of {expected:?}");
        assert_eq!(partial.is_some(), !down.is_empty(), "{context}, {partial:?}");
        assert!(down.iter().all(|name| partial.as_ref().unwrap().contains(name)), "{context}, {partial:?}");
    }
}

#[tokio::test]
async fn each_row_is_seen_once_while_segments_are_stored_and_merged() {
    for seed in 0..metlog_test_libraries::simulation_seeds(1, 4) {
        run(seed).await;
    }
}
