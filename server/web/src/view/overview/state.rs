//! The status banner: one word for the pipeline's state and, for each problem, what is wrong, since when, and where to
//! read more.
//!
//! The problems come from this server's listener, the rest of the fleet, the warehouse and the alerts. Losses are read
//! from each listener's ledger.
use super::fleet::PendingStatus;
use super::rejected;
use crate::cell::to_the_second;
use crate::live::Snapshot;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_alerts::{Phase, Seen};
use metlog_model::fleet::{FleetStatus, ListenerRow, State as Peer};
use metlog_model::losses::{self, Finding, Kind, Loss};
use metlog_reports::number::counted;
use std::time::Duration;
use tokio::time::timeout;

/// The state in one word.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Everything is accounted for.
    Good,
    /// Messages are being accepted, but something needs attention.
    Attention,
    /// Messages are being lost now.
    Losing,
}

/// The anchor of a card with details on a problem, and the text of a link to the card.
type Card = (&'static str, &'static str);

/// When a problem happened, in µs since 1970. Times stay out of the texts, so that all are shown in the reader's zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum When {
    Since(i64),
    LastAt(i64),
}

/// One problem that the banner lists.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Wrong {
    what: String,
    when: Option<When>,
    /// Where to read more.
    read: Card,
}

/// The anchor for problems with alerts, which is on the Alerts page. All other anchors are on the Pipeline page.
const ALERTS: &str = "#alerts";
const LEDGER: Card = ("#ledger", "Ledger");
const LISTENERS: Card = ("#listeners", "Listeners");
/// The most listeners that the banner names. The rest are only counted.
const LISTENERS_MAX: usize = 5;
/// How long the banner, and so the page, waits for the other listeners. This is longer than the default
/// `fleet.timeout`.
const FLEET_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns one problem for all firing alerts, and one for a failing webhook. The card of alerts has the details.
fn firing(rules: &[Seen], webhook_error: Option<&str>) -> Vec<Wrong> {
    let firing = rules.iter().flat_map(|rule| &rule.alerts).filter(|alert| alert.phase == Phase::Firing);
    let of_alerts = |what, when| Wrong { what, when, read: (ALERTS, "Alerts") };
    let count = firing.clone().count() as u64;
    let since = firing.map(|alert| alert.since).min();
    let fires = since.map(|since| of_alerts(format!("{} firing", counted(count, "alert")), Some(When::Since(since))));
    let webhook = webhook_error.map(|why| of_alerts(format!("notifications are not delivered: {why}"), None));
    fires.into_iter().chain(webhook).collect()
}

fn in_fleet(what: String) -> Wrong {
    Wrong { what, when: None, read: LISTENERS }
}

/// Keeps the first lines about listeners, and counts the rest.
fn shortened(mut lines: Vec<Wrong>) -> Vec<Wrong> {
    if lines.len() > LISTENERS_MAX {
        let more = lines.split_off(LISTENERS_MAX).len();
        lines.push(in_fleet(counted(more as u64, "more listener")));
    }
    lines
}

/// Returns problems for listeners that are down or gone, and for any reason why the list of listeners may be
/// incomplete.
fn missing(fleet: &FleetStatus) -> Vec<Wrong> {
    shortened(fleet.warnings().into_iter().map(in_fleet).collect())
}

fn has_peers(request: &RequestContext, fleet: &FleetStatus) -> bool {
    fleet.listeners.len() > usize::from(request.site.live.is_some())
}

fn is_any_running(request: &RequestContext, fleet: &FleetStatus) -> bool {
    request.site.live.is_some() || fleet.listeners.iter().any(|row| matches!(row.state, Peer::Up | Peer::Isolated))
}

/// Returns a doubt for each listener that has stopped, since its senders may still be running. After a day it counts as
/// replaced, unless no other listener runs.
fn stopped(request: &RequestContext, fleet: &FleetStatus) -> Vec<Wrong> {
    let is_any_running = is_any_running(request, fleet);
    let is_missed = |row: &&ListenerRow| {
        row.state == Peer::Stopped && (!is_any_running || losses::is_recent(row.last_contact, request.now))
    };
    let doubt = |row: &ListenerRow| Wrong {
        what: format!("{} has stopped: unknown how much was sent to it", row.name),
        when: Some(When::Since(row.last_contact)),
        read: LISTENERS,
    };
    shortened(fleet.listeners.iter().filter(is_missed).map(doubt).collect())
}

/// Returns a line on the input that this listener has rejected recently, and one if other listeners have rejected any.
fn rejections(request: &RequestContext, status: &Snapshot, fleet: &FleetStatus) -> Vec<Wrong> {
    let own = rejected::summary(&status.rejections).map(|(what, last_at)| Wrong {
        what,
        when: Some(When::LastAt(last_at)),
        read: ("#rejected", "Rejected input"),
    });
    let have_others = has_peers(request, fleet) && fleet.total.rejected > status.ledger.rejected;
    own.into_iter().chain(have_others.then(|| in_fleet(rejected::summary_of_fleet(fleet)))).collect()
}

fn describe(loss: &Loss, read: Card) -> Wrong {
    let (unit, words) = loss.kind.words();
    let what = format!("{} {words}", counted(loss.count, unit));
    match loss.last_at {
        Some(at) => Wrong { what, when: Some(When::LastAt(at)), read },
        None => Wrong { what: format!("{what} ({})", loss.when()), when: None, read },
    }
}

/// Returns one line for each recent kind of loss with this finding: the fleet's sum if other listeners have such losses
/// too, and otherwise this listener's count.
fn recent(finding: Finding, request: &RequestContext, status: &Snapshot, fleet: &FleetStatus) -> Vec<Wrong> {
    let own = losses::recent(&status.ledger);
    let all = if has_peers(request, fleet) { losses::recent_in_fleet(fleet, request.now) } else { Vec::new() };
    let mut wrong = Vec::new();
    for kind in Kind::ALL.into_iter().filter(|kind| kind.finding() == finding) {
        let own = own.iter().find(|loss| loss.kind == kind);
        let sum = all.iter().map(|(_, loss)| *loss).filter(|loss| loss.kind == kind).reduce(Loss::plus);
        if let Some(sum) = sum.filter(|sum| sum.count > own.map_or(0, |own| own.count)) {
            let mut line = describe(&sum, LISTENERS);
            line.what.insert_str(0, "across all listeners, ");
            wrong.push(line);
        } else if let Some(own) = own {
            let read = match kind {
                Kind::Lost | Kind::DroppedByClients | Kind::Unknown => ("#senders", "Senders"),
                Kind::Dropped => ("#journal", "Journal"),
                _ => LEDGER,
            };
            let causes = losses::causes_of_drops(&status.ledger).filter(|_| kind == Kind::DroppedByClients);
            let mut line = describe(own, read);
            line.what.extend(causes.map(|causes| format!("; so far {causes}")));
            wrong.push(line);
        }
    }
    wrong
}

/// Lists what is wrong with this listener, the other listeners, the warehouse and the alerts, and sums it up.
fn judge(request: &RequestContext, status: &Snapshot, fleet: &FleetStatus) -> (State, Vec<Wrong>) {
    let watch = &request.site.watch;
    let mut wrong: Vec<Wrong> = status
        .problems
        .iter()
        .map(|problem| Wrong {
            what: problem.clone(),
            when: watch.since(problem).map(When::Since),
            read: place_of(status, problem),
        })
        .collect();
    wrong.extend(missing(fleet));
    let of_warehouse = |what| Wrong { what, when: None, read: ("#warehouse", "Warehouse") };
    wrong.extend(request.site.warehouse_status.borrow().warnings().into_iter().map(of_warehouse));
    wrong.extend(request.site.merge_status.borrow().loss_warning().map(of_warehouse));
    wrong.extend(recent(Finding::Loss, request, status, fleet));
    let cause = request.site.live.as_ref().and_then(|live| live.lack_of_room());
    wrong.extend(cause.map(|what| Wrong { what, when: None, read: LEDGER }));
    if let Some(alerts) = &request.site.alerts {
        wrong.extend(firing(&alerts.unsilenced(), alerts.webhook_error().as_deref()));
    }
    let state = match (status.ok, wrong.is_empty()) {
        (false, _) => State::Losing,
        (true, false) => State::Attention,
        (true, true) => State::Good,
    };
    (state, wrong)
}

/// Returns the anchor and title of the card with details on a problem. A sink's problem starts with the sink's name,
/// and any other problem is about receiving messages.
fn place_of(status: &Snapshot, problem: &str) -> Card {
    let label = problem.split_once(": ").map(|(label, _)| label);
    match status.sinks.iter().any(|sink| label == Some(&sink.sink)) {
        true => ("#sinks", "Sinks"),
        false => ("#journal", "Journal and intake"),
    }
}

/// The status banner at the top of the Overview and Pipeline pages.
#[derive(Clone)]
pub(super) struct Banner {
    request: RequestContext,
    /// `None` if there is no listener to report on, and nothing else is wrong. No banner is shown then.
    state: Option<State>,
    wrong: Vec<Wrong>,
    /// What may have been lost, without the listeners being able to tell.
    doubts: Vec<Wrong>,
    /// The input that was rejected. It is accounted for, so it does not change the state.
    rejections: Vec<Wrong>,
    /// True if any listener has ever lost data, or may have.
    has_had_losses: bool,
    /// True if this server's listener has senders whose losses cannot be counted.
    has_unnumbered_senders: bool,
    /// True if any listener is known to run.
    is_any_running: bool,
}

impl Banner {
    pub(super) async fn read(request: RequestContext, status: Snapshot, fleet: PendingStatus) -> Banner {
        let late =
            || FleetStatus::new(Vec::new(), Some("the state of the other listeners is not known yet".to_owned()));
        // Silenced alerts are not listed, so load the current silences if any alert fires. The server reloads them by
        // itself only if it has somewhere to send notifications.
        let silences = async {
            let fires = |rule: &Seen| rule.alerts.iter().any(|alert| alert.phase == Phase::Firing);
            if let Some(alerts) = request.site.alerts.as_ref().filter(|alerts| alerts.seen().iter().any(fires)) {
                alerts.silences_for(&request.rights, request.now).await;
            }
        };
        let (fleet, _) = tokio::join!(timeout(FLEET_TIMEOUT, fleet), timeout(FLEET_TIMEOUT, silences));
        let fleet = fleet.unwrap_or_else(|_| late());
        let (state, wrong) = judge(&request, &status, &fleet);
        let is_known = request.site.live.is_some() || !fleet.listeners.is_empty() || !wrong.is_empty();
        let doubts = [recent(Finding::Doubt, &request, &status, &fleet), stopped(&request, &fleet)].concat();
        // Any scanner of ports makes a stranger's requests, which would keep the banner from ever saying "Good".
        let mut kinds = Kind::ALL.into_iter().filter(|kind| kind.finding() != Finding::Stranger);
        let has_had_losses = kinds.any(|kind| kind.has_happened(&status.ledger) || kind.has_happened(&fleet.total));
        Banner {
            state: is_known.then_some(state),
            wrong,
            doubts,
            rejections: rejections(&request, &status, &fleet),
            has_had_losses,
            // Other listeners do not tell what kind of senders they have.
            has_unnumbered_senders: status.has_unnumbered_senders || has_peers(&request, &fleet),
            is_any_running: is_any_running(&request, &fleet),
            request,
        }
    }

    /// Returns true if something is wrong with the pipeline itself, and not only with alerts.
    pub(super) fn is_urgent(&self) -> bool {
        self.state == Some(State::Losing) || self.wrong.iter().any(|wrong| wrong.read.0 != ALERTS)
    }

    /// Says what the listeners' counts prove, given that they show no recent loss.
    fn assurance(&self) -> String {
        if !self.doubts.is_empty() {
            return "All that arrived is accounted for, but metlog cannot know whether all did:".to_owned();
        }

        let period = if self.has_had_losses { " in the last day" } else { "" };
        let limit = match self.has_unnumbered_senders {
            true => {
                ", as far as can be known: datagrams without sequence numbers, such as statsd's, can get lost unseen"
            }
            false => "",
        };
        format!("Every message is accounted for, and nothing was lost{period}{limit}.")
    }

    /// Renders the banner, which says "Good" only if the services and the probers are well too. If only the pipeline is
    /// known to be healthy, the word is "Intake".
    pub(super) fn show(&self, is_rest_well: bool) -> Html {
        let Banner { request, state: Some(state), wrong, doubts, rejections, .. } = self else {
            return html! {};
        };
        let link = |place: &str| request.link(if place == ALERTS { "/alerts" } else { super::PIPELINE }, &[]) + place;
        let is_overview = request.path != super::PIPELINE;
        // The overview has the card of active alerts, so the banner need not list alerts there.
        let wrong: &[Wrong] = if is_overview && !self.is_urgent() { &[] } else { wrong };
        let lines = Vec::from_iter(wrong.iter().chain(doubts).chain(rejections));

        let assurance = self.assurance();
        let nothing_lost = assurance.as_str();
        let with_alerts = format!("{assurance} Alerts need attention:");
        let (class, word, sentence) = match state {
            State::Good if is_rest_well && doubts.is_empty() => ("state good", "Good", nothing_lost),
            State::Good => ("state", "Intake", nothing_lost),
            State::Attention if self.is_urgent() && !self.is_any_running => {
                ("state warn", "Attention", "No listener is known to be running, and something needs attention:")
            }
            State::Attention if self.is_urgent() || (!is_overview && !doubts.is_empty()) => {
                ("state warn", "Attention", "Messages are being accepted, but something needs attention:")
            }
            State::Attention if is_overview => ("state", "Intake", nothing_lost),
            State::Attention => ("state warn", "Attention", with_alerts.as_str()),
            State::Losing => ("state bad", "Losing", "Messages are being lost now:"),
        };
        html! {
            section class={ (class) @if is_overview { " brief" } } role="status" aria-label="State" {
                p.word { (word) }
                div {
                    p {
                        (sentence)
                        @if is_overview { " " a.pipeline href=(link("")) { "Pipeline" } }
                    }
                    @if !lines.is_empty() {
                        ul { @for Wrong { what, when, read } in lines {
                            li {
                                (visible(what))
                                @match when {
                                    Some(When::Since(at)) => { " " span.note { "since " (to_the_second(*at)) } }
                                    Some(When::LastAt(at)) => { " " span.note { "last at " (to_the_second(*at)) } }
                                    None => {}
                                }
                                " " a href=(link(read.0)) { (read.1) }
                            }
                        } }
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site::Site;
    use futures::FutureExt;
    use metlog_alerts::Alert;
    use metlog_engine::Permissions;
    use metlog_model::fleet::Report;
    use metlog_model::status::{Ledger, SinkRow};

    fn judged(status: &Snapshot) -> (State, Vec<Wrong>) {
        let site = Site::new(None, None, None, String::new());
        site.watch.record(status, 7);
        judge(&RequestContext::new(site, Permissions::everything(), "/", "", 0), status, &FleetStatus::default())
    }

    /// Renders the banner of a healthy server whose only peer has this state and ledger.
    async fn with_peer(state: Peer, ledger: Ledger) -> String {
        let own = ListenerRow { name: "a".to_owned(), state: Peer::Up, ..ListenerRow::default() };
        let peer = ListenerRow {
            name: "<b>".to_owned(),
            state,
            report: Report { ledger, ..Report::default() },
            ..ListenerRow::default()
        };
        let fleet = futures::future::ready(FleetStatus::new(vec![own, peer], None)).boxed().shared();
        let request =
            RequestContext::new(Site::new(None, None, None, String::new()), Permissions::everything(), "/", "", 0);
        Banner::read(request, Snapshot { ok: true, ..Snapshot::default() }, fleet).await.show(true).into_string()
    }

    #[tokio::test]
    async fn it_is_not_good_while_a_peer_misses_messages() {
        let held = Ledger { held: 2, ..Ledger::default() };
        assert!(with_peer(Peer::Up, held.clone()).await.contains("Good"));
        let shown = with_peer(Peer::Stopped, Ledger::default()).await;
        assert!(shown.contains("Intake") && shown.contains("&lt;b&gt; has stopped"), "{shown}");
        for (state, ledger, expected) in [
            (Peer::Down, held.clone(), "&lt;b&gt; is down, and had 2 unstored messages"),
            (Peer::Gone, held, "&lt;b&gt; is gone, and had 2 unstored messages"),
            (Peer::Gone, Ledger::default(), "&lt;b&gt; is gone without having stopped"),
            (Peer::Up, Ledger { dropped: 3, ..Ledger::default() }, "across all listeners, 3 messages dropped"),
        ] {
            let shown = with_peer(state, ledger).await;
            assert!(shown.contains("Attention") && shown.contains(expected) && shown.contains("#listeners"), "{shown}");
        }
    }

    #[tokio::test]
    async fn a_peers_loss_shows_only_while_it_is_recent() {
        let ledger = |recent| {
            let mut ledger = Ledger { lost: 9, ..Ledger::default() };
            ledger.recent_losses.insert("lost".to_owned(), losses::Run { count: recent, last_at: 0 });
            ledger
        };
        let shown = with_peer(Peer::Up, ledger(2)).await;
        assert!(shown.contains("2 datagrams never arrived") && shown.contains("1970-01-01T00:00:00Z"), "{shown}");
        let shown = with_peer(Peer::Up, ledger(0)).await;
        assert!(shown.contains("Good") && shown.contains("nothing was lost in the last day"), "{shown}");
    }

    #[test]
    fn it_is_good_only_where_nothing_is_wrong_and_nothing_was_lost() {
        let good = Snapshot { ok: true, ..Snapshot::default() };
        assert_eq!(judged(&good), (State::Good, Vec::new()));
        let rejected = Ledger { rejected: 3, rejected_by_reason: [("json".to_owned(), 3)].into(), ..Ledger::default() };
        assert_eq!(
            judged(&Snapshot { ledger: rejected, ..good.clone() }).0,
            State::Good,
            "bad input is no loss of ours"
        );
        for ledger in [
            Ledger { lost: 1, ..Ledger::default() },
            Ledger { dropped: 1, ..Ledger::default() },
            Ledger { dropped_by_clients: 1, ..Ledger::default() },
            Ledger { dropped_by_kernel: 1, ..Ledger::default() },
            Ledger { set_aside: 1, ..Ledger::default() },
            Ledger { rejected_by_reason: [("too_many_series".to_owned(), 1)].into(), ..Ledger::default() },
            Ledger { rejected_by_reason: [("otlp_too_long".to_owned(), 1)].into(), ..Ledger::default() },
        ] {
            assert_eq!(judged(&Snapshot { ledger: ledger.clone(), ..good.clone() }).0, State::Attention, "{ledger:?}");
        }
    }

    fn alert(summary: &str, phase: Phase, since: i64) -> Alert {
        let labels = Default::default();
        let value = Some(1.0);
        let until = None;
        let told = None;
        Alert { labels, summary: summary.to_owned(), value, phase, since, until, told }
    }

    #[test]
    fn what_fires_is_counted_and_says_since_when() {
        let rule = |name: &str, alerts| Seen {
            rule: name.to_owned(),
            title: "Errors".to_owned(),
            evaluated: None,
            error: None,
            alerts,
        };
        let quiet = [rule("a", vec![alert("x", Phase::Pending, 1), alert("y", Phase::Resolved, 2)])];
        assert_eq!(firing(&quiet, None), []);
        let rules = [rule("b", vec![alert("late", Phase::Firing, 9)]), rule("a", vec![alert("x", Phase::Firing, 5)])];
        let wrong = firing(&rules, Some("503"));
        assert_eq!((wrong[0].what.as_str(), wrong[0].when, wrong.len()), ("2 alerts firing", Some(When::Since(5)), 2));
        assert!(wrong[1].what.contains("not delivered: 503") && wrong[1].read.0 == ALERTS);
    }

    #[test]
    fn what_is_wrong_says_since_when_and_where_to_read() {
        let sinks = vec![SinkRow { sink: "graphite".to_owned(), ..SinkRow::default() }];
        let problems = vec!["graphite: connection refused".to_owned()];
        let (state, wrong) = judged(&Snapshot { ok: true, problems, sinks, ..Snapshot::default() });
        assert_eq!((state, wrong[0].when, wrong[0].read.0), (State::Attention, Some(When::Since(7)), "#sinks"));
        let (state, wrong) =
            judged(&Snapshot { ok: false, problems: vec!["the journal is full".to_owned()], ..Snapshot::default() });
        assert_eq!((state, wrong[0].read.0), (State::Losing, "#journal"));
    }
}
