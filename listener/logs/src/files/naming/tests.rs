//! Tests which name a log's messages get as their logger, whose settings apply, and which logs share a plan.
use super::*;
use crate::files::names::series_of;
use std::fs;

#[test]
fn a_log_has_its_own_name_and_its_first_input_whatever_lies_beside_it() {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("app.log"), "").unwrap();
    let input = |path: &str| Input { paths: vec![directory.path().join(path)], ..Input::default() };
    let pattern = Input { exclude: vec![Pattern::new("debug*").unwrap()], ..input("*.log") };
    let naming = Naming::from_inputs(&[input("app.log"), pattern, input("app.log.9"), input("*.gz"), input("*")]);
    // A file, and the index of the input whose settings apply.
    for (file, expected) in [
        ("app.log", Some(0)),
        ("app-1.log", Some(1)),
        ("app-2025-03-04.log", Some(1)),
        ("app.log.9", Some(2)),
        ("app.log.2.gz", Some(3)),
        ("app.log.2", Some(4)),
        ("debug.log", Some(4)),
        ("deep/app.log", None),
    ] {
        let identity = naming.identify(&directory.path().join(file));
        assert_eq!((Some(identity.name.as_str()), identity.input), (file.rsplit('/').next(), expected), "{file}");
    }
}

#[test]
fn a_file_that_is_named_like_a_rotation_lists_the_logger_of_that_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    std::os::unix::fs::symlink(path("out.log"), path("app.log")).unwrap();
    let input = |name: &str, logger: Option<&str>| {
        let parse = parse::Options { logger: logger.map(str::to_owned), ..parse::Options::default() };
        Input { paths: vec![path(name)], parse, ..Input::default() }
    };
    let inputs = [input("app.log", None), input("db.log", Some("accounts")), input("job*.log", Some("jobs"))];
    let naming = Naming::from_inputs(&inputs);
    // A file, the name that it gets, and its similar loggers.
    for (file, name, similar) in [
        ("out.log", "app.log", ""),
        ("out.log.1", "out.log.1", "app.log"),
        ("db.log.1.gz", "db.log.1.gz", "accounts"),
        ("old/db-2025-03-04.log.1", "db-2025-03-04.log.1", "accounts"),
        ("job.log.1", "job.log.1", "jobs"),
        ("job-1.log", "job-1.log", ""),
        ("other.log.1", "other.log.1", ""),
    ] {
        let identity = naming.identify(&path(file));
        assert_eq!((identity.name.as_str(), String::from_iter(identity.similar_loggers).as_str()), (name, similar));
    }
}

#[test]
fn a_similar_file_that_is_parsed_otherwise_gets_a_warning_if_the_log_has_privacy_rules() {
    let directory = tempfile::tempdir().unwrap();
    let path = |name: &str| directory.path().join(name);
    let input = |name: &str, parse| Input { paths: vec![path(name)], parse, ..Input::default() };
    let pattern = Some(regex::Regex::new("(?<email>.*)").unwrap());
    let naming = Naming::from_inputs(&[
        input("app.log", parse::Options { logger: Some("accounts".into()), pattern, ..Default::default() }),
        input("db.log", parse::Options { format: parse::Format::Json, ..Default::default() }),
        input("web.log", parse::Options::default()),
        input("**/*", parse::Options::default()),
    ]);
    // A file, the logger that has rules, and whether a warning is due.
    for (file, logger, is_due) in [
        ("app.log.1", "accounts", true),
        ("old/app.log.2.gz", "accounts", true),
        ("db.log.1", "db.log", true),
        ("app.log.1", "db.log", false),
        ("app.log", "accounts", false),
        ("web.log.1", "web.log", false),
    ] {
        assert_eq!(naming.identify(&path(file)).privacy_warning(|it| it == logger).is_some(), is_due, "{file}");
    }
}

#[test]
fn the_name_of_a_log_may_stand_for_its_rotations() {
    for file in "app.log app.log.1 app.log.2.gz app.log-20250304 app.log.old app.1.log app-2025-03-04.log.1".split(' ')
    {
        assert!(is_name_of("app.log", file), "{file}");
    }
    for file in ["app-error.log", "app2.log", "webapp.log.1"] {
        assert!(!is_name_of("app.log", file), "{file}");
    }
}

/// The files of one series share what has been learnt about their format.
#[test]
fn only_a_date_or_a_counter_at_the_end_makes_files_one_series() {
    let series = |name: &str| series_of(&Path::new("/nowhere").join(name));
    for name in ["app.log.2.gz", "app.log-20250304", "app-2025-03-04.log", "app-2025-04-01.log.1.gz"] {
        assert_eq!(series(name), series("app.log"), "{name}");
    }
    assert_ne!(series("worker-1.log"), series("worker.log"));
    assert_ne!(series("host-192.168.1.10.log"), series("host-192.168.1.11.log"));
}
