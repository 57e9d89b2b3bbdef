//! Scripted races that the random simulation would rarely hit. In each, one process stalls after a varying number of
//! requests, while other processes change the warehouse.
//!
//! Each scenario polls the stalling process by hand, one request at a time, and the seed decides where it stops.
use super::actors::{LISTENERS, Model, Run};
use super::{Bug, finish, rows, start};
use crate::{Compactor, Mode, Role, Settings};
use futures::FutureExt;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, SECOND};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(300);
const SEEDS: u64 = 40;

async fn store_segments(run: &Run) {
    for _ in 0..4 {
        for listener in 0..LISTENERS {
            run.store_segment(listener, true).await.unwrap();
        }
    }
}

/// Runs a background pass on a new server, unless another server holds the leases for the current interval.
async fn take_turn(run: &Run) {
    let mut server: Compactor = run.compactor().with_role(Role::Server).with_workers(1);
    server.context.limits.job_bytes = u64::MAX;
    server.run_tables_in_turn(INTERVAL, &[Table::Messages]).await.unwrap();
}

fn has_guard(run: &Run) -> bool {
    run.client.world().below("messages/").any(|(meta, _)| meta.location.as_ref().contains("guard"))
}

/// A server stalls while replacing objects, just after writing a guard. Meanwhile other compactors finish the
/// replacement, merge its result with later objects, and erase rows. Then the stalled server resumes.
fn simulate(seed: u64, bug: Option<Bug>) -> Model {
    let mut run = start(seed, bug);
    run.settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    run.client.world().stop_faults();
    finish(store_segments(&run));
    run.client.world().now += 2 * HOUR;
    let mut stalled = take_turn(&run).boxed_local();
    let mut is_running = true;
    while is_running && !has_guard(&run) {
        is_running = (&mut stalled).now_or_never().is_none();
    }
    for _ in 0..seed / 2 % 4 {
        is_running = is_running && (&mut stalled).now_or_never().is_none();
    }

    run.client.world().now += 600 * SECOND;
    finish(take_turn(&run));
    finish(store_segments(&run));
    finish(run.compact(Mode::Complete, 2)).unwrap();
    if seed.is_multiple_of(2) {
        finish(run.erase()).unwrap();
    }
    while is_running {
        is_running = (&mut stalled).now_or_never().is_none();
        run.check_directory();
    }
    drop(stalled);

    run.client.world().now += 600 * SECOND;
    finish(take_turn(&run));
    let problem = has_guard(&run).then(|| "a guard is left".to_owned());
    let mut model = run.model.into_inner();
    model.violations.extend(problem);
    model
}

#[test]
fn stalled_server_leaves_no_guard_and_puts_no_object_back() {
    for seed in 0..SEEDS {
        assert_eq!(simulate(seed, None).violations, [""; 0], "seed {seed}");
    }
}

#[test]
fn stall_finds_each_planted_bug() {
    for (bug, symptom) in [(Bug::UnannouncedGuards, "a guard is left"), (Bug::KeepsCopies, "twice")] {
        let shows = |seed| simulate(seed, Some(bug)).violations.iter().any(|violation| violation.contains(symptom));
        assert!((0..SEEDS).any(shows), "{bug:?} was not found");
    }
}

/// True once an erasure has committed, which it shows by setting `held_until` in the day's manifest.
fn is_day_held(run: &Run) -> bool {
    let is_held = |manifest: serde_json::Value| manifest["held_until"] != 0;
    run.client.world().below("catalog/messages/").any(|(_, bytes)| serde_json::from_slice(bytes).is_ok_and(is_held))
}

/// An eraser stalls after its commit, while a pass records the hours' objects and message counts again. Then the eraser
/// changes one more object, and is killed. A query must not see the rows that have left the table.
fn simulate_eraser(seed: u64) -> Model {
    let mut run = start(seed, None);
    run.settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    run.tallies = true;
    run.has_wrong_clocks = false;
    run.client.world().stop_faults();
    finish(store_segments(&run));
    run.client.world().now += 3 * HOUR;
    finish(run.compact(Mode::Complete, 1)).unwrap();
    let mut eraser = run.erase().boxed_local();
    let mut is_running = true;
    while is_running && !is_day_held(&run) {
        is_running = (&mut eraser).now_or_never().is_none();
    }
    for _ in 0..seed {
        is_running = is_running && (&mut eraser).now_or_never().is_none();
    }
    finish(run.compact(Mode::Complete, 1)).unwrap();
    let changes = run.client.world().table_changes;
    while is_running && run.client.world().table_changes == changes {
        is_running = (&mut eraser).now_or_never().is_none();
    }
    drop(eraser);

    let mut gone = run.model.borrow().stored();
    for row in run
        .client
        .world()
        .below("messages/")
        .filter(|(_, bytes)| bytes[0] == 0)
        .flat_map(|(_, bytes)| rows::decode(bytes))
    {
        gone.remove(&row);
    }
    run.model.borrow_mut().erased = gone;
    let failure = finish(run.query(false, false)).err();
    let mut model = run.model.into_inner();
    model.violations.extend(failure.map(|error| format!("a query failed: {error}")));
    model
}

#[test]
fn rows_that_a_killed_eraser_has_removed_are_not_counted() {
    for seed in 0..SEEDS {
        assert_eq!(simulate_eraser(seed).violations, [""; 0], "seed {seed}");
    }
}

/// A query stalls after some of its requests, while a pass replaces the objects that the query was about to read.
fn simulate_query(seed: u64, bug: Option<Bug>) -> Model {
    let mut run = start(seed, bug);
    run.settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    run.client.world().stop_faults();
    finish(store_segments(&run));
    run.client.world().now += 2 * HOUR;
    let mut query = run.query(false, false).boxed_local();
    let has_ended = (0..seed % 10).any(|_| (&mut query).now_or_never().is_some());
    finish(run.compact(Mode::Complete, 1)).unwrap();
    if !has_ended {
        // The query may fail. Only a wrong result is a violation.
        let _ = finish(&mut query);
    }
    drop(query);
    run.model.into_inner()
}

#[test]
fn stalled_query_is_exact_only_because_it_looks_at_the_catalog_again() {
    for seed in 0..SEEDS {
        assert_eq!(simulate_query(seed, None).violations, [""; 0], "seed {seed}");
    }
    let shows =
        |seed| simulate_query(seed, Some(Bug::NoSecondLook)).violations.iter().any(|it| it.contains("a query saw"));
    assert!((0..SEEDS).any(shows));
}

/// A query stalls after some of its requests, while a pass moves rows from the unknown partition to their hours.
#[test]
fn stalled_query_is_exact_or_fails_when_rows_move() {
    let mut failures = 0;
    for requests in 0..SEEDS {
        let mut run = start(requests, None);
        run.settings = Settings::default();
        run.client.world().stop_faults();
        (0..3).for_each(|_| finish(store_segments(&run)));
        run.client.world().now += 2 * HOUR;
        let mut query = run.query(false, false).boxed_local();
        let has_ended = (0..requests % 20).any(|_| (&mut query).now_or_never().is_some());
        finish(run.compact(Mode::Complete, 1)).unwrap();
        failures += usize::from(!has_ended && matches!(finish(&mut query), Err(crate::Error::Moved(_))));
        drop(query);
        assert_eq!(run.model.into_inner().violations, [""; 0], "{requests} requests");
    }
    assert!(failures > 0);
}

/// The first export stalls after `requests` requests, while another compactor replaces the objects that the export has
/// found. Returns the missing files that a snapshot has named.
fn simulate_first_export(requests: u64, bug: Option<Bug>) -> Vec<String> {
    let mut run = start(0, bug);
    run.settings = Settings::default();
    run.exports = true;
    run.client.world().stop_faults();
    finish(store_segments(&run));
    run.client.world().now += 2 * HOUR;
    let mut compactor = run.compactor().without_replacement();
    // With this limit all originals stay unmerged, so the export names the originals.
    compactor.context.limits.staying_bytes_min = 0;
    let mut first = compactor.run_tables(Mode::Complete, &[Table::Messages]).boxed_local();
    let mut is_running = true;
    while is_running && run.client.world().below("iceberg/").next().is_none() {
        is_running = (&mut first).now_or_never().is_none();
    }
    for _ in 0..requests {
        is_running = is_running && (&mut first).now_or_never().is_none();
    }

    run.settings.replace_after = Some(Duration::ZERO);
    let mut replacer = run.compactor();
    let mut second = replacer.run_tables(Mode::Complete, &[Table::Messages]).boxed_local();
    let is_original = |key: &str| key.starts_with("messages/dt=20") && key.contains("/web");
    while !run.client.world().deleted.iter().any(|path| is_original(path.as_ref())) {
        assert!((&mut second).now_or_never().is_none(), "nothing was replaced");
    }
    if is_running {
        finish(&mut first).unwrap();
    }
    run.client.world().watch.missing_files.clone()
}

#[test]
fn stalled_first_export_is_whole_only_because_it_announces_itself() {
    for requests in 0..SEEDS {
        assert_eq!(simulate_first_export(requests, None), [""; 0], "{requests} requests");
    }
    assert!((0..SEEDS).any(|requests| !simulate_first_export(requests, Some(Bug::UnannouncedFirstExport)).is_empty()));
}
