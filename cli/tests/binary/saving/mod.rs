//! Tests saving reports and dashboards through the web UI's forms, and what a new installation starts with.
mod first;
mod permissions;

use crate::access::{Response, send};
use crate::running::{NOBODY, Running, until};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

const NEW: &str = "/reports/-/new";

/// A server and the token with which a user calls it. An empty token means an anonymous user.
struct User<'u>(&'u Running, &'u str);

impl User<'_> {
    fn request(&self, method: &str, path: &str, headers: &[(&str, &str)], body: &str) -> Response {
        let bearer = format!("Bearer {}", self.1);
        let authorization = (!self.1.is_empty()).then_some(("authorization", bearer.as_str()));
        let headers: Vec<_> = headers.iter().copied().chain(authorization).collect();
        send(&self.0.http().replace("0.0.0.0", "127.0.0.1"), method, path, &headers, body)
    }

    fn get(&self, path: &str) -> Response {
        self.request("GET", path, &[], "")
    }

    /// Submits a form's `fields`, as if the button `action` were pressed.
    fn press(&self, action: &str, path: &str, fields: &[(&str, &str)]) -> Response {
        let field = |(name, value): &(&str, &str)| format!("&{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
        self.request("POST", path, &[], &format!("action={action}{}", fields.iter().map(field).collect::<String>()))
    }

    /// Saves a form, and returns the path of what was saved.
    #[track_caller]
    fn save(&self, path: &str, fields: &[(&str, &str)]) -> String {
        let response = self.press("save", path, fields);
        assert_eq!(response.status, 303, "{}", response.body);
        response.head.lines().find_map(|line| line.strip_prefix("location: ")).unwrap().trim().to_owned()
    }

    fn rules(&self) -> Vec<Value> {
        self.get("/api/alerts").json()["rules"].as_array().unwrap().clone()
    }
}

#[track_caller]
fn assert_shows(response: &Response, status: u16, texts: &[&str]) {
    assert_eq!(response.status, status, "{}", response.body);
    for text in texts {
        assert!(response.body.contains(text), "{text}: {}", response.body);
    }
}

/// Asserts that two servers share a report as it is created, edited and deleted. `store` has the lines for their
/// `[sink.parquet]`.
pub(crate) fn assert_servers_share_reports(store: &str) {
    let one = Running::up(store);
    let two = Running::up(store);
    let one = User(&one, "");
    let two = User(&two, "");
    let path = one.save(NEW, &[("title", "First"), ("sql", "select 6 * 7 as n")]);
    let edit = format!("{path}/edit");
    assert_shows(&two.get("/reports"), 200, &[&path]);
    assert_shows(&two.get(&path), 200, &["<h1>First</h1>", ">42<"]);

    assert_eq!(two.save(&edit, &[("version", "1"), ("title", "Theirs"), ("sql", "select 2")]), path);
    let mine = |version| [("version", version), ("title", "Mine"), ("sql", "select 'my text'")];
    for action in ["save", "delete"] {
        let texts = [
            "Someone else changed it",
            "Theirs",
            "select 'my text'</textarea>",
            "name=\"version\" value=\"1\"",
            "name=\"replace\" value=\"2\"",
        ];
        assert_shows(&one.press(action, &edit, &mine("1")), 409, &texts);
    }
    assert_shows(&one.get(&path), 200, &["<h1>Theirs</h1>"]);
    one.save(&edit, &[&mine("1")[..], &[("replace", "2")]].concat());
    assert_shows(&two.get(&path), 200, &["<h1>Mine</h1>"]);

    assert_eq!(two.press("delete", &edit, &mine("3")).status, 303);
    assert_eq!(one.get(&path).status, 404);
    assert_shows(&one.press("save", &edit, &mine("3")), 409, &["Someone deleted it", "select 'my text'</textarea>"]);
}

#[test]
fn servers_of_one_directory_share_reports() {
    let warehouse = tempfile::tempdir().unwrap();
    assert_servers_share_reports(&format!("url = \"file://{}\"\n", warehouse.path().display()));
}

#[test]
fn saved_file_is_a_report_file_and_files_are_read_only() {
    let reports = tempfile::tempdir().unwrap();
    let metlog = Running::up(&format!("[web]\nreports = {:?}\n", reports.path()));
    let user = User(&metlog, "");
    let fields = [
        ("title", "T"),
        ("sql", "select :n + 1 as n"),
        ("parameters.n.type", "number"),
        ("parameters.n.default", "41"),
    ];
    let path = user.save(NEW, &fields);
    let file = reports.path().join("mine.toml");
    std::fs::copy(metlog.warehouse().join(format!("saved{path}.1.toml")), &file).unwrap();
    assert_shows(&user.get("/reports/mine"), 200, &[">42<"]);
    for name in ["mine", "error-rate"] {
        let edit = format!("/reports/{name}/edit");
        assert_eq!(user.get(&edit).status, 404);
        assert_eq!(user.press("save", &edit, &[("version", "1"), ("title", "X"), ("sql", "select 1")]).status, 409);
    }
    assert_shows(&user.get("/reports/mine"), 200, &["<h1>T</h1>"]);

    std::fs::write(metlog.warehouse().join("saved/reports/bad.1.toml"), "# saved by {}\ntitle = ").unwrap();
    assert_shows(&user.get("/reports"), 200, &["Invalid report: <code>bad</code>", "/reports/bad/edit", &path]);
    assert_eq!(user.press("delete", "/reports/bad/edit", &[("version", "1")]).status, 303);
    assert!(!user.get("/reports").body.contains("Invalid report"));
}

#[test]
fn saved_rule_starts_changes_and_ends_without_a_restart() {
    let metlog = Running::up("");
    let user = User(&metlog, "");
    let rule = |version, sql, threshold| {
        [("version", version), ("title", "T"), ("sql", sql), ("alert.comparison", ">"), ("alert.threshold", threshold)]
    };
    assert_shows(&user.press("save", NEW, &rule("", "select 'a' as text", "1")), 422, &["has no numeric column"]);
    let edit = user.save(NEW, &rule("", "select 5 as n", "1")) + "/edit";
    until("it fires", || user.rules().first().is_some_and(|rule| rule["alerts"][0]["phase"] == "firing"));
    user.save(&edit, &rule("1", "select 5 as n", "9"));
    until("it resolves", || user.rules()[0]["alerts"][0].is_null());
    user.save(&edit, &rule("2", "select 5 as n", ""));
    until("it is gone", || user.rules().is_empty());
}

#[test]
fn store_failures_are_named_and_keep_the_text() {
    let fields = [("title", "T"), ("sql", "select 'my text'")];
    let metlog = Running::up(&format!(
        "url = \"s3://bucket/prefix\"\n[sink.parquet.options]\nendpoint = \"http://{NOBODY}\"\nregion = \"x\"\n\
         access_key_id = \"k\"\nsecret_access_key = \"s\"\n"
    ));
    let user = User(&metlog, "");
    assert_shows(
        &user.press("save", NEW, &fields),
        503,
        &["The warehouse cannot be read", "select 'my text'</textarea>"],
    );
    assert_shows(&user.get("/reports"), 200, &["Saved reports are missing", "/reports/error-rate"]);
    assert_eq!([user.get("/reports/any").status, user.get("/dashboards").status], [503, 503]);

    // A file in the place of the directory stops even root from writing.
    let metlog = Running::up("");
    std::fs::create_dir(metlog.warehouse().join("saved")).unwrap();
    std::fs::write(metlog.warehouse().join("saved/reports"), "").unwrap();
    assert_shows(
        &User(&metlog, "").press("save", NEW, &fields),
        503,
        &["The warehouse cannot be", "select 'my text'</textarea>"],
    );
}

#[test]
fn dashboard_gives_its_range_and_parameters_to_all_reports() {
    let metlog = Running::up("");
    let user = User(&metlog, "");
    let report = |prefix: &str| {
        let sql = format!("select concat('{prefix} ', :who, ' ', extract(epoch from :bucket)) as text");
        let path =
            user.save(NEW, &[("title", prefix), ("sql", &sql), ("from", "-5m"), ("parameters.who.default", prefix)]);
        path.rsplit('/').next().unwrap().to_owned()
    };
    let a = report("a");
    let b = report("b");
    let panels = [("panels.0.report", &*a), ("panels.1.report", "gone"), ("panels.2.report", &*b)];
    let path = user.save(
        "/dashboards/-/new",
        &[&[("title", "D"), ("from", "-24h"), ("defaults.who", "all")], &panels[..]].concat(),
    );
    assert_shows(&user.get(&path), 200, &[">a all 900", ">b all 900", "The report was deleted"]);
    assert_shows(&user.get(&format!("{path}?from=-1h&who=o%27x")), 200, &[">a o'x 60", ">b o'x 60"]);
}

#[test]
fn dashboard_keeps_the_defaults_of_a_missing_report() {
    let metlog = Running::up("");
    let user = User(&metlog, "");
    let fields = |report| [("version", "1"), ("title", "D"), ("defaults.who", "all"), ("panels.0.report", report)];
    let edit = user.save("/dashboards/-/new", &fields("unreadable")) + "/edit";
    assert_shows(&user.get(&edit), 200, &["name=\"defaults.who\" value=\"all\""]);
    user.save(&edit, &fields("error-rate"));
    assert!(!user.get(&edit).body.contains("defaults.who"), "no report has the parameter");
}
