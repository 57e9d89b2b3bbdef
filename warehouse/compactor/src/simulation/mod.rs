//! A seeded simulation of the real readers and compactor, with listeners, retention and erasure, on a store that fails.
//!
//! One thread polls all processes. Each process pauses before every request, so the scheduler can interleave, stall or
//! kill the process at any step, while the clock jumps by minutes or hours. `METLOG_SIMULATION_SEEDS` sets the number
//! of seeds.
//!
//! A second test here, and the tests in `stall`, plant each [`Bug`] in turn, to prove that the simulation would notice
//! a broken protocol.
//!
//! Each seed gives one run: `start` chooses the features, `interleave` runs the processes with faults, and `settle`
//! checks that the warehouse recovers. `actors` has the processes, and `store` the failing store.
//!
//! The crate's documentation has the terms.
mod actors;
mod rows;
mod stall;
mod store;
mod traces;
mod watch;

use crate::{Mode, Retention, RetentionRule, Settings};
use actors::{LISTENERS, Run};
use futures::FutureExt;
use futures::future::LocalBoxFuture;
use metlog_catalog::Catalog;
use metlog_model::time::{HOUR, SECOND};
use parking_lot::Mutex;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use rows::{DEBUG, FIRST_HOUR, Tiny};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::Duration;
use store::{Client, World};

/// The seed selects the kind of run, and the basic kinds repeat after this many seeds.
const SEEDS: u64 = 210;
/// A planted bug must be detected within this many seeds.
const SEARCHED_SEEDS: u64 = 5_000;
/// How many times the scheduler picks a process in one run.
const TURNS: usize = 70;
/// The index, among the processes, of the server that helps to merge. Unlike the other processes, the helper is not
/// scheduled at random, but runs whenever another server has offered jobs.
const HELPER: usize = 7;
/// The latest time in a run, less than a week after the start. A listener's last segment may be replaced once it is a
/// week old, and this limit keeps that rule out of the simulation.
const END: i64 = FIRST_HOUR.start() + 100 * HOUR;

/// Faults that the simulation must find. Each breaks one rule of the protocol, and is planted in the simulated store,
/// codec or processes, so that the code under test stays unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Listeners do not announce late objects.
    NoMarkers,
    /// Readers skip the originals whose rows a listener has supplied directly, as hot rows, but not the copies that
    /// hold the same rows.
    HotRowsInCopies,
    /// Readers do not list the catalog again after listing the objects.
    NoSecondLook,
    /// Two compactors can commit the same version.
    UnconditionalCommit,
    /// A merge loses its first row.
    MergeDropsRow,
    /// Guards are never written.
    NoGuards,
    /// Segments are replaced while their listener may still store them again.
    ReplacesUnsettled,
    /// Compactors keep rows an hour less than the retention says.
    ExpiresEarly,
    /// Removing rows from an object also removes a row that should stay.
    ErasesTooMuch,
    /// Superseded copies are never deleted.
    KeepsCopies,
    /// Readers use all rows of a daily object that stands in for only some of the objects that it combines.
    WholeDailyObjects,
    /// Daily objects are never deleted.
    KeepsDailyObjects,
    /// Two merge jobs for the same commit have an input in common.
    OverlappingJobs,
    /// Another server reports inputs as merged that did not fit in its copy.
    OverstatedResults,
    /// The files of jobs are never deleted.
    KeepsJobs,
    /// A warehouse of an earlier release is taken for a new one, so its originals are replaced without being asked for.
    ReplacesInOldWarehouse,
    /// Compactors on applications' hosts leave the work to a dedicated server that is long dead.
    ImmortalServers,
    /// The lease of a table never ends.
    EternalTableLeases,
    /// A copy is not read back before its inputs are deleted.
    UncheckedCopies,
    /// The object in the table is not read back before its inputs are deleted.
    UncheckedReplacements,
    /// A damaged copy is merged into one with good checksums.
    MergesDamage,
    /// An object that was made from other merged objects does not record that it replaces them.
    ForgetsJoined,
    /// A compactor that gives up a replacement writes no marker, so no pass finds the guards that it has left.
    UnannouncedGuards,
    /// On a full volume, an object is deleted although some of its rows are to stay.
    FreesLiveRows,
    /// A compactor does not compare its clock with the store's.
    TrustsClock,
    /// A manifest's modification time comes from a fast clock, so readers trust seals that were made too early.
    KeepsEarlySeals,
    /// Manifests do not say that an hour is about to be deleted.
    UnmarkedExpiry,
    /// Rows are compared by only some columns, so a returning segment is deleted if its rows merely resemble the
    /// replaced rows.
    ComparesPartsOfRows,
    /// The seal of an hour leaves out an original that stays unmerged.
    SealsTooLittle,
    /// A listener stores a segment again with its rows in another order.
    ChangesBytes,
    /// Half the compactors delete objects without exporting first.
    UnexportedDeletes,
    /// A compactor does not announce that it is making the first version of the Iceberg export.
    UnannouncedFirstExport,
    /// Readers count an hour twice: from the hour's tally, and from the day's tally.
    OverlappingTallies,
}

impl Bug {
    /// False for the kinds of runs (see [`start`]) that lack a feature which this bug needs.
    fn can_show(self, seed: u64) -> bool {
        match self {
            Bug::UncheckedCopies | Bug::UncheckedReplacements | Bug::MergesDamage => seed % 7 == 1,
            Bug::FreesLiveRows => seed % 7 == 2,
            Bug::TrustsClock | Bug::KeepsEarlySeals => seed % 7 == 3,
            Bug::ComparesPartsOfRows => seed % 7 == 4,
            Bug::SealsTooLittle => seed % 5 == 2,
            Bug::WholeDailyObjects | Bug::KeepsDailyObjects => seed.is_multiple_of(2),
            _ => true,
        }
    }
}

/// Creates the run for a seed. The seed's remainders turn features on, such as wrong clocks if `seed % 7 == 3`.
fn start(seed: u64, bug: Option<Bug>) -> Run {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut hours =
        |choices: &[u64]| choices.get(random.random_range(0..=choices.len())).map(|it| Duration::from_secs(it * 3_600));
    let replace_after = hours(&[0, 0, 1]);
    let default = hours(&[6]);
    let debug = hours(&[2, 9]).filter(|_| seed.is_multiple_of(3));
    let retention =
        Retention { default, rules: Vec::from_iter(debug.map(|keep| RetentionRule::of_logger(DEBUG, keep))) };
    let settings =
        Settings { replace_after, retention: [("messages".to_owned(), retention)].into(), ..Settings::default() };
    let codec = Tiny { rows_max: [4, 100][random.random_range(0..2)], bug };
    let mut world = World {
        now: FIRST_HOUR.start() + HOUR,
        failure_rate: [0.0, 0.003, 0.02][random.random_range(0..3)],
        page_size: [3, 1_000][random.random_range(0..2)],
        damages_writes: seed % 7 == 1,
        runs_full: seed % 7 == 2,
        random,
        bug,
        objects: BTreeMap::new(),
        table_changes: 0,
        requests: 0,
        writes: 0,
        split_reads: 0,
        deleted: BTreeSet::new(),
        watch: Default::default(),
    };
    let is_new = world.random.random_bool(0.5);
    if is_new || bug == Some(Bug::ReplacesInOldWarehouse) {
        world.write(&metlog_store::ONE_COPY_KEY.into(), Some(Default::default()));
    }
    let catalog = Arc::new(Catalog::new(Default::default(), None));
    let copies_alone = seed % 5 >= 3;
    let leaves_originals = seed % 5 == 2;
    let builds_daily = seed.is_multiple_of(2);
    let has_wrong_clocks = seed % 7 == 3;
    let reuses_segment = seed % 7 == 4;
    // The moduli 11, 13, 17 and 19 below share no factor with the moduli above. So each feature that they turn on is
    // combined with every other kind of run.
    let exports = bug.map_or(seed % 17 < 9, |bug| bug == Bug::UnexportedDeletes);
    let mixes_retentions = has_wrong_clocks && (!exports || seed % 19 < 10);
    let client = Client::new(world);
    let model = Default::default();
    Run {
        client,
        catalog,
        settings,
        codec,
        copies_alone,
        leaves_originals,
        builds_daily,
        is_new,
        has_wrong_clocks,
        reuses_segment,
        mixes_retentions,
        splits: bug.is_none() && seed % 11 < 3,
        tallies: bug.map_or(seed % 13 < 5, |bug| bug == Bug::OverlappingTallies),
        exports,
        model,
    }
}

/// Starts the next task of the process in `slot`. The slots are two listeners, two compactors, two readers, a user who
/// erases, and a server that helps to merge.
fn spawn(run: &Run, slot: usize) -> LocalBoxFuture<'_, ()> {
    let work = async move {
        match slot {
            0..LISTENERS => {
                for _ in 0..=run.below(3) {
                    run.store_segment(slot, true).await?;
                }
                Ok(())
            }
            2 | 3 => run.compact([Mode::Background, Mode::Complete][run.below(2)], 1 + run.below(2)).await.map(drop),
            4 | 5 => run.query(run.below(3) == 0, run.below(2) == 0).await,
            HELPER => run.help().await,
            _ if run.below(4) == 0 => run.erase().await,
            // Run the compactor with the fast clock in one go. If it stalled, the store's time could catch up with its
            // clock, and the manifests would no longer show that the clock was wrong.
            _ if run.has_wrong_clocks => finish(run.compact_ahead()),
            _ => Ok(()),
        }
    };
    // Errors are ignored: a process may always fail, but must never give a wrong result.
    work.map(drop).boxed_local()
}

/// Runs the processes in random turns. In each turn, the clock may jump, and one process makes some requests and may
/// then be killed or stalled. The table's directory is checked after every change.
fn interleave(run: &Run) {
    let mut processes: [Option<LocalBoxFuture<'_, ()>>; HELPER + 1] = Default::default();
    let mut stalled_until = [0; HELPER];
    let mut checked = 0;
    for turn in 0..TURNS {
        let jump = [0, 0, 0, 0, 0, 60, 60, 240, 900, if run.below(30) == 0 { 50_000 } else { 3_000 }][run.below(10)];
        let now = run.client.world().now;
        run.client.world().now = END.min(now + jump * SECOND);
        let slot = run.below(HELPER);
        if turn < stalled_until[slot] {
            continue;
        }
        let steps = 1 + run.below([8, 30, 120][run.below(3)]);
        // How many requests the helper makes for each request of this process.
        let pace = [0, 1, 8][run.below(3)];
        for _ in 0..steps {
            let has_offer = run.client.world().below("catalog/jobs/").next().is_some();
            for _ in 0..if has_offer || processes[HELPER].is_some() { pace } else { 0 } {
                let helper = processes[HELPER].get_or_insert_with(|| spawn(run, HELPER));
                if helper.poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready() || run.below(200) == 0 {
                    processes[HELPER] = None;
                }
            }
            let process = processes[slot].get_or_insert_with(|| spawn(run, slot));
            let is_done = process.poll_unpin(&mut Context::from_waker(Waker::noop())).is_ready();
            let changes = run.client.world().table_changes;
            if std::mem::replace(&mut checked, changes) != changes {
                run.check_directory();
            }
            if is_done {
                processes[slot] = None;
                break;
            }
        }
        match run.below(8) {
            0 => run.count("kills", u64::from(processes[slot].take().is_some())),
            1 => stalled_until[slot] = turn + run.below(40),
            _ => (),
        }
    }
}

/// Stops the faults, and checks that the warehouse recovers. One pass must finish all work, and a second pass after the
/// grace period must leave nothing that should be gone.
async fn settle(run: &Run) -> crate::Result<()> {
    run.client.world().stop_faults();
    run.model.borrow_mut().is_settling = true;
    for listener in 0..LISTENERS {
        run.store_segment(listener, false).await?;
    }
    run.reuse_segment();
    // A logger's expired rows stay in the table for as long as their segment is the listener's last, so store one more
    // segment.
    for listener in (0..LISTENERS).filter(|_| !run.settings.retention["messages"].rules.is_empty()) {
        run.store_last_segment(listener).await?;
    }
    run.client.world().now += HOUR;
    let expired_by = run.client.world().now;
    let mut is_complete = run.compact(Mode::Complete, 1).await?;
    run.query(false, true).await?;
    run.client.world().now += 13 * HOUR;
    is_complete &= run.compact(Mode::Background, 1).await?;
    run.query(true, false).await?;
    run.model.borrow_mut().repeated_strays.clear();
    run.model.borrow_mut().repeated_secret.clear();
    run.check_directory();
    let world = run.client.world();
    let mut model = run.model.borrow_mut();
    let mut problems = BTreeSet::new();
    problems.extend((!is_complete).then(|| "a pass without faults failed".to_owned()));
    // A pass lists each hour again after 12 hours, and then commits. So if there is no new manifest, no compactor has
    // worked on the table.
    let has_committed =
        world.below("catalog/messages/").any(|(meta, _)| meta.last_modified.timestamp_micros() == world.now);
    let has_hours = world.below("messages/").any(|(meta, _)| meta.location.as_ref().contains("messages/dt=20"));
    problems.extend((has_hours && !has_committed).then(|| "nobody worked on the table".to_owned()));
    let left = world.below("catalog/late/").chain(world.below("catalog/jobs/"));
    problems.extend(left.map(|(meta, _)| format!("{} is left", meta.location)));
    let replacement = world.below("messages/").find(|(meta, _)| meta.location.as_ref().contains("metlog.merged"));
    let replaces = run.is_new || run.settings.replace_after.is_some() || run.removes_rows(&model);
    problems.extend(replacement.filter(|_| !replaces).map(|_| "originals were replaced unasked".to_owned()));
    // No expired or erased row may be left anywhere. A first byte other than 0 means a guard or a damaged object.
    let is_dead = |row| run.is_expired(row, expired_by) || model.erased.contains(&row);
    for (meta, bytes) in world.below("messages/").chain(world.below("merged/")) {
        if bytes[0] != 0 || rows::decode(bytes).any(is_dead) {
            problems.insert(format!("{} is left", meta.location));
        }
    }
    for (meta, bytes) in world.below("iceberg/messages/links/").filter(|(_, bytes)| bytes[0] == 0) {
        problems.extend(rows::decode(bytes).any(is_dead).then(|| format!("{} is left", meta.location)));
    }
    model.violations.extend(problems);
    Ok(())
}

/// Runs one process to its end.
fn finish<T>(process: impl Future<Output = T>) -> T {
    let mut process = Box::pin(process);
    std::iter::repeat_with(|| (&mut process).now_or_never()).flatten().next().unwrap()
}

fn simulate(seed: u64, bug: Option<Bug>) -> actors::Model {
    let run = start(seed, bug);
    // Some runs start with an Iceberg snapshot. In the other runs that export, one compactor may be writing the first
    // snapshot while another deletes objects.
    if run.exports && (bug.is_some() || seed % 17 < 5) {
        run.export_empty_table();
    }
    interleave(&run);
    let result = finish(settle(&run));
    run.count("reads of splits", run.client.world().split_reads);
    let watch = std::mem::take(&mut run.client.world().watch);
    run.count("exported files deleted", watch.released);
    // The snapshot may name missing files in two kinds of runs. On a full volume, objects are deleted before the
    // export. With mixed retentions, one compactor can export an hour again that a stalled compactor is still deleting.
    let may_lack_files = run.client.world().runs_full || run.mixes_retentions;
    let missing = if may_lack_files { Vec::new() } else { watch.missing_files };
    let mut model = run.model.into_inner();
    model.violations.extend(missing.iter().map(|key| format!("the snapshot named {key}, which was gone")));
    model.violations.extend(watch.changed_paths.iter().map(|key| format!("{key} changed its bytes")));
    model.violations.extend(result.err().map(|error| format!("failed without faults: {error}")));
    model
}

#[test]
fn readers_see_each_row_once_whatever_fails() {
    let seeds = metlog_test_libraries::simulation_seeds(14, SEEDS);
    let threads = std::thread::available_parallelism().map_or(1, usize::from);
    let events = Mutex::new(BTreeMap::<&str, u64>::new());
    let share = |first: usize| {
        for seed in (0..seeds).filter(|seed| (seed / 2) as usize % threads == first) {
            let model = simulate(seed, None);
            assert_eq!(model.violations, [""; 0], "seed {seed}");
            for (event, count) in model.events {
                *events.lock().entry(event).or_default() += count;
            }
        }
    };
    std::thread::scope(|scope| (0..threads).for_each(|first| drop(scope.spawn(move || share(first)))));

    // Only a long run has every kind of run, and so every event.
    if seeds >= SEEDS {
        let events = events.into_inner();
        for event in
            ["merged", "replaced", "expired", "erased", "kills", "queries of merged objects", "exported files deleted"]
        {
            assert!(events.get(event).is_some_and(|count| *count > seeds / 10), "{event}: {events:?}");
        }
        for rare in
            ["daily objects read", "jobs of other servers", "queries of moved rows", "reads of splits", "tallies read"]
        {
            assert!(events[rare] > seeds / 50, "{events:?}");
        }
    }
}

#[test]
fn simulation_finds_each_planted_bug() {
    let mut missed = Vec::new();
    // To save time, each search begins at a seed that is known to show the bug, and continues through all other seeds
    // if necessary.
    for (bug, symptom, first_seed) in [
        (Bug::NoMarkers, "a query saw", 3),
        (Bug::HotRowsInCopies, "twice", 17),
        (Bug::UnconditionalCommit, "saw", 49),
        (Bug::MergeDropsRow, "not at all", 0),
        (Bug::NoGuards, "another engine saw", 0),
        (Bug::ReplacesUnsettled, "another engine saw", 68),
        (Bug::ExpiresEarly, "not at all", 7),
        (Bug::ErasesTooMuch, "not at all", 4),
        (Bug::KeepsCopies, "is left", 0),
        (Bug::WholeDailyObjects, "twice", 18),
        (Bug::KeepsDailyObjects, "daily-", 164),
        (Bug::OverlappingJobs, "twice", 11),
        (Bug::OverstatedResults, "not at all", 11),
        (Bug::KeepsJobs, "catalog/jobs", 1),
        (Bug::ReplacesInOldWarehouse, "unasked", 33),
        (Bug::ImmortalServers, "a pass without faults failed", 0),
        (Bug::EternalTableLeases, "nobody worked", 2),
        (Bug::TrustsClock, "not at all", 38),
        (Bug::KeepsEarlySeals, "not at all", 143),
        (Bug::UnmarkedExpiry, "took", 239),
        (Bug::ComparesPartsOfRows, "not at all", 4),
        (Bug::UncheckedCopies, "failed without faults", 43),
        (Bug::UncheckedReplacements, "failed without faults", 1),
        (Bug::MergesDamage, "not at all", 43),
        (Bug::ForgetsJoined, "twice", 45),
        (Bug::FreesLiveRows, "not at all", 373),
        (Bug::SealsTooLittle, "not at all", 27),
        (Bug::OverlappingTallies, "twice", 1),
        (Bug::ChangesBytes, "changed its bytes", 8),
        (Bug::UnexportedDeletes, "the snapshot named", 0),
    ] {
        let shows =
            |seed: &u64| simulate(*seed, Some(bug)).violations.iter().any(|violation| violation.contains(symptom));
        let seed = (first_seed..SEARCHED_SEEDS).chain(0..first_seed).filter(|seed| bug.can_show(*seed)).find(shows);
        println!("{bug:?}: seed {seed:?}");
        missed.extend(seed.is_none().then_some(bug));
    }
    assert_eq!(missed, []);
}
