//! Tests that a table and a format which are defined only in their own files work through the whole binary:
//! configuration, socket, journal, hot and stored rows, SQL, ledger, `decode` and `ddl`.
//!
//! Run with `cargo test -p metlog-cli --features toy --test binary`.
use crate::running::{Running, stdout_of, until};
use serde_json::{Value, json};

/// The line for `[listener]` that opens the toy format's socket, under the format's registry key.
const LISTENER: &str = "toy = \"127.0.0.1:0\"\n---\n";

const ROWS: &str = "select name, value, sizes['value'] as size, marks[1]['note'] as note from toy order by name";

fn expected() -> Value {
    json!([
        {"name": "a", "value": 1.5, "size": 11, "note": "first"},
        {"name": "b", "value": null, "size": 1, "note": null},
    ])
}

/// Scenario: lines in the toy format and one message are sent. The server is then killed, restarted and stopped.
/// Guarantees: the rows are visible immediately, survive the kill, are stored with the table's order and columns, and
/// are counted in the ledger.
#[test]
fn a_toy_goes_the_whole_way() {
    let mut metlog = Running::up(LISTENER);
    metlog.send("toy", "a=1.5;first;x\nb=x\nno line");
    metlog.send("metlog", r#"{"type":"t","payload":"p"}"#);
    until("all is received", || metlog.ledger()["received"] == 4);
    assert_eq!(metlog.ledger()["rejected_by_reason"], json!({"toy_bad_line": 1}));
    until("hot rows are seen", || metlog.query("select count(*) as n from toy") == json!([{"n": 2}]));
    assert_eq!(metlog.query(ROWS), expected());
    metlog.signal("KILL");
    metlog.wait();
    let folder = std::mem::replace(&mut metlog.folder, tempfile::tempdir().unwrap());
    let mut metlog = Running::start(folder, LISTENER, &["up"]);
    metlog.expect_rejected(1);
    assert_eq!(metlog.query(ROWS), expected(), "read back from the journal");
    metlog.signal("TERM");
    assert_eq!(metlog.wait().code(), Some(0), "{}", metlog.stderr());
    let url = format!("file://{}", metlog.warehouse().display());
    let stored = stdout_of(&["query", "--warehouse", &url, "--format", "json", ROWS]);
    assert_eq!(serde_json::from_str::<Value>(&stored).unwrap(), expected());
    let both = "select (select count(*) from toy) as toys, (select count(*) from messages) as messages";
    let stored = stdout_of(&["query", "--warehouse", &url, "--format", "json", both]);
    assert_eq!(serde_json::from_str::<Value>(&stored).unwrap(), json!([{"toys": 2, "messages": 1}]));
}

#[test]
fn a_toy_is_described_and_declared() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("datagram");
    std::fs::write(&file, "a=1\nb=2").unwrap();
    let decoded = stdout_of(&["decode", file.to_str().unwrap()]);
    assert_eq!(decoded.lines().count(), 2, "{decoded}");
    for dialect in ["hive", "hive4", "spark", "duckdb", "datafusion"] {
        let sql = stdout_of(&["ddl", "--dialect", dialect, "--warehouse", "file:///w"]);
        assert!(sql.contains("toy") && sql.contains("marks"), "{sql}");
    }
}
