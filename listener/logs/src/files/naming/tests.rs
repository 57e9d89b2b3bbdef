//! Tests which log, name and settings a path gets.
use super::*;
use std::fs;

#[test]
fn rotations_get_the_name_of_their_log_and_other_files_keep_theirs() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("shop.log"), "").unwrap();
    fs::create_dir(directory.path().join("web")).unwrap();
    let name = |file: &str| Naming::default().identify(&directory.path().join(file)).name;
    for (log, rotations) in [
        ("app.log", "app.log app.log.1 app.log.2.gz app.log-20250304 app.log.2025-03-04_05 app.log.old app.log.zst"),
        ("syslog", "syslog.1 syslog.2.gz syslog-20250304 syslog.old"),
        ("shop.log", "shop.1.log shop-1.log.gz shop-2025-03-04.log shop-2025-03-04.log.1"),
        ("app-2025-03-04.log", "app-2025-03-04.log.gz app-2025-03-04.log.1"),
        ("10.0.0.1.log", "10.0.0.1.log.1"),
    ] {
        for rotation in rotations.split(' ') {
            assert_eq!(name(rotation), log, "{rotation}");
            assert!(is_name_of(log, rotation), "{rotation}");
        }
    }
    for own in "worker-1.log web-1 10.0.0.1 10.0.0.1.log python3.11 trace.12345 shop-error.log shop2.log".split(' ') {
        assert_eq!(name(own), own);
    }
}

#[test]
fn a_rotation_that_is_mentioned_keeps_its_name() {
    let name = |text: &str| Naming::new(&[], &[text.to_owned()]).identify(Path::new("/nowhere/app.log.1")).name;
    for text in ["logger = 'app.log.1'", "logger=app.log.1 refused", "app.log.1"] {
        assert_eq!(name(text), "app.log.1", "{text}");
    }
    for text in ["'app.log.12'", "'webapp.log.1'", "'app.log.1.gz'", "like '%app.log.1'", "'/nowhere/app.log.1'"] {
        assert_eq!(name(text), "app.log", "{text}");
    }
}

#[test]
fn a_rotation_gets_the_settings_of_its_log_unless_it_has_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let input = |path: &str| Input { paths: vec![directory.path().join(path)], ..Input::default() };
    let pattern = Input { exclude: vec![Pattern::new("debug*").unwrap()], ..input("*.log") };
    let naming = Naming::new(&[input("app.log"), pattern, input("app.log.9"), input("*.gz")], &[]);
    for (file, expected) in [
        ("app.log", Some(0)),
        ("app.log.2.gz", Some(0)),
        ("app-2025-03-04.log", Some(0)),
        ("db.log.1", Some(1)),
        ("app.log.9", Some(2)),
        ("debug.log.1.gz", Some(3)),
        ("debug.log.1", None),
        ("deep/app.log", None),
    ] {
        assert_eq!(naming.identify(&directory.path().join(file)).input, expected, "{file}");
    }
}
