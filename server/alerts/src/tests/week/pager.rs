//! Steps a clock through an application's week, with the real incident analysis and the real alert state.
//!
//! Judging each minute would take too long. The end of each hour is therefore judged first, which reveals that hour's
//! episodes. Only the minutes around these episodes, planted faults and late rows are then judged one by one.
use super::story::{Change, Event, Story};
use super::traffic::Traffic;
use crate::state::Phase;
use crate::tests::incidents::Pager;
use metlog_incidents::{Memory, Report};
use metlog_model::time::{HOUR, MINUTE, SECOND, minute_of};
use metlog_reports::range::Micros;
use std::collections::BTreeSet;
use std::ops::Range;

/// How long after a minute the rule is evaluated.
const DELAY: Micros = 5 * SECOND;
/// After something has begun, every minute is judged for this long.
const CLOSELY: Micros = 8 * MINUTE;
/// The step while an episode is young or an alert is open. The rule's window has the same length.
const STEP: Micros = 5 * MINUTE;

/// A notification of a new alert, or a repeated notification of an open one.
#[derive(Debug)]
pub(super) struct Page {
    pub(super) at: Micros,
    pub(super) cause: String,
    pub(super) summary: String,
    /// When an alert with the same cause next resolved.
    pub(super) resolved: Option<Micros>,
}

/// Returns the pages during `time`, and the number of alerts that were still open at the end.
pub(super) fn pages(story: &Story, traffic: &Traffic<'_>, time: Range<Micros>) -> (Vec<Page>, usize) {
    let judge = |length: Micros, now: Micros, memory: &Memory| {
        Report::from_figures(traffic.system(now - length, now), &|time| traffic.traces(time), memory)
    };
    let mut due = BTreeSet::new();
    for event in &story.events {
        let is_fault = story.faults.iter().any(|it| it.node == event.node && it.time.contains(&event.time.start));
        if is_fault || matches!(event.change, Change::Late | Change::Restart) {
            due.extend(minutes(event.time.start..event.time.start + CLOSELY, MINUTE));
        }
    }
    let mut pager = Pager::new();
    let mut memory = Memory::default();
    let mut pages: Vec<Page> = Vec::new();
    for hour in time.step_by(HOUR as usize) {
        let end = hour + HOUR;
        let ahead = Report::from_figures(traffic.system(hour, end + DELAY), &|_| Vec::new(), &memory);
        for member in ahead.incidents.iter().flat_map(|incident| &incident.members) {
            let until = member.until.map_or(end, |until| until + MINUTE);
            due.extend(minutes(member.since..until.min(member.since + CLOSELY), MINUTE));
            due.extend(minutes(member.since..until.min(member.since + HOUR), STEP));
        }
        due.extend(ahead.incidents.iter().any(|incident| incident.until.is_none()).then_some(end));
        let mut last = hour;
        while let Some(at) = due.range(last + 1..).next().copied().filter(|at| *at <= end) {
            let restarts = |it: &Event| it.change == Change::Restart && (last..at).contains(&it.time.end);
            if story.events.iter().any(restarts) {
                pager.restart();
                memory = serde_json::from_str(&serde_json::to_string(&memory).unwrap()).unwrap();
            }
            let report = judge(STEP, at + DELAY, &memory);
            memory = report.memory.unwrap();
            for tracked in pager.evaluate(report.incidents, at + DELAY) {
                let cause = tracked.alert.labels["cause"].clone();
                if tracked.alert.phase == Phase::Firing {
                    pages.push(Page { at: at + DELAY, cause, summary: tracked.alert.summary, resolved: None });
                } else {
                    for page in pages.iter_mut().filter(|page| page.cause == cause) {
                        page.resolved.get_or_insert(at + DELAY);
                    }
                }
            }
            due.extend((pager.open() > 0).then_some((at + STEP) / STEP * STEP));
            last = at;
        }
        if last < end {
            memory = ahead.memory.unwrap();
        }
    }
    (pages, pager.open())
}

/// Returns the ends of the minutes in `time`, `step` apart.
fn minutes(time: Range<Micros>, step: Micros) -> impl Iterator<Item = Micros> {
    (minute_of(time.start) + MINUTE..time.end + MINUTE).step_by(step as usize)
}
