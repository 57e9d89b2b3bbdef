//! Simulates hours with dead hosts, stopped services, late rows and restarts, and holds the notifications to a plain
//! model: a receiver hears of every breach in time, and never "resolved" while the rows breach the rule.
mod world;

use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use metlog_reports::range::Micros;
use metlog_test_libraries::simulation_seeds;
use rand::prelude::*;
use std::collections::BTreeMap;
use std::ops::Range;
use world::{Quantity, SERVICES, START, Sent, Server, Subject, Sum, WINDOW, Watched, World, rules};

/// The model looks at a window that ends at each multiple of this time.
const SLOT: Micros = 30 * SECOND;
/// Until this time, things go wrong. The rest of a run is calm.
const CALM: Micros = START + 100 * MINUTE;
const END: Micros = CALM + 25 * MINUTE;

fn sent(service: usize, time: Micros, delay: Micros, messages: i64, errors: i64) -> Sent {
    Sent { service, time, received: time + delay, is_on_frail_host: false, sum: Sum { messages, errors } }
}

/// Returns a few times that do not overlap, each of some whole minutes.
fn periods(random: &mut StdRng, count: i64) -> Vec<Range<Micros>> {
    let share = (CALM - START) / MINUTE / count;
    let period = |number: i64| {
        let length = random.random_range(2..15);
        let start = START + (number * share + random.random_range(2..share - length)) * MINUTE;
        start..start + length * MINUTE
    };
    (0..count).map(period).collect()
}

fn story(random: &mut StdRng) -> World {
    let outages = periods(random, 2);
    let mut all = Vec::new();
    for service in 0..SERVICES.len() {
        let stops = periods(random, 2);
        let faults = periods(random, 2);
        let backlogs = periods(random, 2);
        for slot in (START - WINDOW..END).step_by(SLOT as usize) {
            let time = slot + random.random_range(1..29) * SECOND;
            let errors = if faults.iter().any(|it| it.contains(&time)) { random.random_range(1..5) } else { 0 };
            // A shipper is held up, and then sends all that it has.
            let delay = backlogs.iter().find(|it| it.contains(&time)).map_or(SECOND, |backlog| backlog.end - time);
            if !stops.iter().any(|it| it.contains(&time)) {
                all.push(sent(service, time, delay, 4, errors));
            }
        }
        // Long jobs fail, some of which began before the server's first start.
        for _ in 0..3 {
            let received = random.random_range(START + MINUTE..CALM) / SECOND * SECOND + 1;
            let length = random.random_range(1..60) * MINUTE;
            let errors = [1, 20][random.random_range(0..2)];
            all.push(sent(service, received - length, length, errors, errors));
        }
    }

    for sent in &mut all {
        sent.is_on_frail_host = random.random_bool(0.5);
        if let Some(outage) = outages.iter().find(|it| sent.is_on_frail_host && it.contains(&sent.received)) {
            sent.received = outage.end;
        }
    }
    World { now: START, sent: all, outages }
}

/// The sums of each service's rows by slot.
struct Slots(BTreeMap<(usize, Micros), Sum>);

impl Slots {
    fn new<'s>(rows: impl Iterator<Item = &'s Sent>) -> Slots {
        let mut sums: BTreeMap<_, Sum> = BTreeMap::new();
        for sent in rows {
            *sums.entry((sent.service, sent.time / SLOT * SLOT)).or_default() += sent.sum;
        }
        Slots(sums)
    }

    fn breach(&self, watched: &Watched, service: usize, end: Micros) -> bool {
        let mut sum = Sum::default();
        self.0.range((service, end - WINDOW)..(service, end)).for_each(|(_, slot)| sum += *slot);
        watched.quantity.of(sum).is_some_and(|value| watched.rule.is_breach(value))
    }
}

/// Checks what the receiver knows after each evaluation.
struct Model<'m> {
    seed: u64,
    rules: &'m [Watched],
    /// When each alert was last firing.
    heard: BTreeMap<Subject, Micros>,
    evaluated: Micros,
    /// When the server last started after a pause.
    restarted: Micros,
}

impl Model<'_> {
    fn check(&mut self, server: &Server, begun: &[Subject], ended: &[Subject]) {
        let world = server.world.lock();
        let now = world.now;
        let visible = Slots::new(world.visible());
        let received = Slots::new(world.received());
        self.heard.extend(server.firing.keys().map(|subject| (subject.clone(), now)));

        for (watched, service) in self.rules.iter().flat_map(|it| (0..SERVICES.len()).map(move |at| (it, at))) {
            let Watched { rule, quantity, .. } = watched;
            let subject = (rule.name.clone(), SERVICES[service].to_owned());
            let context = format!("seed {}, minute {}, {subject:?}", self.seed, (now - START) / MINUTE);
            let summary = server.firing.get(&subject);

            assert!(!(ended.contains(&subject) && received.breach(watched, service, now)), "{context}: resolved");
            if begun.contains(&subject) && world.outage().is_some() {
                assert!(*quantity != Quantity::Messages, "{context}: fired on what the outage explains");
                assert!(summary.unwrap().contains("frail is down"), "{context}: does not say what is missing");
            }

            // Datagrams are lost while the server is down, so a low count says nothing until the window has filled.
            let is_explained =
                *quantity == Quantity::Messages && (world.outage().is_some() || now <= self.restarted + WINDOW);
            if rule.hold == 0 && !is_explained {
                assert!(summary.is_some() || !visible.breach(watched, service, now), "{context}: is quiet");
            }
            if *quantity == Quantity::Messages {
                continue;
            }

            // Past windows are read with a step of half their length, so one lies within each breach of that length.
            // `for` does not count the time around a restart.
            let length = if rule.hold == 0 { WINDOW / 2 } else { rule.hold + WINDOW };
            let heard = self.heard.get(&subject).map_or(START - HOUR, |at| at + WINDOW);
            let first = if rule.hold == 0 { heard } else { heard.max(self.restarted + WINDOW) };
            let mut lasted = 0;
            for end in (first..=now).step_by(SLOT as usize) {
                let is_breach = visible.breach(watched, service, end) && received.breach(watched, service, end);
                lasted = if is_breach { lasted + SLOT } else { 0 };
                assert!(
                    lasted <= length,
                    "{context}: nobody heard of the breach until minute {}",
                    (end - START) / MINUTE
                );
            }

            // Rows that breach a count by themselves are told when they arrive, whatever was told before.
            let is_new =
                |sent: &&Sent| sent.service == service && sent.received > self.evaluated && self.evaluated >= START;
            let mut new = world.visible().filter(is_new).filter(|sent| sent.time < self.evaluated - WINDOW);
            if *quantity == Quantity::Errors && rule.hold == 0 && new.any(|sent| rule.is_breach(sent.sum.errors as f64))
            {
                assert!(summary.is_some(), "{context}: late errors were not told");
            }
        }
        self.evaluated = now;
    }
}

#[tokio::test]
async fn every_breach_is_told_in_time_and_once() {
    let rules = rules().await;
    for seed in 0..simulation_seeds(2, 100) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut server = Server::new(&rules, story(&mut random)).await;
        let pauses = periods(&mut random, 2);
        let mut model = Model { seed, rules: &rules, heard: BTreeMap::new(), evaluated: 0, restarted: 0 };

        for now in (START..END).step_by(MINUTE as usize).filter(|now| !pauses.iter().any(|it| it.contains(now))) {
            if pauses.iter().any(|pause| pause.end == now) {
                model.restarted = now;
            }
            if model.restarted == now || random.random_bool(0.05) {
                server.restart();
            }
            let (begun, ended) = server.step(now).await;
            model.check(&server, &begun, &ended);
        }
        assert_eq!(server.firing, BTreeMap::new(), "seed {seed}");

        // Harmless rows have every window read again. The first time, that may show a breach between two evaluations.
        for (wave, now) in [END, END + 2 * WINDOW].into_iter().enumerate() {
            let times = (START - HOUR..CALM).step_by(WINDOW as usize);
            server.world.lock().sent.extend(times.map(|time| sent(0, time, now - time - 1, 1, 0)));
            let (begun, _) = server.step(now).await;
            let mut repeated =
                begun.iter().filter(|(rule, _)| rule == "any-error" || (wave > 0 && !rule.starts_with("quiet")));
            assert_eq!(repeated.next(), None, "seed {seed}: told again");
            server.step(now + WINDOW).await;
        }
    }
}

/// Returns a server with one rule, at a time when `shop` has been silent for long, and `batch` briefly.
async fn with_silent_services() -> Server {
    let rules = Vec::from_iter(rules().await.into_iter().filter(|it| it.rule.name == "quiet"));
    let lives = [(0, 9 * DAY), (1, 0), (2, 30 * MINUTE)];
    let times = |last: Micros| (START - WINDOW..START + last).step_by(MINUTE as usize);
    let rows = lives.into_iter().flat_map(|(service, last)| times(last).map(move |time| sent(service, time, 0, 20, 0)));
    let mut server = Server::new(&rules, World { sent: rows.collect(), ..World::default() }).await;
    for minute in 0..=40 {
        server.step(START + minute * MINUTE).await;
    }
    assert_eq!(silent(&server), ["batch", "shop"]);
    server
}

fn silent(server: &Server) -> Vec<&str> {
    server.firing.keys().map(|(_, service)| service.as_str()).collect()
}

#[tokio::test]
async fn a_silent_group_is_forgotten_after_seven_days() {
    let mut server = with_silent_services().await;
    server.step(START + 7 * DAY).await;
    assert_eq!(silent(&server), ["batch", "shop"]);
    server.step(START + 7 * DAY + 10 * MINUTE).await;
    assert_eq!(silent(&server), ["batch"]);
}

#[tokio::test]
async fn a_server_on_a_new_disk_keeps_a_silent_group_firing() {
    let mut server = with_silent_services().await;
    server.replace();
    for minute in 41..45 {
        assert_eq!(server.step(START + minute * MINUTE).await, (vec![], vec![]));
    }
}

#[tokio::test]
async fn an_erasure_forgets_only_the_erased_groups() {
    let mut server = with_silent_services().await;
    let now = START + 41 * MINUTE;
    server.world.lock().sent.retain(|sent| SERVICES[sent.service] != "shop");
    server.alerts.state.lock().apply_erasure(now, now);
    server.step(now).await;
    assert_eq!(silent(&server), ["batch"]);

    server.alerts.state.lock().apply_erasure(now, now + SECOND);
    assert!(!serde_json::to_string(&*server.alerts.state.lock()).unwrap().contains("shop"));
}

#[tokio::test]
async fn a_straggler_repeats_no_alert_and_a_row_of_yesterday_raises_none() {
    let rules =
        Vec::from_iter(rules().await.into_iter().filter(|it| it.quantity == Quantity::Errors && it.rule.hold == 0));
    let rows = vec![
        sent(0, START + SECOND, 0, 20, 20),
        sent(0, START, 20 * MINUTE - 1, 1, 1),
        sent(1, START - DAY, DAY + 20 * MINUTE, 20, 20),
    ];
    let mut server = Server::new(&rules, World { sent: rows, ..World::default() }).await;

    let mut told = Vec::new();
    for minute in 0..30 {
        let (begun, _) = server.step(START + minute * MINUTE).await;
        told.extend(begun.into_iter().map(|(rule, service)| format!("{minute} {rule} {service}")));
    }
    told.sort();
    assert_eq!(told, ["1 any-error web", "1 errors web", "20 any-error web"]);
    assert!(server.firing.is_empty());
}

#[tokio::test]
async fn a_missed_window_resolves_nothing_while_a_hole_hides_the_present() {
    let rules = Vec::from_iter(rules().await.into_iter().filter(|it| it.rule.name == "quiet"));
    // The service runs briefly during an outage, and is silent again when the server returns.
    let rows = [-1, 12].map(|minute| sent(0, START + minute * MINUTE, 0, 20, 0));
    let outage = START + 10 * MINUTE..START + 25 * MINUTE;
    let mut server = Server::new(&rules, World { now: START, sent: rows.into(), outages: vec![outage] }).await;
    for minute in 0..20 {
        server.step(START + minute * MINUTE).await;
    }
    assert_eq!(silent(&server), ["web"]);

    server.restart();
    for minute in 30..40 {
        assert_eq!(server.step(START + minute * MINUTE).await, (vec![], vec![]));
    }
}
