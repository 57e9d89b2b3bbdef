//! Makes the [`Plan`] of a file. A *survey* parses a sample of the file's lines, and looks at what was not recognised.
//! It then chooses the places, keys, order of dates and scale of levels on which the lines agree.
mod dates;
mod describe;
mod keys;
mod names;
mod places;
mod scale;

use super::join::{Joiner, Settled};
use super::plan::{Choice, Plan};
use super::read::Observed;
use super::time::{Moment, Order, TimeReader};
use super::{Parsed, Parser, Previous};
use metlog_model::time::HOUR;
use std::path::Path;

const LINES_MAX: usize = 256;
const BYTES_MAX: usize = 128 << 10;
/// The longest banner, in messages. A file with more messages before its first time counts as a log without times.
const BANNER_MESSAGES_MAX: usize = 100;

/// The first lines of a file, and possibly its last lines.
#[derive(Debug, Default)]
pub struct Sample {
    lines: Vec<String>,
    bytes: usize,
}

impl Sample {
    pub fn push(&mut self, line: &str) {
        self.bytes += line.len();
        if line.len() <= BYTES_MAX {
            self.lines.push(line.to_owned());
        }
    }

    /// Whether the sample has enough of the file's first lines.
    pub fn is_full(&self) -> bool {
        self.lines.len() >= LINES_MAX || self.bytes >= BYTES_MAX
    }
}

/// The result of surveying a sample.
#[derive(Debug, Default)]
pub struct Survey {
    pub plan: Plan,
    /// The plan and its assumptions, described for the user.
    pub description: Vec<String>,
}

/// Reads the times of a sample while the order of day, month and year is still unknown.
#[derive(Clone, Copy)]
struct Clock<'t> {
    times: &'t TimeReader,
    now: i64,
}

impl Clock<'_> {
    /// Reads a time in the first order of dates that does not put it more than a day after the file was last written.
    fn read(self, text: &str) -> Option<i64> {
        let read = |order| self.times.stamp(text, Moment { order: Some(order), ..Moment::new(self.now) });
        let mut readings = Order::ALL.into_iter().map_while(read).map(|time| time.micros);
        readings.find(|time| *time <= self.times.latest(self.now))
    }
}

impl Parser {
    /// Surveys the file at `path` with this parser's settings, without changing the parser's counts. The file's earlier
    /// plan, `kept`, is reused if it is final and was made with the same settings.
    pub(crate) fn survey(&self, sample: &Sample, path: &Path, kept: &Plan, now: i64) -> Survey {
        if self.is_verbatim() {
            return Survey::default();
        }
        let (plan, messages) = match kept.settled_with == Some(self.checksum()) {
            true => (kept.clone(), self.with_same_settings().observe(sample, path, kept, now)),
            false => self.plan(sample, path, now),
        };
        Survey { description: describe::lines(&plan, &messages, &self.times, now), plan }
    }

    /// A checksum of the settings on which a plan depends. If a release computes it differently, files are planned
    /// anew.
    fn checksum(&self) -> u32 {
        let Parser { format, multiline, pattern, keys, times, .. } = self;
        crc32c::crc32c(format!("{:?}", (format, multiline, pattern, keys, &times.format, times.zone)).as_bytes())
    }

    /// Makes a new plan. Also returns how the sample's messages are parsed with that plan.
    fn plan(&self, sample: &Sample, path: &Path, now: i64) -> (Plan, Vec<Observed>) {
        let mut parser = self.with_same_settings();
        let clock = Clock { times: &self.times, now };
        // Start with an arbitrary order, which is enough to find the dates.
        let mut plan = Plan { order: Some(Choice { value: Order::Month, is_guess: true }), ..Plan::default() };
        let mut messages = parser.observe(sample, path, &plan, now);
        // Applies one decision, and parses the sample again if the plan has changed.
        let mut observe_after = |plan: &mut Plan, decide: &dyn Fn(&mut Plan, &[Observed])| {
            let before = plan.clone();
            decide(plan, &messages);
            if *plan != before {
                messages = parser.observe(sample, path, plan, now);
            }
        };
        // A user's pattern already says where the time and the level are.
        if self.pattern.is_none() {
            observe_after(&mut plan, &|plan, messages| keys::decide(plan, messages, &self.keys, clock));
            observe_after(&mut plan, &|plan, messages| {
                plan.has_json_after_header = places::have_json_after_header(messages)
            });
            observe_after(&mut plan, &|plan, messages| plan.places.times = places::for_times(messages, clock));
            observe_after(&mut plan, &|plan, messages| plan.pair_keys = keys::for_pairs(messages, clock));
            observe_after(&mut plan, &|plan, messages| places::decide_level(&mut plan.places, messages));
        }
        plan.order = dates::order(&messages, self.times.last_written(now));
        plan.scale = scale::decide(&messages);
        if plan.order.is_some() || plan.scale.is_some() {
            messages = parser.observe(sample, path, &plan, now);
        }
        plan.first_time = time_after_banner(&messages);
        let has_times = messages.is_empty() || messages.iter().any(|it| it.time.is_some() || it.is_in_container);
        plan.settled_with = (sample.is_full() && has_times && !plan.guesses_order()).then(|| self.checksum());
        (plan, messages)
    }

    /// Parses the sample with `plan`, and returns how each message was read.
    fn observe(&mut self, sample: &Sample, path: &Path, plan: &Plan, now: i64) -> Vec<Observed> {
        let mut joiner = Joiner::new(path);
        joiner.set_plan(plan);
        self.observed = Some(Vec::new());
        let mut previous = Previous::default();
        let mut ignore = |_: Parsed<'_>| ();
        let mut output = self.output(&mut previous, now, &mut ignore);
        for (line, number) in sample.lines.iter().zip(1..) {
            joiner.push_str(line, (), number, &mut output);
        }
        joiner.flush(Settled::ALL, &mut output);
        self.observed.take().unwrap_or_default()
    }
}

/// The file's first time, if a short run of undated messages precedes it.
fn time_after_banner(messages: &[Observed]) -> Option<i64> {
    // A line that has a time of day but no date is not part of a banner.
    let is_dated = |it: &Observed| it.time.is_some() || it.is_in_container || it.head.is_some_and(|it| it.has_time());
    let first = messages.iter().position(is_dated).filter(|first| (1..=BANNER_MESSAGES_MAX).contains(first))?;
    Some(messages[first].time?.micros)
}

/// Whether times are roughly sorted, unlike the times of bookings or birthdays. Either direction counts, because an
/// export may have its newest line first.
fn are_in_order(times: &[i64]) -> bool {
    let jumps = |sign: i64| times.windows(2).filter(|pair| (pair[1] - pair[0]) * sign > HOUR).count();
    jumps(1).min(jumps(-1)) <= 2 + times.len() / 8
}

/// Groups values by key, with the keys in the order of their first appearance.
fn grouped<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    /// Keeps the linear search short if every line has different keys.
    const GROUPS_MAX: usize = 200;
    let mut groups = Vec::<(K, Vec<V>)>::new();
    for (key, value) in pairs {
        match groups.iter().position(|(known, _)| *known == key) {
            Some(at) => groups[at].1.push(value),
            None if groups.len() < GROUPS_MAX => groups.push((key, vec![value])),
            None => (),
        }
    }
    groups
}
