//! Makes the [`Plan`] of a log, which says how to read the lines that no known layout or usual key explains.
//!
//! A *survey* parses a sample of lines with the plan so far, and looks at what was not
//! recognised. It then adds the places, keys, order of dates and scale of levels on which the lines agree. The
//! `planner` decides which lines are sampled.
//!
//! ```text
//! web1 cart 2025-03-04 05:06:07 I paid     No layout matches these lines. They agree on a time after two columns,
//! web2 mail 2025-03-04 05:06:08 W slow     and then on a letter for the level, so the plan gets both places.
//! ```
//!
//! - The *order* says whether a date such as `03/04/25` begins with the month, the day or the year.
//! - A *banner* is the messages without a time that precede a file's first time.
mod dates;
mod describe;
mod keys;
mod names;
mod places;
mod planner;
mod scale;
mod zone;

pub(crate) use planner::Planner;
pub(crate) use zone::{Ends, ShownZone, ZoneEvidence};

use super::join::{Joiner, Settled};
use super::plan::{Choice, Plan};
use super::read::Observed;
use super::time::{Moment, Order, TimeReader};
use super::{Parsed, Parser, Previous, Source};
use metlog_model::time::HOUR;

/// The longest banner, in messages. A file with more messages before its first time counts as a log without times.
const BANNER_MESSAGES_MAX: usize = 100;
/// A sample from the middle of a file needs this many messages to show a new format. Fewer messages may be stray lines,
/// so only keys whose names are beyond doubt are taken from them.
const NEW_FORMAT_MESSAGES_MIN: usize = 4;
/// The most keys or places that a plan keeps for one purpose.
const CHOICES_MAX: usize = 8;
/// The most lines in the description of a plan.
const DESCRIPTION_LINES_MAX: usize = 12;

/// Consecutive lines of a file.
struct Sample<'s> {
    /// The lines, each with the offset of its end.
    lines: Vec<(&'s str, u64)>,
    /// The offset of the first line.
    start: u64,
    /// False if the end of the file has cut the sample short.
    is_full: bool,
    /// The file, with the plan so far.
    source: &'s Source,
    /// The parser's state after the file's earlier lines.
    previous: &'s Previous,
    now: i64,
}

/// Reads the times of a sample while the order of day, month and year is still unknown.
#[derive(Clone, Copy)]
struct Timekeeper<'t> {
    times: &'t TimeReader,
    now: i64,
}

impl Timekeeper<'_> {
    /// Reads a time in the first order of dates that does not put it more than a day after the file was last written.
    fn read(self, text: &str) -> Option<i64> {
        let read = |order| self.times.stamp(text, Moment { order: Some(order), ..Moment::new(self.now) });
        let mut readings = Order::ALL.into_iter().map_while(read).map(|time| time.micros);
        readings.find(|time| *time <= self.times.latest(self.now))
    }
}

/// A plan that is being extended, and the sample's messages as that plan parses them.
struct Draft<'s> {
    sample: &'s Sample<'s>,
    parser: Parser,
    plan: Plan,
    messages: Vec<Observed>,
}

impl Draft<'_> {
    /// Applies one decision, and parses the sample again if the plan has changed.
    fn decide(&mut self, decision: impl FnOnce(&mut Plan, &[Observed])) {
        let before = self.plan.clone();
        decision(&mut self.plan, &self.messages);
        if self.plan != before {
            self.observe();
        }
    }

    /// Parses the sample with the plan, and records how each message was read.
    fn observe(&mut self) {
        let Sample { lines, start, source, previous, now, .. } = self.sample;
        let mut source = Source { plan: self.plan.clone(), ..(*source).clone() };
        // The first sample is parsed from scratch. A later sample keeps what the earlier lines have shown about the
        // file's layout, and treats everything before its start as already `passed` on.
        let previous = if *start == 0 {
            source.table = None;
            &mut Previous::default()
        } else {
            let Previous { shown, has_prefixes, .. } = **previous;
            &mut Previous { passed: [*start; 2], shown, has_prefixes, ..Previous::default() }
        };
        let mut joiner = Joiner::from_source(source);
        // While `observed` is set, the parser records how it reads each message. The messages themselves are not
        // needed.
        self.parser.observed = Some(Vec::new());
        let mut ignore = |_: Parsed<'_>| ();
        let mut output = self.parser.output(previous, *now, &mut ignore);
        for (line, end) in lines {
            joiner.push_str(line, (), *end, &mut output);
        }
        joiner.flush(Settled::ALL, &mut output);
        self.messages = self.parser.observed.take().unwrap_or_default();
    }
}

impl Parser {
    /// A checksum of the settings on which a plan depends. If a release computes it differently, logs are planned anew.
    fn checksum(&self) -> u32 {
        let Parser { format, multiline, pattern, keys, times, .. } = self;
        crc32c::crc32c(format!("{:?}", (format, multiline, pattern, keys, &times.format, times.zone())).as_bytes())
    }

    /// Returns the plan so far, extended by what the sample shows. The parser's counts stay as they are.
    fn survey(&self, sample: &Sample<'_>) -> Plan {
        let before = &sample.source.plan;
        let mut draft = Draft { sample, parser: self.with_same_settings(), plan: before.clone(), messages: Vec::new() };
        // The order of dates is decided below. Until then, any order is enough to find the dates.
        draft.plan.order.get_or_insert(Choice { value: Order::Month, is_guess: true });
        draft.observe();
        self.find_columns(&mut draft);
        // Drop the provisional order, and decide the real order and the scale from the dates and levels now found.
        draft.plan.order = before.order;
        dates::decide(&mut draft.plan, &draft.messages, self.times.last_written(sample.now));
        draft.plan.scale = scale::decide(before.scale, &draft.messages);
        if draft.plan.order.is_some() || draft.plan.scale.is_some() {
            draft.observe();
        }
        let Draft { mut plan, messages, .. } = draft;
        if sample.start == 0 {
            plan.first_time = time_after_banner(&messages);
        }
        if !messages.is_empty() {
            self.update_description(&mut plan, &messages, sample);
        }
        plan
    }

    /// Extends the plan so that it finds the time and the level of the messages that lack them. Each decision sees the
    /// sample as the earlier decisions parse it, so the place of the level is chosen after that of the time.
    fn find_columns(&self, draft: &mut Draft<'_>) {
        let keeper = Timekeeper { times: &self.times, now: draft.sample.now };
        let is_first = draft.sample.start == 0;
        let is_short = !is_first && draft.messages.len() < NEW_FORMAT_MESSAGES_MIN;
        // A sample that begins at a stray line, and that the end of the file cuts short, may consist mostly of such
        // lines.
        let needs_proof = !is_first && !draft.sample.is_full;
        // A user's pattern already says where the time and the level are.
        let has_pattern = self.pattern.is_some();
        if !has_pattern {
            // Measured against this many lines, no key of a short sample is in half of the lines.
            let lines_min = if is_short { 2 * NEW_FORMAT_MESSAGES_MIN } else { 0 };
            draft.decide(|plan, messages| keys::decide(plan, messages, lines_min, &self.keys, keeper));
        }
        if is_short {
            return;
        }
        if !has_pattern {
            draft.decide(|plan, messages| plan.has_json_after_header |= places::have_json_after_header(messages));
            draft.decide(|plan, messages| {
                add_choices(&mut plan.places.times, places::for_times(messages, keeper, is_first))
            });
            draft.decide(|plan, messages| add_choices(&mut plan.pair_keys, keys::choose_pair_keys(messages, keeper)));
            draft.decide(|plan, messages| places::decide_level(&mut plan.places, messages, needs_proof));
        }
        draft.decide(|plan, messages| plan.has_clocks |= have_clocks(messages, needs_proof));
    }

    /// Describes the first lines of a file, or adds what later lines have changed in the plan.
    fn update_description(&self, plan: &mut Plan, messages: &[Observed], sample: &Sample<'_>) {
        let before = &sample.source.plan;
        let columns = describe::columns(plan, messages);
        let mut lines = describe::assumptions(plan, messages, self, sample.now);
        if sample.start == 0 {
            lines.insert(0, format!("plan: {columns}"));
            plan.description = lines;
            return;
        }
        // Add nothing if the plan reads lines as before. `last_date` and `message_key` do not affect how lines are
        // read.
        if *plan == (Plan { last_date: plan.last_date, message_key: plan.message_key.clone(), ..before.clone() }) {
            return;
        }
        if !plan.description.iter().any(|line| line.ends_with(&columns)) {
            lines.insert(0, format!("later: {columns}"));
        }
        // Append each line, and remove any earlier copy of the line.
        for line in lines {
            plan.description.retain(|earlier| *earlier != line);
            plan.description.push(line);
        }
        // Keep the first line, which describes the start of the file.
        while plan.description.len() > DESCRIPTION_LINES_MAX {
            plan.description.remove(1);
        }
    }
}

/// Puts the `new` choices before the earlier ones, which remain for the lines of the log's other formats.
fn add_choices<T: PartialEq>(choices: &mut Vec<T>, new: impl IntoIterator<Item = T>) {
    let new = Vec::from_iter(new.into_iter().filter(|choice| !choices.contains(choice)));
    choices.splice(..0, new);
    choices.truncate(CHOICES_MAX);
}

/// Whether most of the messages' times are a time of day without a date. With `needs_proof`, several messages must have
/// such a time, and hardly any may have a date.
fn have_clocks(messages: &[Observed], needs_proof: bool) -> bool {
    let clocks = messages.iter().filter(|message| message.has_clock).count();
    let dates = messages.iter().filter(|message| message.time.is_some() && !message.has_clock).count();
    // Some loggers indent a line instead of repeating its time.
    let unindented = messages.iter().filter(|message| !message.line.starts_with(' ')).count();
    let is_proved = clocks >= NEW_FORMAT_MESSAGES_MIN && clocks >= dates * 9;
    // Clocks must outnumber dates, and be in at least a tenth of the unindented messages.
    clocks > dates && clocks * 10 >= unindented && (is_proved || !needs_proof)
}

/// The file's first time, if a short run of undated messages precedes it.
fn time_after_banner(messages: &[Observed]) -> Option<i64> {
    // A line that has a time of day but no date is not part of a banner.
    let is_dated = |message: &Observed| {
        message.time.is_some() || message.is_in_container || message.head.is_some_and(|head| head.has_time())
    };
    let first = messages.iter().position(is_dated).filter(|first| (1..=BANNER_MESSAGES_MAX).contains(first))?;
    Some(messages[first].time?.micros)
}

/// Whether times are roughly sorted, unlike the times of bookings or birthdays. Either direction counts, because an
/// export may have its newest line first.
fn are_in_order(times: &[i64]) -> bool {
    // Count the jumps of more than an hour in each direction. In the rarer direction, a few are tolerated.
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
