//! Tests who is allowed to save, and what saved reports and alerts show to whom.
use super::{NEW, User, assert_shows};
use crate::running::{Running, until};
use metlog_http::access::token::hash;

const REPORT: [(&str, &str); 2] = [("title", "T"), ("sql", "select 1")];
const SECRET: &str = "hunter2";

/// Returns the configuration of tokens, each given as a name, a role, and one logger or `None` for all. Each token's
/// secret equals its name.
fn tokens(tokens: &[(&str, &str, Option<&str>)]) -> String {
    let entry = |(name, role, logger): &(&str, &str, Option<&str>)| {
        let loggers = logger.map(|logger| format!("loggers = [\"{logger}\"]\n")).unwrap_or_default();
        format!(
            "[[access.tokens]]\nname = \"{name}\"\nsha256 = \"{}\"\nrole = \"{role}\"\n{loggers}",
            hex::encode(hash(name))
        )
    };
    tokens.iter().map(entry).collect()
}

#[test]
fn open_server_saves_only_for_its_own_pages_on_loopback() {
    let metlog = Running::up("");
    let body = "action=save&title=T&sql=select+1";
    for (headers, status) in [
        (&[("sec-fetch-site", "cross-site"), ("sec-fetch-mode", "navigate"), ("sec-fetch-dest", "document")][..], 403),
        (&[("sec-fetch-site", "same-site")], 403),
        (&[("host", "localhost:1"), ("origin", "http://localhost:2")], 403),
        (&[("origin", "null")], 403),
        (&[("host", "rebound.example"), ("origin", "http://rebound.example"), ("sec-fetch-site", "same-origin")], 421),
    ] {
        for path in [NEW, "/dashboards/-/new"] {
            assert_eq!(User(&metlog, "").request("POST", path, headers, body).status, status, "{headers:?}");
        }
    }
    // A link from another site can fill in the form, but not submit it.
    assert!(User(&metlog, "").get(&format!("{NEW}?{body}")).head.contains("referrer-policy: same-origin"));
    assert!(!metlog.warehouse().join("saved").exists());
    let own = [("host", "localhost:1"), ("origin", "http://localhost:1")];
    assert_eq!(User(&metlog, "").request("POST", NEW, &own, body).status, 303);

    let public =
        Running::start(tempfile::tempdir().unwrap(), "[access]\ninsecure = true\n", &["up", "--http", "0.0.0.0:0"]);
    assert_shows(&User(&public, "").press("save", NEW, &REPORT), 403, &["requires the role"]);
    assert!(!User(&public, "").get("/reports").body.contains(NEW));
}

#[test]
fn saved_reports_and_alerts_stay_with_their_loggers() {
    let others = [("root", "admin", None), ("jo", "reader", Some("sync")), ("bob", "editor", Some("push"))];
    let config = |more: &[(&str, &str, Option<&str>)]| tokens(&others) + &tokens(more);
    let mut metlog = Running::restartable();
    for (logger, payload) in [("sync", "fine"), ("push", SECRET)] {
        metlog.send("metlog", &format!(r#"{{"type":"t","logger":"{logger}","payload":"{payload}"}}"#));
    }
    until("both are stored", || metlog.ledger()["stored"] == 2);
    metlog.kill_and_start(&config(&[("ann", "editor", Some("sync")), ("eve", "editor", None)]));
    let [root, jo, bob, ann, eve] = ["root", "jo", "bob", "ann", "eve"].map(|name| User(&metlog, name));
    assert_eq!(ann.get("/api/user").json()["role"], "editor");
    assert_eq!([jo.get(NEW).status, jo.press("save", NEW, &REPORT).status], [403, 403]);

    let rule = |title| {
        let sql = "select payload, count(*) as n from messages group by 1";
        [("version", "1"), ("title", title), ("sql", sql), ("alert.threshold", "0"), ("alert.every", "1s")]
    };
    let of_ann = ann.save(NEW, &rule("Ann"));
    let of_eve = eve.save(NEW, &rule("Eve"));
    for (user, path) in [(&bob, &of_ann), (&ann, &of_eve), (&jo, &of_ann)] {
        let edit = format!("{path}/edit");
        let statuses =
            [user.get(&edit), user.press("save", &edit, &rule("X")), user.press("delete", &edit, &rule("X"))];
        assert_eq!(statuses.map(|response| response.status), [403; 3], "{} {path}", user.1);
    }
    // A report runs with its reader's permissions, whoever wrote it. A rule also shows no more than its alert counts.
    let plain = ann.save(NEW, &rule("Plain")[..3]);
    assert_shows(&root.get(&plain), 200, &["fine", SECRET]);
    assert!(root.get(&of_ann).body.contains("fine") && !root.get(&of_ann).body.contains(SECRET));
    assert_eq!([jo.get(&of_eve).status, bob.get(&plain).status], [404, 404]);
    eve.save(&format!("{of_eve}/edit"), &[&rule("Eve")[..], &[("visibility", "everyone")]].concat());
    assert!(jo.get(&of_eve).body.contains("fine") && !jo.get(&of_eve).body.contains(SECRET));

    // Returns, for each rule, the payloads that the rule fires for and the rule's error.
    let firing = |metlog: &Running| -> Vec<String> {
        let of_rule = |rule: serde_json::Value| {
            let alerts = rule["alerts"].as_array().unwrap().iter().filter(|alert| alert["phase"] == "firing");
            let texts = alerts.filter_map(|alert| alert["labels"]["payload"].as_str()).chain(rule["error"].as_str());
            texts.collect::<Vec<_>>().join(" ")
        };
        User(metlog, "root").rules().into_iter().map(of_rule).collect()
    };
    until("both rules fire", || firing(&metlog) == ["fine", "fine hunter2"]);
    let for_jo = jo.get("/alerts").body;
    let for_bob = bob.get("/alerts").body;
    assert!(
        for_jo.contains("Ann") && for_jo.contains("fine") && !for_jo.contains("Eve") && !for_jo.contains(SECRET),
        "{for_jo}"
    );
    assert!(for_bob.contains("No alert rules") && !for_bob.contains("fine"), "{for_bob}");

    let state = metlog.folder.path().join("data/alerts.json");
    until("the state is saved", || std::fs::read_to_string(&state).is_ok_and(|text| text.contains(SECRET)));

    // Eve loses a logger, and Ann her account.
    metlog.kill_and_start(&config(&[("eve", "editor", Some("sync"))]));
    metlog.send("metlog", r#"{"type":"t","logger":"sync","payload":"later"}"#);
    until("the rules go on with their loggers", || firing(&metlog) == ["fine later", "fine hunter2 later"]);
    assert!(!User(&metlog, "eve").get("/alerts").body.contains(SECRET), "the rule has loggers that she has lost");
}
