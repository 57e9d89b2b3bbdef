//! Tests that nothing hides a dead service, a loss of traffic or a slow decline: not the faults of earlier days, the
//! lack of such days, or the name of a route.
use super::days::{Request, SATURDAY, WEDNESDAY, WELL, judged, lasting, severities, stored};
use crate::Severity::{Critical, Error, Warning};
use crate::judge::figures::Micros;
use crate::requests::is_probe;
use crate::{Incident, Memory, Operation, Report, System};
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};
use std::ops::Range;

/// Some minutes, counted from this time of day so many days ago.
type Stretch = (i64, Range<i64>);

fn is_in(stretches: &[Stretch], ago: Micros) -> bool {
    stretches.iter().any(|(days, minutes)| minutes.contains(&(days * DAY - ago).div_euclid(MINUTE)))
}

fn one_in(count: i64, ago: Micros) -> bool {
    ago / (5 * SECOND) % count == 0
}

/// Adds the requests of `other` to `system`, as another operation.
fn with_operation(mut system: System, environment: &str, name: &str, mut other: System) -> System {
    let operation = Operation { environment: environment.to_owned(), name: name.to_owned() };
    let other = other.services.remove("api").unwrap();
    let sent = system.services.get_mut("api").unwrap();
    sent.requests.extend(other.requests.into_values().map(|minutes| (operation.clone(), minutes)));
    sent.earlier.requests.extend(other.earlier.requests.into_values().map(|minutes| (operation.clone(), minutes)));
    system
}

/// Judges `system` on a server that has just restarted, and returns the open incidents by environment.
fn rows(system: System, memory: &mut Memory) -> Vec<Incident> {
    let report = Report::from_figures(system, &|_| Vec::new(), memory);
    *memory = serde_json::from_str(&serde_json::to_string(&report.memory).unwrap()).unwrap();
    report.incidents.into_iter().filter(|it| it.until.is_none()).flat_map(Incident::by_environment).collect()
}

#[test]
fn the_faults_of_earlier_days_hide_none_today() {
    let histories: [(i64, &[Stretch]); 7] = [
        (1, &[(1, -20..25)]),
        (1, &[(1, 40..100)]),
        (3, &[(1, -50..-20), (3, 10..40)]),
        (7, &[(7, 20..65)]),
        (7, &[(7, -30..90)]),
        (7, &[(1, -110..-95), (3, 30..45)]),
        (14, &[(7, -300..300), (1, -10..20)]),
    ];
    for (now, (days, faults)) in histories.into_iter().flat_map(|it| [(WEDNESDAY, it), (SATURDAY, it)]) {
        let with = |then: Request, today: &dyn Fn(Micros) -> Request| {
            let found = judged(now, days, |ago| match ago {
                _ if ago <= 6 * MINUTE => today(ago),
                _ if is_in(faults, ago) => then,
                _ => WELL,
            });
            assert_eq!(found.len(), 1, "{then:?} in {faults:?} before {now}");
            found[0].clone()
        };
        let silent = "Since 11:53 UTC, api is silent. None of the usual 12 requests a minute arrive.";
        assert_eq!(with(None, &|_| None), (Some(Critical), silent.to_owned()), "{faults:?}");
        assert_eq!(with(Some((30.0, true)), &|ago| Some((30.0, one_in(4, ago)))).0, Some(Error), "{faults:?}");
        assert_eq!(with(Some((900.0, false)), &|_| Some((400.0, false))).0, Some(Warning), "{faults:?}");
    }
}

#[test]
fn an_earlier_outage_that_ended_in_the_quiet_night_hides_no_death() {
    let is_missing = |ago: Micros| is_in(&[(1, 0..70)], ago) || (is_in(&[(1, 70..600)], ago) && !one_in(4, ago));
    assert_eq!(severities(WEDNESDAY, 1, |ago| WELL.filter(|_| ago > 6 * MINUTE && !is_missing(ago))), [Some(Critical)]);
}

#[test]
fn a_pause_that_two_days_share_is_usual_only_around_that_time() {
    for days in [[1, 3], [7, 14]] {
        let after = |pause: Range<i64>| {
            let pauses = days.map(|day| (day, pause.clone()));
            severities(WEDNESDAY, 14, |ago| WELL.filter(|_| ago > 20 * MINUTE && !is_in(&pauses, ago)))
        };
        assert_eq!(after(-20..10), []);
        assert_eq!(after(40..70), [], "the clocks were changed");
        assert_eq!(after(-150..-120), [Some(Critical)]);
    }
}

#[test]
fn a_daily_pause_excuses_little_more_than_its_own_length() {
    let pauses = [1, 3, 7].map(|day| (day, -20..10));
    let dead_for =
        |minutes| severities(WEDNESDAY, 7, |ago| WELL.filter(|_| ago > minutes * MINUTE && !is_in(&pauses, ago)));
    assert_eq!([40, 50].map(dead_for), [vec![], vec![Some(Critical)]]);
}

#[test]
fn signs_of_a_death_outweigh_the_lulls_of_one_day_and_a_near_evening() {
    let dead = |days, lulls: &[Stretch]| {
        stored(WEDNESDAY, days, |ago| WELL.filter(|_| ago > 6 * MINUTE && !is_in(lulls, ago)))
    };
    for lulls in [&[(1, 10..600)][..], &[(1, -30..600)], &[(1, -110..-95), (1, -20..-5)]] {
        let found = lasting(with_operation(dead(1, lulls), "", "/healthz", dead(1, lulls)));
        assert_eq!(found[0].0, Some(Critical), "{lulls:?}");
    }
    for (closing, expected) in [(40, Some(Critical)), (-6, None)] {
        let mut office = dead(7, &[1, 3, 7].map(|day| (day, closing..600)));
        office.services.get_mut("api").unwrap().is_down = true;
        assert_eq!(lasting(office).pop().and_then(|(severity, _)| severity), expected);
    }
}

#[test]
fn the_time_before_the_installation_is_no_lull() {
    for age in [DAY - 30 * MINUTE, DAY + 30 * MINUTE] {
        assert_eq!(severities(WEDNESDAY, 1, |ago| WELL.filter(|_| (6 * MINUTE..age).contains(&ago))), [Some(Critical)]);
    }
}

#[test]
fn a_day_that_begins_a_little_later_gives_the_rate_of_its_first_minutes() {
    let is_quiet = |ago: Micros| (DAY / 2..DAY - 40 * MINUTE).contains(&ago) && !one_in(3, ago);
    let request = |ago: Micros| WELL.filter(|_| (6 * MINUTE + 1..DAY - 10 * MINUTE).contains(&ago) && !is_quiet(ago));
    let sentence = "Since 11:53 UTC, api is silent. None of the usual 12 requests a minute arrive.";
    assert_eq!(judged(WEDNESDAY, 1, request), [(Some(Critical), sentence.to_owned())]);
}

#[test]
fn a_death_at_six_requests_a_minute_pages_although_yesterday_had_three() {
    // Yesterday's pauses are uneven, or the service would count as a scheduled job.
    let comes = |ago: Micros| if ago > DAY / 2 { matches!(ago / (5 * SECOND) % 7, 0 | 2) } else { one_in(2, ago) };
    let request = |ago: Micros| WELL.filter(|_| ago > 5 * MINUTE && comes(ago));
    for is_down in [false, true] {
        let mut system = stored(WEDNESDAY, 1, request);
        system.services.get_mut("api").unwrap().is_down = is_down;
        assert_eq!(lasting(system).pop().and_then(|(severity, _)| severity), Some(Critical), "is_down: {is_down}");
    }
}

#[test]
fn a_silence_on_the_first_day_pages_if_anything_else_is_wrong() {
    let dead = || stored(WEDNESDAY, 0, |ago| WELL.filter(|_| ago > 6 * MINUTE));
    let worst = |system: System| lasting(system).into_iter().map(|(severity, _)| severity).max().unwrap();
    assert_eq!(worst(with_operation(dead(), "", "GET /healthz", stored(WEDNESDAY, 0, |_| WELL))), None);
    assert_eq!(worst(with_operation(dead(), "", "GET /health-plans", dead())), None);
    assert_eq!(worst(with_operation(dead(), "", "GET /healthz", dead())), Some(Critical));
    let mut scraped = dead();
    scraped.services.get_mut("api").unwrap().is_down = true;
    assert_eq!(worst(scraped), Some(Critical));
    for (slow, expected) in [(6..20, Some(Critical)), (12..25, Some(Critical)), (6..8, None), (30..45, None)] {
        let ms = |ago: Micros| if slow.contains(&(ago / MINUTE)) { 900.0 } else { 30.0 };
        let system = stored(WEDNESDAY, 0, |ago| (ago > 6 * MINUTE).then(|| (ms(ago), false)));
        assert_eq!(worst(system), expected, "slow {slow:?} minutes ago");
    }
}

/// Scenario: an office's tool fails in its last 20 minutes of a day, and works again the next morning.
#[test]
fn only_served_requests_end_a_fault_that_has_paged() {
    for has_probes in [false, true] {
        let mut memory = Memory::default();
        for hours in [0, 1, 4, 12, 15] {
            let now = WEDNESDAY + hours * HOUR;
            let users = stored(now, 3, |ago| {
                let to_closing = WEDNESDAY - (now - ago);
                let has_failed = (0..20 * MINUTE).contains(&to_closing) && one_in(3, ago);
                (to_closing.rem_euclid(DAY) < 10 * HOUR).then_some((30.0, has_failed))
            });
            let system = with_operation(users, "", "/healthz", stored(now, 3, |_| WELL.filter(|_| has_probes)));
            let found = Vec::from_iter(rows(system, &mut memory).iter().map(|it| (it.state(), it.harm.is_some())));
            assert_eq!(found, Vec::from_iter((hours < 15).then_some(("failing", true))), "after {hours} hours");
        }
    }
}

#[test]
fn health_checks_that_come_back_alone_end_no_silence() {
    let users = stored(WEDNESDAY, 1, |ago| WELL.filter(|_| ago > HOUR));
    let probes = stored(WEDNESDAY, 1, |ago| WELL.filter(|_| !(30 * MINUTE..=HOUR).contains(&ago)));
    assert_eq!(lasting(with_operation(users, "", "/healthz", probes))[0].0, Some(Critical));
}

#[test]
fn each_environment_has_a_row_with_its_own_severity_even_long_after_a_death() {
    let nothing = |now| stored(now, 0, |_| None);
    let both = |[live, test]: [System; 2]| {
        with_operation(with_operation(nothing(WEDNESDAY), "live", "/", live), "test", "/", test)
    };
    let mut memory = Memory::default();
    let mut found = |system| {
        Vec::from_iter(rows(system, &mut memory).iter().map(|it| format!("{} {:?}", it.environment, it.severity())))
    };
    let failing = |count| stored(WEDNESDAY, 1, |ago| Some((30.0, ago < 10 * MINUTE && one_in(count, ago))));
    assert_eq!(found(both([4, 1].map(failing))), ["live Some(Error)", "test Some(Critical)"]);
    let dead = || stored(WEDNESDAY, 1, |ago| WELL.filter(|_| ago > 6 * MINUTE));
    for system in [both([dead(), dead()]), nothing(WEDNESDAY + 9 * HOUR)] {
        assert_eq!(found(system), ["live Some(Critical)", "test Some(Critical)"]);
    }
}

#[test]
fn a_loss_of_traffic_is_shown_and_is_sent_if_it_lasts_and_the_days_agree() {
    let left =
        |count: i64, minutes: i64| move |ago: Micros| WELL.filter(|_| ago > minutes * MINUTE || one_in(count, ago));
    let sentence = "Since 11:43 UTC, api has less traffic. Far fewer than the usual 12 requests a minute arrive.";
    for count in [3, 4, 8] {
        assert_eq!(judged(WEDNESDAY, 7, left(count, 16)), [(Some(Warning), sentence.to_owned())], "one in {count}");
    }
    assert_eq!(severities(WEDNESDAY, 7, left(2, 30)), []);
    assert_eq!(severities(WEDNESDAY, 7, left(4, 12)), [None]);
    assert_eq!(severities(WEDNESDAY, 0, left(4, 30)), [None]);
    assert_eq!(severities(WEDNESDAY, 1, left(4, 30)), [None]);
    assert_eq!(severities(WEDNESDAY, 7, |ago| left(4, 30)(ago % DAY)), [], "it happens every day");

    let mut memory = Memory::default();
    for hours in [1, 5, 9, 11] {
        let is_lost = |ago: Micros| (0..10 * HOUR).contains(&(hours * HOUR - ago)) && !one_in(4, ago);
        let found = rows(stored(WEDNESDAY + hours * HOUR, 7, |ago| WELL.filter(|_| !is_lost(ago))), &mut memory);
        assert_eq!(found.first().and_then(Incident::severity), (hours < 10).then_some(Warning), "after {hours} hours");
    }
}

#[test]
fn a_loss_is_sent_if_little_remains_or_an_earlier_day_was_quieter() {
    let thin = |ago: Micros| WELL.filter(|_| one_in(if ago > 20 * MINUTE { 4 } else { 30 }, ago));
    assert_eq!(severities(WEDNESDAY, 7, thin), [Some(Warning)]);
    for (percent, expected) in [(40, Some(Warning)), (20, None)] {
        let request = |ago: Micros| match ago {
            _ if ago <= 20 * MINUTE => WELL.filter(|_| one_in(5, ago)),
            _ if ago > 2 * DAY => WELL.filter(|_| ago / (5 * SECOND) % 5 * 20 < percent),
            _ => WELL,
        };
        assert_eq!(severities(WEDNESDAY, 3, request), [expected], "Sunday had {percent} % of the traffic");
    }
}

#[test]
fn a_death_at_six_requests_a_minute_pages_although_the_hour_before_is_usually_quieter() {
    let is_early = |ago: Micros| (40 * MINUTE..DAY / 2).contains(&(ago % DAY));
    let request = |ago: Micros| WELL.filter(|_| ago > 5 * MINUTE && one_in(if is_early(ago) { 4 } else { 2 }, ago));
    assert_eq!(severities(WEDNESDAY, 7, request), [Some(Critical)]);
}

#[test]
fn the_chance_pauses_of_the_night_excuse_no_silence_in_the_morning() {
    let request = |ago: Micros| {
        let is_night = (80 * MINUTE..DAY / 2).contains(&(ago % DAY));
        let is_pause = (ago + 10 * MINUTE) % (20 * MINUTE) < 80 * SECOND;
        WELL.filter(|_| ago > 5 * MINUTE && (!is_night || (ago / (5 * SECOND) * 5 % 12 < 5 && !is_pause)))
    };
    assert_eq!(severities(WEDNESDAY, 7, request), [Some(Critical)]);
}

#[test]
fn a_daily_pause_delays_a_page_only_if_chance_does_not_explain_it() {
    let with_pause = |seconds: Micros| {
        severities(WEDNESDAY, 7, |ago| {
            let is_pause = 2 * (ago % DAY - 30 * MINUTE).abs() < seconds * SECOND;
            WELL.filter(|_| ago > 5 * MINUTE && one_in(2, ago) && !is_pause)
        })
    };
    assert_eq!(with_pause(80), [Some(Critical)], "seven requests are missing each day");
    assert_eq!(with_pause(180), [], "seventeen are");
}

#[test]
fn a_drop_belongs_to_a_slowdown_that_began_in_the_hour_before() {
    let found = |slow_minutes: Micros, one_of: i64| {
        judged(WEDNESDAY, 7, |ago| match ago {
            _ if ago > slow_minutes * MINUTE => WELL,
            _ => one_in(if ago > 20 * MINUTE { one_of } else { 4 }, ago).then_some((300.0, false)),
        })
    };
    let [(_, sentence)] = &found(40, 2)[..] else { panic!("{:?}", found(40, 2)) };
    assert!(sentence.starts_with("Since 11:20 UTC, api is slow and has less traffic."), "{sentence}");

    let [(_, loss), (_, slowdown)] = &found(100, 1)[..] else { panic!("{:?}", found(100, 1)) };
    assert!(slowdown.starts_with("Since 10:20 UTC, api is slow."), "{slowdown}");
    assert!(loss.starts_with("Since 11:39 UTC, api has less traffic."), "{loss}");
}

#[test]
fn a_gentle_slowdown_is_sent_before_it_is_tenfold_even_on_the_first_day() {
    for hours in [4, 8, 12] {
        let request = |ago: Micros| {
            let growth = 10_f64.powf((0.85 - ago as f64 / (hours * HOUR) as f64).max(0.0));
            let spread = [0.5, 1.0, 1.0, 2.5][(ago / (5 * SECOND) % 4) as usize];
            (ago < 16 * HOUR).then_some((40.0 * growth * spread, false))
        };
        assert_eq!(severities(WEDNESDAY, 1, request), [Some(Warning)], "over {hours} hours");
    }
}

#[test]
fn only_the_end_of_a_route_tells_a_health_check() {
    for name in [
        "GET /healthz",
        "/api/Health/",
        "GET health/",
        "ping",
        "/health?full=1",
        "GET /health/live",
        "grpc.health.v1.Health/Check",
    ] {
        assert!(is_probe(name), "{name}");
    }
    for name in [
        "GET /health-plans/{id}",
        "POST /api/metrics/query",
        "/api/health/records",
        "/shipping",
        "POST /v1/metrics",
        "GET /patients/{id}/health",
        "process metrics",
        "",
    ] {
        assert!(!is_probe(name), "{name}");
    }
}
