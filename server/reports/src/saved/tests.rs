//! Tests of the library: versions, concurrent edits from several servers, permissions, damaged files and limits.
use super::item::Damage;
use super::versions::VERSIONS_KEPT;
use super::*;
use object_store::local::LocalFileSystem;
use object_store::memory::InMemory;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const ROOT: Permissions = Permissions::everything();

fn open(directory: &TempDir) -> Library {
    let store = LocalFileSystem::new_with_prefix(directory.path()).unwrap();
    Library::new(Arc::new(store), Path::default(), Some(directory.path().to_owned()))
}

fn editor(name: &str, loggers: &[&str]) -> Permissions {
    Permissions::editor(name, Some(loggers.iter().map(|&logger| logger.to_owned()).collect()))
}

async fn current(library: &Library, name: &str) -> Item {
    library.get(Kind::Report, name).await.unwrap().unwrap()
}

fn files(directory: &TempDir) -> Vec<PathBuf> {
    std::fs::read_dir(directory.path().join("saved/reports")).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[tokio::test]
async fn second_server_sees_each_change() {
    let directory = tempfile::tempdir().unwrap();
    let one = open(&directory);
    let two = open(&directory);
    let name = one.create(Kind::Report, "../Slow <pages>!", "a", None, &ROOT).await.unwrap();
    assert!(name.starts_with("slow-pages-"), "{name}");
    assert_eq!(current(&two, &name).await.text.unwrap(), "a");
    assert_eq!(two.list(Kind::Dashboard).await.unwrap(), []);
    one.change(Kind::Report, &name, 1, Some("b"), None, &ROOT).await.unwrap();
    assert_eq!(current(&two, &name).await.text.unwrap(), "b");
    one.change(Kind::Report, &name, 2, None, None, &ROOT).await.unwrap();
    assert_eq!(two.list(Kind::Report).await.unwrap(), []);
    assert_eq!(two.change(Kind::Report, &name, 2, Some("c"), None, &ROOT).await, Err(Error::Deleted));
}

#[tokio::test]
async fn earlier_versions_are_read_and_a_deletion_is_undone() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&directory);
    let ann = editor("ann", &["sync"]);
    let name = library.create(Kind::Report, "t", "first", None, &ann).await.unwrap();
    library.change(Kind::Report, &name, 1, Some("second"), None, &ann).await.unwrap();
    assert_eq!(library.version(Kind::Report, &name, 1).await.unwrap().unwrap().text.unwrap(), "first");
    assert_eq!(library.restore(Kind::Report, &name, &ann).await, Ok(false));
    library.change(Kind::Report, &name, 2, None, None, &ann).await.unwrap();
    assert_eq!(library.restore(Kind::Report, &name, &editor("bob", &["web"])).await, Err(Error::OtherLoggers));
    assert_eq!(library.restore(Kind::Report, &name, &ROOT).await, Ok(true));
    let restored = current(&library, &name).await;
    assert_eq!((restored.text.unwrap().as_str(), restored.origin.loggers.as_ref()), ("second", ann.loggers()));
    let history = library.history(Kind::Report, &name).await.unwrap();
    assert_eq!(Vec::from_iter(history.iter().map(|(version, _)| *version)), [1, 2, 4]);
}

#[tokio::test]
async fn one_of_many_concurrent_edits_wins() {
    let directory = tempfile::tempdir().unwrap();
    let name = open(&directory).create(Kind::Report, "t", "first", None, &ROOT).await.unwrap();
    let edit = async |number: usize| {
        open(&directory).change(Kind::Report, &name, 1, Some(&number.to_string()), None, &ROOT).await
    };
    let outcomes = futures::future::join_all((0..8).map(edit)).await;
    let saved = current(&open(&directory), &name).await;
    for (number, outcome) in outcomes.into_iter().enumerate() {
        let has_won = saved.text == Ok(number.to_string());
        assert_eq!(outcome, if has_won { Ok(()) } else { Err(Error::Changed(Box::new(saved.clone()))) });
    }
    assert_eq!((saved.version, files(&directory).len()), (2, 2));
}

#[tokio::test]
async fn stale_edit_conflicts_after_its_successor_is_pruned() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&directory);
    let name = library.create(Kind::Report, "t", "0", None, &ROOT).await.unwrap();
    for version in 1..VERSIONS_KEPT as u64 + 3 {
        library.change(Kind::Report, &name, version, Some(&version.to_string()), None, &ROOT).await.unwrap();
    }
    assert_eq!(files(&directory).len(), VERSIONS_KEPT);
    for text in [Some("stale"), None] {
        assert!(matches!(library.change(Kind::Report, &name, 1, text, None, &ROOT).await, Err(Error::Changed(_))));
    }
}

#[tokio::test]
async fn deleted_items_are_pruned_after_a_day() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&directory);
    let name = library.create(Kind::Report, "gone", "a", None, &ROOT).await.unwrap();
    library.change(Kind::Report, &name, 1, None, None, &ROOT).await.unwrap();
    library.create(Kind::Report, "old", "a", None, &ROOT).await.unwrap();
    assert_eq!(files(&directory).len(), 3);
    for file in files(&directory) {
        std::fs::File::open(file).unwrap().set_modified(SystemTime::now() - Duration::from_secs(90_000)).unwrap();
    }
    library.create(Kind::Report, "new", "a", None, &ROOT).await.unwrap();
    assert_eq!((files(&directory).len(), library.list(Kind::Report).await.unwrap().len()), (2, 2));
}

#[tokio::test]
async fn editors_change_only_items_within_their_loggers() {
    let library = Library::new(Arc::new(InMemory::new()), Path::from("prefix"), None);
    let create = async |by: &Permissions| library.create(Kind::Report, "t", "a", None, by).await;
    assert_eq!(create(&Permissions::reader("jo", None)).await, Err(Error::NotAnEditor));
    let of_sync = create(&editor("ann", &["sync"])).await.unwrap();
    let of_all = create(&ROOT).await.unwrap();
    for (name, by, expected) in [
        (&of_all, editor("ann", &["sync"]), Err(Error::OtherLoggers)),
        (&of_sync, editor("bob", &["push"]), Err(Error::OtherLoggers)),
        (&of_sync, Permissions::reader("jo", None), Err(Error::NotAnEditor)),
        (&of_sync, editor("cy", &["push", "sync"]), Ok(())),
        (&of_sync, Permissions::admin("root"), Ok(())),
    ] {
        let version = current(&library, name).await.version;
        assert_eq!(library.change(Kind::Report, name, version, Some("b"), None, &by).await, expected, "{by:?}");
        if expected.is_err() {
            assert_eq!(library.change(Kind::Report, name, version, None, None, &by).await, expected, "{by:?}");
        }
    }
    let loggers = Some(["sync".to_owned()].into());
    let expected = Origin { author: Some("root".to_owned()), loggers, ..Origin::default() };
    assert_eq!(current(&library, &of_sync).await.origin, expected);
}

#[tokio::test]
async fn damaged_file_affects_only_itself_and_can_be_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let library = open(&directory);
    library.create(Kind::Report, "good", "a", None, &ROOT).await.unwrap();
    let large = vec![b'#'; 1 << 20];
    for (file, bytes) in [("a.1.toml", &b"\xff"[..]), ("b.3.toml", b""), ("c.1.toml", &large), ("notes.txt", b"x")] {
        std::fs::write(directory.path().join("saved/reports").join(file), bytes).unwrap();
    }
    let texts: Vec<_> = library.list(Kind::Report).await.unwrap().into_iter().map(|item| item.text).collect();
    assert_eq!(texts, [Err(Damage::NotText), Err(Damage::Header), Err(Damage::TooLarge), Ok("a".to_owned())]);
    assert_eq!(
        library.change(Kind::Report, "b", 3, None, None, &editor("ann", &["sync"])).await,
        Err(Error::OtherLoggers)
    );
    library.change(Kind::Report, "b", 3, Some("mended"), None, &ROOT).await.unwrap();
    assert_eq!(current(&library, "b").await.text.unwrap(), "mended");
}

#[tokio::test]
async fn limits_size_and_number() {
    let store = Arc::new(InMemory::new());
    let library = Library::new(store.clone(), Path::default(), None);
    let large = "x".repeat(TEXT_BYTES_MAX + 1);
    assert_eq!(library.create(Kind::Report, "t", &large, None, &ROOT).await, Err(Error::TooLarge(large.len())));
    for number in 1..ITEMS_MAX {
        let path = Path::from(format!("saved/reports/r{number}.1.toml"));
        store.put_opts(&path, Origin::default().file("a").unwrap().into(), Default::default()).await.unwrap();
    }
    let last = library.create(Kind::Report, "t", &large[1..], None, &ROOT).await.unwrap();
    assert_eq!(library.create(Kind::Report, "t", "a", None, &ROOT).await, Err(Error::TooMany));
    library.change(Kind::Report, &last, 1, None, None, &ROOT).await.unwrap();
    library.create(Kind::Report, "t", "a", None, &ROOT).await.unwrap();
}
