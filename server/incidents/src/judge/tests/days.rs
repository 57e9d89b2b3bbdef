//! Tests of how earlier days decide what is usual, and of which incidents page somebody.
use super::recording::record;
use crate::judge::figures::{Micros, Minutes};
use crate::judge::sample::{Role, Span};
use crate::{Memory, Operation, Report, Sent, Severity, System, earlier_times};
use metlog_model::time::{DAY, HOUR, MINUTE, SECOND};

/// Noon on a Wednesday.
pub(super) const WEDNESDAY: Micros = 20_005 * DAY + 12 * HOUR;
pub(super) const SATURDAY: Micros = WEDNESDAY + 3 * DAY;

/// A request's duration in ms, and whether it failed; `None` if there is no request.
pub(super) type Request = Option<(f64, bool)>;
pub(super) const WELL: Request = Some((30.0, false));

/// Returns the severity and description of each open incident of a service with `days` days of history. `request` is
/// called for every five seconds of the history, with the time before `now`.
pub(super) fn judged(now: Micros, days: i64, request: impl Fn(Micros) -> Request) -> Vec<(Option<Severity>, String)> {
    lasting(stored(now, days, request))
}

pub(super) fn stored(now: Micros, days: i64, request: impl Fn(Micros) -> Request) -> System {
    let read_from = now - 2 * HOUR;
    let figures = |time: std::ops::Range<Micros>| {
        let mut minutes = Minutes::new();
        for at in time.step_by(5 * SECOND as usize).filter(|at| now - at <= days * DAY + 3 * HOUR) {
            if let Some((ms, has_failed)) = request(now - at) {
                record(&mut minutes, at, ms, has_failed);
            }
        }
        minutes
    };
    let mut system = System { read_from, observed: read_from..now, judged_from: now - 5 * MINUTE, ..System::default() };
    let times = earlier_times(&system);
    let sent = system.services.entry("api".to_owned()).or_default();
    let recent = figures(read_from..now);
    sent.requests.extend((!recent.is_empty()).then_some((Operation::default(), recent)));
    for (at, minute) in times.into_iter().flat_map(figures) {
        let buckets = sent.earlier.requests.entry(Operation::default()).or_default();
        buckets.entry(at - at % (10 * MINUTE)).or_default().add(&minute);
    }
    system
}

pub(super) fn lasting(system: System) -> Vec<(Option<Severity>, String)> {
    let mut incidents = Report::from_figures(system, &|_| Vec::new(), &Memory::default()).incidents;
    incidents.retain(|incident| incident.until.is_none());
    incidents.iter().map(|incident| (incident.severity(), incident.text())).collect()
}

pub(super) fn severities(now: Micros, days: i64, request: impl Fn(Micros) -> Request) -> Vec<Option<Severity>> {
    judged(now, days, request).into_iter().map(|(severity, _)| severity).collect()
}

#[test]
fn silence_pages_only_where_earlier_days_had_traffic() {
    let dead_for = |time: Micros| move |ago: Micros| WELL.filter(|_| ago > time);
    assert_eq!(severities(WEDNESDAY, 0, dead_for(20 * MINUTE)), [None]);
    assert_eq!(severities(WEDNESDAY, 1, dead_for(4 * MINUTE)), [None], "its rows may be late");
    assert_eq!(severities(WEDNESDAY, 1, dead_for(6 * MINUTE)), [Some(Severity::Critical)]);
    assert_eq!(severities(WEDNESDAY, 1, dead_for(9 * HOUR)), [Some(Severity::Critical)]);
    assert_eq!(severities(WEDNESDAY, 7, dead_for(4 * DAY)), [], "it was retired");
    let office = |ago: Micros| WELL.filter(|_| (20 * MINUTE..10 * HOUR).contains(&(ago % DAY)));
    assert_eq!(severities(WEDNESDAY, 1, office), []);
}

#[test]
fn silence_pages_sooner_if_its_rows_cannot_be_late() {
    let severity = |seconds: Micros, change: &dyn Fn(&mut Sent)| {
        let mut system = stored(WEDNESDAY, 1, |ago| WELL.filter(|_| ago > seconds * SECOND));
        change(system.services.get_mut("api").unwrap());
        lasting(system).pop().unwrap().0
    };
    let is_on_time = |sent: &mut Sent| sent.reported_until = Micros::MAX;
    assert_eq!(severity(120, &is_on_time), Some(Severity::Critical));
    assert_eq!(severity(240, &|sent| sent.reported_until = WEDNESDAY - 160 * SECOND), None);

    let is_checked_in = |environment: &'static str| {
        move |sent: &mut Sent| {
            let check = Operation { environment: environment.to_owned(), name: "GET /healthz".to_owned() };
            for at in (WEDNESDAY - 2 * HOUR..WEDNESDAY).step_by(10 * SECOND as usize) {
                record(sent.requests.entry(check.clone()).or_default(), at, 1.0, false);
            }
        }
    };
    assert_eq!(severity(120, &is_checked_in("")), Some(Severity::Critical));
    assert_eq!(severity(120, &is_checked_in("staging")), None);
}

/// Scenario: `api` and its callee `stock` have been silent for two minutes, and an unrelated service rarely has a span.
#[test]
fn one_later_span_of_another_service_shows_that_a_silence_is_no_delay() {
    let trace = |start: Micros| {
        let span = |id: &str, parent: &str| Span {
            id: id.to_owned(),
            parent: parent.to_owned(),
            service: id.to_owned(),
            role: Role::Request,
            start,
            ..Span::default()
        };
        vec![span("api", ""), span("stock", "api")]
    };
    let severity = |seconds_after_death: Micros| {
        let death = WEDNESDAY - 2 * MINUTE;
        let mut system = stored(WEDNESDAY, 1, |ago| WELL.filter(|_| WEDNESDAY - ago <= death));
        system.services.get_mut("api").unwrap().is_traced = true;
        system.services.insert("stock".to_owned(), system.services["api"].clone());
        let mailer = system.services.entry("mailer".to_owned()).or_default();
        mailer.is_traced = true;
        record(
            mailer.requests.entry(Operation::default()).or_default(),
            death + seconds_after_death * SECOND,
            9.0,
            false,
        );
        let incidents = Report::from_figures(system, &|time| trace(time.start), &Memory::default()).incidents;
        assert_eq!(Vec::from_iter(incidents.iter().map(|incident| incident.cause.as_str())), ["api"]);
        incidents[0].severity()
    };
    assert_eq!(severity(50), None, "all rows may have stopped together");
    assert_eq!(severity(70), Some(Severity::Critical));
}

#[test]
fn a_weekend_wakes_nobody_and_is_usual_once_there_is_a_week() {
    let on_working_days = |ago: Micros| {
        let is_weekend = matches!((SATURDAY - ago) / DAY % 7, 2 | 3);
        // A single stray request arrived on the last weekend.
        WELL.filter(|_| !is_weekend || ago == 7 * DAY)
    };
    assert_eq!(severities(SATURDAY, 3, on_working_days), [None]);
    assert_eq!(severities(SATURDAY, 7, on_working_days), []);
    let morning_in_sydney = SATURDAY - 13 * HOUR;
    assert_eq!(severities(morning_in_sydney, 3, |ago| WELL.filter(|_| ago > 9 * HOUR)), [None]);
    assert_eq!(severities(SATURDAY, 7, |ago| WELL.filter(|_| ago > 9 * HOUR)), [Some(Severity::Critical)]);
}

#[test]
fn one_bad_day_is_not_usual_but_every_day_is() {
    let slow_on = |days: &'static [i64]| {
        move |ago: Micros| {
            if days.contains(&(ago / DAY)) && ago % DAY <= 20 * MINUTE { Some((400.0, false)) } else { WELL }
        }
    };
    let sentence = "Since 11:40 UTC, api is slow. 100 % of 180 requests take about 400 ms, usually 30 ms.";
    assert_eq!(judged(WEDNESDAY, 7, slow_on(&[0, 1])), [(Some(Severity::Warning), sentence.to_owned())]);
    assert_eq!(severities(WEDNESDAY, 3, slow_on(&[0, 1, 3])), []);
    assert_eq!(severities(WEDNESDAY, 7, slow_on(&[0, 3, 7])), []);
}

#[test]
fn a_fault_a_week_ago_does_not_hide_todays() {
    let one_in_four = |ago: Micros| Some((30.0, ago % (20 * SECOND) == 0));
    for (now, length) in [(WEDNESDAY, 10 * MINUTE), (WEDNESDAY, 5 * HOUR), (SATURDAY, 50 * MINUTE)] {
        let with_faults = |then: Request, today: &dyn Fn(Micros) -> Request| {
            severities(now, 7, |ago| match ago {
                _ if ago <= 20 * MINUTE => today(ago),
                _ if (ago - 7 * DAY).abs() <= length / 2 => then,
                _ => WELL,
            })
        };
        let slow = Some((400.0, false));
        assert_eq!(with_faults(slow, &|_| slow), [Some(Severity::Warning)], "{now}, {length}");
        assert_eq!(with_faults(Some((30.0, true)), &one_in_four), [Some(Severity::Error)], "{now}, {length}");
    }
}

#[test]
fn what_lasted_through_the_last_weekend_is_usual_on_this_one() {
    let on_days = |days: &[i64], request: &dyn Fn(Micros) -> Request| {
        severities(SATURDAY, 7, |ago| if days.contains(&((ago + DAY / 2) / DAY)) { request(ago) } else { WELL })
    };
    let slow = |_| Some((400.0, false));
    assert_eq!(on_days(&[0], &slow), [Some(Severity::Warning)]);
    assert_eq!(on_days(&[0, 7], &slow), []);
    let one_in_four = |ago: Micros| Some((30.0, ago % (20 * SECOND) == 0));
    assert_eq!(on_days(&[0], &one_in_four), [Some(Severity::Error)]);
    assert_eq!(on_days(&[0, 7], &one_in_four), []);
}

#[test]
fn a_crash_loop_is_no_habit_unless_other_days_have_it_too() {
    let is_down = |ago: Micros| ago % (12 * MINUTE) <= 7 * MINUTE;
    let loops_on = |day: i64, ago: Micros| ago / DAY == day && ago % DAY < 100 * MINUTE && is_down(ago);
    for days in [1, 3, 7] {
        let today = |ago: Micros| WELL.filter(|_| !loops_on(0, ago));
        assert_eq!(severities(WEDNESDAY, days, today), [Some(Severity::Critical)], "with {days} days");
        assert_eq!(severities(WEDNESDAY, days, |ago| WELL.filter(|_| !is_down(ago))), [], "with {days} days");
    }
    for (days, day) in [(3, 1), (3, 3), (7, 1), (7, 3)] {
        let dead_again = |ago: Micros| WELL.filter(|_| ago > 6 * MINUTE && !loops_on(day, ago));
        assert_eq!(severities(WEDNESDAY, days, dead_again), [Some(Severity::Critical)], "day {day} of {days}");
    }
}

#[test]
fn quick_failures_are_not_the_usual_duration() {
    let refused = |ago: Micros| if ago > 30 * MINUTE && ago / SECOND % 600 > 10 { (2.0, true) } else { (220.0, false) };
    assert_eq!(severities(WEDNESDAY, 0, |ago| Some(refused(ago))), []);
}

#[test]
fn a_clear_outage_pages_at_once_and_other_failures_once_they_have_lasted() {
    let failing = |time: Micros, one_in: i64| {
        severities(WEDNESDAY, 1, |ago| Some((30.0, ago <= time && ago / (5 * SECOND) % one_in == 0)))
    };
    assert_eq!(failing(MINUTE, 1), [None]);
    assert_eq!(failing(2 * MINUTE, 1), [Some(Severity::Critical)]);
    assert_eq!(failing(4 * MINUTE, 4), [None]);
    assert_eq!(failing(6 * MINUTE, 4), [Some(Severity::Error)]);
}

#[test]
fn brief_outages_hide_no_milder_failures_that_last() {
    let mut system = stored(WEDNESDAY, 1, |_| WELL);
    let minutes = system.services.get_mut("api").unwrap().requests.get_mut(&Operation::default()).unwrap();
    for (number, ago) in (1..2 * HOUR).step_by(SECOND as usize / 10).enumerate() {
        let is_deploy = ago > 30 * MINUTE && ago % (25 * MINUTE) < 30 * SECOND;
        record(minutes, WEDNESDAY - ago, 30.0, is_deploy || (ago < 14 * MINUTE && number % 10 == 0));
    }
    assert_eq!(Vec::from_iter(lasting(system).into_iter().map(|(severity, _)| severity)), [Some(Severity::Error)]);
}

#[test]
fn a_silent_operation_hides_no_failures() {
    let harm = |has_failures: bool| {
        let mut system =
            stored(WEDNESDAY, 1, |ago| Some((30.0, has_failures && ago < 10 * MINUTE && ago % (20 * SECOND) == 0)));
        let mut retired =
            stored(WEDNESDAY, 1, |ago| WELL.filter(|_| ago > 30 * MINUTE)).services.remove("api").unwrap();
        let sent = system.services.get_mut("api").unwrap();
        let name = Operation { name: "GET /old".to_owned(), ..Operation::default() };
        sent.requests.insert(name.clone(), retired.requests.pop_first().unwrap().1);
        sent.earlier.requests.insert(name, retired.earlier.requests.pop_first().unwrap().1);
        Report::from_figures(system, &|_| Vec::new(), &Memory::default()).incidents[0].harm.unwrap()
    };
    assert!(harm(true).is_clearly_worse_than(&harm(false)));
}

#[test]
fn a_large_share_of_failures_can_still_get_clearly_worse() {
    let harm = |request: &dyn Fn(Micros) -> Request| {
        let system = stored(WEDNESDAY, 1, request);
        Report::from_figures(system, &|_| Vec::new(), &Memory::default()).incidents[0].harm.unwrap()
    };
    let failing = |percent: i64, time: Micros| {
        harm(&|ago| Some((30.0, ago <= time && ago / (5 * SECOND) * percent % 100 < percent)))
    };
    let lasting = |percent: i64| failing(percent, 20 * MINUTE);
    for (earlier, later, is_news) in
        [(50, 100, true), (60, 100, true), (45, 70, true), (45, 55, false), (90, 100, false)]
    {
        assert_eq!(lasting(later).is_clearly_worse_than(&lasting(earlier)), is_news, "{earlier} % to {later} %");
    }
    assert!(harm(&|ago| WELL.filter(|_| ago > 6 * MINUTE)).is_clearly_worse_than(&lasting(50)));
    assert!(!lasting(100).is_clearly_worse_than(&failing(100, 125 * SECOND)), "its first minute was partly well");
}

#[test]
fn batches_wake_nobody_on_their_first_day() {
    for (busy, every) in [(10, 60), (20, 30), (40, 600)] {
        for idle in (1..(every - busy).min(70)).step_by(4) {
            let is_busy = |ago: Micros| (ago / MINUTE - idle).rem_euclid(every) < busy;
            let found = severities(WEDNESDAY, 0, |ago| WELL.filter(|_| is_busy(ago)));
            assert!(found.iter().all(Option::is_none), "busy for {busy} in {every} minutes, and idle for {idle}");
        }
    }
}
