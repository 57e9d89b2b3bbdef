//! Tests that lost and damaged objects are reported until they are restored or given up, and that a verification
//! repairs what it can.
use super::*;
use crate::{Defect, Error, Event, Finding, FindingOutcome, Retention, Scope, merge_status};
use metlog_model::object_path::ObjectPath;
use metlog_model::time::HOUR;
use std::time::Duration;

pub(super) fn replacing() -> Settings {
    Settings { replace_after: Some(Duration::ZERO), ..Settings::default() }
}

/// A way to harm an object: returns the new content, or `None` to delete the object.
pub(super) type Harm = fn(&[u8]) -> Option<Vec<u8>>;

pub(super) const HARMS: [Harm; 3] = [|_| None, |_| Some(Vec::new()), |it| Some(it[..it.len() / 2].into())];

pub(super) fn flipped(content: &[u8]) -> Option<Vec<u8>> {
    let mut content = content.to_vec();
    content[20] ^= 1;
    Some(content)
}

impl Warehouse {
    pub(super) async fn write(&self, key: &str, content: impl Into<Bytes>) {
        self.store.objects.put(&self.store.path(key), content.into().into()).await.unwrap();
    }

    /// Harms an object, and returns its previous content.
    pub(super) async fn harm(&self, key: &str, harm: Harm) -> Bytes {
        let content = self.content(key).await;
        match harm(&content) {
            Some(harmed) => self.write(key, harmed).await,
            None => self.delete(key).await,
        }
        content
    }

    /// Returns the keys of the losses that a query of all days reports.
    pub(super) async fn reported(&self) -> Vec<String> {
        let view =
            self.catalog.table(Arc::clone(&self.store.objects), Table::Messages, None, self.now()).await.unwrap();
        let hours = view.days().await.unwrap().into_iter().flat_map(|day| day.hours());
        let found =
            view.find(&hours.map(Partition::Hour).chain([Partition::Unknown]).collect::<Vec<_>>()).await.unwrap();
        found.losses.iter().map(|loss| loss.path.key()).collect()
    }

    pub(super) async fn verify(&self, repairs: bool, accepts_losses: bool) -> Vec<Finding> {
        let hours = Hour(0)..Hour(i64::MAX);
        let scope = Scope { tables: Table::ALL.into(), hours, repairs, accepts_losses, damage_of_saved: |_| None };
        let mut findings = Vec::new();
        let mut on_event = |event| findings.extend(if let Event::Finding(it) = event { Some(it) } else { None });
        let mut compactor = self.compactor(&Settings::default()).with_export("s3://bucket");
        Box::pin(compactor.verify(&scope, &mut on_event)).await.unwrap();
        findings
    }

    pub(super) async fn outcomes(&self, repairs: bool, accepts_losses: bool) -> Vec<(String, FindingOutcome)> {
        self.verify(repairs, accepts_losses).await.into_iter().map(|it| (it.key, it.outcome)).collect()
    }

    /// Stores two rows 30 hours ago and replaces their originals. Returns the key of the replacement, which is the only
    /// object with these rows.
    pub(super) async fn with_replacement(&self) -> String {
        self.store(30, "app", &["a", "b"]).await;
        self.store(0, "app", &["z"]).await;
        self.compact(Mode::Complete, &replacing()).await;
        self.keys("messages").await.remove(0)
    }
}

#[tokio::test]
async fn lost_replacement_is_reported_until_it_is_put_back() {
    for harm in HARMS {
        for warehouse in Warehouse::both() {
            let key = warehouse.with_replacement().await;
            let content = warehouse.harm(&key, harm).await;
            for mode in [Mode::Complete, Mode::Background, Mode::Complete] {
                warehouse.compact(mode, &replacing()).await;
                assert_eq!(warehouse.reported().await, [key.as_str()]);
                assert!(merge_status(&warehouse.store).await.unwrap().loss_warning().unwrap().contains(&key));
                warehouse.ahead.set(warehouse.ahead.get() + 2 * HOUR);
            }
            let [finding] = &warehouse.verify(true, false).await[..] else { panic!("not one finding") };
            let hour = Hour::of(warehouse.hours_ago(30));
            assert_eq!((finding.rows, finding.outcome), (Some(2), FindingOutcome::Lost));
            assert_eq!(finding.hours, Some(hour..Hour(hour.0 + 1)));
            let erasure = warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("other")).await.unwrap();
            assert!(matches!(erasure.errors[..], [(_, _, Error::Lost(_))]), "{erasure:?}");

            warehouse.write(&key, content).await;
            warehouse.compact(Mode::Background, &replacing()).await;
            assert_eq!((warehouse.reported().await.len(), warehouse.payloads().await.concat()), (0, "abz".into()));
            assert_eq!(merge_status(&warehouse.store).await.unwrap().loss_warning(), None);
        }
    }
}

#[tokio::test]
async fn query_reports_a_vanished_day_before_any_pass() {
    for warehouse in Warehouse::both() {
        let key = warehouse.with_replacement().await;
        warehouse.delete(&key).await;
        if let Some(root) = &warehouse.store.folder {
            std::fs::remove_dir_all(root.join(&key).ancestors().nth(2).unwrap()).unwrap();
        } else {
            // Invalidate the catalog, as the query engine does when an object is missing.
            warehouse.catalog.invalidate();
        }
        assert_eq!(warehouse.reported().await, [key]);
    }
}

#[tokio::test]
async fn accepted_loss_is_forgotten_and_a_damaged_object_is_moved_aside() {
    for (harm, is_kept) in [(HARMS[0], false), (HARMS[1], false), (HARMS[2], true), (flipped, true)] {
        for warehouse in Warehouse::both() {
            let key = warehouse.with_replacement().await;
            warehouse.harm(&key, harm).await;
            assert_eq!(warehouse.outcomes(false, false).await, [(key.clone(), FindingOutcome::Lost)]);
            assert_eq!(warehouse.outcomes(false, true).await, [(key.clone(), FindingOutcome::Accepted)]);
            warehouse.compact(Mode::Complete, &replacing()).await;
            assert_eq!((warehouse.reported().await.len(), warehouse.payloads().await.concat()), (0, "z".into()));
            assert_eq!(warehouse.verify(false, false).await, []);
            assert_eq!(warehouse.keys("damaged").await, Vec::from_iter(is_kept.then(|| format!("damaged/{key}"))));
        }
    }
}

#[tokio::test]
async fn lone_original_is_missed_too() {
    for harm in HARMS {
        let warehouse = Warehouse::remote();
        warehouse.store(30, "app", &["a"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        let key = warehouse.keys("messages").await.remove(0);
        warehouse.harm(&key, harm).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        assert_eq!(warehouse.reported().await, [key]);
    }
}

#[tokio::test]
async fn copy_outlives_its_lost_original_and_a_repair_replaces_only_that() {
    for harm in HARMS {
        for warehouse in Warehouse::both() {
            warehouse.store(30, "app", &["a", "b", "c"]).await;
            warehouse.compact(Mode::Complete, &Settings::default()).await;
            let mut siblings = warehouse.keys("messages").await;
            let key = siblings.remove(1);
            warehouse.harm(&key, harm).await;
            for hours in [0, 2, 4] {
                warehouse.ahead.set(hours * HOUR);
                warehouse.compact(Mode::Complete, &Settings::default()).await;
            }
            assert_eq!(
                warehouse.outcomes(false, true).await,
                [(key.clone(), FindingOutcome::Repairable)],
                "not given up"
            );
            assert_eq!(warehouse.outcomes(true, false).await, [(key, FindingOutcome::Repaired)]);
            assert_eq!(warehouse.keys("messages").await[1..], siblings);
            assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "c"]);
            assert_eq!(warehouse.payloads().await, ["a", "b", "c"]);
        }
    }
}

#[tokio::test]
async fn daily_object_outlives_its_lost_part_and_a_repair_takes_the_rows_from_it() {
    for harm in HARMS {
        let warehouse = Warehouse::remote();
        let age = |hour| Hour::of(warehouse.started).of_day() + 48 - hour;
        for hour in 0..8 {
            warehouse.store(age(hour), "app", &[&format!("a{hour}"), &format!("b{hour}")]).await;
        }
        warehouse.store(0, "app", &["z"]).await;
        warehouse.compact(Mode::Complete, &replacing()).await;
        let key = warehouse.keys("messages").await.remove(3);
        // Add a late row to another part of the daily object. If no part were lost, the next compaction would rebuild
        // the daily object for that row.
        warehouse.store(age(5), "app", &["late"]).await;
        warehouse.store(0, "app", &["zz"]).await;
        let all = warehouse.payloads().await;
        warehouse.harm(&key, harm).await;
        for hours in [0, 2, 4] {
            warehouse.ahead.set(hours * HOUR);
            warehouse.compact(Mode::Complete, &replacing()).await;
        }
        assert_eq!(warehouse.outcomes(true, false).await, [(key, FindingOutcome::Repaired)]);
        assert_eq!((warehouse.payloads().await, warehouse.glob("messages", "payload").await), (all.clone(), all));
    }
}

#[tokio::test]
async fn loss_ends_when_its_hour_expires() {
    let warehouse = Warehouse::remote();
    let key = warehouse.with_replacement().await;
    warehouse.delete(&key).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let retention = Retention { default: Some(Duration::from_secs(20 * 3_600)), ..Retention::default() };
    let settings = Settings { retention: [("messages".to_owned(), retention)].into(), ..replacing() };
    warehouse.compact(Mode::Background, &settings).await;
    assert_eq!((warehouse.reported().await.len(), warehouse.verify(false, false).await.len()), (0, 0));
}

#[tokio::test]
async fn damaged_manifest_is_rebuilt_and_deletes_nothing() {
    let cover: Harm = |it| Some(String::from_utf8_lossy(it).replace("[[1,2]]", "[[1,6]]").into());
    for harm in [HARMS[1], HARMS[2], flipped, cover] {
        for newest in [1, usize::MAX] {
            let warehouse = Warehouse::remote();
            warehouse.with_replacement().await;
            warehouse.store(30, "app", &["c"]).await;
            let date = Hour::of(warehouse.hours_ago(30)).date();
            let keys = warehouse.keys("catalog/messages").await;
            for key in keys.iter().rev().filter(|key| key.contains(&date)).take(newest) {
                warehouse.harm(key, harm).await;
            }
            assert_eq!(warehouse.verify(false, false).await[0].defect, Defect::Damaged);
            warehouse.compact(Mode::Background, &replacing()).await;
            assert_eq!(warehouse.payloads().await, ["a", "b", "c", "z"]);
            assert_eq!(warehouse.verify(false, false).await, []);
        }
    }
}

#[tokio::test]
async fn whatever_is_derived_is_named_and_rebuilt() {
    let warehouse = Warehouse::local();
    let many: Vec<(u128, &str)> =
        (0..metlog_catalog::search::ROWS_MIN.max(1_100) as u128).map(|nth| (16 + nth % 2 * 16, "pay")).collect();
    for rows in [&many[..], &many[..2], &many[..1]] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(30), rows)).await;
    }
    warehouse.compactor(&Settings::default()).with_export("s3://bucket").run(Mode::Complete).await.unwrap();
    assert_eq!(warehouse.verify(false, false).await, []);
    for directory in ["merged/trace_summaries", "merged/spans", "trace_summaries", "iceberg/spans"] {
        let keys = warehouse.keys(directory).await;
        let key =
            keys.iter().rfind(|key| !key.starts_with("iceberg") || key.ends_with(".avro") && !key.contains("list"));
        let named = warehouse.objects(Table::Spans).await.remove(0);
        let used = named.sides.iter().map(|(_, meta)| meta).chain([&named.meta]).map(|meta| meta.location.to_string());
        let used: Vec<String> = used.collect();
        let key = keys.iter().find(|key| used.iter().any(|path| path.ends_with(*key))).or(key).expect(directory);
        warehouse.harm(key, flipped).await;
        assert_eq!(warehouse.outcomes(false, false).await, [(key.clone(), FindingOutcome::Repairable)]);
        assert_eq!(warehouse.outcomes(true, false).await, [(key.clone(), FindingOutcome::Repaired)]);
        assert_eq!(warehouse.verify(false, false).await, []);
        assert_eq!(warehouse.objects(Table::Spans).await[0].sides.len(), 1, "{directory}");
    }
}

#[tokio::test]
async fn trace_is_found_without_its_catalog_and_after_its_index_is_rebuilt() {
    let warehouse = Warehouse::remote();
    for trace in [1, 2, 3] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(30), &[(trace, "pay")])).await;
    }
    let first = ObjectPath::parse(&warehouse.keys("spans").await[0]).unwrap();
    warehouse.compact(Mode::Complete, &replacing()).await;
    let finds = async |path: ObjectPath| {
        let objects =
            warehouse.catalog.locate(Arc::clone(&warehouse.store.objects), [path].into(), None).await.unwrap();
        strings(&warehouse.get(&objects[0].meta.location).await, "trace_id").contains(&format!("{:032x}", 1))
    };
    for key in warehouse.keys("catalog").await {
        warehouse.delete(&key).await;
    }
    assert!(finds(first.clone()).await);
    warehouse.compact(Mode::Complete, &replacing()).await;
    assert!(finds(first.clone()).await);

    warehouse.harm(&warehouse.keys("trace_index").await[0], flipped).await;
    let outcomes = warehouse.outcomes(true, false).await;
    assert_eq!(
        outcomes.iter().map(|(_, outcome)| *outcome).collect::<Vec<_>>(),
        [FindingOutcome::Repaired; 2],
        "{outcomes:?}"
    );
    assert_eq!(warehouse.glob("trace_index", "trace_id").await, [1, 2, 3].map(|id| format!("{id:032x}")));
    assert!(finds(ObjectPath { listener: "metlog.rebuilt".to_owned(), segment: 0, ..first }).await);
}

#[tokio::test]
async fn copy_tells_of_its_lost_original_when_the_catalog_is_lost_too() {
    let warehouse = Warehouse::remote();
    warehouse.store(30, "app", &["a", "b"]).await;
    warehouse.compact(Mode::Complete, &Settings::default()).await;
    let lost = warehouse.keys("messages").await.remove(0);
    for key in warehouse.keys("catalog").await.iter().chain([&lost]) {
        warehouse.delete(key).await;
    }
    for mode in [Mode::Background, Mode::Complete] {
        warehouse.compact(mode, &Settings::default()).await;
    }
    assert_eq!(warehouse.outcomes(true, false).await, [(lost, FindingOutcome::Repaired)]);
    assert_eq!(warehouse.payloads().await, ["a", "b"]);
}

#[tokio::test]
async fn hour_whose_objects_vanished_during_a_copy_stays_lost_until_that_is_accepted() {
    let warehouse = Warehouse::local();
    let age = |hour| Hour::of(warehouse.started).of_day() + 48 - hour;
    warehouse.store(age(1), "app", &["gone"]).await;
    let key = warehouse.keys("messages").await.remove(0);
    warehouse.delete(&key).await;
    warehouse.store(age(2), "app", &["a", "b", "c"]).await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    let directory = key.rsplit_once('/').unwrap().0.to_owned();
    assert_eq!(warehouse.outcomes(true, false).await, [(directory.clone(), FindingOutcome::Lost)]);
    assert_eq!(warehouse.outcomes(false, true).await, [(directory, FindingOutcome::Accepted)]);
}
