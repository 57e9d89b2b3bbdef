//! Tests that the splits of manifests, and the row counts and times in the catalog, agree with what the objects hold.
mod counts;

use super::{Logger, Warehouse, messages, strings};
use crate::catalog::{self, Manifest, Outline, Versions};
use crate::storage::Storage;
use crate::{Compactor, FindingOutcome, Mode, Settings};
use arrow::array::AsArray;
use arrow::datatypes::TimestampMicrosecondType;
use bytes::Bytes;
use metlog_catalog::{Catalog, Contents, Day, HourTotals, TableView};
use metlog_model::object_path::Partition;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, Hour};
use object_store::ObjectStoreExt;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use std::sync::Arc;
use std::time::Duration;

/// The age in hours of the hour that the tests use. They also use the hour before, which is on the same day.
const AGE: i64 = 96;

/// A warehouse in which every manifest counts as large, and every hour as busy enough to have its objects' row counts
/// and times recorded.
struct Fleet {
    warehouse: Warehouse,
    settings: Settings,
    /// The payloads that the warehouse should have. Each payload begins with its logger.
    model: Vec<String>,
}

fn contents_of(times: &[i64]) -> Contents {
    Contents { rows: times.len() as u64, times: times.iter().copied().min().zip(times.iter().copied().max()) }
}

impl Fleet {
    async fn new(warehouse: Warehouse, replace_after: Option<Duration>) -> Fleet {
        let settings = Settings { replace_after, ..Settings::default() };
        let mut fleet = Fleet { warehouse, settings, model: Vec::new() };
        for offset in 0..8 {
            fleet.store(AGE + offset % 2, offset, "app").await;
        }
        // A later segment proves that the originals above will not be stored again, so that they can be replaced.
        fleet.warehouse.store(0, "app", &["today"]).await;
        fleet
    }

    fn hour(&self) -> Hour {
        Hour::of(self.warehouse.hours_ago(AGE))
    }

    fn day(&self) -> Day {
        self.hour().into()
    }

    fn storage(&self) -> Storage {
        self.warehouse.store.clone().into()
    }

    async fn store(&mut self, age: i64, offset: i64, logger: &str) {
        let payload = format!("{logger} {}", self.warehouse.segment.get());
        let rows = messages(&[(self.warehouse.hours_ago(age) + offset, logger, &payload)]);
        self.warehouse.store_rows(Table::Messages, rows).await;
        self.model.push(payload);
        self.model.sort();
    }

    fn compactor(&self) -> Compactor {
        let mut compactor = self.warehouse.compactor(&self.settings);
        compactor.context.limits.split_bytes_min = 0;
        compactor.context.limits.busy_objects_min = 1;
        compactor
    }

    async fn compact(&self, mode: Mode) {
        let report = Box::pin(self.compactor().run_tables(mode, &[Table::Messages])).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
    }

    async fn versions(&self) -> Versions {
        Versions::list(&self.storage(), Table::Messages).await.unwrap()
    }

    async fn manifest(&self) -> Manifest {
        catalog::load(&self.storage(), self.versions().await.newest(self.day())).await.unwrap()
    }

    /// Returns the key and the content of the newest manifest's split.
    async fn split(&self) -> Option<(String, Bytes)> {
        let versions = self.versions().await;
        let (_, meta) = versions.split(self.day(), versions.newest(self.day())?.0)?;
        let storage = self.storage();
        Some((storage.key(&meta.location).to_owned(), storage.get(&meta.location).await.unwrap()?))
    }

    async fn view(&self, catalog: &Arc<Catalog>) -> TableView {
        let store = Arc::clone(&self.warehouse.store.objects);
        catalog.table(store, Table::Messages, None, self.warehouse.now()).await.unwrap()
    }

    async fn uncached_view(&self) -> TableView {
        let Storage { prefix, directory, .. } = self.storage();
        self.view(&Arc::new(Catalog::new(prefix, directory))).await
    }

    /// Checks everything that a view says about the day against the objects, and returns the totals of [`Fleet::hour`].
    async fn check_view(&self, view: &TableView) -> Option<HourTotals> {
        let partitions: Vec<Partition> = self.day().hours().map(Partition::Hour).collect();
        let found = view.find(&partitions).await.unwrap();
        let mut payloads = Vec::new();
        let mut all_times: Vec<i64> = Vec::new();
        for object in &found.objects {
            let rows = self.warehouse.get(&object.meta.location).await;
            let times = rows["timestamp"].as_primitive::<TimestampMicrosecondType>().values().to_vec();
            if let Some(contents) = found.contents.get(&object.path) {
                assert_eq!(contents.rows, times.len() as u64);
                assert!(contents.times.is_none() || contents.times == contents_of(&times).times);
            }
            all_times.extend(times);
            payloads.extend(strings(&rows, "payload"));
        }
        payloads.sort();
        assert_eq!(payloads, self.model);
        let all_totals = view.totals(self.day()).await.unwrap();
        for totals in &all_totals {
            let times: Vec<i64> = all_times.iter().copied().filter(|time| Hour::of(*time) == totals.hour).collect();
            assert!(totals.rows.is_none_or(|rows| rows == times.len() as u64), "{totals:?}");
            assert!(totals.times.is_none() || totals.times == contents_of(&times).times, "{totals:?}");
        }
        all_totals.into_iter().find(|totals| totals.hour == self.hour())
    }

    async fn check(&self) -> Option<HourTotals> {
        let totals = self.check_view(&self.uncached_view().await).await;
        assert_eq!(self.check_view(&self.view(&self.warehouse.catalog).await).await, totals);
        totals
    }

    /// Commits the manifest again without the fields that an earlier release does not know.
    async fn commit_as_earlier_release(&self) {
        let mut manifest = self.manifest().await;
        for hour in self.day().hours() {
            manifest.hour_mut(hour).is_described = false;
            for checked in manifest.hour_mut(hour).checked.values_mut() {
                checked.tag = None;
                checked.times = None;
            }
        }
        catalog::commit(&self.storage(), Table::Messages, self.day(), &mut manifest).await.unwrap();
    }

    async fn erase_secrets(&mut self) {
        let report = Box::pin(self.compactor().erase(Table::Messages, &Logger("secret"))).await.unwrap();
        assert!(report.errors.is_empty(), "{report:?}");
        self.model.retain(|payload| !payload.starts_with("secret"));
    }
}

#[tokio::test]
async fn catalog_agrees_with_the_objects_through_late_rows_erasures_and_damage() {
    let mut random = SmallRng::seed_from_u64(0);
    for replace_after in [None, Some(Duration::ZERO)] {
        for warehouse in Warehouse::both() {
            let mut fleet = Fleet::new(warehouse, replace_after).await;
            fleet.compact(Mode::Complete).await;
            for _ in 0..24 {
                let age = AGE + random.random_range(0..2_i64);
                let offset = random.random_range(0..HOUR / 2);
                match random.random_range(0..8) {
                    0 => fleet.store(age, offset, "app").await,
                    1 | 2 => fleet.store(age, offset, "secret").await,
                    3 => fleet.compact(Mode::Background).await,
                    4 => fleet.compact(Mode::Complete).await,
                    5 => fleet.erase_secrets().await,
                    6 => fleet.commit_as_earlier_release().await,
                    _ => {
                        let Some((key, content)) = fleet.split().await else { continue };
                        let start = content.slice(..random.random_range(0..=content.len()));
                        fleet.storage().put(&key, start).await.unwrap();
                    }
                }
                fleet.check().await;
            }
            // A listener's last segment may stay unmerged, which keeps its hour from being sealed.
            fleet.warehouse.store(0, "app", &["later"]).await;
            fleet.compact(Mode::Complete).await;
            let totals = fleet.check().await.unwrap();
            assert!(totals.rows.is_some() && totals.times.is_some(), "{totals:?}");
        }
    }
}

#[tokio::test]
async fn reader_needs_either_the_split_or_the_manifest() {
    for extension in [".json", ".split"] {
        let mut fleet = Fleet::new(Warehouse::remote(), Some(Duration::ZERO)).await;
        fleet.compact(Mode::Complete).await;
        fleet.store(AGE + 1, 0, "app").await;
        let view = fleet.uncached_view().await;
        let mut keys = fleet.warehouse.keys("catalog/messages").await;
        keys.retain(|key| key.ends_with(extension) && key.contains(&fleet.day().date()));
        for key in keys {
            fleet.warehouse.delete(&key).await;
        }
        assert_eq!(view.objects(&[fleet.hour().into()]).await.unwrap().len(), 1);
        let with_rows = view.totals(fleet.day()).await.unwrap().into_iter().filter(|totals| totals.objects > 0);
        assert_eq!(with_rows.map(|totals| (totals.hour, totals.rows)).collect::<Vec<_>>(), [(fleet.hour(), Some(4))]);
    }
}

#[tokio::test]
async fn background_pass_converts_what_an_earlier_release_has_committed() {
    let fleet = Fleet::new(Warehouse::remote(), Some(Duration::ZERO)).await;
    fleet.compact(Mode::Complete).await;
    let converted = fleet.check().await.unwrap();
    let start = fleet.warehouse.hours_ago(AGE);
    assert_eq!((converted.rows, converted.times), (Some(4), Some((start, start + 6))));
    fleet.commit_as_earlier_release().await;
    assert_eq!((fleet.check().await, fleet.split().await), (Some(HourTotals { times: None, ..converted }), None));
    fleet.compact(Mode::Background).await;
    assert_eq!(fleet.check().await, Some(converted));

    // Delete the split, as if the compactor had been killed right after its commit.
    let split = fleet.split().await.unwrap();
    fleet.warehouse.delete(&split.0).await;
    fleet.compact(Mode::Background).await;
    assert_eq!(fleet.split().await, Some(split));
}

#[tokio::test]
async fn digest_outlasts_a_replacement_but_no_erasure() {
    let mut fleet = Fleet::new(Warehouse::remote(), None).await;
    fleet.store(AGE, 9, "secret").await;
    fleet.warehouse.store(0, "app", &["later"]).await;
    fleet.compact(Mode::Complete).await;
    let copied = fleet.check().await.unwrap();
    fleet.settings.replace_after = Some(Duration::ZERO);
    fleet.compact(Mode::Complete).await;
    assert_eq!(fleet.check().await, Some(copied));
    fleet.erase_secrets().await;
    let erased = fleet.check().await.unwrap();
    assert_eq!((copied.rows, erased.rows), (Some(5), Some(4)));
    assert_ne!(erased.digest, copied.digest);
    fleet.commit_as_earlier_release().await;
    assert_eq!(fleet.check().await.unwrap().rows, Some(4), "the erasure wrote a new object, which has one version");
}

#[tokio::test]
async fn split_is_not_used_for_another_manifest_of_the_same_name() {
    let mut fleet = Fleet::new(Warehouse::remote(), None).await;
    fleet.compact(Mode::Complete).await;
    let (stale, _) = fleet.split().await.unwrap();
    let name = fleet.versions().await.newest(fleet.day()).unwrap().1.location.clone();
    fleet.check().await;
    fleet.store(AGE, 9, "app").await;
    fleet.compact(Mode::Complete).await;
    // Give newer content the name of an old version, as a restore does from a backup whose catalog has numbered its
    // versions differently.
    for (_, later) in fleet.versions().await.all(fleet.day()).filter(|(_, meta)| meta.location > name) {
        fleet.warehouse.store.objects.rename(&later.location, &name).await.unwrap();
    }
    assert_eq!(fleet.check().await.unwrap().rows, Some(5));
    fleet.compact(Mode::Complete).await;
    assert!(!fleet.warehouse.keys("catalog/messages").await.contains(&stale));
}

#[tokio::test]
async fn damaged_split_changes_no_result_and_is_repaired() {
    let fleet = Fleet::new(Warehouse::remote(), Some(Duration::ZERO)).await;
    fleet.compact(Mode::Complete).await;
    let totals = fleet.check().await;
    let (key, content) = fleet.split().await.unwrap();
    assert_eq!(fleet.warehouse.outcomes(false, false).await, []);
    for at in (0..content.len()).step_by(content.len() / 20) {
        let mut damaged = content.to_vec();
        damaged[at] ^= 1;
        fleet.storage().put(&key, damaged.into()).await.unwrap();
        assert_eq!(fleet.check().await, totals, "byte {at}");
    }
    assert_eq!(fleet.warehouse.outcomes(false, false).await, [(key.clone(), FindingOutcome::Repairable)]);
    assert_eq!(fleet.warehouse.outcomes(true, false).await, [(key, FindingOutcome::Repaired)]);
    assert_eq!(fleet.warehouse.outcomes(false, false).await, []);
}

#[tokio::test]
async fn outline_does_not_grow_with_the_number_of_objects() {
    let fleet = Fleet::new(Warehouse::remote(), Some(Duration::ZERO)).await;
    fleet.compact(Mode::Complete).await;
    let mut manifest = fleet.manifest().await;
    let size = |it: &Manifest| serde_json::to_vec(&Outline::new(Table::Messages, fleet.day(), it)).unwrap().len();
    let before = size(&manifest);
    let state = manifest.hour_mut(fleet.hour());
    let checked = *state.checked.values().next().unwrap();
    state.checked.extend((0..1_000).map(|nth| (format!("messages/{nth}"), checked)));
    state.merged = vec![state.merged[0].clone(); 1_000];
    state.losses.merged = state.merged.clone();
    state.sealed_replacements = vec![state.sealed_replacements[0].clone(); 1_000];
    assert!(size(&manifest) < before + 100);
}

#[tokio::test]
async fn file_that_is_cut_short_ends_the_totals_of_a_busy_hour() {
    let mut fleet = Fleet::new(Warehouse::local(), Some(Duration::ZERO)).await;
    for offset in 0..76 {
        fleet.store(AGE, offset, "app").await;
    }
    fleet.warehouse.store(0, "app", &["later"]).await;
    let mut compactor = fleet.compactor();
    compactor.context.limits.job_bytes = 1;
    Box::pin(compactor.run_tables(Mode::Complete, &[Table::Messages])).await.unwrap();
    assert_eq!(Outline::new(Table::Messages, fleet.day(), &fleet.manifest().await).hour(fleet.hour()).files, None);
    assert_eq!(fleet.check().await.unwrap().rows, Some(80));
    let key = fleet.warehouse.keys(&crate::layout::directory("messages", fleet.hour())).await.remove(0);
    std::fs::write(fleet.storage().directory.unwrap().join(key), "PAR1").unwrap();
    let totals = fleet.uncached_view().await.totals(fleet.day()).await.unwrap();
    assert!(totals.iter().all(|totals| totals.hour != fleet.hour()));
}

#[tokio::test]
async fn small_warehouse_has_no_splits() {
    let fleet = Fleet::new(Warehouse::remote(), None).await;
    fleet.warehouse.compact(Mode::Complete, &fleet.settings).await;
    assert!(fleet.warehouse.keys("catalog/messages").await.iter().all(|key| key.ends_with(".json")));
    assert!(fleet.manifest().await.hour(fleet.hour()).checked.is_empty(), "no footer of a copy was read");
}

#[tokio::test]
async fn seals_of_a_large_history_are_renewed_over_several_passes_but_in_time() {
    for (hours_later, passes) in [(13, 2), (19, 1)] {
        let fleet = Fleet::new(Warehouse::remote(), None).await;
        fleet.warehouse.store(AGE - 24, "app", &["a", "b"]).await;
        fleet.compact(Mode::Complete).await;
        let newer = Hour(fleet.hour().0 + 24);
        let mut large = catalog::load(&fleet.storage(), fleet.versions().await.newest(newer.into())).await.unwrap();
        large.hour_mut(newer).listed.objects = 1_000_000;
        catalog::commit(&fleet.storage(), Table::Messages, newer.into(), &mut large).await.unwrap();
        let listed_at = fleet.manifest().await.hour(fleet.hour()).listed_at;
        fleet.warehouse.ahead.set(hours_later * HOUR);
        for pass in 1..=passes {
            fleet.compact(Mode::Background).await;
            assert_eq!(fleet.manifest().await.hour(fleet.hour()).listed_at > listed_at, pass == passes);
        }
    }
}
