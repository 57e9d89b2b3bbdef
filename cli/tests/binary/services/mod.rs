//! Tests the Services view and message patterns on known data: each number shown, and the rows that the number links
//! to.
mod page;

use crate::access::{Server, send};
use crate::running::{flush, until};
use page::{card, link, rows};
use serde_json::{Value, json};

/// A name with every character that has a special meaning in SQL, filters, URLs or HTML.
const ODD: &str = "a_%/..\\ \"it's\" <b>&(";

const RULES: [(&str, &str); 3] = [
    ("by-logger", "select logger, count(*) from messages where severity <= 3 and timestamp >= :from group by 1"),
    ("sync-only", "select count(*) from messages where logger = 'sync' and severity = 0"),
    ("syncer-only", "select count(*) from messages where logger = 'syncer'"),
];

struct Shop {
    server: Server,
    /// The end of the time range, which is 1,000 s long; in seconds since 1970.
    end: i64,
}

impl Shop {
    /// Starts a server with known data. The service `sync` has messages, spans and metrics. The names of `syncer` and
    /// `sync.db` begin with `sync`, and `batch` has only metrics.
    fn start(more: &str) -> Shop {
        let server = Server::with("otlp_http = \"127.0.0.1:0\"\n", more);
        let now = chrono::Utc::now().timestamp();
        let current = now - 100;
        let previous = now - 1_100;
        let end = now + 500;
        let shop = Shop { server, end };
        for (logger, at, severity, payload) in [
            ("sync", current - 20, 3, "timed out after 5000 ms"),
            ("sync", current - 10, 2, "timed out after 1.5 s"),
            ("sync", current, 3, "no route to 10.0.0.7"),
            ("sync", current, 4, "timed out after 1 ms"),
            ("sync", current, 6, "fine"),
            ("sync", previous, 3, "timed out after 7 ms"),
            ("sync", previous, 6, "fine"),
            ("syncer", current, 3, "timed out after 9 ms"),
            ("sync.db", current, 6, "fine"),
            (ODD, current, 3, ODD),
        ] {
            shop.message(logger, at, json!({"severity": severity, "payload": payload}));
        }
        let spans = [
            (
                "sync",
                vec![
                    span(1, 1, 0, "GET /", current, 40, json!({"kind": 2, "traceState": "ot=th:c"})),
                    span(2, 1, 0, "GET /", current, 40, json!({"kind": 2, "status": {"code": 2}})),
                    span(2, 2, 1, "query", current, 70, json!({"kind": 3})),
                    span(3, 1, 0, "GET /", previous, 20, json!({"kind": 2})),
                ],
            ),
            ("sync.db", vec![span(2, 3, 2, "select", current, 30, json!({"kind": 2, "status": {"code": 2}}))]),
        ];
        let spans = spans.map(|(service, spans)| {
            let name = json!({"key": "service.name", "value": {"stringValue": service}});
            json!({"resource": {"attributes": [name]}, "scopeSpans": [{"spans": spans}]})
        });
        let running = &shop.server.running;
        let body = json!({"resourceSpans": spans}).to_string();
        let sent =
            send(&running.address("otlp_http"), "POST", "/v1/traces", &[("content-type", "application/json")], &body);
        assert_eq!(sent.status, 200, "{}", sent.body);
        let lines = format!(
            "sync.jobs:3|c|@0.1\nsync.jobs:20|c|T{previous}\nsync.jobs:8|ms\nsync.db.rows:2|c\nsyncer.jobs:1000|c\nsync-x.jobs:1000|c\n\
             http.hits:4|c|#service:sync,logger:sync\nhttp.hits:1000|c|#service:syncer\n\
             batch.db:1|ms|@0.01\nbatch.request:100|ms|@0.05\nhttp.time:100|ms|#logger:syncer,service:syncer\nhttp.time:9000|ms|#service:other"
        );
        running.send("statsd", &lines);
        shop.wait_for([10, 5, 12]);
        shop
    }

    fn message(&self, logger: &str, at: i64, mut message: Value) {
        let time = chrono::DateTime::from_timestamp(at, 0).unwrap().to_rfc3339();
        message["type"] = "log".into();
        message["logger"] = logger.into();
        message["timestamp"] = time.into();
        self.server.running.send("metlog", &message.to_string());
    }

    /// Sends a message with the client library, which makes the logger appear among the senders.
    fn numbered_message(&self, logger: &str) {
        let config = metlog::Config::default().logger(logger).statsd(false);
        let client = metlog::Client::new(config.destination(self.server.running.address("metlog").as_str())).unwrap();
        let _ = client.message("numbered").send();
        flush(&client);
    }

    /// Waits until there are this many messages, spans and metric rows.
    fn wait_for(&self, counts: [u64; 3]) {
        for (table, count) in ["messages", "spans", "metrics"].into_iter().zip(counts) {
            let sql = format!("select count(*) as n from {table}");
            until(&sql, || self.server.sql(&sql, &self.server.root).json()[0]["n"] == count);
        }
    }

    /// Returns the HTML of a view over the time range, as an admin sees it.
    fn view(&self, path: &str) -> String {
        self.open(&format!("{path}&from={}&to={}", self.end - 1_000, self.end))
    }

    fn open(&self, url: &str) -> String {
        self.open_as(url, &self.server.root)
    }

    /// Follows a link to Explore, and returns the query's rows.
    fn export(&self, url: &str) -> Vec<Value> {
        serde_json::from_str(&self.open(&url.replace("/explore?", "/explore/export?format=json&"))).unwrap()
    }

    fn open_as(&self, url: &str, token: &str) -> String {
        let page = self.server.get(url, token);
        assert!(page.status == 200 && !page.body.contains("class=\"fault\""), "{url}: {}", page.body);
        page.body
    }
}

fn span(trace: u64, id: u64, parent: u64, name: &str, at: i64, ms: i64, mut span: Value) -> Value {
    let start = at * 1_000_000_000;
    span["traceId"] = format!("{trace:032x}").into();
    span["spanId"] = format!("{id:016x}").into();
    span["name"] = name.into();
    span["startTimeUnixNano"] = start.to_string().into();
    span["endTimeUnixNano"] = (start + ms * 1_000_000).to_string().into();
    if parent > 0 {
        span["parentSpanId"] = format!("{parent:016x}").into();
    }
    span
}

const SUMMARY_OF_SYNC: [&str; 7] = [
    "requests|5|+400 %, was 1|estimated from 2 spans",
    "request rate|0.005 /s|+400 %, was 0.001 /s",
    "error rate|20 %|+20 pp, was 0 %|requests that failed",
    "p95|40 ms|+100 %, was 20 ms",
    "p99|40 ms|+100 %, was 20 ms",
    "messages|5|+150 %, was 2",
    "error messages|3|+200 %, was 1|severity error or worse",
];

#[test]
fn service_page_counts_its_own_rows_and_links_to_them() {
    let shop = Shop::start("");
    let page = shop.view("/services?service=sync");
    assert_eq!(rows(card(&page, "summary")), SUMMARY_OF_SYNC);
    assert_eq!(rows(card(&page, "counters")), ["sync.jobs|30 +50 %", "http.hits|4 new", "sync.db.rows|2 new"]);
    let operations = shop.open(&link(card(&page, "routes"), "All operations"));
    assert!(operations.contains(">query<") && operations.contains("70 ms"), "{operations}");
    assert_eq!(
        rows(card(&page, "routes")),
        ["GET /|5 +400 %|0.005 /s +400 %|1 new|20 % +20 pp|40 ms +100 %|40 ms +100 %|40 ms +100 %"]
    );
    assert_eq!(rows(card(&page, "dependencies")), ["calls|sync.db|1 new|100 %"]);
    let time = |ago: i64| chrono::DateTime::from_timestamp(shop.end - 600 - ago, 0).unwrap().format("%F %T");
    assert_eq!(
        rows(card(&page, "most-frequent-errors")),
        [
            format!("timed out after <*>|2 +100 %|{}|{}", time(20), time(10)),
            format!("no route to <*>|1 new|{0}|{0}", time(0)),
        ]
    );

    let behind = |id, number, rows_in| rows(card(&shop.open(&link(card(&page, id), number)), rows_in)).len();
    let messages = &page[page.find("<span class=\"note\">messages").unwrap()..];
    let count = |number| rows(card(&shop.open(&link(messages, number)), "rows")).len();
    assert_eq!(["5", "2", "3"].map(count), [5, 2, 3]);
    assert_eq!([behind("routes", "5", "results"), behind("routes", "1", "results")], [2, 1]);
    assert_eq!(behind("error-rate", "Show rows: Error rate", "results"), 1);
    assert_eq!(behind("error-messages", "Show rows: Error messages", "rows"), 3);
    assert_eq!(behind("most-frequent-errors", "Failed spans", "results"), 1);
    assert_eq!([behind("summary", "0.005 /s", "results"), behind("summary", "20 %", "results")], [2, 1]);
    assert_eq!(behind("most-frequent-errors", "timed out after <*>", "rows"), 2);
    for number in ["1", "100 %"] {
        let calls = shop.export(&link(card(&page, "dependencies"), number));
        assert!(matches!(calls.as_slice(), [call] if call["name"] == "select"), "{calls:?}");
    }
    let hits = shop.export(&link(card(&page, "counters"), "4"));
    assert_eq!(hits.iter().map(|row| row["count"].as_f64()).collect::<Vec<_>>(), [Some(4.0)]);
    let metrics = shop.open(&link(&page[page.find("<main").unwrap()..], "Metrics"));
    assert!(metrics.contains(">sync.db.rows<") && metrics.contains(">http.hits<") && !metrics.contains("syncer.jobs"));

    // A reader of `sync` sees the same numbers on the start page.
    let range = format!("from={}&to={}", shop.end - 1_000, shop.end);
    let own = shop.open_as(&format!("/?{range}"), &shop.server.ann);
    for id in ["summary", "counters", "timers", "routes", "most-frequent-errors"] {
        assert_eq!(rows(card(&own, id)), rows(card(&page, id)), "{id}");
    }
    assert!(!own.contains("id=\"dependencies\""));
    assert!(shop.open_as(&link(&own, "Overview"), &shop.server.ann).contains("<h1>Overview</h1>"));
    let list = rows(card(&shop.open_as(&format!("/services?{range}"), &shop.server.ann), "all-services"));
    assert!(matches!(list.as_slice(), [only] if only.starts_with("sync||20 % +20 pp")), "{list:?}");
}

#[test]
fn list_finds_loggers_span_services_tags_and_prefixes() {
    let shop = Shop::start("");
    let list = shop.view("/services?");
    // A sketch is accurate to 1 %.
    let quantile = |ms: u32| {
        let sql = format!("select sketch_quantile(sketch, 0.95) as q from metrics where max = {ms} limit 1");
        shop.server.sql(&sql, &shop.server.root).json()[0]["q"].as_f64().unwrap()
    };
    let short = quantile(100);
    let long = quantile(9_000);
    assert!((short - 100.0).abs() <= 1.0 && (long - 9_000.0).abs() <= 90.0);
    let short = metlog_reports::number::rounded(short);
    let long = metlog_reports::number::grouped(long.round() as u64);
    let (services, prefixes) = card(&list, "all-services").split_once("These metrics name no service").unwrap();
    assert_eq!(
        rows(services),
        [
            "sync||20 % +20 pp||40 ms +100 %||0.005 /s +400 %|3 +200 %|5 +150 %|5 +400 %|estimated from 2 spans"
                .to_owned(),
            "sync.db||100 %||30 ms||0.001 /s new|0 ±0 %|1 new|1 new|1 span".to_owned(),
            format!("syncer||–||{short} ms||0.001 /s new|1 new|1 new|1 new|timer http.time"),
            format!("{ODD}||–||–||–|1 new|1 new|–"),
            format!("other||–||{long} ms||0.001 /s new|–|–|1 new|timer http.time"),
        ]
    );
    let batch = format!("batch||–||{short} ms||0.02 /s new|–|–|20 new|timer batch.request");
    assert_eq!(rows(prefixes), [&batch, "sync-x||–||–||–|–|–|–"]);
    let batch = shop.open(&link(&list, "batch"));
    assert_eq!(rows(card(&batch, "summary"))[0], "requests|20|new, was 0|timer batch.request");
    assert!(rows(card(&shop.open(&link(&batch, "use")), "summary"))[0].starts_with("requests|100|"));

    let odd = shop.open(&link(&list, ODD));
    assert!(!odd.contains("<b>&"));
    assert_eq!(rows(card(&odd, "summary"))[0], "messages|1|new, was 0");
    assert_eq!(rows(card(&shop.open(&link(card(&odd, "most-frequent-errors"), "1")), "rows")).len(), 1);
    shop.open(&link(&odd[odd.find("<main").unwrap()..], "Metrics"));

    let patterns = shop.view("/messages/patterns?filter=timed+or+fine");
    let counts: Vec<String> =
        rows(card(&patterns, "patterns")).iter().map(|row| row.split("||").next().unwrap().to_owned()).collect();
    assert_eq!(counts, ["timed out after <*>|4 +300 %", "fine|2 +100 %"]);
    assert_eq!(rows(card(&shop.open(&link(card(&patterns, "patterns"), "4")), "rows")).len(), 4);
}

#[test]
fn each_owner_tag_counts_for_readers_the_view_and_reports() {
    let shop = Shop::start("");
    let lines = ["logger", "service", "service.name"].map(|tag| {
        format!("tagged.hits:7|c|#{tag}:sync\ntagged.hits:100|c|#{tag}:{tag}-only\ntagged.time:5|ms|#{tag}:sync")
    });
    shop.server.running.send("statsd", &lines.join("\n"));
    shop.wait_for([10, 5, 21]);
    let range = format!("from={}&to={}", shop.end - 1_000, shop.end);
    for token in [&shop.server.root, &shop.server.ann] {
        for (path, id, start, end) in [
            ("/services?service=sync", "counters", "tagged.hits|21 new", ""),
            ("/reports/counters-changed?service=sync", "result", "tagged.hits|21|", ""),
            ("/reports/slowest-names?service=sync", "result", "tagged.time|", "|3"),
            ("/reports/request-time?service=sync&name=tagged.time&step=1d", "result", "", "|3"),
        ] {
            let found = rows(card(&shop.open_as(&format!("{path}&{range}"), token), id));
            assert!(found.iter().any(|row| row.starts_with(start) && row.ends_with(end)), "{path}: {found:?}");
        }
    }
    assert!(shop.view("/services?").contains(">service.name-only<"));
}

#[test]
fn service_page_shows_users_losses_and_alerts() {
    let reports = tempfile::tempdir().unwrap();
    for (name, sql) in RULES {
        let rule = format!("title = {name:?}\nsql = {sql:?}\n[alert]\nthreshold = 0\nevery = \"1s\"\n");
        std::fs::write(reports.path().join(format!("{name}.toml")), rule).unwrap();
    }
    let shop = Shop::start(&format!("[web]\nreports = {:?}\n", reports.path()));
    let noon = |days_ago: i64| (shop.end / 86_400 - days_ago) * 86_400 + 43_200;
    for (logger, days_ago, user) in
        [("sync", 4, "a"), ("sync", 3, "a"), ("sync", 3, "a"), ("sync", 3, "b"), ("syncer", 3, "c")]
    {
        shop.message(logger, noon(days_ago), json!({"fields": {"user_id": user}}));
    }
    shop.numbered_message("sync");
    shop.wait_for([16, 5, 12]);
    let alerts = |page: &str| if page.contains("id=\"alerts\"") { rows(card(page, "alerts")) } else { Vec::new() };
    let mut page = String::new();
    until("the rules are evaluated", || {
        page = shop.view("/services?service=sync&user=");
        alerts(&page).len() == 2
    });
    assert!(
        alerts(&page)[0].starts_with("firing|") && alerts(&page)[0].ends_with("logger=sync"),
        "{:?}",
        alerts(&page)
    );
    assert_eq!(alerts(&page)[1], "normal|sync-only");
    assert!(alerts(&shop.open_as("/", &shop.server.ann)).is_empty());

    assert!(!page.contains("id=\"lost-on-the-way\""), "nothing was lost");

    let users = card(&page, "unique-users-per-day");
    let day = |days_ago| chrono::DateTime::from_timestamp(noon(days_ago), 0).unwrap().format("%F");
    assert_eq!(rows(users), [format!("{}|2 +100 %|3 +200 %", day(3)), format!("{}|1 new|1 new", day(4))]);
    assert_eq!(rows(card(&shop.open(&link(users, "2")), "result")), [format!("{} 00:00:00|2|3", day(3))]);
    assert_eq!(rows(card(&shop.open(&link(users, "3")), "rows")).len(), 3);
}

/// Guarantees: narrowed to a service, a report shows an admin what it shows a reader of only that service.
#[test]
fn every_report_can_be_narrowed_to_a_service() {
    let shop = Shop::start("");
    let now = shop.end - 600;
    for logger in ["sync", "syncer"] {
        shop.message(logger, now, json!({"tokens": [logger], "fields": {"user": logger}}));
        shop.numbered_message(logger);
    }
    shop.wait_for([14, 5, 12]);
    for entry in std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../server/reports/built_in")).unwrap() {
        let name = entry.unwrap().path().file_stem().unwrap().to_string_lossy().into_owned();
        let url = format!("/reports/{name}?from={}&to={}", shop.end - 1_000, shop.end);
        let narrowed = shop.open(&format!("{url}&service=sync"));
        assert!(narrowed.contains("name=\"service\" value=\"sync\""), "{name}");
        // Pings belong to no service, and are hidden from the reader.
        if name != "mesh-verdicts" {
            let result = |page: &str| rows(card(page, "result"));
            assert_eq!(result(&narrowed), result(&shop.open_as(&url, &shop.server.ann)), "{name}");
            assert!(!result(&narrowed).is_empty() && result(&narrowed) != result(&shop.open(&url)), "{name}");
        }
    }
}

#[test]
fn only_explore_says_what_was_read_and_not_to_restricted_readers() {
    let shop = Shop::start("");
    for path in ["/messages", "/messages?filter=nowhere", "/explore?sql=select+*+from+messages"] {
        assert_eq!(shop.open(path).contains("read from"), path.starts_with("/explore"), "{path}");
        assert!(!shop.open_as(path, &shop.server.ann).contains("read from"), "{path}");
    }
}
