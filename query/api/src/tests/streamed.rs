//! Tests streamed results, with which interfaces show the first rows immediately and report scan progress.
use super::workers::Server;
use super::*;
use metlog_engine::{ErrorKind, Permissions, PoolConfig, Query, Scanned};
use object_store::local::LocalFileSystem;
use tokio::sync::watch;

/// A query with far more rows than the buffers between worker and client can hold.
const LONG: &str = "select value as n from range(900000)";

#[tokio::test(flavor = "multi_thread")]
async fn the_first_rows_come_before_the_last_and_an_error_comes_behind_them() {
    let query = Config { rows_max: 500_000, ..Config::default() };
    let config = PoolConfig { query, ..PoolConfig::default() };
    let server = Server::new(config, tempfile::tempdir().unwrap(), None);
    let asked = Query::streamed(LONG, &Permissions::everything());
    let mut streamed = server
        .pool
        .query_stream(asked, watch::Sender::default())
        .await
        .and_then(metlog_engine::output::MaybePartial::complete)
        .unwrap();
    assert_eq!(streamed.schema.field(0).name(), "n");
    let first = streamed.next().await.unwrap().unwrap();
    assert!(first.num_rows() > 0, "although the result is too long");
    let error = loop {
        match streamed.next().await {
            Ok(batch) => assert!(batch.is_some(), "it is no complete result"),
            Err(error) => break error,
        }
    };
    assert_eq!(error.kind, ErrorKind::Limit, "{}", error.message);
    let wrong = server
        .pool
        .query_stream(Query::streamed("selec 1", &Permissions::everything()), watch::Sender::default())
        .await
        .and_then(metlog_engine::output::MaybePartial::complete);
    assert_eq!(wrong.err().map(|error| error.kind), Some(ErrorKind::Sql));
}

/// Scan statistics depend on other users' rows, and so are not reported to restricted users.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_read_and_pruned_is_said_to_those_who_see_all() {
    let folder = tempfile::tempdir().unwrap();
    let store = LocalFileSystem::new_with_prefix(folder.path()).unwrap();
    let hour = HOUR;
    for segment in 1..=3 {
        put(&store, &key(Table::Messages, hour, "a", segment), &messages(hour, &["one", "two"])).await;
    }
    let server = Server::new(PoolConfig::default(), folder, None);
    for (permissions, expected) in
        [(Permissions::everything(), (3, 6)), (Permissions::reader("jo", Some(Vec::new())), (0, 0))]
    {
        let (told, progress) = watch::channel(Scanned::default());
        let asked = Query::streamed("select payload from messages", &permissions);
        let mut streamed = server
            .pool
            .query_stream(asked, told)
            .await
            .and_then(metlog_engine::output::MaybePartial::complete)
            .unwrap();
        while streamed.next().await.unwrap().is_some() {}
        let scanned = *progress.borrow();
        assert_eq!((scanned.objects, scanned.rows), expected, "{scanned:?}");
        assert_eq!(scanned.bytes > 0, expected.0 > 0);
    }
}
