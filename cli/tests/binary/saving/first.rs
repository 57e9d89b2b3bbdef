//! Tests a new installation: the Rust example that the empty overview shows, and the demo's history.
use crate::running::{Running, objects, until};
use serde_json::json;

/// Runs the statements and returns their source text, so that a test can compare working code with a page's example.
macro_rules! run_and_quote {
    ($($code:tt)*) => {{
        $($code)*
        stringify!($($code)*)
    }};
}

#[test]
fn rust_example_sends_a_message() -> Result<(), metlog::ConfigError> {
    let server = Running::up("");
    let page = server.get("/").1.replace("&quot;", "\"");
    let addresses = [server.address("metlog"), server.address("statsd")];
    let [to, statsd] = [addresses[0].as_str(), addresses[1].as_str()];
    let source = run_and_quote! {
        let config = metlog::Config::default().with_env()?.logger("hello").destination(to).statsd_destination(statsd);
        let _guard = metlog::init(config)?;
        metlog::send(["hello"], "first message");
    };
    let squeezed = |text: &str| text.split_whitespace().collect::<String>();
    let source = squeezed(source).replace("(to)", &format!("({to:?})")).replace("(statsd)", &format!("({statsd:?})"));
    assert!(squeezed(&page).contains(&source), "{source}: {page}");
    until("it arrives", || {
        server.ask("select logger, payload from messages") == json!([{"logger": "hello", "payload": "first message"}])
    });
    assert!(!server.get("/").1.contains("Send your first message"));
    Ok(())
}

#[test]
fn demo_has_history_only_in_an_empty_installation() {
    let old = |metlog: &Running, table: &str, value: &str| {
        let sql =
            format!("select cast({value} as bigint) as n from {table} where timestamp < now() - interval '1 day'");
        metlog.ask(&sql)[0]["n"].as_u64().unwrap()
    };
    let mut demo = Running::start(tempfile::tempdir().unwrap(), "roll_after = \"1h\"\n", &["up", "--demo"]);
    for table in ["messages", "metrics", "samples", "spans"] {
        assert!((25..=27).contains(&old(&demo, table, "count(distinct date_trunc('hour', timestamp))")), "{table}");
    }
    let regions = demo.ask("select region from reports.revenue_by_region order by 1");
    assert_eq!(regions, json!([{"region": "Americas"}, {"region": "Asia"}, {"region": "Europe"}]));
    until("a day is kept", || demo.get("/reports/daily-sales").1.contains("Last run: "));
    let plans = demo.ask("select distinct plan from kept.daily_sales where orders > 0 order by 1");
    assert_eq!(plans, json!([{"plan": "business"}, {"plan": "free"}, {"plan": "plus"}]));
    // The one incident lies in the last hour.
    let hours = demo.ask(
        "select count(*) filter (where timestamp > now() - interval '1 hour') as last, count(*) as total from messages \
         where fields['exception.type'] = 'PoolTimeout'",
    );
    assert!(hours[0]["last"].as_u64() > Some(50) && hours[0]["last"] == hours[0]["total"], "{hours}");
    let releases = "select count(*) as n from messages where type = 'release'";
    let stop = |demo: &mut Running| {
        assert_eq!(demo.ask(releases), json!([{"n": 2}]));
        assert_eq!(demo.get("/dashboards").1.matches("Demo shop").count(), 1);
        demo.signal("TERM");
        // Unoptimised and on a busy machine, storing the history can take minutes. So only a stall is a failure.
        while !demo.has_ended() {
            let stored = objects(&demo.warehouse());
            until("it stores more, or ends", || demo.has_ended() || objects(&demo.warehouse()) > stored);
            assert!(stored < 2_000, "it keeps storing instead of ending: {}", demo.stderr());
        }
        assert!(demo.wait().success(), "{}", demo.stderr());
        assert!(demo.stderr().contains(" stored + 0 held + 0 set aside + 0 rejected + 0 dropped"), "{}", demo.stderr());
    };
    stop(&mut demo);
    let folder = std::mem::replace(&mut demo.folder, tempfile::tempdir().unwrap());
    let mut demo = Running::start(folder, "", &["up", "--demo"]);
    stop(&mut demo);

    let shared = format!("url = \"file://{}\"\n", demo.warehouse().display());
    let mut used = Running::up("");
    used.kill();
    let used = std::mem::replace(&mut used.folder, tempfile::tempdir().unwrap());
    for (folder, store) in [(used, ""), (tempfile::tempdir().unwrap(), &*shared)] {
        let metlog = Running::start(folder, store, &["up", "--demo"]);
        // Any history would have been submitted by now, under this sender's name.
        assert_eq!(metlog.ask("select * from senders where hostname = 'demo' and logger = 'shop.web'"), json!([]));
        assert_eq!(old(&metlog, "messages", "count(*)") > 0, !store.is_empty());
    }
}
