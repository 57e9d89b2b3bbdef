//! Tests `metlog top` on a pseudo-terminal: what it draws, keys, signals, and a server that goes away.
use crate::running::{Running, metlog, run, stdout_of, until};
use crate::terminal::Terminal;
use nix::sys::signal::Signal;
use serde_json::json;

const LEAVE_ALTERNATE_SCREEN: &str = "\x1b[?1049l";
const SHOW_CURSOR: &str = "\x1b[?25h";

fn top(server: &Running) -> Terminal {
    let mut command = metlog();
    command.args(["top", "--server", &server.http()]).env("TERM", "xterm-256color");
    Terminal::spawn(command)
}

#[track_caller]
fn assert_exits_and_restores(mut screen: Terminal) {
    let (status, drawn) = screen.finish();
    assert_eq!(status.code(), Some(0), "{drawn:?}");
    let last = drawn.rsplit("accepting messages").next().unwrap();
    assert!(last.contains(LEAVE_ALTERNATE_SCREEN) && last.contains(SHOW_CURSOR), "{last:?}");
    assert!(screen.has_initial_modes());
}

/// Scenario: a sender's type contains escape sequences; keys are pressed; the server is killed and comes back; the
/// process is told to exit.
/// Guarantees: names are drawn as text, the connection is re-established, and the terminal is restored.
#[test]
fn a_server_is_watched_through_a_restart() {
    let mut metlog = Running::restartable();
    metlog.send("metlog", "{\"type\":\"evil\\u001b[2Jname\",\"logger\":\"a\",\"payload\":\"x\"}");
    until("it is received", || metlog.ledger()["received"] == 1);
    let mut screen = top(&metlog);
    screen.expect("accepting messages");
    screen.type_keys("\t");
    screen.expect("evil\\u{1b}[2Jname");
    screen.type_keys("?");
    screen.expect("reverse the order");
    screen.type_keys("q");
    metlog.signal("KILL");
    metlog.wait();
    screen.expect("disconnected");
    metlog.start_again("");
    screen.expect("accepting messages");
    screen.signal(Signal::SIGTERM);
    assert_exits_and_restores(screen);
    let mut screen = top(&metlog);
    screen.expect("accepting messages");
    screen.type_keys("q");
    assert_exits_and_restores(screen);
}

#[test]
fn once_is_for_scripts() {
    let metlog = Running::up("");
    metlog.send("metlog", r#"{"type":"login","logger":"accounts","payload":"x","severity":3}"#);
    metlog.send("statsd", "api.time:3|ms");
    until("both are received", || metlog.ledger()["received"] == 2);
    let text = stdout_of(&["top", "--once", "--server", &metlog.http()]);
    assert!(text.contains("accepting messages") && text.contains("LEDGER") && text.contains("parquet"), "{text}");
    let row = text.lines().find(|line| line.starts_with("login")).unwrap();
    assert_eq!(row.split_whitespace().collect::<Vec<_>>(), ["login", "accounts", "1", "0.02", "1"]);
    assert!(!text.contains('\u{1b}'));
    let refused = run(&["top", "--server", &metlog.http()]);
    assert_eq!(refused.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--once"));
}

/// The words of each row of a table in the output of `--once`, without the row of column titles.
#[track_caller]
fn rows<'t>(text: &'t str, title: &str) -> Vec<Vec<&'t str>> {
    let table = text.split("\n\n").find(|table| table.starts_with(title)).unwrap();
    table.lines().skip(2).map(|row| row.split_whitespace().collect()).collect()
}

/// Scenario: messages of two types arrive, and a counter with two series, a sampled timer and a gauge.
/// Guarantees: the server accepts the SQL of every table, and each column has the right value.
#[test]
fn the_tables_from_sql_count_what_was_sent() {
    let metlog = Running::up("");
    for (kind, severity) in [("login", 3), ("login", 4), ("login", 6), ("logout", 2)] {
        let message = json!({"type": kind, "logger": "accounts", "payload": "x", "severity": severity});
        metlog.send("metlog", &message.to_string());
    }
    // The values are in one datagram, so that they fall into one window.
    let timings = "api.time:3|ms|@0.1\n".repeat(6);
    metlog.send("statsd", &format!("hits:100|c|#page:a\nhits:200|c|#page:b\n{timings}depth:70|g"));
    until("all is stored", || metlog.ledger()["stored"] == 13);

    let text = stdout_of(&["top", "--once", "--server", &metlog.http()]);
    let types = [["login", "accounts", "3", "0.05", "1"], ["logout", "accounts", "1", "0.02", "1"]];
    assert_eq!(rows(&text, "TYPES"), types, "{text}");
    let names = [
        ["hits", "counter", "2", "300", "0.5"],
        ["api.time", "timer", "1", "6", "0.01"],
        ["depth", "gauge", "1", "1", "0.00"],
    ];
    assert_eq!(rows(&text, "NAMES"), names, "{text}");
}
