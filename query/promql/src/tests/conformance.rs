//! Runs conformance scripts in the format of `promqltest`: metlog's own script, and Prometheus's scripts.
use super::script::Tally;

#[test]
fn own_script_passes() {
    let script = include_str!("language.test");
    let mut tally = Tally::default();
    tally.run("language.test", script);
    assert!(tally.failures.is_empty(), "{}", tally.failures.join("\n"));
    assert_eq!(tally.passed, script.matches("\neval").count());
}

#[test]
fn runner_notices_each_kind_of_difference() {
    for eval in [
        "a\n a 2",
        "a\n b 1",
        "a",
        "a\n a 1\n b 1",
        "a\n expect fail",
        "a\n expect warn\n a 1",
        "quantile(2, a)\n expect no_warn\n {} Inf",
        "sum(a)\n 1",
        "a +",
        "sort_desc({__name__=~'a|b'})\n expect ordered\n a 1\n b 5",
    ] {
        let mut tally = Tally::default();
        tally.run("", &format!("load 1m\n a 1\n b 5\neval instant at 0 {eval}"));
        assert_eq!((tally.passed, tally.failures.len()), (0, 1), "{eval}");
    }
}

/// The counts of passed and skipped evals must match the manual, so that a newly skipped eval is noticed.
#[test]
#[ignore = "needs Prometheus's source: cargo xtask test promql"]
fn prometheus_scripts_pass() {
    let mut tally = Tally::default();
    for entry in std::fs::read_dir(std::env::var_os("METLOG_TEST_PROMQL_SCRIPTS").unwrap()).unwrap() {
        let entry = entry.unwrap();
        tally.run(&entry.file_name().to_string_lossy(), &std::fs::read_to_string(entry.path()).unwrap());
    }
    let Tally { passed, skipped, failures } = tally;
    assert!(
        failures.is_empty(),
        "{}\n{} failed, {passed} passed, skipped: {skipped:?}",
        failures.join("\n"),
        failures.len()
    );
    let manual =
        std::fs::read_to_string(concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/prometheus.md")).unwrap();
    let rows = skipped.iter().map(|(why, count)| format!("| skipped: {why} | {count} |\n"));
    let rows: Vec<String> = rows.chain([format!("| passed | {passed} |\n")]).collect();
    assert!(rows.iter().all(|row| manual.replace(',', "").contains(row)), "the manual should say:\n{}", rows.concat());
}
