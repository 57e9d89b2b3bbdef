//! Tests which log a file belongs to, which name its messages get as their logger, and whose settings apply.
//!
//! A *rotation* is an older file of a log, such as `app.log.1`. An *input* is a configured path or pattern with its
//! settings. A *mention* is a rule or query that relies on a rotation's own name.
use super::*;
use std::fs;

#[test]
fn rotations_get_the_name_of_their_log_and_other_files_keep_theirs() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("shop.log"), "").unwrap();
    fs::write(directory.path().join("job"), "").unwrap();
    fs::create_dir(directory.path().join("web")).unwrap();
    let name = |file: &str| Naming::default().identify(&directory.path().join(file)).name;
    // A log's name, and the files that get this name. Of these logs, only `shop.log` exists.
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
    let not_rotations =
        "worker-1.log web-1 job-1 10.0.0.1 10.0.0.1.log python3.11 trace.12345 shop-error.log shop2.log";
    for own in not_rotations.split(' ') {
        assert_eq!(name(own), own);
    }
}

#[test]
fn a_rotation_that_is_mentioned_keeps_its_name() {
    // The name that `app.log.1` gets if a rule or query has this text.
    let name = |text: &str| Naming::new(&[], &[text.to_owned()]).identify(Path::new("/nowhere/app.log.1")).name;
    let patterns = ["logger=app.log.*", r#"logger~"\.\d$""#, "logger LIKE '%.1'", "logger not like 'app.log._'"];
    for text in ["logger = 'app.log.1'", "logger=app.log.1 refused", "app.log.1"].into_iter().chain(patterns) {
        assert_eq!(name(text), "app.log.1", "{text}");
    }
    for text in ["'app.log.12'", "'webapp.log.1'", "'app.log.1.gz'", "path like '%app.log.1'", "logger=app*"] {
        assert_eq!(name(text), "app.log", "{text}");
    }
}

#[test]
fn a_rotation_gets_the_settings_of_its_log_unless_it_has_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let input = |path: &str| Input { paths: vec![directory.path().join(path)], ..Input::default() };
    let pattern = Input { exclude: vec![Pattern::new("debug*").unwrap()], ..input("*.log") };
    let naming = Naming::new(&[input("app.log"), pattern, input("app.log.9"), input("*.gz"), input("*")], &[]);
    // A file, and the index of the input whose settings apply.
    for (file, expected) in [
        ("app.log", Some(0)),
        ("app.log.2", Some(0)),
        ("app.log.2.gz", Some(3)),
        ("app-2025-03-04.log", Some(0)),
        ("db.log.1", Some(1)),
        ("app.log.9", Some(2)),
        ("debug.log.1.gz", Some(3)),
        ("debug.log.1", Some(4)),
        ("deep/app.log", None),
    ] {
        assert_eq!(naming.identify(&directory.path().join(file)).input, expected, "{file}");
    }
}

#[test]
fn links_and_inputs_for_rotations_do_not_hide_the_configured_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    fs::create_dir_all(path("releases/12")).unwrap();
    fs::write(path("releases/12/shop.log"), "").unwrap();
    std::os::unix::fs::symlink(path("releases/12"), path("current")).unwrap();
    std::os::unix::fs::symlink(path("out.log"), path("app.log")).unwrap();
    let input = |name: &str| Input { paths: vec![path(name)], ..Input::default() };
    let mut accounts = input("db.log");
    accounts.parse.logger = Some("accounts".to_owned());
    let naming = Naming::new(&[input("*.gz"), input("c*/shop.log"), input("app.log"), accounts], &[]);
    // A file, the name that it gets, and the index of the input whose settings apply.
    for (file, name, input) in [
        ("current/shop.log", "shop.log", 1),
        ("releases/12/shop.log.1", "shop.log", 1),
        ("out.log", "app.log", 2),
        ("out.log.1", "app.log", 2),
        ("db.log.1.gz", "accounts", 0),
    ] {
        let identity = naming.identify(&path(file));
        assert_eq!((identity.name.as_str(), identity.input), (name, Some(input)), "{file}");
    }
}

/// The files of one *series* share what has been learnt about their format.
#[test]
fn only_a_date_makes_files_one_series() {
    let series = |name: &str| Naming::default().identify(&Path::new("/nowhere").join(name)).series();
    assert_eq!(series("app-2025-03-04.log"), series("app-2025-04-01.log.gz"));
    assert_ne!(series("host-192.168.1.10.log"), series("host-192.168.1.11.log"));
}
