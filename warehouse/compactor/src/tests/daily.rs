//! Tests that daily objects stay consistent with their parts through late rows, replacement, erasure, expiry and loss.
use super::*;
use crate::Retention;
use metlog_catalog::substitute_daily;
use metlog_model::time::HOUR;
use std::time::Duration;

fn replacing() -> Settings {
    Settings { replace_after: Some(Duration::ZERO), ..Settings::default() }
}

impl Warehouse {
    /// Returns how many hours ago the given hour of the day before yesterday was.
    fn age(&self, hour: i64) -> i64 {
        Hour::of(self.started).of_day() + 48 - hour
    }

    /// Stores two rows in each of the first eight hours of the day before yesterday. One more row today proves that
    /// these originals will not be stored again, so that they can be replaced.
    async fn fill_day(&self) {
        for hour in 0..8 {
            self.store(self.age(hour), "app", &[&format!("a{hour}")]).await;
            self.store(self.age(hour), if hour == 2 { "secret" } else { "app" }, &[&format!("b{hour}")]).await;
        }
        self.store(0, "app", &["z"]).await;
    }

    async fn daily_keys(&self) -> Vec<String> {
        self.keys("merged").await.into_iter().filter(|key| key.contains(".daily-")).collect()
    }

    /// Returns how many reads of a query would go to daily objects, and how many to other objects. Also checks that the
    /// query gets exactly the table's rows.
    async fn reads(&self) -> (usize, usize) {
        let view =
            self.catalog.table(Arc::clone(&self.store.objects), Table::Messages, None, self.now()).await.unwrap();
        let mut objects = self.objects(Table::Messages).await;
        let parts = view.daily_parts(&objects).await;
        let daily = substitute_daily(&mut objects, |object| parts.iter().find(|it| it.daily_for(object).is_some()));
        let mut payloads = Vec::new();
        for (object, hours) in
            objects.iter().map(|it| (it, &None)).chain(daily.iter().map(|it| (&it.object, &it.hours)))
        {
            let rows = self.get(&object.meta.location).await;
            let times = rows["timestamp"].as_primitive::<arrow::datatypes::TimestampMicrosecondType>().values();
            let is_wanted = |time: i64| hours.as_ref().is_none_or(|hours| hours.contains(&Hour::of(time)));
            payloads
                .extend(strings(&rows, "payload").into_iter().zip(times).filter(|it| is_wanted(*it.1)).map(|it| it.0));
        }
        payloads.sort();
        assert_eq!(payloads, self.glob("messages", "payload").await);
        (daily.len(), objects.len())
    }
}

#[tokio::test]
async fn quiet_day_is_read_from_one_object_which_is_built_once() {
    for settings in [Settings::default(), replacing()] {
        for warehouse in Warehouse::both() {
            warehouse.fill_day().await;
            warehouse.compact(Mode::DryRun, &settings).await;
            assert_eq!(warehouse.reads().await, (0, 17));
            warehouse.compact(Mode::Complete, &settings).await;
            let built = warehouse.daily_keys().await;
            assert_eq!((warehouse.reads().await, built.len()), ((1, 1), 1));
            for hours in [2, 15, 30] {
                warehouse.ahead.set(hours * HOUR);
                warehouse.compact(Mode::Background, &settings).await;
                assert_eq!((warehouse.reads().await, &warehouse.daily_keys().await), ((1, 1), &built));
            }
        }
    }
}

#[tokio::test]
async fn late_row_is_read_beside_the_daily_object_and_joins_it_later() {
    for warehouse in Warehouse::both() {
        warehouse.fill_day().await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        warehouse.store(warehouse.age(3), "app", &["late"]).await;
        assert_eq!(warehouse.reads().await, (1, 2));
        warehouse.compact(Mode::Background, &Settings::default()).await;
        assert_eq!(warehouse.reads().await, (0, 9));
        for hours in [2, 4] {
            warehouse.ahead.set(hours * HOUR);
            warehouse.compact(Mode::Background, &Settings::default()).await;
        }
        assert_eq!((warehouse.reads().await, warehouse.daily_keys().await.len()), ((1, 1), 1));
    }
}

#[tokio::test]
async fn erasure_deletes_only_the_daily_objects_that_have_the_rows() {
    for settings in [Settings::default(), replacing()] {
        for warehouse in Warehouse::both() {
            warehouse.fill_day().await;
            warehouse.compact(Mode::Complete, &settings).await;
            warehouse.compactor(&settings).erase(Table::Messages, &Logger("absent")).await.unwrap();
            assert_eq!(warehouse.reads().await, (1, 1));
            let report = warehouse.compactor(&settings).erase(Table::Messages, &Logger("secret")).await.unwrap();
            assert_eq!((report.erased_rows, warehouse.daily_keys().await.len(), warehouse.reads().await.0), (1, 0, 0));
            warehouse.compact(Mode::Complete, &settings).await;
            assert_eq!(warehouse.reads().await, (1, 1));
        }
    }
}

#[tokio::test]
async fn part_that_was_overwritten_after_the_build_is_read_itself() {
    let warehouse = Warehouse::local();
    warehouse.fill_day().await;
    warehouse.compact(Mode::Complete, &replacing()).await;
    // Overwrite a part in place, as an erasure does that had committed before the daily object was built.
    let keys = warehouse.keys("messages").await;
    let objects = &warehouse.store.objects;
    let empty = crate::codec::Codec::empty(&crate::codec::Parquet::new(1), Table::Messages).unwrap();
    objects.put(&warehouse.store.path(&keys[3]), empty.into()).await.unwrap();
    assert_eq!(warehouse.reads().await, (2, 2));
    warehouse.compactor(&replacing()).erase(Table::Messages, &Logger("absent")).await.unwrap();
    assert_eq!(warehouse.daily_keys().await, [""; 0]);
}

#[tokio::test]
async fn day_that_has_begun_to_expire_has_no_daily_object() {
    for by_logger in [false, true] {
        let warehouse = Warehouse::remote();
        warehouse.fill_day().await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        let keep = Duration::from_secs(3_600 * warehouse.age(if by_logger { 4 } else { 1 }).unsigned_abs());
        let retention = match by_logger {
            true => Retention { default: None, rules: vec![crate::RetentionRule::of_logger("secret", keep)] },
            false => Retention { default: Some(keep), ..Retention::default() },
        };
        let settings = Settings { retention: [("messages".to_owned(), retention)].into(), ..Settings::default() };
        let report = warehouse.compact(Mode::Complete, &settings).await;
        assert!(report.expired + report.erased_rows > 0);
        assert_eq!((warehouse.reads().await.0, warehouse.daily_keys().await.len()), (0, 0));
    }
}

#[tokio::test]
async fn daily_objects_count_as_stored_but_never_cost_history() {
    let warehouse = Warehouse::remote();
    warehouse.fill_day().await;
    let compact = async |max_bytes| {
        let report = warehouse.compact(Mode::Complete, &Settings { max_bytes, ..Settings::default() }).await;
        assert_eq!(report.expired, 0);
        (report.status.tables.values().map(|table| table.bytes).sum::<u64>(), warehouse.daily_keys().await.len())
    };
    let (with, _) = compact(None).await;
    let daily =
        warehouse.store.objects.head(&warehouse.store.path(&warehouse.daily_keys().await[0])).await.unwrap().size;
    assert_eq!(compact(Some(with)).await, (with, 1));
    assert_eq!(compact(Some(with - 1)).await, (with - daily, 0));
    assert_eq!(compact(Some(with - 1)).await, (with - daily, 0));
    assert_eq!(compact(Some(10 * with)).await, (with, 1));
}

#[tokio::test]
async fn lost_daily_object_is_not_used_and_is_built_again() {
    for warehouse in Warehouse::both() {
        warehouse.fill_day().await;
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        warehouse.delete(&warehouse.daily_keys().await[0]).await;
        if warehouse.store.folder.is_none() {
            warehouse.catalog.invalidate();
        }
        assert_eq!(warehouse.reads().await, (0, 9));
        warehouse.compact(Mode::Complete, &Settings::default()).await;
        assert_eq!(warehouse.reads().await, (1, 1));
    }
}
