//! Tests of merging on several threads and servers, of the leases that divide the work, and of the published backlog.
use super::*;
use crate::{Role, merge_status};
use metlog_model::merge_status::{MergeStatus, Outlook};
use metlog_model::table::metrics_rows;
use metlog_model::time::HOUR;
use metlog_model::window::{Metric, MetricData, Window};
use metlog_store::ONE_COPY_KEY;
use rand::distr::{Alphanumeric, SampleString};
use std::rc::Rc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(300);

/// Stores twelve originals in each of two hours of one day, and returns their payloads.
async fn fill(warehouse: &Warehouse) -> Vec<String> {
    let payloads: Vec<String> = (0..24).map(|nth| format!("{nth:02}")).collect();
    for (hours_ago, payloads) in [4, 3].into_iter().zip(payloads.chunks(12)) {
        warehouse.store(hours_ago, "app", &payloads.iter().map(String::as_str).collect::<Vec<_>>()).await;
    }
    payloads
}

/// Returns a compactor whose jobs have two inputs each.
fn in_pairs(warehouse: &Warehouse, role: Role) -> Compactor {
    let mut compactor = warehouse.compactor(&Settings::default()).with_role(role);
    compactor.context.limits.job_bytes = 1;
    compactor
}

#[tokio::test]
async fn workers_merge_disjoint_parts_of_an_hour_for_one_commit() {
    for warehouse in Warehouse::both() {
        let payloads = fill(&warehouse).await;
        let report = in_pairs(&warehouse, Role::Host).with_workers(3).run(Mode::Complete).await.unwrap();
        assert_eq!((report.merged, report.written, report.errors.len()), (24, 12, 0));
        assert_eq!(warehouse.payloads().await, payloads);
        let versions = warehouse.objects(Table::Messages).await.into_iter().map(|it| it.path.segment >> 32);
        assert_eq!(versions.collect::<Vec<_>>(), [1; 12]);
    }
}

#[tokio::test]
async fn another_server_takes_a_share_of_the_jobs() {
    let warehouse = Warehouse::local();
    let payloads = fill(&warehouse).await;
    let mut planner = in_pairs(&warehouse, Role::Server);
    let mut helper = in_pairs(&warehouse, Role::Server);
    let is_done = Cell::new(false);
    let plan = async {
        let report = planner.run_in_turn(INTERVAL).await;
        is_done.set(true);
        report.unwrap().unwrap()
    };
    let help = async {
        let mut taken = 0;
        while !is_done.get() {
            taken += helper.help().await.unwrap();
        }
        taken
    };
    let (report, taken) = futures::join!(plan, help);
    assert!(taken > 0);
    assert_eq!((report.merged, report.written, report.errors.len()), (24, 12, 0));
    assert_eq!(warehouse.keys("merged/messages").await.iter().filter(|key| key.contains("hour=")).count(), 12);
    assert_eq!(warehouse.payloads().await, payloads);
    assert_eq!(warehouse.keys("catalog/jobs").await, [""; 0]);
}

#[tokio::test]
async fn jobs_whose_inputs_another_server_cannot_read_are_done_again() {
    let warehouse = Warehouse::local();
    let payloads = fill(&warehouse).await;
    let jobs = warehouse.store.folder.as_ref().unwrap().join("catalog/jobs");
    let is_answered = Rc::new(Cell::new(false));
    let has_answered = Rc::clone(&is_answered);
    // While the planner is at its first job, a server of an older release claims the last jobs and fails to read their
    // inputs.
    let answer = move |_| {
        let files = std::fs::read_dir(&jobs).into_iter().flatten().map(|file| file.unwrap().path());
        for offer in files.filter(|path| path.extension().is_some_and(|it| it == "offer")).collect::<Vec<_>>() {
            for job in 8..12 {
                let result = r#"{"copy":null,"unreadable":{"0":"it has the unknown column colour"},"left":0}"#;
                std::fs::write(offer.with_extension(format!("{job}.claim")), "").unwrap();
                std::fs::write(offer.with_extension(format!("{job}.result")), result).unwrap();
            }
            has_answered.set(true);
        }
    };
    let mut planner = in_pairs(&warehouse, Role::Server).supervised(&[], answer);
    let report = planner.run_in_turn(INTERVAL).await.unwrap().unwrap();
    assert!(is_answered.get());
    assert_eq!((report.merged, report.written, report.unreadable.len()), (24, 12, 0));
    assert_eq!(warehouse.payloads().await, payloads);
}

#[tokio::test]
async fn rows_that_grow_when_hosts_are_interleaved_are_merged_into_several_copies() {
    let warehouse = Warehouse::remote();
    let start = warehouse.hours_ago(3);
    for _ in 0..40 {
        // Each original stores its host's long name once. Merged, the originals have more names than a dictionary page
        // holds, so the copy grows.
        let host = Alphanumeric.sample_string(&mut rand::rng(), 64 << 10);
        let window = |second: i64| {
            let data = MetricData::Gauge { value: 1.0 };
            // Series are sorted by their tags first, which interleaves the hosts.
            let tags = vec![("shard".to_owned(), second.to_string())].into();
            let rows = vec![Metric { name: "m".into(), tags, fresh: true, data }];
            let end = start + second * SECOND;
            let hostname = host.as_str().into();
            Window { end, length: SECOND, hostname, values: 1, bad_lines: 0, packets: 1, lines: 1, rows }
        };
        warehouse.store_rows(Table::Metrics, metrics_rows(&(1..=16).map(window).collect::<Vec<_>>()).unwrap()).await;
    }
    let mut compactor = warehouse.compactor(&Settings::default());
    compactor.context.limits.copy_bytes_max = 1 << 20;
    let report = compactor.run(Mode::Complete).await.unwrap();
    assert_eq!((report.merged, report.errors.len()), (40, 0));
    assert!(report.written > 1, "{report:?}");
    let mut rows = 0;
    for object in warehouse.objects(Table::Metrics).await {
        rows += strings(&warehouse.get(&object.meta.location).await, "name").iter().filter(|name| *name == "m").count();
    }
    assert_eq!(rows, 40 * 16);
}

#[tokio::test]
async fn server_takes_the_tables_that_the_holder_of_the_pass_has_not_reached() {
    let warehouse = Warehouse::remote();
    warehouse.store(3, "app", &["a", "b"]).await;
    for name in ["a", "b"] {
        warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(7, name)])).await;
    }
    let now = warehouse.now();
    let server = || warehouse.compactor(&Settings::default()).with_role(Role::Server).with_clock(move || now);
    let first = server().run_tables_in_turn(INTERVAL, &[Table::Spans]).await.unwrap().unwrap();
    assert_eq!(first.merged, 3, "with the empty object that introduced the table");
    warehouse.store_rows(Table::Spans, spans(warehouse.hours_ago(3), &[(7, "late")])).await;
    let second = server().run_in_turn(INTERVAL).await.unwrap().unwrap();
    assert_eq!((second.merged, second.status.updated_at), (2, 0), "only the messages, and no status");
    assert!(server().run_in_turn(INTERVAL).await.unwrap().is_none());
}

#[tokio::test]
async fn host_merges_only_while_no_server_is_alive() {
    let warehouse = Warehouse::remote();
    let merges = async |role, seconds: i64| {
        let compactor = warehouse.compactor(&Settings::default()).with_role(role);
        compactor.with_clock(move || seconds * SECOND).run_in_turn(INTERVAL).await.unwrap().is_some()
    };
    assert!(merges(Role::Host, 3_000).await);
    assert!(merges(Role::Server, 3_300).await);
    assert!(!merges(Role::Host, 3_600).await && !merges(Role::Host, 4_199).await);
    assert!(merges(Role::Host, 4_200).await);
    // A server whose clock is a day ahead must not stop all merging for a day.
    assert!(merges(Role::Server, 90_000).await && merges(Role::Host, 4_500).await);
}

#[tokio::test]
async fn host_with_a_retention_of_its_own_goes_on_beside_a_server() {
    let warehouse = Warehouse::remote();
    let merges = async |role, max_bytes, seconds: i64| {
        let compactor = warehouse.compactor(&Settings { max_bytes, ..Settings::default() }).with_role(role);
        compactor.with_clock(move || seconds * SECOND).run_in_turn(INTERVAL).await.unwrap().is_some()
    };
    assert!(merges(Role::Server, Some(1 << 30), 3_000).await);
    assert!(!merges(Role::Host, None, 3_300).await && !merges(Role::Host, Some(1 << 30), 3_300).await);
    assert!(merges(Role::Host, Some(1 << 20), 3_300).await);
    assert!(!merges(Role::Server, None, 3_301).await, "a host works on all tables");
}

#[tokio::test]
async fn backlog_is_published_while_it_lasts() {
    let warehouse = Warehouse::local();
    fill(&warehouse).await;
    let clock = Rc::new(Cell::new(warehouse.now() + HOUR));
    let seen = Rc::new(std::cell::RefCell::new(Vec::new()));
    let file = warehouse.store.folder.as_ref().unwrap().join("catalog/merging.json");
    let time = Rc::clone(&clock);
    let published = Rc::clone(&seen);
    // A job takes 20 s, so a cycle has time for two.
    let on_step = move |step: Option<crate::Step>| match step.map(|step| serde_json::to_value(step).unwrap()) {
        Some(step) if step["input"].is_array() => time.set(time.get() + 10 * SECOND),
        Some(_) => (),
        None => published.borrow_mut().extend(std::fs::read(&file).ok()),
    };
    let time = Rc::clone(&clock);
    let mut compactor = in_pairs(&warehouse, Role::Host).with_clock(move || time.get()).supervised(&[], on_step);
    let status = compactor.run(Mode::Background).await.unwrap().status;

    let first: MergeStatus = serde_json::from_slice(&seen.borrow()[0]).unwrap();
    let backlog = first.backlogs["messages"];
    let original = warehouse.keys("messages").await.remove(0);
    let size = warehouse.store.objects.head(&warehouse.store.path(&original)).await.unwrap().size;
    assert_eq!((backlog.bytes / size, backlog.stored_per_second), (20, 0));
    let outlook = first.outlook(&status, "messages", backlog.updated_at);
    assert!(matches!(outlook, Outlook::CatchesUp(199..=202)), "ten more jobs: {outlook:?}");
    let last = merge_status(&warehouse.store).await.unwrap();
    assert_eq!(last.outlook(&status, "messages", clock.get()), Outlook::KeepsUp);
    assert_eq!(last.reclaimable_bytes / size, 24);
}

#[tokio::test]
async fn only_a_warehouse_that_was_created_so_keeps_one_copy_by_default() {
    for is_new in [false, true] {
        let warehouse = Warehouse::remote();
        if is_new {
            warehouse.store.objects.put(&warehouse.store.path(ONE_COPY_KEY), Bytes::new().into()).await.unwrap();
        }
        warehouse.store(3, "app", &["a", "b"]).await;
        warehouse.store(0, "app", &["last"]).await;
        let mut compactor = warehouse.compactor(&Settings::default()).with_default_replacement();
        let report = compactor.run(Mode::Complete).await.unwrap();
        assert_eq!((report.replaced, report.status.replaces), (if is_new { 2 } else { 0 }, is_new));
        assert_eq!(warehouse.glob("messages", "payload").await, ["a", "b", "last"]);
        assert_eq!(warehouse.keys("merged").await.len(), usize::from(!is_new));
        assert_eq!(merge_status(&warehouse.store).await.unwrap().reclaimable_bytes == 0, is_new);
    }
}

#[tokio::test]
async fn opting_out_binds_compactors_without_that_setting() {
    let warehouse = Warehouse::remote();
    warehouse.store.objects.put(&warehouse.store.path(ONE_COPY_KEY), Bytes::new().into()).await.unwrap();
    let mut other = warehouse.compactor(&Settings::default()).with_default_replacement();
    assert!(other.run(Mode::Complete).await.unwrap().status.replaces);
    warehouse.store(3, "app", &["a", "b", "c"]).await;
    warehouse.compactor(&Settings::default()).without_replacement().run(Mode::Complete).await.unwrap();
    assert_eq!(other.run(Mode::Complete).await.unwrap().replaced, 0);
}

#[tokio::test]
async fn single_settled_original_waits_in_one_copy_with_the_last_segment() {
    let warehouse = Warehouse::remote();
    let settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    warehouse.store(3, "app", &["a", "last"]).await;
    for (written, replaced) in [(1, 0), (0, 0)] {
        let report = warehouse.compact(Mode::Complete, &settings).await;
        assert_eq!((report.written, report.replaced), (written, replaced));
    }
    warehouse.store(0, "app", &["next"]).await;
    assert_eq!(warehouse.compact(Mode::Complete, &settings).await.replaced, 2);
}

#[tokio::test]
async fn listeners_last_segment_is_indexed_while_it_waits_to_be_replaced() {
    let warehouse = Warehouse::remote();
    let settings = Settings { replace_after: Some(Duration::ZERO), ..Settings::default() };
    warehouse.store(50, "app", &["a", "b"]).await;
    warehouse.store_rows(Table::Messages, messages(&vec![(warehouse.hours_ago(50), "app", "last"); 3_000])).await;
    let report = warehouse.compact(Mode::Complete, &settings).await;
    assert_eq!((report.merged, report.written, report.replaced), (3, 2, 2));
    assert_eq!(warehouse.indexed(Table::Messages).await.into_iter().filter(|is_indexed| *is_indexed).count(), 1);
    assert_eq!(warehouse.compact(Mode::Complete, &settings).await.written, 0);
    let manifests = warehouse.keys("catalog/messages").await;
    let bytes =
        warehouse.compact(Mode::Background, &settings).await.status.tables.values().map(|it| it.bytes).sum::<u64>();
    assert_eq!(warehouse.keys("catalog/messages").await, manifests, "a waiting hour costs no commits");
    let capped = Settings { max_bytes: Some(bytes - 1), ..settings.clone() };
    assert!(warehouse.compact(Mode::DryRun, &capped).await.expired > 0, "the size cap counts what waits");
    warehouse.store(0, "app", &["next"]).await;
    let report = warehouse.compact(Mode::Complete, &settings).await;
    assert_eq!((report.written, report.replaced, warehouse.payloads().await.len()), (0, 1, 3_003));
}

#[tokio::test]
async fn one_copy_stays_the_default_without_the_catalog_and_whichever_release_marked_it() {
    for marker in [ONE_COPY_KEY, metlog_store::EARLIER_ONE_COPY_KEY] {
        let warehouse = Warehouse::remote();
        warehouse.write(marker, "").await;
        for _ in 0..2 {
            let mut compactor = warehouse.compactor(&Settings::default()).with_default_replacement();
            assert!(compactor.run(Mode::Complete).await.unwrap().status.replaces, "{marker}");
            for directory in ["catalog", "history", "merged", "_owners"] {
                warehouse.delete_all(directory).await;
            }
        }
    }
}
