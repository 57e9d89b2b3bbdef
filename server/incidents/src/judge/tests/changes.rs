//! Tests of regular traffic with one change. Most tests repeat with the change at each second of a minute, so that no
//! result depends on the minute boundary.
use super::recording::{Recording, record};
use super::{deploy, found, requests};
use crate::judge::deploys::Deploy;
use crate::judge::figures::Micros;
use crate::judge::sample::{Role, Sample, Span};
use crate::judge::system::{Operation, System};
use metlog_model::time::{MINUTE, SECOND};

fn onsets() -> impl Iterator<Item = Micros> {
    (30 * MINUTE..31 * MINUTE).step_by(SECOND as usize)
}

/// Records two requests a second up to `end`. `request` gets the number and the time of each request.
fn traffic(end: Micros, request: impl Fn(&mut Recording, usize, Micros)) -> Recording {
    let mut recording = Recording::default();
    recording.system.observed = 0..end;
    (0..end).step_by(SECOND as usize / 2).enumerate().for_each(|(number, at)| request(&mut recording, number, at));
    recording
}

#[test]
fn a_rare_route_is_judged_by_itself() {
    for onset in onsets() {
        let recording = traffic(onset + 4 * MINUTE, |recording, number, at| match number % 40 {
            0 => record(requests(recording, "/search"), at, if at < onset { 30.0 } else { 4_000.0 }, false),
            _ => record(requests(recording, "/"), at, 30.0, false),
        });
        assert_eq!(found(&recording), ["{Slow} api"]);
        assert_eq!(recording.incidents()[0].worst.finding.main_operation().unwrap(), "/search");
    }
}

#[test]
fn more_requests_to_a_slow_route_are_no_slowdown() {
    for onset in onsets() {
        let recording =
            traffic(onset + 6 * MINUTE, |recording, number, at| match number % if at < onset { 60 } else { 4 } {
                0 => record(requests(recording, "/export"), at, 900.0, false),
                _ => record(requests(recording, "/"), at, 30.0, false),
            });
        assert_eq!(found(&recording), [""; 0]);
    }
}

#[test]
fn health_checks_hide_no_silence_and_a_renamed_route_is_none() {
    for (later, expected) in [("/healthz", &["{Silent} api"][..]), ("/v2/shop", &[])] {
        for onset in onsets() {
            let recording = traffic(onset + 3 * MINUTE, |recording, number, at| {
                let of_users = if at < onset { "/shop" } else { later };
                record(requests(recording, if number % 8 == 0 { of_users } else { "/healthz" }), at, 5.0, false);
            });
            assert_eq!(found(&recording), expected);
        }
    }
}

#[test]
fn a_trickle_of_requests_hides_no_silence() {
    let cases = [
        (20, 5, &["{Silent} api"][..]),
        (20, 12, &["{Silent} api over"]),
        (4, 3, &[]),
        (4, 7, &["{LessTraffic} api"]),
        (4, 15, &["{LessTraffic} api over"]),
        (2, 7, &[]),
    ];
    for (one_in, minutes, expected) in cases {
        for onset in onsets() {
            let recording = traffic(onset + minutes * MINUTE, |recording, number, at| {
                if number % one_in == 0 || !(onset..onset + 9 * MINUTE).contains(&at) {
                    record(requests(recording, "/"), at, 5.0, false);
                }
            });
            assert_eq!(found(&recording), expected, "one in {one_in}, after {minutes} minutes");
            assert!(recording.incidents().iter().all(|it| (it.since() - onset).abs() <= MINUTE));
        }
    }
}

#[test]
fn an_old_failure_that_gets_worse_is_dated_anew() {
    for onset in onsets() {
        let recording = traffic(onset + 3 * MINUTE, |recording, number, at| {
            record(requests(recording, ""), at, 5.0, at >= onset || number % 8 == 0);
        });
        let [incident] = &recording.incidents()[..] else { panic!("{:?}", found(&recording)) };
        assert!((incident.since() - onset).abs() <= MINUTE);
        assert_eq!(incident.worst.finding.episode.milder_since, Some(0));
    }
}

#[test]
fn a_slowdown_that_gets_far_slower_is_dated_anew() {
    for onset in onsets().step_by(7) {
        let recording = traffic(onset + 3 * MINUTE, |recording, _, at| {
            let steps = [20 * MINUTE, onset].iter().filter(|step| at >= **step).count();
            record(requests(recording, ""), at, [30.0, 300.0, 3_000.0][steps], false);
        });
        let [incident] = &recording.incidents()[..] else { panic!("{:?}", found(&recording)) };
        assert!((incident.since() - onset).abs() <= MINUTE);
        assert_eq!(incident.worst.finding.episode.milder_since, Some(20 * MINUTE));
    }
}

#[test]
fn a_hotfix_is_not_blamed_whether_or_not_it_helps() {
    for (onset, helps) in onsets().flat_map(|onset| [(onset, true), (onset, false)]) {
        let fixed = onset + 40 * SECOND;
        let mut recording = traffic(onset + 7 * MINUTE, |recording, number, at| {
            let version = 1 + [onset, fixed].iter().filter(|deployed| at >= **deployed).count();
            let has_failed = number % 2 == 0 && (version == 2 || (version == 3 && !helps));
            record(requests(recording, ""), at, 5.0, has_failed);
            let versions = &mut recording.system.services.get_mut("api").unwrap().requests_by_version;
            record(
                versions.entry(version.to_string()).or_default().entry(Operation::default()).or_default(),
                at,
                5.0,
                has_failed,
            );
        });
        let hotfix = Deploy { from: "2".to_owned(), to: "3".to_owned(), ..deploy("api", fixed) };
        recording.system.deploys = vec![hotfix, deploy("api", onset)];
        assert_eq!(recording.incidents()[0].deploy(&recording.system).unwrap().to, "2");
    }
}

#[test]
fn timeouts_that_have_not_arrived_yet_are_no_recovery() {
    for end in onsets() {
        let recording = traffic(end, |recording, number, at| {
            let has_failed = at >= 27 * MINUTE && number % 2 == 0;
            if !has_failed || at + 30 * SECOND < end {
                record(requests(recording, ""), at, if has_failed { 30_000.0 } else { 20.0 }, has_failed);
            }
        });
        assert_eq!(found(&recording), ["{Failing, Slow} api"]);
    }
}

#[test]
fn failing_calls_that_are_given_up_have_ended() {
    for (after, expected) in [(2, "{Failing} fraud"), (4, "{Failing} fraud over"), (40, "{Failing} fraud over")] {
        let recording = traffic((35 + after) * MINUTE, |recording, number, start| {
            if (30 * MINUTE..35 * MINUTE).contains(&start) {
                let role = recording.call("fraud");
                recording.add(vec![Span {
                    id: number.to_string(),
                    role,
                    start,
                    ms: 1.0,
                    has_failed: true,
                    ..Span::default()
                }]);
            }
        });
        assert_eq!(found(&recording), [expected], "after {after} minutes");
    }
}

#[test]
fn older_trouble_with_calls_takes_a_drop_only_if_it_is_the_one_slowdown() {
    let with = |fraud_ms: f64, fraud_fails: bool, stock_ms: f64| {
        found(&traffic(100 * MINUTE, |recording, number, start| {
            if start < 90 * MINUTE || number % 4 == 0 {
                record(requests(recording, "/"), start, 30.0, false);
            }
            let troubles = [("fraud", 70, fraud_ms, fraud_fails), ("stock", 90, stock_ms, false)];
            for (callee, minute, ms, fails) in troubles {
                let (ms, has_failed) = if start >= minute * MINUTE { (ms, fails) } else { (10.0, false) };
                let id = format!("{callee}{number}");
                let role = recording.call(callee);
                let service = "api".to_owned();
                recording.add(vec![Span { id, service, role, start, ms, has_failed, ..Span::default() }]);
            }
        }))
    };
    assert_eq!(with(10.0, true, 10.0), ["{Failing} fraud", "{LessTraffic} api"]);
    assert_eq!(with(200.0, false, 10.0), ["{Slow} fraud > api"]);
    assert_eq!(with(200.0, false, 150.0), ["{Slow} fraud", "{Slow} stock > api"]);
}

#[test]
fn a_quiet_services_rollback_is_named_only_if_it_helped() {
    // There are four requests a minute. The requests are bad for twelve minutes, and then pause for two minutes.
    let bad = 60 * MINUTE..72 * MINUTE;
    let pause = bad.end..74 * MINUTE;
    for (ms, has_failed) in [(8.0, true), (900.0, false)] {
        let mut recording = traffic(90 * MINUTE, |recording, number, at| {
            let is_bad = bad.contains(&at);
            if number % 30 == 0 && !pause.contains(&at) {
                record(requests(recording, ""), at, if is_bad { ms } else { 8.0 }, is_bad && has_failed);
            }
        });
        recording.system.is_partial = true;
        let incidents = recording.incidents();
        assert_eq!(incidents[0].until(), Some(pause.end));
        for (at, is_named) in [(bad.end - 15 * SECOND, true), (bad.end - 2 * MINUTE, false), (80 * MINUTE, false)] {
            recording.system.deploys = vec![Deploy { is_rollback: true, ..deploy("api", at) }];
            assert_eq!(incidents[0].rollback(&recording.system).is_some(), is_named, "at second {}", at / SECOND);
        }
    }
}

#[test]
fn spans_that_are_their_own_ancestors_are_visited_once() {
    let span = |(id, parent): (&str, &str)| Span {
        id: id.into(),
        parent: parent.into(),
        role: Role::Request,
        ms: 5.0,
        ..Span::default()
    };
    let spans = [("a", "b"), ("b", "c"), ("c", "a"), ("d", "d")].map(span).to_vec();
    assert_eq!(Sample::new(&System::default(), spans, &Sample::default()).awaited().len(), 4);
}
