//! Tests of incidents that last longer than the hours that are read, on a server that restarts after each run of the
//! rules.
use super::recording::{Recording, record};
use super::requests;
use crate::judge::figures::Micros;
use crate::judge::memory::Memory;
use crate::judge::rules::Symptom;
use crate::judge::search;
use metlog_model::time::{HOUR, MINUTE, SECOND};
use std::ops::Range;

const ONSET: Micros = 3 * HOUR;
const SYMPTOMS: [Symptom; 4] = [Symptom::Silent, Symptom::Slow, Symptom::Failing, Symptom::MoreErrors];

struct Server {
    symptom: Symptom,
    faults: Vec<Range<Micros>>,
    /// True if the service has twice the requests, and still gets one request a minute during a silence.
    has_trickle: bool,
    stored: String,
}

impl Server {
    fn new(symptom: Symptom, first: Range<Micros>) -> Server {
        Server {
            symptom,
            faults: vec![first],
            has_trickle: false,
            stored: serde_json::to_string(&Memory::default()).unwrap(),
        }
    }

    /// Returns the last two to three hours before `end`, with a request every five seconds.
    fn read(&self, end: Micros) -> Recording {
        let mut recording = Recording::default();
        let start = (end / HOUR - 2) * HOUR;
        recording.system.read_from = start;
        recording.system.observed = start..end;
        for at in (start..end).step_by(5 * SECOND as usize) {
            let has = |symptom| self.symptom == symptom && self.faults.iter().any(|fault| fault.contains(&at));
            if self.has_trickle && (at % MINUTE == 0 || !has(Symptom::Silent)) {
                record(requests(&mut recording, ""), at, 30.0, false);
            }
            if !has(Symptom::Silent) {
                let ms = if has(Symptom::Slow) { 90.0 } else { 30.0 };
                record(requests(&mut recording, ""), at, ms, has(Symptom::Failing));
                let messages = &mut recording.system.services.get_mut("api").unwrap().messages;
                record(messages, at, 1.0, has(Symptom::MoreErrors));
            }
        }
        recording
    }

    /// Runs a judgement, and returns the start and end of each finding in minutes from [`ONSET`].
    fn judge(&mut self, minute: i64) -> Vec<(i64, Option<i64>)> {
        let mut system = self.read(ONSET + minute * MINUTE).system;
        let memory: Memory = serde_json::from_str(&self.stored).unwrap();
        assert!(memory.recall(&mut system, &|service| service != "api").is_empty());
        let recalled = memory.recall(&mut system, &|_| true);
        let found = search::find(&system, &recalled);
        self.stored = serde_json::to_string(&memory.after(&system, &found)).unwrap();
        assert!(found.iter().all(|it| it.episode.symptom == self.symptom), "{found:?}");
        let minutes = |at: Micros| (at - ONSET + MINUTE / 2) / MINUTE;
        found.iter().map(|it| (minutes(it.episode.since), it.episode.until.map(minutes))).collect()
    }
}

#[test]
fn an_incident_lasts_until_it_ends_and_its_relapse_is_noticed() {
    for symptom in SYMPTOMS {
        let mut server = Server::new(symptom, ONSET..ONSET + 600 * MINUTE);
        server.faults.push(ONSET + 610 * MINUTE..ONSET + 1_000 * MINUTE);
        for minute in [5, 35, 100, 130, 190, 599] {
            assert_eq!(server.judge(minute), [(0, None)], "{symptom:?} after {minute} minutes");
        }
        assert_eq!(server.judge(608), [(0, Some(600))], "{symptom:?}");
        assert_eq!(server.judge(615), [(610, None), (0, Some(600))], "{symptom:?}");
        assert_eq!(server.judge(900), [(610, None)], "{symptom:?}");
        assert_eq!(server.judge(1_010), [(610, Some(1_000))], "{symptom:?}");
        assert_eq!(server.judge(1_300), [], "{symptom:?}");
        assert_eq!(server.judge(500), [(0, None)], "{symptom:?} in the past");
    }
}

#[test]
fn a_trickle_does_not_become_usual() {
    let mut server = Server { has_trickle: true, ..Server::new(Symptom::Silent, ONSET..ONSET + 600 * MINUTE) };
    for minute in [10, 35, 190, 599] {
        assert_eq!(server.judge(minute), [(0, None)], "after {minute} minutes");
    }
    assert_eq!(server.judge(608), [(0, Some(600))]);
}

#[test]
fn what_lasts_for_more_than_three_days_is_usual() {
    for symptom in [Symptom::Silent, Symptom::Slow] {
        let mut server = Server::new(symptom, ONSET..Micros::MAX);
        assert_eq!([5, 71 * 60, 73 * 60].map(|minute| server.judge(minute).len()), [1, 1, 0], "{symptom:?}");
    }
}

#[test]
fn rows_that_were_only_late_undo_a_silence() {
    let mut server = Server::new(Symptom::Silent, ONSET..Micros::MAX);
    assert_eq!(server.judge(40), [(0, None)]);
    server.faults.clear();
    assert_eq!(server.judge(41), []);
}

#[test]
fn the_first_stored_format_is_read() {
    let mut server = Server::new(Symptom::Slow, ONSET..Micros::MAX);
    server.stored = String::from(
        r#"{"findings": [{"source": "Spans", "callees": [],
        "targets": [{"store": "", "queue": "", "host": "", "port": ""}],
        "finding": {"service": "api", "measure": "Requests", "environment": "", "operation": null,
          "episode": {"symptom": "Slow", "since": 10800000000, "until": null, "milder_since": null},
          "outcomes": {"": {"criterion": {"SlowerThan": 60.0}, "all": 60.0, "bad": 60.0, "stored": 60.0}},
          "harm": 1800.0, "usual": 0.001, "read_from": 3600000000,
          "deploy": {"service": "api", "environment": "", "at": 0, "from": "1", "to": "2", "is_rollback": false}}}]}"#,
    );
    assert_eq!(server.judge(600), [(0, None)]);
}
