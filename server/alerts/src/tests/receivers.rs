//! Tests of named receivers, test notifications and silences.
use super::*;
use crate::pacing::Pacing;
use crate::{ReceiverKind, Silence, SilenceError, TestError};
use metlog_engine::Permissions;
use metlog_reports::saved::{self, Kind, Library};
use object_store::memory::InMemory;
use tempfile::TempDir;

const NOTHING: [&str; 0] = [];
const ROOT: Permissions = Permissions::everything();

fn editor(name: &str, logger: &str) -> Permissions {
    Permissions::editor(name, Some(vec![logger.to_owned()]))
}

/// A server with the default webhook, and a second receiver `team`.
struct Server {
    alerts: Alerts,
    directory: TempDir,
    default: Receiver,
    team: Receiver,
    breaching: Arc<Mutex<Vec<&'static str>>>,
}

impl Server {
    async fn new(library: &Library, kind: ReceiverKind, path: &str) -> Server {
        let directory = tempfile::tempdir().unwrap();
        let default = Receiver::new().await;
        let team = Receiver::new().await;
        let breaching = Arc::new(Mutex::new(Vec::new()));
        let found = Arc::clone(&breaching);
        let run_query: RunQueryAs = Box::new(move |_, _| {
            let breaches: Vec<(&str, f64)> = found.lock().iter().map(|logger| (*logger, 9.0)).collect();
            let outcome: QueryOutcome = Ok(vec![rows(&breaches)]);
            Box::pin(async move { outcome })
        });
        let config = Config {
            rules: directory.path().join("reports"),
            url: "https://logs.example".into(),
            state: directory.path().join("alerts.json"),
        };
        let url = format!("{}{path}", team.url);
        let receivers = [
            default.as_default(),
            ReceiverConfig { name: "team".into(), kind: Some(kind), url, ..ReceiverConfig::default() },
        ];
        let saved = SavedRules::new(library.clone());
        Server {
            alerts: Alerts::resume(config, run_query, saved, &receivers).unwrap(),
            directory,
            default,
            team,
            breaching,
        }
    }

    async fn webhooks(library: &Library) -> Server {
        Server::new(library, ReceiverKind::Webhook, "/hook").await
    }

    fn route_to(&self, receiver: &str) {
        write_rule(self.directory.path(), &format!("{RULE}receiver = \"{receiver}\"\n"));
    }

    async fn run(&self, second: i64, loggers: &[&'static str]) {
        *self.breaching.lock() = loggers.to_vec();
        self.alerts.evaluate_due(second * SECOND).await;
        self.alerts.tell(second * SECOND).await;
    }

    /// Evaluates with `loggers` in breach, and returns what both webhooks got.
    async fn step(&self, second: i64, loggers: &[&'static str]) -> Vec<String> {
        self.run(second, loggers).await;
        let of = |name: &str, bodies: Vec<Value>| {
            bodies.iter().map(|it| format!("{name} {}", statuses(it))).collect::<Vec<_>>()
        };
        [of("default", self.default.taken()), of("team", self.team.taken())].concat()
    }
}

fn library() -> Library {
    Library::new(Arc::new(InMemory::new()), "warehouse".into(), None)
}

fn silence(rule: &str, logger: Option<&str>, until: i64) -> Silence {
    let labels = logger.map(|logger| ("logger".to_owned(), logger.to_owned())).into_iter().collect();
    Silence {
        rule: rule.into(),
        until: until * SECOND,
        author: "someone".into(),
        reason: "a \"deploy\"\n".into(),
        labels,
        dismissed_at: None,
    }
}

#[tokio::test]
async fn alert_resolves_at_the_receiver_where_it_fired() {
    let server = Server::webhooks(&library()).await;
    server.route_to("team");
    assert_eq!(server.step(0, &["a"]).await, ["team firing: a firing"]);
    server.route_to("default");
    assert_eq!(server.step(1, &["a"]).await, ["default firing: a firing", "team resolved: a resolved"]);
    server.route_to("taem");
    assert_eq!(server.step(2, &["a", "b"]).await, ["default firing: a firing, b firing"], "a typo loses no alert");
    assert_eq!(server.alerts.webhook_error().unwrap(), "taem, which errors names, is not configured");
}

#[tokio::test]
async fn failing_receiver_is_named_and_holds_up_no_other() {
    let library = library();
    let server = Server::webhooks(&library).await;
    server.route_to("team");
    library.create(Kind::Report, "t", RULE, None, &ROOT).await.unwrap();
    server.team.status.store(503, Ordering::SeqCst);
    assert_eq!(server.step(0, &["a"]).await, ["default firing: a firing"]);
    assert_eq!(server.alerts.webhook_error().unwrap(), "team: it returned 503 Service Unavailable");
    let error = server.alerts.send_test("team", &editor("ann", "sync"), 0).await.unwrap_err().to_string();
    assert!(!format!("{error} {:?}", server.alerts.receivers_for(&editor("ann", "sync"))).contains("503"));
    server.team.status.store(200, Ordering::SeqCst);
    assert_eq!(server.step(1, &["a"]).await, ["team firing: a firing"]);
    assert_eq!(server.alerts.webhook_error(), None);
}

#[tokio::test]
async fn slack_gets_text_in_which_labels_mention_nobody() {
    let server = Server::new(&library(), ReceiverKind::Slack, "/hook").await;
    server.route_to("team");
    server.run(0, &["<!channel>\n&"]).await;
    server.run(10, &[]).await;
    let texts: Vec<Value> = server.team.taken().iter().map(|body| body["text"].clone()).collect();
    let rest = "Error rate: 9, threshold &gt; 5 (logger=&lt;!channel&gt; &amp;)\nhttps://logs.example/alerts/rules/errors\
                ?from=1969-12-31T23:00:00Z&amp;to=1970-01-01T00:00:00Z&amp;label.logger=%3C%21channel%3E%0A%26";
    assert_eq!(texts, [format!("[FIRING, page] {rest}"), format!("[RESOLVED] {rest}")]);

    assert!(matches!(
        server.alerts.send_test("team", &Permissions::reader("jo", None), 0).await,
        Err(TestError::NotAnEditor)
    ));
    assert!(matches!(server.alerts.send_test(&server.team.url, &ROOT, 0).await, Err(TestError::NoReceiver)));
    server.alerts.send_test("team", &editor("ann", "sync"), 0).await.unwrap();
    let [body] = server.team.taken().try_into().unwrap();
    assert_eq!(body["text"], "[FIRING, info] Test notification from ann (receiver=team)\nhttps://logs.example/alerts");
}

#[tokio::test]
async fn silence_from_one_server_holds_back_the_alerts_of_another_until_it_ends() {
    let library = library();
    let one = Server::webhooks(&library).await;
    let two = Server::webhooks(&library).await;
    for server in [&one, &two] {
        server.route_to("team");
        server.run(0, &[]).await;
    }
    one.alerts.silence(silence("errors", Some("a"), 100), &ROOT, 0).await.unwrap();
    assert_eq!(two.step(10, &["a"]).await, NOTHING);
    assert_eq!(two.step(20, &["a", "b"]).await, ["team firing: b firing"]);
    assert_eq!(two.step(100, &["a", "b"]).await, ["team firing: a firing, b firing"]);

    let day = 86_400;
    one.alerts.silence(silence("errors", None, day), &ROOT, 100 * SECOND).await.unwrap();
    assert_eq!(library.list(Kind::Silence).await.unwrap().len(), 1, "the expired one is deleted");
    assert_eq!(two.step(day / 2, &["a", "b", "c"]).await, NOTHING, "no reminder either");
    assert_eq!(two.step(day / 2 + 10, &["d"]).await, ["team resolved: a resolved, b resolved"]);
    let (found, _) = one.alerts.silences_for(&ROOT, 100 * SECOND).await;
    assert_eq!(found[0].silence, silence("errors", None, day));
    one.alerts.end_silence(&found[0].item.name, &ROOT, 100 * SECOND).await.unwrap();
    assert_eq!(two.step(day / 2 + 20, &["d"]).await, ["team firing: d firing"]);
}

#[tokio::test]
async fn silenced_alert_does_not_expire_in_an_alertmanager() {
    let server = Server::new(&library(), ReceiverKind::Alertmanager, "").await;
    server.route_to("team");
    server.run(0, &["a"]).await;
    let warning = server.alerts.silence(silence("errors", None, 1_000), &ROOT, 0).await.unwrap();
    assert!(warning.unwrap().contains("create it there too"), "this receiver has no API for silences");
    server.run(60, &["a", "b"]).await;
    let counts: Vec<usize> = server.team.taken().iter().map(|body| body.as_array().unwrap().len()).collect();
    assert_eq!(counts, [1, 1]);
}

#[tokio::test]
async fn restricted_users_reach_only_the_silences_of_their_rules() {
    let library = library();
    let ann = editor("ann", "sync");
    let bob = editor("bob", "push");
    let server = Server::webhooks(&library).await;
    let own = library.create(Kind::Report, "t", RULE, None, &ann).await.unwrap();
    server.route_to("team");
    server.run(0, &[]).await;
    let alerts = &server.alerts;
    for (user, rule) in [(&ann, "errors"), (&bob, own.as_str()), (&ROOT, "nothing")] {
        assert!(matches!(alerts.silence(silence(rule, None, 100), user, 0).await, Err(SilenceError::NotFound)));
    }
    let refused = alerts.silence(silence(&own, None, 100), &ann.clone().read_only(), 0).await;
    assert!(matches!(refused, Err(SilenceError::Library(saved::Error::NotAnEditor))));
    for invalid in
        [silence(&own, None, 0), silence(&own, None, 1 << 32), Silence { reason: " ".into(), ..silence(&own, None, 9) }]
    {
        assert!(matches!(alerts.silence(invalid, &ann, 0).await, Err(SilenceError::Invalid(_))));
    }
    for (user, rule, until) in [(&ann, own.as_str(), 100), (&ROOT, own.as_str(), 5), (&ROOT, "errors", 100)] {
        alerts.silence(silence(rule, None, until), user, 0).await.unwrap();
    }
    let (visible, _) = alerts.silences_for(&ann, 0).await;
    assert_eq!(visible.iter().map(|it| it.silence.author.as_str()).collect::<Vec<_>>(), ["someone", "ann"]);
    assert!(alerts.silences_for(&bob, 0).await.0.is_empty());
    alerts.end_silence(&visible[0].item.name, &ann, 0).await.unwrap();
    assert_eq!(alerts.silences_for(&ann, 0).await.0.len(), 1, "she may end an administrator's silence of her rule");
    assert!(matches!(alerts.end_silence(&visible[1].item.name, &bob, 0).await, Err(SilenceError::NotFound)));

    assert_eq!(server.step(10, &["sync"]).await, NOTHING);
    std::fs::write(server.directory.path().join(format!("reports/{own}.toml")), RULE).unwrap();
    assert_eq!(server.step(20, &["sync"]).await, ["default firing: sync firing"], "a file is not hers to silence");
}

#[tokio::test]
async fn each_of_several_receivers_is_told_by_itself_and_users_see_one_alert() {
    let server = Server::webhooks(&library()).await;
    write_rule(server.directory.path(), &format!("{RULE}receiver = ['team', 'default', 'team']\n"));
    server.team.status.store(503, Ordering::SeqCst);
    assert_eq!(server.step(0, &["a"]).await, ["default firing: a firing"]);
    server.team.status.store(200, Ordering::SeqCst);
    assert_eq!(server.step(10, &["a"]).await, ["team firing: a firing"]);
    assert_eq!(server.alerts.seen()[0].alerts.len(), 1);
    assert_eq!(server.step(20, &[]).await, ["default resolved: a resolved", "team resolved: a resolved"]);
    assert_eq!(server.alerts.snapshot()[0].1.history.len(), 2);
}

#[tokio::test]
async fn alertmanager_gets_a_resolution_for_five_minutes_unless_the_alert_returns() {
    let server = Server::new(&library(), ReceiverKind::Alertmanager, "").await;
    server.route_to("team");
    let team = server.alerts.receiver("team").unwrap();
    let mut pacing = Pacing::default();
    let mut resolved = Vec::new();
    for minute in 0..8 {
        *server.breaching.lock() = match minute {
            0 => vec!["a", "b"],
            1 | 2 => Vec::new(),
            _ => vec!["b"],
        };
        server.alerts.evaluate_due(minute * 60 * SECOND).await;
        server.alerts.tell_one(&team, &mut pacing, minute * 60 * SECOND).await;
        let bodies = server.team.taken();
        let alerts = bodies.iter().flat_map(|body| body.as_array().unwrap());
        let ended = alerts.filter(|alert| alert["endsAt"].as_str().unwrap().contains("T00:01:00"));
        resolved.push(ended.map(|alert| alert["labels"]["logger"].as_str().unwrap()).collect::<String>());
    }
    assert_eq!(resolved, ["", "ab", "ab", "a", "a", "a", "", ""]);
}

#[test]
fn a_rule_that_fails_waits_as_long_as_one_in_breach() {
    let rule = rule("threshold = 5\nfor = \"10m\"");
    let mut state = crate::state::State::new();
    for (second, is_firing) in [(0, false), (599, false), (600, true)] {
        state.failed(&rule.name, Some(&rule), "no such column", second * SECOND);
        assert_eq!(state.is_firing("default"), is_firing);
    }
}

#[test]
fn the_receiver_in_a_released_state_is_kept() {
    let state: crate::RuleState = serde_json::from_str(r#"{"receiver":"team","unknown_receiver":null}"#).unwrap();
    assert_eq!(Vec::from_iter(state.route.names()), ["team"]);
}
