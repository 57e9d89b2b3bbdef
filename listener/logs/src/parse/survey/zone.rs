//! Finds the zone that a file *shows*, for times that are written without one.
//!
//! A file is last changed when its last line is written. If the two times differ by a zone's offset, that is the zone:
//!
//! ```text
//! 2025-03-04 00:06:07 ERROR refused     written at 05:06:07 UTC, so the log's zone is -05:00
//! ```
//!
//! A line can also be late by whole hours, and a copy is changed long after its lines. So any zone but the parser's own
//! and UTC needs more: see [`judge`]. In this file, times and offsets are in seconds.
use super::{Draft, Sample};
use crate::parse::plan::Plan;
use crate::parse::read::Observed;
use crate::parse::time::{Stamp, Zone};
use crate::parse::{Parser, Previous, Source};
use chrono::FixedOffset;
use metlog_model::time::SECOND;
use serde::{Deserialize, Serialize};
use std::ops::RangeInclusive;

const DAY_SECONDS: i64 = 86_400;
/// The offsets of zones that are not whole hours, in minutes east of UTC.
const ODD_OFFSETS_MINUTES: [i64; 13] = [-570, -210, -150, 210, 270, 330, 345, 390, 525, 570, 630, 765, 825];
/// How long after its time a line may reach the file. Some logs omit the seconds.
const DELAYS_SECONDS: RangeInclusive<i64> = -5..=65;
/// A line that is this far ahead of its file's last change is read in the wrong zone. Less may be a wrong clock.
const FUTURE_SECONDS: i64 = 900;

/// The zone that a file has shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum ShownZone {
    /// The parser's own zone.
    Own,
    /// A zone this many seconds east of UTC.
    East(i32),
}

impl ShownZone {
    /// The zone, unless it is the parser's own.
    pub(crate) fn other(self) -> Option<Zone> {
        match self {
            ShownZone::Own => None,
            ShownZone::East(east) => FixedOffset::east_opt(east).map(Zone::Fixed),
        }
    }
}

/// What the ends of a file say about its zone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ZoneEvidence {
    /// The lines state their zone, or have no times.
    Needless,
    Unclear,
    Shown(ShownZone),
}

/// The first and the last lines of a file.
pub(crate) struct Ends {
    pub lines: Vec<String>,
    /// How many of the first lines say nothing about the last change: they are far from the end, or were read before.
    pub old: usize,
    /// Whether the lines are enough to show that the log has no times.
    pub is_long: bool,
    pub changed_at: i64,
    pub created_at: Option<i64>,
    pub is_compressed: bool,
}

impl Parser {
    /// Compares a file's newest time with its last change. `earlier` is what the log has shown before.
    pub(crate) fn find_zone(
        &self,
        ends: &Ends,
        source: &Source,
        plan: &Plan,
        earlier: Option<ShownZone>,
        now: i64,
    ) -> ZoneEvidence {
        let (old, new) = self.observe_as_written(ends, source, plan, now);
        let first = old.iter().chain(&new).find_map(|message| message.time);
        let stamps = Vec::from_iter(new.iter().filter_map(|message| message.time));
        let Some(last) = stamps.last().filter(|last| last.is_local) else {
            let is_in_container = new.iter().any(|message| message.is_in_container);
            let is_needless = !stamps.is_empty() || is_in_container || (first.is_none() && ends.is_long);
            return if is_needless { ZoneEvidence::Needless } else { ZoneEvidence::Unclear };
        };

        // Some logs give a request the time at which it began, so the last line need not be the newest.
        let dated = stamps.iter().filter(|stamp| stamp.is_local && !last.lacks_date);
        let newest = dated.max_by_key(|stamp| stamp.micros).unwrap_or(last);
        // A file is a copy if it is compressed, or if its lines span more time than it took to write. One that was
        // created after its last change has kept the original's time, and counts as the original.
        let span = first.map_or(0, |first| (newest.micros - first.micros).abs() / SECOND);
        let lifetime = ends.created_at.map(|created_at| ends.changed_at - created_at);
        let is_copy = ends.is_compressed
            || lifetime.is_some_and(|lifetime| lifetime >= 0 && span > lifetime + DELAYS_SECONDS.end());

        let own_east = self.own_zone().east_at(ends.changed_at.saturating_mul(SECOND));
        judge(newest, ends.changed_at, own_east, earlier, is_copy).map_or(ZoneEvidence::Unclear, ZoneEvidence::Shown)
    }

    /// Parses the old and the new lines as if their zone were UTC, so that each time is the one that is written.
    fn observe_as_written(
        &self,
        ends: &Ends,
        source: &Source,
        plan: &Plan,
        now: i64,
    ) -> (Vec<Observed>, Vec<Observed>) {
        let mut parser = self.with_same_settings();
        parser.times.shown = Some(Zone::default());
        parser.times.written_at = ends.changed_at.checked_mul(SECOND);
        let source = &Source { plan: plan.clone(), calendar: None, ..source.clone() };
        let previous = &Previous::default();
        let sample = |count: usize| {
            let lines = ends.lines.iter().map(String::as_str).zip(1..).take(count).collect();
            Sample { lines, start: 0, is_full: true, source, previous, now }
        };
        let observe = |plan: &Plan| {
            let [old, mut all] = [ends.old, ends.lines.len()].map(|count| {
                let sample = &sample(count);
                let mut draft =
                    Draft { sample, parser: parser.with_same_settings(), plan: plan.clone(), messages: Vec::new() };
                draft.observe();
                draft.messages
            });
            let new = all.split_off(old.len().min(all.len()));
            (old, new)
        };

        let (old, new) = observe(plan);
        if new.iter().any(|message| message.time.is_some() || message.is_in_container) {
            return (old, new);
        }
        observe(&parser.survey(&sample(ends.lines.len())))
    }
}

/// The zone in which the `newest` time, as it is written, fits a file that was last changed at `changed_at`.
fn judge(
    newest: &Stamp,
    changed_at: i64,
    own_east: i32,
    earlier: Option<ShownZone>,
    is_copy: bool,
) -> Option<ShownZone> {
    // How long before the last change the line was written, if its zone has this offset.
    let delay = |east: i64| {
        let delay = changed_at.saturating_sub(newest.micros.div_euclid(SECOND) - east);
        if newest.lacks_date {
            (delay % DAY_SECONDS + DAY_SECONDS * 3 / 2) % DAY_SECONDS - DAY_SECONDS / 2
        } else {
            delay
        }
    };
    let fits = |east: &i64| DELAYS_SECONDS.contains(&delay(*east));
    let utc = ShownZone::East(0);
    if fits(&own_east.into()) {
        return Some(ShownZone::Own);
    }
    if fits(&0) {
        return Some(utc);
    }

    // For a time of day, offsets that are a day apart fit alike, so the common ones come first.
    let hours = (-11..=14).chain([-12]).map(|hours| hours * 3_600);
    let mut offsets = hours.chain(ODD_OFFSETS_MINUTES.map(|minutes| minutes * 60));
    let fitting = offsets.find(fits).map(|east| ShownZone::East(east as i32));
    let east_so_far = if let Some(ShownZone::East(east)) = earlier { east } else { own_east };
    let is_in_future = !newest.lacks_date && delay(east_so_far.into()) < -FUTURE_SECONDS;
    if !is_in_future {
        // Once a log has shown one of the two usual zones, a line that is hours behind is just late.
        let is_usual = earlier == Some(ShownZone::Own) || earlier == Some(utc);
        return fitting.filter(|_| !is_copy && !is_usual);
    }

    // No line is from the future, so the zone so far is wrong. If the last change proves no other, UTC is likeliest.
    let may_be_utc = earlier.is_none() && delay(0) > 0;
    fitting.filter(|_| !is_copy).or(may_be_utc.then_some(utc)).or(fitting)
}
