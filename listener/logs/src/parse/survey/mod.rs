//! Makes the [`Plan`] of a file. It parses a sample as the file will be parsed, looks at what stayed unread, and
//! chooses the places, keys, order of dates and scale of levels on which the lines agree.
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
/// More messages than this before the first time are a log without times, and no banner.
const BANNER_MESSAGES_MAX: usize = 100;

/// The first lines of a file, and perhaps its last.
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

    /// True once it has enough of the first lines.
    pub fn is_full(&self) -> bool {
        self.lines.len() >= LINES_MAX || self.bytes >= BYTES_MAX
    }
}

/// What a sample has shown.
#[derive(Debug, Default)]
pub struct Survey {
    pub plan: Plan,
    /// The plan and its assumptions, for people.
    pub description: Vec<String>,
}

/// Reads the times of a sample while their order is unknown.
#[derive(Clone, Copy)]
struct Clock<'t> {
    times: &'t TimeReader,
    now: i64,
}

impl Clock<'_> {
    /// `None` unless the file can have been written at this time.
    fn read(self, text: &str) -> Option<i64> {
        let read = |order| self.times.stamp(text, Moment { order: Some(order), ..Moment::new(self.now) });
        let mut readings = Order::ALL.into_iter().map_while(read).map(|time| time.micros);
        readings.find(|time| *time <= self.times.latest(self.now))
    }
}

impl Parser {
    /// Surveys the file at `path` with this parser's settings, and counts nothing. The plan that was `kept` for it
    /// stays if it is settled, and was made with the same settings.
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

    /// That of the settings on which a plan depends. If a release computes it differently, files are planned anew.
    fn checksum(&self) -> u32 {
        let Parser { format, multiline, pattern, keys, times, .. } = self;
        crc32c::crc32c(format!("{:?}", (format, multiline, pattern, keys, &times.format, times.zone)).as_bytes())
    }

    /// A new plan, and how the sample is read with it.
    fn plan(&self, sample: &Sample, path: &Path, now: i64) -> (Plan, Vec<Observed>) {
        let mut parser = self.with_same_settings();
        let clock = Clock { times: &self.times, now };
        // Any order will do to find the dates.
        let mut plan = Plan { order: Some(Choice { value: Order::Month, is_guess: true }), ..Plan::default() };
        let mut messages = parser.observe(sample, path, &plan, now);
        let mut observe_after = |plan: &mut Plan, decide: &dyn Fn(&mut Plan, &[Observed])| {
            let before = plan.clone();
            decide(plan, &messages);
            if *plan != before {
                messages = parser.observe(sample, path, plan, now);
            }
        };
        // A pattern says where everything is.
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

fn time_after_banner(messages: &[Observed]) -> Option<i64> {
    // A line with only a time of day is no banner.
    let is_dated = |it: &Observed| it.time.is_some() || it.is_in_container || it.head.is_some_and(|it| it.has_time());
    let first = messages.iter().position(is_dated).filter(|first| (1..=BANNER_MESSAGES_MAX).contains(first))?;
    Some(messages[first].time?.micros)
}

/// False if times jump about, as those of bookings or birthdays do. An export may have its newest line first.
fn are_in_order(times: &[i64]) -> bool {
    let jumps = |sign: i64| times.windows(2).filter(|pair| (pair[1] - pair[0]) * sign > HOUR).count();
    jumps(1).min(jumps(-1)) <= 2 + times.len() / 8
}

/// The values for each key, in the order of their first appearance.
fn grouped<K: PartialEq, V>(pairs: impl Iterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    /// Keeps the search short if every line has other keys.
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
