//! A simulation of restores from inconsistent backups. A backup takes one or several runs, and copies each object at a
//! different moment of the warehouse's history.
use super::losses::replacing;
use super::*;
use crate::FindingOutcome;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use rand::rngs::SmallRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

const SEEDS: u64 = 60;
/// The rows that a pass has listed before any backup begins.
const FIRST_ROWS: [&str; 3] = ["a", "b", "c"];

pub(super) type Snapshot = BTreeMap<String, Bytes>;

/// Faults that the simulation must find. Each fault removes the information on which one rule depends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bug {
    /// Footers name the wrong originals.
    WrongCovers,
    /// Everything outside the table is lost, so no manifest or inventory says which objects to expect.
    Forgetful,
}

impl Warehouse {
    pub(super) async fn snapshot(&self) -> Snapshot {
        let mut snapshot = Snapshot::new();
        for key in self.keys("").await {
            snapshot.insert(key.clone(), self.content(&key).await);
        }
        snapshot
    }

    /// Runs a pass, and appends a snapshot of the warehouse to `history` after each write.
    pub(super) async fn record_pass(&self, history: &mut Vec<Snapshot>) {
        let step = Duration::from_secs(1);
        let delays =
            ThrottleConfig { wait_put_per_call: 2 * step, wait_delete_per_call: 2 * step, ..Default::default() };
        let objects = Arc::new(ThrottledStore::new(Arc::clone(&self.store.objects), delays));
        let mut compactor = self.compactor_through(objects, &replacing());
        let mut pass = Box::pin(compactor.run_tables(Mode::Complete, &[Table::Messages]));
        while tokio::time::timeout(step, &mut pass).await.is_err() {
            history.push(self.snapshot().await);
        }
        history.push(self.snapshot().await);
    }
}

/// Returns the snapshots of a warehouse in which one hour is replaced, gets late rows, and is replaced again.
async fn history() -> Vec<Snapshot> {
    let warehouse = Warehouse::remote();
    warehouse.store(30, "app", &FIRST_ROWS).await;
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    let mut history = vec![warehouse.snapshot().await];
    for late in [["d", "e"], ["f", "g"]] {
        warehouse.store(30, "app", &late).await;
        warehouse.record_pass(&mut history).await;
    }
    history.dedup();
    history
}

/// Makes a backup. Each run lists a directory at one moment, and copies the objects that still exist at later moments.
fn back_up(history: &[Snapshot], random: &mut SmallRng) -> Snapshot {
    let mut backup = Snapshot::new();
    let mut now = 0;
    let pace = [2, 5, history.len() / 3][random.random_range(0..3)];
    for _ in 0..random.random_range(1..=3) {
        now = random.random_range(now..history.len());
        let mut directories = ["catalog/", "history/", "merged/", "messages/"];
        directories.shuffle(random);
        let deletes = random.random_bool(0.3);
        for directory in directories {
            let mut keys: Vec<&String> = history[now].keys().filter(|key| key.starts_with(directory)).collect();
            backup.retain(|key, _| !deletes || !key.starts_with(directory) || keys.contains(&key));
            keys.shuffle(random);
            for key in keys {
                now = (history.len() - 1)
                    .min(now + if random.random_bool(0.4) { random.random_range(0..pace) } else { 0 });
                backup.extend(history[now].get(key).map(|content| (key.clone(), content.clone())));
            }
        }
    }
    backup
}

fn plant(bug: Option<Bug>, key: &str, content: Bytes) -> Option<Bytes> {
    match bug {
        Some(Bug::WrongCovers) if key.contains("metlog.merged") && key.ends_with(".parquet") => {
            let cover = [(crate::catalog::REPLACES_KEY, r#"{"other":[[1,1]]}"#)];
            metlog_store::checksum::add_to_parquet(content, &cover).ok()
        }
        Some(Bug::Forgetful) if !key.starts_with("messages/") => None,
        _ => Some(content),
    }
}

/// Restores a backup, and returns the violations that show before and after a repair.
async fn restore(backup: Snapshot, has_catalog: bool, bug: Option<Bug>) -> Vec<&'static str> {
    let warehouse = Warehouse::remote();
    let mut copied = BTreeSet::new();
    for (key, content) in backup.into_iter().filter(|(key, _)| has_catalog || !key.starts_with("catalog/")) {
        let Some(content) = plant(bug, &key, content) else { continue };
        if (key.starts_with("messages/") || key.starts_with("merged/messages/")) && !key.contains("guard") {
            copied.extend(strings(&read(content.clone()), "payload"));
        }
        warehouse.write(&key, content).await;
    }
    let mut wrong = Vec::new();
    let lacks_rows = |payloads: &[String]| FIRST_ROWS.iter().any(|row| !payloads.iter().any(|it| it == row));
    let has_doubles = |payloads: &[String]| payloads.windows(2).any(|pair| pair[0] == pair[1]);
    // Invalidate the catalog, as the query engine does when an object is missing. Guards may make a query fail, which
    // is allowed.
    warehouse.catalog.invalidate();
    if warehouse.keys("messages").await.iter().all(|key| !key.contains("guard")) {
        let is_whole = warehouse.reported().await.is_empty();
        let payloads = warehouse.payloads().await;
        wrong.extend((is_whole && has_doubles(&payloads)).then_some("a query doubles rows"));
        wrong.extend((is_whole && has_catalog && lacks_rows(&payloads)).then_some("a query hides a gap"));
    }
    let findings = warehouse.verify(true, false).await;
    let has_gap = findings.iter().any(|finding| finding.outcome == FindingOutcome::Lost);
    wrong
        .extend(findings.iter().any(|it| it.outcome == FindingOutcome::Repairable).then_some("a repair is unfinished"));
    if has_gap {
        warehouse.verify(false, true).await;
    }
    let pass =
        Box::pin(warehouse.compactor(&replacing()).run_tables(Mode::Complete, &[Table::Messages])).await.unwrap();
    if !pass.errors.is_empty() {
        println!("{findings:#?} {:?}", pass.errors);
        return vec!["a pass fails"];
    }
    let payloads = warehouse.payloads().await;
    wrong.extend(has_doubles(&payloads).then_some("a repair doubles rows"));
    wrong.extend((!has_gap && has_catalog && lacks_rows(&payloads)).then_some("a repair hides a gap"));
    wrong.extend(copied.iter().any(|row| !payloads.contains(row)).then_some("a repair drops rows"));
    wrong.extend((warehouse.glob("messages", "payload").await != payloads).then_some("other engines disagree"));
    wrong.extend((!warehouse.verify(false, false).await.is_empty()).then_some("a finding is left"));
    wrong
}

async fn simulate(history: &[Snapshot], seed: u64, bug: Option<Bug>) -> (Vec<String>, Vec<&'static str>) {
    let backup = back_up(history, &mut SmallRng::seed_from_u64(seed));
    (backup.keys().cloned().collect(), Box::pin(restore(backup, !seed.is_multiple_of(3), bug)).await)
}

#[tokio::test(start_paused = true)]
async fn random_backup_restores_to_each_row_once_or_to_a_named_gap() {
    let history = history().await;
    for seed in 0..metlog_test_libraries::simulation_seeds(6, SEEDS) {
        let (keys, wrong) = simulate(&history, seed, None).await;
        assert_eq!(wrong, [""; 0], "seed {seed}: {keys:#?}");
    }
}

#[tokio::test(start_paused = true)]
async fn simulation_of_backups_finds_each_planted_bug() {
    let history = history().await;
    for (bug, symptom) in [(Bug::WrongCovers, "doubles rows"), (Bug::Forgetful, "hides a gap")] {
        let mut is_found = false;
        for seed in 0..10 * SEEDS {
            is_found = is_found || simulate(&history, seed, Some(bug)).await.1.iter().any(|it| it.contains(symptom));
        }
        assert!(is_found, "{bug:?} was not found");
    }
}

#[tokio::test]
async fn segment_that_returns_with_other_rows_keeps_both() {
    for warehouse in Warehouse::both() {
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.store(3, "secret", &["password"]).await;
        warehouse.store(3, "app", &["c"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        let at = warehouse.hours_ago(3);
        let mut path = metlog_model::object_path::ObjectPath::parse(&warehouse.keys("messages").await[1]).unwrap();
        // Imitate a restored listener of an earlier release, which adds rows to one old segment and reuses the number
        // of the next.
        for (segment, rows) in [(1, &[(at, "app", "a"), (at, "app", "x")][..]), (2, &[(at, "app", "y")])] {
            let other = Warehouse::remote();
            other.store_rows(Table::Messages, messages(rows)).await;
            path.segment = segment;
            warehouse.write(&path.key(), other.content(&other.keys("messages").await[0]).await).await;
        }
        warehouse.compact(Mode::Complete, &replacing()).await;
        assert_eq!(warehouse.payloads().await, ["a", "b", "c", "x", "y"]);
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c", "x", "y"]);
    }
}

#[tokio::test]
async fn originals_that_return_replace_a_damaged_replacement_and_revive_no_erased_row() {
    for is_erased in [false, true] {
        let warehouse = Warehouse::remote();
        warehouse.store(3, "secret", &["password"]).await;
        warehouse.store(3, "app", &["a", "z"]).await;
        let before = warehouse.snapshot().await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        if is_erased {
            warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        } else {
            let key = warehouse.keys("messages").await.remove(0);
            let mut content = warehouse.content(&key).await.to_vec();
            content[20] ^= 1;
            warehouse.write(&key, content).await;
        }
        for (key, content) in before {
            warehouse.write(&key, content).await;
        }
        warehouse.compact(Mode::Complete, &replacing()).await;
        let expected = if is_erased { "az" } else { "apasswordz" };
        assert_eq!(warehouse.glob("messages", "payload").await.concat(), expected);
        assert_eq!(warehouse.reported().await, [""; 0]);
    }
}

#[tokio::test]
async fn erased_rows_stay_erased_whichever_originals_return() {
    for (is_erased_first, has_catalog) in [(false, true), (false, false), (true, true)] {
        let warehouse = Warehouse::remote();
        let at = warehouse.hours_ago(3);
        warehouse.store_rows(Table::Messages, messages(&[(at, "secret", "password"), (at, "app", "a")])).await;
        warehouse.store(3, "app", &["b"]).await;
        let key = warehouse.keys("messages").await.remove(0);
        let original = warehouse.content(&key).await;
        if !is_erased_first {
            warehouse.store(0, "app", &["y"]).await;
            warehouse.compact(Mode::Complete, &replacing()).await;
        }
        warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        // The remaining rows are joined with a late row, so the resulting object shows no sign of the erasure.
        warehouse.store(3, "app", &["c"]).await;
        warehouse.store(0, "app", &["z"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        let expected = warehouse.payloads().await;
        for key in warehouse.keys("catalog").await.iter().filter(|_| !has_catalog) {
            warehouse.delete(key).await;
        }
        warehouse.write(&key, original).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        assert!(expected.concat().starts_with("abc") && !expected.concat().contains("password"));
        assert_eq!(warehouse.glob("messages", "payload").await, expected);
    }
}

#[tokio::test]
async fn replacements_of_two_histories_give_each_row_once() {
    let histories = [Warehouse::remote(), Warehouse::remote()];
    let at = histories[0].hours_ago(3);
    let mut originals = Snapshot::new();
    for (warehouse, first) in histories.iter().zip([0, 1]) {
        warehouse.segment.set(first as u64);
        for payload in &["a", "b", "c"][first..first + 2] {
            warehouse.store_rows(Table::Messages, messages(&[(at, "app", payload)])).await;
        }
        originals.extend(warehouse.snapshot().await);
        warehouse.store(0, "app", &["z"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
    }
    let [warehouse, other] = histories;
    let key = other.keys("messages").await.remove(0);
    warehouse.write(&key, other.content(&key).await).await;
    warehouse.catalog.invalidate();
    assert_eq!(warehouse.reported().await, [key]);
    warehouse.compact(Mode::Complete, &replacing()).await;
    // The other history's last original returns later.
    let (key, content) = originals.pop_last().unwrap();
    warehouse.write(&key, content).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c", "z"]);
    assert_eq!(warehouse.reported().await, [""; 0]);
}

#[tokio::test]
async fn replacement_of_an_earlier_release_is_told_from_its_originals_by_its_rows() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b", "last"]).await;
    let backup = warehouse.snapshot().await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let key = warehouse.keys("messages").await.remove(0);
    let rows = read(warehouse.content(&key).await);
    let mut writer = parquet::arrow::ArrowWriter::try_new(Vec::new(), rows.schema(), None).unwrap();
    writer.write(&rows).unwrap();

    let replacement = writer.into_inner().unwrap();
    for is_entered_first in [false, true] {
        let restored = Warehouse::remote();
        restored.write(&key, replacement.clone()).await;
        if is_entered_first {
            restored.compact(Mode::Complete, &replacing()).await;
        }
        for (key, content) in backup.clone() {
            restored.write(&key, content).await;
        }
        assert!(is_entered_first || restored.reported().await == [key.as_str()]);
        restored.compact(Mode::Complete, &replacing()).await;
        assert_eq!(restored.glob("messages", "payload").await, ["a", "b", "last"]);
        assert_eq!(restored.verify(false, false).await, []);
    }
}
