//! Attack: a reader of the `sync` logger searches every API endpoint, page view and gRPC method for what `browserid`
//! sent, after an admin has visited the same addresses.
//!
//! The tables in this file list every route. Adding a route without an entry here fails the test.
mod trace_apis;

use crate::access::{Response, Server, send, send_bytes};
use crate::running::{flush, until};
use regex::Regex;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};
use trace_apis::{JAEGER, ZIPKIN};

/// The text that appears in every string that `browserid` sends, except the logger's name.
const SECRET: &str = "hunter2";
const OTHER: &str = "browserid";

/// What is expected of a request.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Expect {
    /// The admin sees the secret, and the reader sees data from `sync`.
    Rows,
    /// The admin sees the secret; the reader does not, and need not get any rows here.
    NotTheirs,
    /// The admin gets a result; the reader is refused.
    Refused,
    /// Neither sees rows.
    Nothing,
}
use Expect::{NotTheirs, Nothing, Refused, Rows};

/// The ID of a trace that spans both services.
const SHARED: &str = "00000000000000000000000000000011";
/// The ID of a trace from `browserid` alone.
const ALONE: &str = "00000000000000000000000000000022";

/// One entry of a table: the route as `METHOD pattern`, what is expected, and the request's path, optionally followed
/// by a space and a body.
pub(crate) type Line = (&'static str, Expect, &'static str);

const OWN: &[Line] = &[
    ("GET /api", Nothing, "/api"),
    ("GET /api/reports", Nothing, "/api/reports"),
    ("GET /api/reports/{name}", NotTheirs, "/api/reports/top-tokens"),
    ("GET /api/reports/{name}", NotTheirs, "/api/reports/top-tokens?format=spreadsheet"),
    ("POST /api/reports/{name}", NotTheirs, r#"/api/reports/top-tokens {"from": "-1h", "values": {"limit": 9}}"#),
    ("GET /api/sql", Rows, "/api/sql?query=select+*+from+messages"),
    ("GET /api/sql", Rows, "/api/sql?format=frames&query=select+*+from+messages"),
    ("POST /api/sql", Rows, r#"/api/sql {"query": "select * from messages"}"#),
    ("POST /api/sql", Rows, r#"/api/sql {"query": "select * from metrics"}"#),
    ("POST /api/sql", Rows, r#"/api/sql {"query": "select * from spans"}"#),
    ("POST /api/sql", Rows, r#"/api/sql {"query": "select * from senders"}"#),
    (
        "POST /api/sql",
        Rows,
        r#"/api/sql {"query": "select min(payload) as a, max(payload) as b, max(logger) as c from messages"}"#,
    ),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "select cast(payload as int) from messages"}"#),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "explain select * from messages"}"#),
    ("POST /api/sql", Refused, r#"/api/sql {"query": "explain analyze select * from messages"}"#),
    ("POST /api/sql", Refused, r#"/api/sql {"query": "explain verbose select * from messages"}"#),
    ("POST /api/sql", Refused, r#"/api/sql {"query": "explain format tree select * from messages"}"#),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "select * from information_schema.tables"}"#),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "select * from information_schema.columns"}"#),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "select * from information_schema.views"}"#),
    ("POST /api/sql", Nothing, r#"/api/sql {"query": "select * from information_schema.df_settings"}"#),
    ("GET /api/ledger", Refused, "/api/ledger"),
    ("GET /api/fleet", Refused, "/api/fleet"),
    ("GET /api/fleet/overwriting", Refused, "/api/fleet/overwriting"),
    ("GET /api/fleet/servers", Refused, "/api/fleet/servers"),
    ("GET /api/senders", Rows, "/api/senders"),
    ("GET /api/rejected", Refused, "/api/rejected"),
    ("GET /api/addresses", Nothing, "/api/addresses"),
    ("GET /api/sinks", Refused, "/api/sinks"),
    ("GET /api/files", Refused, "/api/files"),
    ("GET /api/warehouse", Refused, "/api/warehouse"),
    ("POST /api/reload", Refused, "/api/reload "),
    ("GET /api/incidents", Nothing, "/api/incidents"),
    ("GET /api/alerts", Nothing, "/api/alerts"),
    ("POST /api/reports/{name}/keep", Nothing, "/api/reports/x/keep {}"),
    // The response of `/api/tail` never ends, so another path stands in here. `tail_shows_the_rows_of_ones_loggers`
    // tests the tail.
    ("GET /api/tail", Nothing, "/api/filter"),
    ("GET /api/filter", Nothing, "/api/filter?filter=type%3Dt"),
    ("GET /api/user", Nothing, "/api/user"),
    ("GET /login", Nothing, "/login"),
    ("POST /login", Nothing, "/login user=x&password=y"),
    ("POST /logout", Nothing, "/logout "),
    ("GET /health", Nothing, "/health"),
    ("GET /health/ready", Nothing, "/health/ready"),
    ("GET /iceberg/v1/config", Refused, "/iceberg/v1/config"),
    ("GET /iceberg/v1/namespaces", Refused, "/iceberg/v1/namespaces"),
    ("GET /iceberg/v1/namespaces/{namespace}", Refused, "/iceberg/v1/namespaces/warehouse"),
    ("GET /iceberg/v1/namespaces/{namespace}/tables", Refused, "/iceberg/v1/namespaces/warehouse/tables"),
    (
        "GET /iceberg/v1/namespaces/{namespace}/tables/{table}",
        Nothing,
        "/iceberg/v1/namespaces/warehouse/tables/messages",
    ),
    ("POST /iceberg/v1/namespaces", Nothing, "/iceberg/v1/namespaces"),
    ("DELETE /iceberg/v1/namespaces/{namespace}", Nothing, "/iceberg/v1/namespaces/warehouse"),
    ("POST /iceberg/v1/namespaces/{namespace}/tables", Nothing, "/iceberg/v1/namespaces/warehouse/tables"),
    (
        "POST /iceberg/v1/namespaces/{namespace}/tables/{table}",
        Nothing,
        "/iceberg/v1/namespaces/warehouse/tables/spans",
    ),
    (
        "DELETE /iceberg/v1/namespaces/{namespace}/tables/{table}",
        Nothing,
        "/iceberg/v1/namespaces/warehouse/tables/spans",
    ),
    ("GET /metrics", Refused, "/metrics"),
];

const GRAPHITE: &[Line] = &[
    ("GET /render", Rows, "/render?target=stats.counters.*.*.count&from=-1h&format=json"),
    ("GET /render", Rows, "/render?target=seriesByTag('name=~.%2b')&from=-1h&format=csv"),
    ("GET /render", NotTheirs, "/render?target=stats.counters.*.hunter*.count&from=-1h&format=raw"),
    ("POST /render", Rows, "/render target=stats.counters.*.*.count&from=-1h&format=raw"),
    ("GET /metrics/find", Rows, "/metrics/find?query=stats.counters.*"),
    ("GET /metrics/find", Rows, "/metrics/find?query=stats.counters.&format=completer"),
    ("POST /metrics/find", Rows, "/metrics/find query=stats.counters.*.*&format=nodelist&position=2"),
    ("GET /metrics/expand", Rows, "/metrics/expand?query=stats.counters.*.*"),
    ("POST /metrics/expand", Rows, "/metrics/expand query=stats.counters.*.*&groupByExpr=1"),
    ("GET /metrics/index.json", Rows, "/metrics/index.json"),
    ("POST /metrics/index.json", Rows, "/metrics/index.json "),
    ("GET /functions", Nothing, "/functions"),
    ("GET /functions/{name}", Nothing, "/functions/sumSeries"),
    ("GET /version", Nothing, "/version"),
    ("GET /tags", NotTheirs, "/tags"),
    ("GET /tags/{tag}", Rows, "/tags/name"),
    ("GET /tags/{tag}", NotTheirs, "/tags/who"),
    ("GET /tags/findSeries", Rows, "/tags/findSeries?expr=name%3D~.%2b"),
    ("POST /tags/findSeries", Rows, "/tags/findSeries expr=name%3D~.%2b"),
    ("GET /tags/autoComplete/tags", NotTheirs, "/tags/autoComplete/tags"),
    ("POST /tags/autoComplete/tags", NotTheirs, "/tags/autoComplete/tags tagPrefix="),
    ("GET /tags/autoComplete/values", NotTheirs, "/tags/autoComplete/values?tag=who"),
    ("POST /tags/autoComplete/values", Rows, "/tags/autoComplete/values tag=name"),
    ("GET /events/get_data", Rows, "/events/get_data?from=-1h"),
    ("POST /events/get_data", Rows, "/events/get_data tags=event&from=-1h"),
];

/// The routes of the Prometheus API. `{range}` stands for the last hour and the next minute.
const PROMETHEUS: &[Line] = &[
    ("GET /prometheus/", Nothing, "/prometheus/"),
    ("GET /prometheus/api/v1/query", Rows, "/prometheus/api/v1/query?query=%7B__name__!=''%7D[1h]+offset+-1m"),
    ("POST /prometheus/api/v1/query", Rows, "/prometheus/api/v1/query query={__name__!=''}+offset+-1m"),
    (
        "GET /prometheus/api/v1/query_range",
        Rows,
        "/prometheus/api/v1/query_range?query=%7B__name__!=''%7D&step=30&{range}",
    ),
    (
        "POST /prometheus/api/v1/query_range",
        NotTheirs,
        "/prometheus/api/v1/query_range query={who!=''}&step=30&{range}",
    ),
    ("GET /prometheus/api/v1/series", Rows, "/prometheus/api/v1/series?match[]=%7B__name__!=''%7D"),
    ("POST /prometheus/api/v1/series", NotTheirs, "/prometheus/api/v1/series match[]={who!=''}&{range}"),
    ("GET /prometheus/api/v1/labels", NotTheirs, "/prometheus/api/v1/labels"),
    ("POST /prometheus/api/v1/labels", NotTheirs, "/prometheus/api/v1/labels match[]={who!=''}"),
    ("GET /prometheus/api/v1/label/{name}/values", Rows, "/prometheus/api/v1/label/__name__/values"),
    ("GET /prometheus/api/v1/label/{name}/values", NotTheirs, "/prometheus/api/v1/label/who/values?{range}"),
    ("GET /prometheus/api/v1/metadata", Nothing, "/prometheus/api/v1/metadata"),
    ("GET /prometheus/api/v1/status/buildinfo", Nothing, "/prometheus/api/v1/status/buildinfo"),
    ("GET /prometheus/-/healthy", Nothing, "/prometheus/-/healthy"),
    ("GET /prometheus/-/ready", Nothing, "/prometheus/-/ready"),
    ("GET /prometheus/api/v1/status/config", Nothing, "/prometheus/api/v1/status/config"),
    ("GET /prometheus/api/v1/alerts", Nothing, "/prometheus/api/v1/alerts"),
    ("GET /prometheus/api/v1/rules", Nothing, "/prometheus/api/v1/rules"),
    ("GET /prometheus/api/v1/query_exemplars", Nothing, "/prometheus/api/v1/query_exemplars?query=up"),
    ("POST /prometheus/api/v1/query_exemplars", Nothing, "/prometheus/api/v1/query_exemplars query=up"),
    ("GET /explore/result", Rows, "/explore/result?promql=%7B__name__!=''%7D+offset+-1m"),
    ("GET /explore/export", Rows, "/explore/export?format=csv&promql=%7B__name__!=''%7D+offset+-1m"),
];

/// The views of the web UI. `{row}` stands for the address of the message from `browserid`.
pub(crate) const VIEWS: &[Line] = &[
    ("GET /", Rows, "/"),
    ("GET /overview/rejected", NotTheirs, "/overview/rejected"),
    ("GET /overview/pipeline", Rows, "/overview/pipeline"),
    ("GET /overview/volume", Rows, "/overview/volume"),
    ("GET /overview", Rows, "/overview"),
    ("GET /services", Rows, "/services"),
    ("GET /services", NotTheirs, "/services?service=browserid&user=who"),
    ("GET /services/deploys", Nothing, "/services/deploys"),
    ("GET /incidents", Nothing, "/incidents"),
    ("GET /exceptions", Nothing, "/exceptions"),
    ("GET /exceptions/one", Nothing, "/exceptions/one?service=browserid&id=KeyError"),
    ("GET /messages/patterns", Rows, "/messages/patterns"),
    ("GET /reports", Nothing, "/reports"),
    ("GET /dashboards", Nothing, "/dashboards"),
    ("GET /messages", Rows, "/messages"),
    ("GET /messages", NotTheirs, "/messages?filter=logger%3Dbrowserid"),
    ("GET /messages", Rows, "/messages?by=type&columns=timestamp,type,logger,tokens,fields.who,payload"),
    ("GET /messages/chart", Rows, "/messages/chart?by=logger&by=who&show=top&previous=true"),
    ("GET /messages/chart", Rows, "/messages/chart?measure=distinct&field=who&by=logger&by=who"),
    ("GET /messages/compare", Rows, "/messages/compare?filter=logger%3Dsync"),
    ("GET /traces/chart", NotTheirs, "/traces/chart?by=service&by=name&show=top"),
    ("GET /series/chart", NotTheirs, "/series/chart?by=name&by=who&show=top"),
    ("GET /messages/row", NotTheirs, "/messages/row?{row}&context=all"),
    ("GET /messages/row/fields", NotTheirs, "/messages/row/fields?{row}"),
    ("GET /series", Rows, "/series"),
    ("GET /series", NotTheirs, "/series?name=browserid.requests&by=tag:who&stat=count"),
    ("GET /series", NotTheirs, "/series?find=hunter&by=tag:who"),
    ("GET /series/cardinality", Rows, "/series/cardinality"),
    ("GET /traces", NotTheirs, "/traces?service=sync"),
    ("GET /traces", NotTheirs, "/traces?service=browserid"),
    ("GET /traces/map", NotTheirs, "/traces/map"),
    ("GET /traces/services", NotTheirs, "/traces/services?service=browserid"),
    ("GET /traces/compare", NotTheirs, "/traces/compare?base=kind%3Dserver&filter=service%3Dsync"),
    ("GET /traces/live", Rows, "/traces/live"),
    ("GET /traces/export", Rows, "/traces/export?format=otlp"),
    ("GET /traces/export", Rows, "/traces/export?format=csv"),
    ("POST /traces/upload", Nothing, r#"/traces/upload {"resourceSpans": []}"#),
    ("GET /traces/upload", Nothing, "/traces/upload"),
    ("GET /traces/upload/{key}", Nothing, "/traces/upload/0"),
    ("GET /traces/diff", NotTheirs, "/traces/diff?trace=11&trace=22"),
    ("GET /traces/diff", Rows, "/traces/diff?trace=11&trace=11"),
    ("GET /traces/{id}", Rows, "/traces/11"),
    ("GET /traces/{id}", NotTheirs, "/traces/22"),
    ("GET /traces/{id}/export", Rows, "/traces/11/export?format=jaeger"),
    ("GET /alerts", Nothing, "/alerts"),
    ("GET /messages/extract", Nothing, "/messages/extract?name=x&before=took+&part=1"),
    ("GET /live", Nothing, "/live"),
    ("GET /live/stored", Rows, "/live/stored?since=0"),
    ("GET /live/older", Nothing, "/live/older?since=0&received=4000000000000000&at=0"),
    // These two render only what the request itself contains.
    ("POST /live", Nothing, "/live "),
    ("POST /messages/row/fields", Nothing, "/messages/row/fields "),
    // Pings are between hosts and belong to no logger.
    ("GET /mesh", Nothing, "/mesh"),
    ("GET /mesh/pair", Nothing, "/mesh/pair?source=a&target=b"),
    ("GET /explore", Rows, "/explore?sql=select+*+from+messages"),
    ("GET /explore/result", Rows, "/explore/result?sql=select+*+from+messages"),
    ("GET /explore/result", Nothing, "/explore/result?sql=explain+analyze+select+*+from+messages"),
    ("GET /explore/completions", Rows, "/explore/completions?table=messages&field=logger"),
    ("GET /explore/completions", NotTheirs, "/explore/completions?table=messages&field=who"),
    ("GET /explore/schema", Nothing, "/explore/schema"),
    ("GET /explore/export", Rows, "/explore/export?format=csv&sql=select+*+from+messages"),
    (
        "GET /explore/export",
        NotTheirs,
        "/explore/export?format=ndjson&sql=select+*+from+metrics+where+name+like+'brow%25'",
    ),
];

/// The routes that save reports and dashboards, or show saved ones. The module `saving` tests their content.
const SAVING: &[Line] = &[
    ("GET /reports/-/new", Refused, "/reports/-/new?sql=select+*+from+messages"),
    ("POST /reports/-/new", Refused, "/reports/-/new sql=select+*+from+messages"),
    ("GET /reports/{name}/copy", Refused, "/reports/top-tokens/copy"),
    ("POST /reports/{name}/copy", Refused, "/reports/top-tokens/copy sql=select+1"),
    ("GET /reports/{name}/edit", Nothing, "/reports/x/edit"),
    ("POST /reports/{name}/edit", Refused, "/reports/x/edit sql=select+1"),
    ("GET /alerts/import", Refused, "/alerts/import"),
    ("POST /alerts/import", Refused, "/alerts/import rules=record:+a"),
    ("GET /alerts/new", Refused, "/alerts/new"),
    ("POST /alerts/new", Refused, "/alerts/new sql=select+*+from+messages"),
    ("POST /alerts/test", Nothing, "/alerts/test receiver=x"),
    ("GET /alerts/rules/{name}", Nothing, "/alerts/rules/top-tokens"),
    ("GET /alerts/silence", Nothing, "/alerts/silence?rule=x"),
    ("POST /alerts/silence", Nothing, "/alerts/silence?rule=x until=1h"),
    ("POST /alerts/silence/end", Nothing, "/alerts/silence/end name=x"),
    ("POST /exceptions/one", Nothing, "/exceptions/one?of=browserid&exception=KeyError action=ignore"),
    ("POST /exceptions", Nothing, "/exceptions?of=browserid&exception=KeyError action=ignore"),
    ("GET /dashboards/{name}", Nothing, "/dashboards/x"),
    ("POST /dashboards/{name}", Nothing, "/dashboards/x layout=[]"),
    ("GET /dashboards/-/new", Refused, "/dashboards/-/new"),
    ("POST /dashboards/-/new", Refused, "/dashboards/-/new title=x"),
    ("GET /dashboards/{name}/edit", Nothing, "/dashboards/x/edit"),
    ("POST /dashboards/{name}/edit", Refused, "/dashboards/x/edit title=x"),
];

/// The route of the built-in reports, which is requested once for each report.
const REPORT: &str = "GET /reports/{name}";

fn lines() -> Vec<(String, Expect, String)> {
    let all = [OWN, PROMETHEUS, GRAPHITE, JAEGER, ZIPKIN, VIEWS, SAVING].concat();
    let mut lines: Vec<_> =
        all.into_iter().map(|(of, expect, request)| (of.to_owned(), expect, request.to_owned())).collect();
    lines.extend(reports().into_iter().map(|name| (REPORT.to_owned(), Nothing, format!("/reports/{name}"))));
    lines
}

/// Returns the files below a folder of the workspace whose names end in `ends`.
fn files(folder: &str, ends: &str) -> Vec<std::path::PathBuf> {
    let mut found = Vec::new();
    let mut folders = vec![Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(folder)];
    while let Some(folder) = folders.pop() {
        for entry in std::fs::read_dir(&folder).unwrap() {
            let path = entry.unwrap().path();
            match path.is_dir() {
                true => folders.push(path),
                false if path.to_string_lossy().ends_with(ends) => found.push(path),
                false => (),
            }
        }
    }
    assert!(!found.is_empty(), "{folder}");
    found
}

fn reports() -> Vec<String> {
    let names = files("server/reports/built_in", ".toml").into_iter();
    names.map(|path| path.file_stem().unwrap().to_string_lossy().into_owned()).collect()
}

/// The operations in the API description that this server serves at its own address: `METHOD path`.
fn described(server: &Server) -> BTreeSet<String> {
    let description = server.get("/api", &server.root).json();
    let mut found = BTreeSet::new();
    for (path, item) in description["paths"].as_object().unwrap() {
        for (method, operation) in item.as_object().unwrap() {
            let tags = operation["tags"].as_array();
            let own = ["metlog", "iceberg", "prometheus", "graphite", "jaeger", "zipkin"];
            let is_here = |tag: &Value| own.contains(&tag.as_str().unwrap());
            if tags.is_some_and(|tags| tags.iter().any(is_here)) {
                found.insert(format!("{} {path}", method.to_uppercase()));
            }
        }
    }
    found
}

fn fill(server: &Server) {
    for (logger, payload) in [("sync", "fine"), (OTHER, SECRET)] {
        // The client library numbers its datagrams and identifies itself, which populates `senders`.
        let config = metlog::Config::default().logger(logger).hostname(format!("{payload}-host"));
        let config = config.destination(server.running.address("metlog").as_str()).statsd(false);
        let client = metlog::Client::new(config).unwrap();
        let _ = client.message(payload).of_type("t").send();
        flush(&client);
        let token = if logger == OTHER { "t-hunter2" } else { "t-fine" };
        let event = json!({
            "type": "event", "logger": logger, "payload": payload, "tokens": [token], "fields": {"who": payload},
            "metlog_hostname": format!("{payload}-host"), "env_version": "0.8",
        });
        server.running.send("metlog", &event.to_string());
    }
    server.running.send("metlog", &format!("{{broken {SECRET}"));
    server.running.expect_rejected(1);
    server.running.send("statsd", "sync.requests:1|c\nbrowserid.hunter2:1|c\nbrowserid.requests:1|c|#who:hunter2\na.hunter2:5|ms|#logger:browserid,who:hunter2,hunter2-key:x");
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_micros() as u64;
    let span = |trace: &str, id: u64, parent: Option<u64>, service: &str, name: &str| {
        let mut span = json!({
            "traceId": trace, "id": format!("{id:016x}"), "name": name, "timestamp": now - 1_000_000 + id, "duration": 500,
            "kind": "SERVER", "localEndpoint": {"serviceName": service}, "tags": {"who": name, format!("{name}-key"): name},
            "annotations": [{"timestamp": now - 1_000_000, "value": name}],
        });
        if service == OTHER {
            span["remoteEndpoint"] = json!({"serviceName": SECRET});
        }
        if let Some(parent) = parent {
            span["parentId"] = format!("{parent:016x}").into();
        }
        span
    };
    let spans = json!([
        span(SHARED, 1, None, "sync", "fine"),
        span(SHARED, 2, Some(1), OTHER, SECRET),
        span(SHARED, 3, Some(2), "sync", "fine"),
        span(ALONE, 4, None, OTHER, SECRET),
    ]);
    let kind = [("content-type", "application/json")];
    let sent = send(&server.running.address("zipkin"), "POST", "/api/v2/spans", &kind, &spans.to_string());
    assert_eq!(sent.status, 202, "{}", sent.body);
    let rows = |table: &str| {
        let rows = server.sql(&format!("select count(*) as n from {table}"), &server.root).json();
        rows[0]["n"].as_u64().unwrap()
    };
    until("all rows are seen", || rows("messages") == 4 && rows("metrics") == 4 && rows("spans") == 4);
    until("and what was rejected", || server.get("/api/rejected", &server.root).body.contains(SECRET));
}

/// The address of the message from `browserid`: `at=…&id=…`.
fn row(server: &Server) -> String {
    let page = server.get("/messages?filter=logger%3Dbrowserid", &server.root).body;
    let row = Regex::new(r"/messages/row\?[^\x22]*?(at=\d+)&amp;(id=[0-9a-f]+)").unwrap();
    let found = row.captures(&page).unwrap_or_else(|| panic!("{page}"));
    format!("{}&{}", &found[1], &found[2])
}

fn ask(server: &Server, method: &str, request: &str, token: &str) -> Response {
    let (path, body) = request.split_once(' ').unwrap_or((request, ""));
    let kind = if body.starts_with('{') { "application/json" } else { "application/x-www-form-urlencoded" };
    let authorization = format!("Bearer {token}");
    let mut headers = vec![("authorization", authorization.as_str())];
    if method == "POST" {
        headers.push(("content-type", kind));
    }
    server.ask(method, path, &headers, body)
}

/// Scenario: each request in the tables is made by an admin, then by a reader of `sync`, with caches warm.
/// Guarantees: the reader gets their own data, but neither the name `browserid` nor any string it sent.
#[test]
fn no_address_and_no_view_shows_what_others_sent() {
    let server = Server::with("zipkin = \"127.0.0.1:0\"\n", "");
    fill(&server);
    let second = || SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let filled = second();
    let lines = lines();
    let listed: BTreeSet<String> = lines.iter().map(|(of, ..)| of.clone()).collect();
    let views = metlog_web::view_routes().into_iter().map(|(method, path)| format!("{method} {path}"));
    let there: BTreeSet<String> = described(&server).into_iter().chain(views).collect();
    assert_eq!(listed, there, "each address has a line here, and each line an address");
    assert!(reports().len() >= 9);
    let row = row(&server);
    // Graphite's ranges end at the last whole second.
    until("the next second begins", || second() > filled);
    let mut faults = Vec::new();
    for (of, expect, request) in &lines {
        let method = of.split(' ').next().unwrap();
        let request =
            request.replace("{row}", &row).replace("{range}", &format!("start={}&end={}", filled - 3_600, filled + 60));
        let admin = ask(&server, method, &request, &server.root);
        let is_shown = |text: &str| text.contains(SECRET) || (!request.contains(OTHER) && text.contains(OTHER));
        if matches!(expect, Rows | NotTheirs) && !is_shown(&admin.body) {
            faults.push(format!("{method} {request}: shows an admin nothing: {} {}", admin.status, short(&admin.body)));
        }
        let reader = ask(&server, method, &request, &server.ann);
        if is_shown(&reader.body) || is_shown(&reader.head) {
            faults.push(format!("{method} {request}: {}", around(&reader.body)));
        }
        if reader.status >= 500 || admin.status >= 500 {
            faults.push(format!("{method} {request}: {} and {}", admin.status, reader.status));
        }
        if *expect == Refused && (admin.status, reader.status) != (200, 403) {
            faults.push(format!("{method} {request}: {} and {}", admin.status, reader.status));
        }
        if *expect == Rows && !(reader.body.contains("sync") || reader.body.contains("fine")) {
            faults.push(format!(
                "{method} {request}: shows the reader nothing of theirs: {} {}",
                reader.status,
                short(&reader.body)
            ));
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

fn short(text: &str) -> String {
    text.chars().rev().take(300).collect::<Vec<_>>().into_iter().rev().collect()
}

/// Returns the text around a leaked string, for the failure message.
fn around(text: &str) -> String {
    let at = text.find(SECRET).or_else(|| text.find(OTHER)).unwrap_or_default();
    text.chars().skip(text[..at].chars().count().saturating_sub(150)).take(300).collect()
}

/// A length-delimited protobuf field.
fn bytes(number: u8, bytes: &[u8]) -> Vec<u8> {
    [&[number << 3 | 2, bytes.len() as u8], bytes].concat()
}

/// Encodes a protobuf `Timestamp` for a time in seconds since 1970.
fn moment(seconds: u64) -> Vec<u8> {
    let mut out = vec![1 << 3];
    metlog_model::wire::varint::put(seconds, &mut out);
    out
}

/// Guarantees: no routed method of Jaeger's gRPC API shows the reader anything that `browserid` sent.
#[test]
fn no_method_of_grpc_shows_what_others_sent() {
    let server = Server::with("zipkin = \"127.0.0.1:0\"\n", "");
    fill(&server);
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let range = [bytes(4, &moment(now - 3_600)), bytes(5, &moment(now + 3_600)), vec![8 << 3, 10]].concat();
    let of_service = |service: &str| bytes(1, &[bytes(1, service.as_bytes()), range.clone()].concat());
    let calls = [
        ("GetTrace", bytes(1, b"11"), true),
        ("GetTrace", bytes(1, b"22"), false),
        ("FindTraces", bytes(1, &range), true),
        ("FindTraces", of_service(OTHER), false),
        ("FindTraceSummaries", bytes(1, &range), true),
        ("GetServices", Vec::new(), true),
        ("GetOperations", bytes(1, OTHER.as_bytes()), false),
        ("GetDependencies", [bytes(1, &moment(now - 3_600)), bytes(2, &moment(now + 3_600))].concat(), false),
    ];
    let routed: BTreeSet<&str> = metlog_traces::jaeger::grpc_methods().into_iter().collect();
    assert_eq!(calls.iter().map(|(method, ..)| *method).collect::<BTreeSet<_>>(), routed);
    for (method, message, is_shared) in calls {
        let framed = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
        let path = format!("/jaeger.api_v3.QueryService/{method}");
        let ask = |token: &str| {
            let authorization = format!("Bearer {token}");
            let headers = [("authorization", authorization.as_str()), ("content-type", "application/grpc")];
            send_bytes(&server.running.http(), "POST", &path, &headers, &framed)
        };
        let admin = ask(&server.root);
        let reader = ask(&server.ann);
        assert!(admin.body.contains(SECRET) || admin.body.contains(OTHER), "{method}: {} {:?}", admin.head, admin.body);
        assert!(!reader.body.contains(SECRET) && !reader.body.contains(OTHER), "{method}: {:?}", reader.body);
        assert_eq!(reader.body.contains("sync"), is_shared, "{method}: {} {:?}", reader.head, reader.body);
    }
}
