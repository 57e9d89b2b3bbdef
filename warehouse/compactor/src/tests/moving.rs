//! Tests that rows move from the unknown partition to their hours exactly once, and only if the rows look like real
//! history.
use super::losses::replacing;
use super::restores::Snapshot;
use super::*;
use crate::{Error, FindingOutcome};
use metlog_catalog::catalog::covered_segments;
use metlog_catalog::search::{ROWS_MIN, embedded};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use metlog_model::trace_index::IndexPath;

const YEAR_HOURS: i64 = 366 * 24;

fn unknown(table: Table) -> String {
    format!("{}/{}", table.name(), Partition::Unknown.folder())
}

impl Warehouse {
    /// Stores one message in the unknown partition for each age in hours, and returns the sorted payloads.
    async fn import(&self, ages: impl IntoIterator<Item = i64>) -> Vec<String> {
        let rows: Vec<_> = ages.into_iter().map(|age| (self.hours_ago(age), "app", age.to_string())).collect();
        self.store_unpartitioned(&messages(&rows)).await;
        let mut payloads: Vec<String> = rows.into_iter().map(|(.., payload)| payload).collect();
        payloads.sort();
        payloads
    }

    async fn restored(&self, snapshot: &Snapshot, is_kept: impl Fn(&str) -> bool) -> Warehouse {
        let warehouse = Warehouse::remote_by(self.clock);
        for (key, content) in snapshot.iter().filter(|(key, _)| is_kept(key)) {
            warehouse.write(key, content.clone()).await;
        }
        warehouse
    }

    /// Checks that metlog and other engines see exactly these messages, and that nothing is left to repair.
    async fn holds(&self, payloads: &[String]) {
        assert_eq!(self.payloads().await, payloads);
        assert_eq!(self.glob("messages", "payload").await, payloads);
        assert_eq!(self.verify(false, false).await, []);
        assert_eq!(self.keys("merged/moving").await, [""; 0]);
    }

    /// True if a lookup would trust the trace index.
    async fn has_whole_index(&self) -> bool {
        let demands = self.catalog.index_demands(Arc::clone(&self.store.objects)).await.unwrap();
        let paths: Vec<_> = self.keys("trace_index").await.iter().filter_map(|key| IndexPath::parse(key)).collect();
        demands.segments.gaps(&covered_segments(&paths)).is_empty()
    }
}

#[tokio::test]
async fn history_gets_its_hours_and_the_times_of_a_broken_clock_stay() {
    for warehouse in Warehouse::both() {
        let dense_and_old = [5 * YEAR_HOURS; 24];
        let staying = [-1_000, 3 * YEAR_HOURS, 40 * YEAR_HOURS];
        let all = warehouse.import([3, 4, 4, 30, YEAR_HOURS].into_iter().chain(dense_and_old).chain(staying)).await;
        let source = warehouse.keys("messages").await;
        warehouse.compact(Mode::Background, &replacing()).await;
        assert_eq!(warehouse.keys("messages").await, source, "its listener may still store it again");

        warehouse.ahead.set(HOUR / 6);
        for _ in 0..2 {
            warehouse.compact(Mode::Background, &replacing()).await;
            warehouse.holds(&all).await;
            assert_eq!(warehouse.glob(&unknown(Table::Messages), "payload").await, ["-1000", "26352", "351360"]);
        }
        for (age, rows) in [(3, 1), (4, 2), (30, 1), (YEAR_HOURS, 1), (5 * YEAR_HOURS, 24)] {
            let directory = format!("messages/{}", Partition::Hour(Hour::of(warehouse.hours_ago(age))).folder());
            assert_eq!(warehouse.glob(&directory, "payload").await, vec![age.to_string(); rows]);
        }
    }
}

#[tokio::test]
async fn object_of_scattered_times_stays_as_it_is() {
    let warehouse = Warehouse::remote();
    let all = warehouse.import((1..2_000).map(|nth| 3 * YEAR_HOURS + 200 * nth)).await;
    let source = warehouse.keys("messages").await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    assert_eq!(warehouse.keys("messages").await, source);
    warehouse.holds(&all).await;
}

#[tokio::test]
async fn large_piece_has_a_search_index_and_equal_rows_of_other_segments_are_kept() {
    let warehouse = Warehouse::remote();
    for _ in 0..2 {
        warehouse.import([5; ROWS_MIN / 2]).await;
    }
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    let [piece] = &warehouse.keys("messages").await[..] else { panic!("not one piece") };
    let content = warehouse.content(piece).await;
    assert!(embedded::places(&metlog_writer::footer(&content).unwrap())[0].is_some());
    warehouse.import([5]).await;
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    warehouse.holds(&vec!["5".to_owned(); ROWS_MIN + 1]).await;
}

#[tokio::test(start_paused = true)]
async fn kill_after_any_write_leaves_each_row_once_even_if_the_catalog_is_lost_too() {
    let warehouse = Warehouse::remote();
    let all = warehouse.import([3, 4, 4, 40 * YEAR_HOURS]).await;
    let mut history = Vec::new();
    warehouse.record_pass(&mut history).await;
    history.dedup();
    let is_guarded = |snapshot: &Snapshot| snapshot.keys().any(|key| key.contains("guard"));
    assert!(history.iter().filter(|snapshot| is_guarded(snapshot)).count() > 4);
    for snapshot in &history {
        let killed = warehouse.restored(snapshot, |_| true).await;
        assert_eq!((killed.payloads().await, killed.reported().await), (all.clone(), Vec::new()));
        if !is_guarded(snapshot) {
            assert_eq!(killed.glob("messages", "payload").await, all);
        }
        killed.compact(Mode::Complete, &replacing()).await;
        killed.holds(&all).await;

        let bare = warehouse.restored(snapshot, |key| !key.starts_with("catalog") && !key.starts_with("merged")).await;
        let view = bare.catalog.table(Arc::clone(&bare.store.objects), Table::Messages, None, bare.now()).await;
        let found = view.unwrap().find(&[Partition::Unknown]).await;
        assert_eq!(matches!(found, Err(Error::UnknownGuard(_))), is_guarded(snapshot));
        assert!(bare.verify(true, false).await.iter().all(|finding| finding.outcome == FindingOutcome::Repaired));
        bare.holds(&all).await;
    }
}

#[tokio::test]
async fn source_that_returns_adds_only_its_new_rows_and_no_erased_one() {
    for keeps_catalog in [true, false] {
        let warehouse = Warehouse::remote();
        let row = |age, logger, payload| (warehouse.hours_ago(age), logger, payload);
        let rows = [row(3, "app", "a"), row(3, "secret", "s"), row(40 * YEAR_HOURS, "app", "b"), row(4, "app", "new")];
        warehouse.store_unpartitioned(&messages(&rows[..3])).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
        warehouse.segment.set(0);
        warehouse.store_unpartitioned(&messages(&rows)).await;
        if !keeps_catalog {
            warehouse.delete_all("catalog").await;
        }
        assert_eq!(warehouse.payloads().await, ["a", "b"]);
        assert!(warehouse.verify(false, false).await.iter().any(|finding| finding.defect == crate::Defect::Doubled));
        warehouse.compact(Mode::Background, &replacing()).await;
        warehouse.holds(&["a", "b", "new"].map(str::to_owned)).await;
    }
}

#[tokio::test]
async fn rows_that_were_erased_before_their_move_stay_erased_when_the_source_returns() {
    let warehouse = Warehouse::remote();
    let rows = [(3, "app"), (3, "secret"), (4, "secret"), (40 * YEAR_HOURS, "secret")];
    warehouse.store_unpartitioned(&messages(&rows.map(|(age, it)| (warehouse.hours_ago(age), it, it)))).await;
    let source = warehouse.keys("messages").await.remove(0);
    let backup = warehouse.content(&source).await;
    warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("secret")).await.unwrap();
    warehouse.compact(Mode::Complete, &replacing()).await;
    warehouse.write(&source, backup).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    warehouse.holds(&["app".to_owned()]).await;
}

#[tokio::test]
async fn repair_makes_a_lost_piece_again_once_all_of_its_sources_are_back() {
    let warehouse = Warehouse::remote();
    warehouse.import([3, 4]).await;
    warehouse.import([3, 4]).await;
    let mut backups = Vec::new();
    for source in warehouse.keys("messages").await {
        backups.push((warehouse.content(&source).await, source));
    }
    warehouse.compact(Mode::Complete, &replacing()).await;
    warehouse.delete(&warehouse.keys("messages").await[0]).await;
    for ((content, source), is_last) in backups.into_iter().zip([false, true]) {
        warehouse.write(&source, content).await;
        let findings = warehouse.verify(true, false).await;
        assert_eq!(findings.iter().all(|it| it.outcome == FindingOutcome::Repaired), is_last, "{findings:?}");
    }
    warehouse.holds(&["3", "3", "4", "4"].map(str::to_owned)).await;
}

#[tokio::test]
async fn moved_spans_are_in_the_trace_index_until_they_are_erased() {
    let warehouse = Warehouse::remote();
    let name = |age| if age == 2 { "secret" } else { "pay" };
    let rows: Vec<_> = (1..=70).map(|age| spans(warehouse.hours_ago(age), &[(age as u128, name(age))])).collect();
    warehouse.store_rows(Table::Spans, concat_batches(&rows[0].schema(), &rows).unwrap()).await;
    let erased = format!("{:032x}", 2);
    assert!(warehouse.glob(&unknown(Table::Spans), "trace_id").await.contains(&erased));
    warehouse.compact(Mode::Complete, &replacing()).await;
    assert_eq!(warehouse.keys(&unknown(Table::Spans)).await, [""; 0]);
    assert_eq!(warehouse.verify(false, false).await, []);
    assert!(warehouse.has_whole_index().await);
    warehouse.compactor(&replacing()).erase(Table::Spans, &Logger("secret")).await.unwrap();
    assert!(!warehouse.glob("trace_index", "trace_id").await.contains(&erased));
}

#[tokio::test]
async fn index_is_distrusted_from_the_loss_of_an_object_until_a_repair() {
    for is_seen_by_pass in [true, false] {
        let warehouse = Warehouse::remote();
        for trace in [1, 2, 3] {
            warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(trace, "pay")])).await;
        }
        if is_seen_by_pass {
            warehouse.compact(Mode::Complete, &replacing()).await;
        } else {
            let path = ObjectPath::parse(&warehouse.keys("spans").await[1]).unwrap();
            warehouse.write(&metlog_store::stored::keys("web", 2, &[(path.table, path.partition)])[0], "").await;
        }
        assert!(warehouse.has_whole_index().await);
        let keys = warehouse.keys("trace_index").await;
        warehouse.delete(&keys[1]).await;
        assert!(!warehouse.has_whole_index().await);
        let status = warehouse.compact(Mode::Background, &replacing()).await.status;
        assert!(status.error.unwrap().contains("trace index"));
        // Add an object whose name spans the lost segment, as if the listener had merged the neighbouring segments.
        let merged = IndexPath { listener: "web".to_owned(), level: 1, first: 1, last: 3 };
        warehouse.write(&merged.key(), warehouse.content(&keys[0]).await).await;
        assert!(!warehouse.has_whole_index().await);
        warehouse.verify(true, false).await;
        assert!(warehouse.has_whole_index().await);
        assert_eq!(warehouse.compact(Mode::Background, &replacing()).await.status.error, None);

        warehouse.delete_all("trace_index").await;
        warehouse.verify(true, false).await;
        assert_eq!(warehouse.glob("trace_index", "trace_id").await.len(), 3);
        assert!(warehouse.has_whole_index().await);
    }
}

#[tokio::test]
async fn first_pass_makes_up_for_an_index_object_that_no_catalog_knows() {
    for had_catalog in [false, true] {
        let warehouse = Warehouse::remote();
        for (trace, age) in [(1, 3), (2, 30), (2, 30)] {
            warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(age), &[(trace, "pay")])).await;
        }
        let mut keys = warehouse.keys("trace_index").await;
        if had_catalog {
            warehouse.compact(Mode::Complete, &replacing()).await;
            assert_eq!(warehouse.keys("trace_index").await, keys);
            warehouse.delete_all("catalog").await;
        }
        for key in keys.split_off(1) {
            warehouse.delete(&key).await;
        }
        for mode in [Mode::Background, Mode::Complete] {
            warehouse.compact(mode, &replacing()).await;
            assert_eq!(warehouse.glob("trace_index", "trace_id").await, [1, 2].map(|id| format!("{id:032x}")));
            assert!(warehouse.has_whole_index().await);
        }
    }
}

#[tokio::test]
async fn spans_beside_the_empty_object_of_a_new_warehouse_are_not_indexed_again() {
    for mode in [Mode::Background, Mode::Complete] {
        let warehouse = Warehouse::remote();
        warehouse.store(3, "app", &["first"]).await;
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(1, "pay")])).await;
        assert_eq!(warehouse.keys("spans").await.len(), 2);
        let index = warehouse.keys("trace_index").await;
        warehouse.compact(mode, &Settings::default()).await;
        assert_eq!(warehouse.keys("trace_index").await, index);
    }
}

#[tokio::test]
async fn repair_indexes_a_trace_that_has_lost_one_of_its_entries_for_an_hour() {
    let warehouse = Warehouse::remote();
    for name in ["cart", "pay"] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(1, name)])).await;
    }
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    warehouse.delete(&warehouse.keys("trace_index").await[1]).await;
    warehouse.verify(true, false).await;
    let keys = warehouse.keys("trace_index").await;
    let listeners: Vec<_> = keys.iter().map(|key| IndexPath::parse(key).unwrap().listener).collect();
    assert_eq!(listeners, ["metlog.rebuilt", "web"]);
    assert!(warehouse.has_whole_index().await);
}

#[tokio::test]
async fn first_pass_also_makes_up_for_the_entries_of_spans_without_an_hour() {
    let warehouse = Warehouse::remote();
    let rows: Vec<_> = (1..=70).map(|age| spans(warehouse.hours_ago(age), &[(age as u128, "pay")])).collect();
    warehouse.store_rows(Table::Spans, concat_batches(&rows[0].schema(), &rows).unwrap()).await;
    warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(0), &[(71, "pay")])).await;
    warehouse.delete(&warehouse.keys("trace_index").await[0]).await;
    let mut compactor = warehouse.compactor(&Settings::default());
    compactor.begins_moves = false;
    Box::pin(compactor.run(Mode::Complete)).await.unwrap();
    assert_eq!(warehouse.keys(&unknown(Table::Spans)).await.len(), 1);
    assert_eq!(warehouse.glob("trace_index", "trace_id").await, warehouse.glob("spans", "trace_id").await);
}
