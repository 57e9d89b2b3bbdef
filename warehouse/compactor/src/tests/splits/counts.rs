//! Tests of the row counts and tallies from which queries answer, when objects are lost, records are wrong, or the size
//! cap is near.
use super::*;
use crate::layout;
use crate::tests::spans;
use metlog_model::table::TableMap;
use metlog_sink::parquet::{Config, Parquet};
use metlog_sink::{Batch, Sink};

impl Fleet {
    /// Returns a fleet with two sealed hours, each of which has one replacement.
    async fn replaced() -> Fleet {
        let fleet = Fleet::new(Warehouse::remote(), Some(Duration::ZERO)).await;
        fleet.compact(Mode::Complete).await;
        fleet
    }

    /// Runs a pass that tallies every hour, and returns the warehouse's size according to the status.
    async fn tally(&self) -> u64 {
        let mut compactor = self.compactor();
        compactor.context.limits.tallied_objects_min = 1;
        let report = Box::pin(compactor.run(Mode::Complete)).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        report.status.tables.values().map(|table| table.bytes).sum()
    }

    async fn only_object(&self) -> String {
        self.warehouse.keys(&layout::directory("messages", self.hour())).await.remove(0)
    }

    async fn commit(&self, mut manifest: Manifest) {
        catalog::commit(&self.storage(), Table::Messages, self.day(), &mut manifest).await.unwrap();
    }
}

#[tokio::test]
async fn next_pass_notices_what_a_lifecycle_rule_has_deleted() {
    for is_cut in [false, true] {
        let fleet = Fleet::replaced().await;
        let hours = [Hour(fleet.hour().0 - 1), fleet.hour()];
        let mut compactor = fleet.compactor();
        compactor.run(Mode::Background).await.unwrap();
        for (lost, hour) in (1..).zip(hours) {
            let key = fleet.warehouse.keys(&layout::directory("messages", hour)).await.remove(0);
            match is_cut {
                true => fleet.storage().put(&key, Bytes::from_static(b"PAR1")).await.unwrap(),
                false => fleet.warehouse.delete(&key).await,
            }
            compactor.run(Mode::Background).await.unwrap();
            assert_eq!(compactor.losses().count(), lost);
            let totals = fleet.view(&fleet.warehouse.catalog).await.totals(fleet.day()).await.unwrap();
            assert_eq!(hours.map(|hour| totals.iter().any(|it| it.hour == hour)), [false, lost == 1]);
        }
    }
}

#[tokio::test]
async fn verification_mends_a_tally_that_is_missing_cut_short_or_of_another_hour() {
    let fleet = Fleet::replaced().await;
    let storage = fleet.storage();
    for harm in ["missing", "cut short", "of another hour"] {
        fleet.tally().await;
        assert_eq!(fleet.warehouse.outcomes(false, false).await, []);
        let keys = Vec::from_iter(fleet.manifest().await.tallies.iter().map(|tally| tally.key(fleet.day())));
        assert_eq!(keys.len(), 3);
        let other = storage.get(&storage.path(&keys[1])).await.unwrap().unwrap();
        match harm {
            "missing" => fleet.warehouse.delete(&keys[0]).await,
            "cut short" => storage.put(&keys[0], other.slice(..100)).await.unwrap(),
            _ => storage.put(&keys[0], other).await.unwrap(),
        }
        for (repairs, outcome) in [(false, FindingOutcome::Repairable), (true, FindingOutcome::Repaired)] {
            assert_eq!(fleet.warehouse.outcomes(repairs, false).await, [(keys[0].clone(), outcome)], "{harm}");
        }
    }
}

#[tokio::test]
async fn verification_mends_a_wrong_number_of_rows_in_the_catalog() {
    let fleet = Fleet::replaced().await;
    let key = fleet.only_object().await;
    let mut manifest = fleet.manifest().await;
    manifest.hour_mut(fleet.hour()).checked.get_mut(&key).unwrap().rows += 1;
    fleet.commit(manifest).await;
    let entry = format!("the catalog's entry for {key}");
    for (repairs, outcome) in [(false, FindingOutcome::Repairable), (true, FindingOutcome::Repaired)] {
        assert_eq!(fleet.warehouse.outcomes(repairs, false).await, [(entry.clone(), outcome)]);
    }
    assert_eq!(fleet.check().await.unwrap().rows, Some(4));
}

#[tokio::test]
async fn size_cap_counts_tallies_and_shards() {
    let mut fleet = Fleet::new(Warehouse::remote(), None).await;
    for host in 0..34_u8 {
        let time = fleet.warehouse.hours_ago(AGE + i64::from(host % 2));
        let mut rows = TableMap::default();
        rows[Table::Spans] = vec![spans(time, &[(u128::from(host) + 1, "work")])];
        let batch = Batch { listener: format!("host{host}").as_str().into(), segment: 1, rows, windows: Vec::new() };
        Parquet::new(Config::default(), fleet.warehouse.store.clone()).write(&batch).await.unwrap();
    }
    fleet.warehouse.compact(Mode::Complete, &fleet.settings).await;
    assert!(fleet.warehouse.keys("trace_index").await.iter().any(|key| key.contains("metlog.shard")));
    let untallied = fleet.warehouse.bytes_except(&[]).await;
    fleet.settings.max_bytes = Some(untallied);
    assert_eq!(fleet.tally().await, untallied, "no tally has room");

    fleet.settings.max_bytes = Some(1 << 30);
    let tallied = fleet.tally().await;
    assert_eq!(fleet.manifest().await.tallies.len(), 3);
    assert_eq!(fleet.warehouse.bytes_except(&[]).await, tallied);

    fleet.settings.max_bytes = Some(tallied - 1);
    let capped = fleet.tally().await;
    assert!(capped < tallied);
    assert_eq!(fleet.warehouse.bytes_except(&[]).await, capped);
    assert_eq!(fleet.manifest().await.tallies.len(), 1);
    // The same index entry may be in several objects, so duplicates are ignored.
    let mut indexed = fleet.warehouse.glob("trace_index", "trace_id").await;
    indexed.dedup();
    assert_eq!(indexed.len(), 17);
}
