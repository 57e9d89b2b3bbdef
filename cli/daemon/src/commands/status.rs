//! `metlog status`: shows a running server's health and ledger, with explanations.
//!
//! The ledger *balances* if this equation holds:
//!
//! ```text
//! received = stored + held + set_aside + rejected + filtered + dropped
//! ```
use super::print;
use super::shared_paths::SharedPaths;
use crate::arguments::StatusOptions;
use crate::client::{ApiClient, runtime};
use crate::failure::Failure;
use crate::output::plural::grouped;
use crate::output::warehouse::describe;
use crate::output::{fleet, losses};
use metlog_model::fleet::{FleetStatus, ServersStatus, State};
use metlog_model::losses::{Finding, Kind, Loss, recent, recent_in_fleet};
use metlog_model::merge_status::MergeStatus;
use metlog_model::status::Ledger;
use reqwest::StatusCode;
use serde_json::{Value, json};
use std::fmt::Write;

/// The ledger keys that are always shown, each with its sign in the equation and its meaning.
const COLUMNS: [(&str, &str, &str); 7] = [
    ("received", " ", "messages that arrived; each statsd value counts as one"),
    ("stored", "=", "in the store, acknowledged"),
    ("held", "+", "in the journal, waiting to be stored"),
    ("set_aside", "+", "on disk in `set_aside`: corrupt, or refused by the store; needs attention"),
    ("rejected", "+", "invalid, not allowed, or beyond a limit"),
    ("filtered", "+", "left out as your rules say; no loss"),
    ("dropped", "+", "out of disk space, journal budget or memory"),
];

/// The most rejected messages that are shown.
const SAMPLE_MAX: usize = 5;
/// The most characters that are shown of a rejected message.
const SAMPLE_CHARACTERS_MAX: usize = 80;

/// The ledger keys that count data lost before it arrived, each with its meaning.
const LOSSES: [(&str, &str); 4] = [
    ("lost", "numbered datagrams that never reached this listener's socket"),
    ("dropped_by_clients", "messages that clients dropped before sending, as reported by them"),
    ("dropped_by_kernel", "datagrams that overflowed a receive buffer"),
    ("unknown", "datagrams from before their senders were first heard; another listener may have them"),
];

const NO_LEDGER: &str =
    "receives no messages, so it has no ledger; `metlog status --fleet` shows those of the listeners";
const NO_FLEET: &str = "is not part of a fleet: it has `fleet.enabled = false`";

/// Fetches and prints the status.
///
/// # Errors
/// If the server does not respond or reports a problem, the ledger does not balance, or anything was lost within
/// the last day.
pub fn run(options: &StatusOptions) -> Result<(), Failure> {
    runtime()?.block_on(async {
        let server = ApiClient::new(&options.server)?;
        if options.fleet {
            return show_fleet(&server, options.json).await;
        }
        let mut health: Value = json(&server, "/health", true).await?;
        add_shared_paths(&server, &mut health).await;
        let warehouse: Value = json(&server, "/api/warehouse", false).await.unwrap_or_default();
        let merging: Option<MergeStatus> = serde_json::from_value(warehouse["merging"].clone()).ok();
        let stored = serde_json::from_value(warehouse.clone()).unwrap_or_default();
        let refusal = metlog_compactor::refusal_warning(&stored).map(|refusal| format!("compaction {refusal}"));
        // The compactor merges the stored files. The command also fails if the compactor has found stored data to be
        // lost, or if the store has refused one of its requests.
        let loss = merging.as_ref().and_then(MergeStatus::loss_warning).or(refusal);
        let loss = loss.map(|loss| metlog_read::escape(&loss).to_string());
        let in_warehouse = describe(&stored, merging.as_ref(), chrono::Utc::now().timestamp_micros());
        // A server that only answers queries has no ledger. Show just its health and the state of the warehouse.
        let Some(ledger) = optional(&server, "/api/ledger").await? else {
            let address = server.address();
            eprint!("{}", notices(&health));
            let loss = loss.or_else(|| health["problems"][0].as_str().map(metlog_read::escape));
            if in_warehouse.is_empty() && loss.is_none() {
                return Err(Failure::failed(format!("{address} {NO_LEDGER}")));
            }
            let status =
                json!({"server": address, "ok": loss.is_none(), "wrong": loss, "health": health, "warehouse": warehouse});
            eprintln!("{address} {NO_LEDGER}");
            print(&if options.json { format!("{status}\n") } else { in_warehouse })?;
            return loss.map_or(Ok(()), |loss| Err(Failure::failed(loss)));
        };
        // Only admins may see rejected input. Other readers get the status without it.
        let rejected: Value = json(&server, "/api/rejected", false).await.unwrap_or_default();
        let files: Value = json(&server, "/api/files", false).await?;
        let counts: Ledger = serde_json::from_value(ledger.clone()).map_err(Failure::failed)?;
        let lost = if options.since_start { since_start(&counts, &health) } else { recent(&counts) };
        let wrong = wrong(&health, &ledger, &lost).or(loss);
        let text = match options.json {
            true => {
                let mut status = in_json(server.address(), &health, &ledger, wrong.as_deref());
                status["files"] = files;
                status["rejected"] = rejected;
                status["warehouse"] = warehouse;
                format!("{status}\n")
            }
            false => {
                in_words(server.address(), &health, &ledger)
 + &verdict(&health, &ledger, &counts)
                    + &sample(&rejected)
                    + &crate::output::files::describe(serde_json::from_value(files).unwrap_or_default())
                    + &in_warehouse
            }
        };
        print(&text)?;
        wrong.map_or(Ok(()), |wrong| Err(Failure::failed(wrong)))
    })
}

/// Adds warnings and problems to `health` if this listener and another send the same metric paths to carbon. `/health`
/// does not check that itself, because the check takes requests to the store.
async fn add_shared_paths(server: &ApiClient, health: &mut Value) {
    let SharedPaths { warnings, problems } = SharedPaths::from_server(server, false).await;
    let Some(health) = health.as_object_mut() else { return };
    for (key, notices) in [("problems", problems), ("warnings", warnings)] {
        for notice in notices {
            if let Some(list) = health.entry(key).or_insert_with(|| json!([])).as_array_mut() {
                list.push(format!("graphite: {notice}").into());
            }
        }
    }
}

async fn show_fleet(server: &ApiClient, as_json: bool) -> Result<(), Failure> {
    let absent = || Failure::failed(format!("{} {NO_FLEET}", server.address()));
    let mut value = optional(server, "/api/fleet").await?.ok_or_else(absent)?;
    let status: FleetStatus = serde_json::from_value(value.clone()).map_err(Failure::failed)?;
    // Any warning about a listener that is not running is a failure. A running listener (`Up` or `Isolated`) has only
    // one possible warning: that it sends the same Graphite paths as another. That is a failure only if `SharedPaths`
    // finds a series that both really send.
    let mut absent_listeners = status.listeners.iter().filter(|row| !matches!(row.state, State::Up | State::Isolated));
    let wrong = if status.error.is_some() || absent_listeners.any(|row| row.warning().is_some()) {
        Some("some listeners need attention".to_owned())
    } else if status.warnings().is_empty() {
        None
    } else {
        SharedPaths::from_server(server, true).await.problems.pop()
    };
    let now = chrono::Utc::now().timestamp_micros();
    let lost = Vec::from_iter(recent_in_fleet(&status, now).into_iter().map(|(_, loss)| loss));
    let wrong = wrong.or_else(|| self::wrong(&json!({"ok": true}), &value["total"], &lost));
    // A process that does not serve SQL lacks this route.
    let servers = optional(server, "/api/fleet/servers").await?.unwrap_or_else(|| json!({}));
    let servers: ServersStatus = serde_json::from_value(servers).map_err(Failure::failed)?;
    let wrong = wrong.or_else(|| (!servers.warnings().is_empty()).then(|| "some servers need attention".to_owned()));
    if !servers.servers.is_empty() {
        // These servers divide large queries among themselves, and should sign their calls to each other with
        // `query.token`. Only `/health` warns if that token is not set, so print its notices too.
        eprint!("{}", notices(&json(server, "/health", true).await?));
        value["servers"] = json!(servers.servers);
        value["servers_error"] = json!(servers.error);
    }
    value["ok"] = wrong.is_none().into();
    value["wrong"] = json!(wrong);
    print(&match as_json {
        true => format!("{value}\n"),
        false => fleet::describe(&status, now) + &fleet::describe_servers(&servers),
    })?;
    wrong.map_or(Ok(()), |wrong| Err(Failure::failed(wrong)))
}

/// Sums up what is wrong with the health and the ledger, or returns `None` if all is well. `lost` has the losses that
/// count.
fn wrong(health: &Value, ledger: &Value, lost: &[Loss]) -> Option<String> {
    let problems = health["problems"].as_array().is_some_and(|problems| !problems.is_empty());
    if !balances(ledger) {
        return Some("the ledger does not balance".to_owned());
    }
    match (health["ok"].as_bool(), losses::places(lost)) {
        (Some(true), None) => problems.then(|| "messages are being accepted, but something is wrong".to_owned()),
        (Some(true), Some(losses)) => Some(format!("data was lost {losses}")),
        (_, None) => Some("not healthy".to_owned()),
        (_, Some(losses)) => Some(format!("not healthy, and data was lost {losses}")),
    }
}

/// The recent losses, without those from before the server's last start.
fn since_start(counts: &Ledger, health: &Value) -> Vec<Loss> {
    let mut lost = recent(counts);
    for loss in &mut lost {
        let before_start = health["losses_before_start"][loss.kind.name()].as_u64().unwrap_or(0);
        loss.count = loss.count.min(loss.kind.total(counts).saturating_sub(before_start));
    }
    lost.retain(|loss| loss.count > 0);
    lost
}

fn in_json(address: &str, health: &Value, ledger: &Value, wrong: Option<&str>) -> Value {
    json!({"server": address, "ok": wrong.is_none(), "wrong": wrong, "health": health, "ledger": ledger,
        "balances": balances(ledger)})
}

/// Fetches `path` as JSON. With `even_if_failed`, the body of an error response is returned too: `/health` responds
/// with an error status if something is wrong, and has the details in the body.
pub(super) async fn json(server: &ApiClient, path: &str, even_if_failed: bool) -> Result<Value, Failure> {
    let response = server.get_with_timeout(path, &[]).await?;
    let response = if even_if_failed { response } else { server.successful(response).await? };
    server.decode(path, response).await
}

/// Fetches `path` as JSON, or returns `None` if the server lacks the route.
async fn optional(server: &ApiClient, path: &str) -> Result<Option<Value>, Failure> {
    let response = server.get_with_timeout(path, &[]).await?;
    if response.status() == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    server.decode(path, server.successful(response).await?).await.map(Some)
}

/// The problems and warnings, one per line.
fn notices(health: &Value) -> String {
    let mut text = String::new();
    for (key, sign) in [("problems", '!'), ("warnings", '-')] {
        for notice in health[key].as_array().into_iter().flatten() {
            let _ = writeln!(text, "  {sign} {}", metlog_read::escape(notice.as_str().unwrap_or_default()));
        }
    }
    text
}

fn in_words(address: &str, health: &Value, ledger: &Value) -> String {
    let is_fine = health["ok"].as_bool() == Some(true);
    let mut text =
        format!("metlog at {address} {}\n", if is_fine { "is accepting messages." } else { "is NOT healthy." });
    text += &notices(health);
    text.push('\n');
    for (key, sign, meaning) in COLUMNS {
        text += &count_in_words(ledger, sign, key, meaning);
    }
    text.push('\n');
    for (key, meaning) in LOSSES {
        text += &count_in_words(ledger, " ", key, meaning);
    }
    text
}

/// The line of one of the ledger's counts, followed by its parts.
fn count_in_words(ledger: &Value, sign: &str, key: &str, meaning: &str) -> String {
    let number = |count: &Value| grouped(count.as_u64().unwrap_or(0));
    let mut text = format!("{sign} {key:<18} {:>15}  {meaning}\n", number(&ledger[key]));
    let parts = ["reason", "rule"].into_iter().filter_map(|part| ledger[format!("{key}_by_{part}")].as_object());
    for (name, count) in parts.flatten() {
        let _ = writeln!(text, "      {name:<30} {:>15}", number(count));
    }
    text
}

/// Says whether the ledger balances, and what was lost recently. `counts` is `ledger`, parsed.
fn verdict(health: &Value, ledger: &Value, counts: &Ledger) -> String {
    let lost = recent(counts);
    let has_had_losses = Kind::ALL.iter().any(|kind| kind.has_happened(counts));
    let balance = match losses::places(&lost) {
        _ if !balances(ledger) => "The ledger does NOT balance.".to_owned(),
        Some(places) => format!("The ledger balances for what arrived, but data was LOST {places}."),
        None if lost.iter().any(|loss| loss.kind.finding() == Finding::Doubt) => {
            "The ledger balances for what arrived, but metlog cannot know whether everything arrived.".to_owned()
        }
        None if !lost.is_empty() => {
            "The ledger balances, but requests were REFUSED, and their data is not stored.".to_owned()
        }
        None if has_had_losses => "The ledger balances, and nothing was lost in the last day.".to_owned(),
        None => "The ledger balances, and nothing was lost in transit.".to_owned(),
    };
    let mut text = format!("\n{balance}\n");
    for loss in &lost {
        let _ = writeln!(text, "  {} {}", losses::sign(loss), losses::describe(loss));
    }
    if losses::places(&lost).is_some() {
        text += "This command fails until a day has passed without a loss.";
        let is_excused = losses::places(&since_start(counts, health)).is_none();
        text += if is_excused {
            " These are from before the server's last start, so --since-start ignores them.\n"
        } else {
            "\n"
        };
    }
    text
}

/// The most recently rejected messages, one per line.
fn sample(rejected: &Value) -> String {
    let mut text = String::new();
    for one in rejected.as_array().into_iter().flatten().take(SAMPLE_MAX) {
        let begins = if text.is_empty() { "\nRecently rejected (full sample: /api/rejected):\n" } else { "" };
        let reason = one["reason"].as_str().unwrap_or_default();
        let source = one["source"].as_str().unwrap_or("a Unix socket");
        let shown: String = one["text"].as_str().unwrap_or_default().chars().take(SAMPLE_CHARACTERS_MAX).collect();
        let _ = writeln!(text, "{begins}  {reason} from {source}: {}", metlog_read::escape(&shown));
    }
    text
}

fn balances(ledger: &Value) -> bool {
    let sum: u64 = COLUMNS[1..].iter().filter_map(|(key, ..)| ledger[*key].as_u64()).sum();
    ledger["received"].as_u64() == Some(sum)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn counts(ledger: &Value) -> Ledger {
        serde_json::from_value(ledger.clone()).unwrap()
    }

    fn in_words(address: &str, health: &Value, ledger: &Value) -> String {
        super::in_words(address, health, ledger) + &verdict(health, ledger, &counts(ledger))
    }

    #[test]
    fn an_old_loss_stays_in_the_totals_and_fails_nothing() {
        let healthy = json!({"ok": true});
        let ledger = json!({"received": 0, "lost": 31, "recent_losses": {"lost": {"count": 0, "last_at": 1}}});
        assert_eq!(wrong(&healthy, &ledger, &recent(&counts(&ledger))), None);
        let text = in_words("a:1", &healthy, &ledger);
        assert!(text.contains("31") && text.contains("nothing was lost in the last day"), "{text}");
    }

    #[test]
    fn since_start_excuses_only_what_came_before() {
        let runs = json!({"lost": {"count": 7, "last_at": 1}, "dropped_by_kernel": {"count": 4, "last_at": 1}});
        let ledger = counts(&json!({"lost": 9, "recent_losses": runs}));
        let lost = |before: u64| since_start(&ledger, &json!({"losses_before_start": {"lost": before}}));
        assert_eq!(lost(9), []);
        assert_eq!(lost(6), [Loss { kind: Kind::Lost, count: 3, last_at: Some(1) }]);
    }

    #[test]
    fn a_senders_refused_request_fails_and_a_strangers_does_not() {
        let healthy = json!({"ok": true});
        for (reason, fault, line) in [
            ("otlp_too_long", Some("data was lost in requests: 2 too_large"), "  ! 2 requests refused as too large"),
            ("expired_token", Some("data was lost in requests: 2 refused"), "  ! 2 requests refused as unreadable"),
            ("wrong_token", None, "  - 2 requests refused for a wrong path"),
        ] {
            let ledger = json!({"received": 2, "rejected": 2, "rejected_by_reason": {reason: 2}});
            assert_eq!(wrong(&healthy, &ledger, &recent(&counts(&ledger))).as_deref(), fault);
            let text = in_words("a:1", &healthy, &ledger);
            assert!(text.contains(line) && !text.contains("nothing was lost"), "{text}");
        }
    }

    #[test]
    fn the_ledger_is_told_in_words() {
        let ledger = json!({"received": 1012, "stored": 1000, "held": 10, "rejected": 2, "dropped": 0, "set_aside": 0,
            "rejected_by_reason": {"not_json": 2}, "lost": 3, "dropped_by_clients": 0});
        let text = in_words("a:1", &json!({"ok": true, "problems": ["graphite: connection refused"]}), &ledger);
        for said in [
            "metlog at a:1 is accepting messages.",
            "! graphite: connection refused",
            "1,012",
            "not_json",
            "LOST in transit: 3 lost.",
        ] {
            assert!(text.contains(said), "{said} in {text}");
        }
        let text = in_words("a:1", &json!({"ok": false}), &json!({"received": 1}));
        assert!(text.contains("NOT healthy") && text.contains("does NOT balance"), "{text}");
    }

    #[test]
    fn a_few_rejected_messages_are_shown() {
        let one = json!({"reason": "not_json", "source": "127.0.0.1:9", "text": "{\u{1b}\n"});
        let text = sample(&Value::from(vec![one; 9]));
        assert_eq!(text.lines().count(), 2 + SAMPLE_MAX, "{text}");
        assert!(text.ends_with("  not_json from 127.0.0.1:9: {\\u{1b}\\n\n"), "{text}");
        assert_eq!(sample(&Value::Null), "");
    }

    #[test]
    fn all_is_well_only_where_nothing_was_lost() {
        let wrong = |health: &Value, ledger: &Value| wrong(health, ledger, &recent(&counts(ledger)));
        let healthy = json!({"ok": true, "problems": []});
        let ledger = |key: &str| json!({"received": 1, "stored": 1, key: 2_000});
        assert_eq!(wrong(&healthy, &json!({"received": 1, "stored": 1, "lost": 0})), None);
        for key in ["lost", "dropped_by_clients", "dropped_by_kernel"] {
            let ledger = ledger(key);
            let said = wrong(&healthy, &ledger).unwrap();
            assert_eq!(said, format!("data was lost in transit: 2,000 {key}"));
            let text = in_words("a:1", &healthy, &ledger);
            assert!(text.contains(&format!("LOST in transit: 2,000 {key}.")), "{text}");
            let said = in_json("a:1", &healthy, &ledger, Some(&said));
            assert_eq!((&said["ok"], &said["ledger"][key]), (&json!(false), &json!(2_000)));
        }
        assert!(wrong(&json!({"ok": false}), &ledger("lost")).unwrap().starts_with("not healthy, and"));
        assert!(wrong(&json!({"ok": true, "problems": ["x"]}), &json!({"received": 0})).is_some());
    }
}
