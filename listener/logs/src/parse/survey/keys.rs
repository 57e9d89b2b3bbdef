//! Chooses the keys of the time, severity and text for structured lines that lack the usual keys. The choice depends on
//! both the names of the keys and their values.
//!
//! The input is a sample of parsed messages, in which a [`Keyed`] holds the fields of one structured line. The chosen
//! keys go into the log's plan.
//!
//! A key's [`Fit`] rates its name as the name of the line's time. From best to worst, the ratings are `Own`
//! (`log_timestamp`), `Likely` (`created_at`), `Possible` (`flow.endTime`) and `Unknown`. A name is *beyond doubt* if
//! its fit is `Own`. The [`Timekeeper`] reads a value as a time, whatever the order of its day and month.
use super::names::{self, Fit};
use super::{Timekeeper, add_choices, are_in_order, grouped};
use crate::parse::head::Head;
use crate::parse::keys::Keys;
use crate::parse::plan::{Choice, Plan};
use crate::parse::read::{Keyed, Observed};
use crate::parse::{columns, severity};
use metlog_model::time::SECOND;
use metlog_model::wire::Severity;
use std::cmp::Reverse;

/// The most time keys that one sample yields. A file may mix the lines of several programs, each with its own key.
const TIME_KEYS_MAX: usize = 4;

/// A key that may hold the time of a line.
struct TimeCandidate<'k> {
    key: &'k str,
    fit: Fit,
    /// How many lines have a time under the key.
    lines: usize,
}

/// Adds the chosen keys to the plan. Skips any column whose key the user has `named`. A key must be common among the
/// structured lines, unless its name is convincing. If there are fewer than `lines_min` such lines, the key's share is
/// measured against `lines_min`, so that a few stray lines prove nothing.
pub(super) fn decide(plan: &mut Plan, messages: &[Observed], lines_min: usize, named: &Keys, keeper: Timekeeper<'_>) {
    let mut all = Vec::new();
    let mut without_time = Vec::new();
    let mut without_level = Vec::new();
    for message in messages {
        // pino's lines are left out: any key that pino does not write itself is the application's data.
        let Some(line) = message.keyed.as_ref().filter(|line| !columns::is_pino(&line.fields)) else { continue };
        all.push(line);
        if message.time.is_none() && !message.is_in_container {
            without_time.push(line);
        }
        if message.severity.is_none() {
            without_level.push(line);
        }
    }
    let total = all.len().max(lines_min);
    if named.time.is_none() {
        add_choices(&mut plan.time_keys, choose_time_keys(without_time, total, keeper));
    }
    if named.severity.is_none() {
        add_choices(&mut plan.severity_keys, choose_severity_key(&without_level, total));
    }
    if named.message.is_none() && plan.message_key.is_none() {
        plan.message_key = choose_text_key(&all);
    }
    // If most lines lack a level and wrap another program's line, the parser should look inside their text.
    let inner_lines = without_level.iter().filter(|line| has_inner_line(line, keeper)).count();
    plan.has_inner_lines |= inner_lines * 2 > total;
}

/// Whether the text of a structured line is JSON, or begins with a time.
fn has_inner_line(line: &Keyed, keeper: Timekeeper<'_>) -> bool {
    let Some(text) = line.message_key.as_ref().and_then(|key| line.fields.get(key)) else { return false };
    text.starts_with("{\"") || Head::from_layouts(text, keeper.times).is_some_and(|head| head.has_time())
}

/// Chooses the time keys for text lines whose only times are `key=TIME` pairs. A sentence may quote such a pair, so the
/// key's name must suggest a time, and most lines must have the key unless its name is beyond doubt.
pub(super) fn choose_pair_keys(messages: &[Observed], keeper: Timekeeper<'_>) -> Vec<Choice<String>> {
    let undated = messages.iter().filter(|message| message.time.is_none());
    let undated = Vec::from_iter(undated.filter_map(|message| message.pairs.as_ref()));
    let mut keys = choose_time_keys(undated.clone(), undated.len(), keeper);
    keys.retain(|key| names::fit_for_time(&key.value) != Some(Fit::Unknown));
    let dated = undated.iter().filter(|line| keys.iter().any(|key| line.fields.get(&key.value).is_some())).count();
    let is_evident = dated >= 2 && keys.iter().all(|key| !key.is_guess);
    let is_usual = dated * 2 > undated.len();
    // In either case, at least a tenth of all messages must get a time from the keys.
    if (is_evident || is_usual) && dated * 10 >= messages.len() { keys } else { Vec::new() }
}

/// The keys and values of these lines, except the items of lists.
fn members<'l>(lines: &[&'l Keyed]) -> impl Iterator<Item = (&'l str, &'l str)> {
    lines.iter().flat_map(|line| line.fields.iter()).filter(|(key, _)| !key.contains('['))
}

fn count_with_key(lines: &[&Keyed], key: &str) -> usize {
    lines.iter().filter(|line| line.fields.get(key).is_some()).count()
}

/// Repeatedly chooses the best time key for the lines that are still `undated`. `total` is the number of structured
/// lines.
fn choose_time_keys(mut undated: Vec<&Keyed>, total: usize, keeper: Timekeeper<'_>) -> Vec<Choice<String>> {
    let mut chosen = Vec::new();
    while chosen.len() < TIME_KEYS_MAX {
        let candidates = time_candidates(&undated, total, keeper);
        // Prefer the most fitting name, then the most lines, and then the least nested key.
        let best = candidates
            .iter()
            .min_by_key(|candidate| (candidate.fit, Reverse(candidate.lines), candidate.key.matches('.').count()));
        let Some(best) = best else { break };
        // The choice is a guess if another well-named key gives some line a different time.
        let mut rivals = candidates.iter().filter(|other| other.fit <= Fit::Likely);
        let has_rival = rivals.any(|rival| undated.iter().any(|line| times_differ(line, best.key, rival.key, keeper)));
        chosen.push(Choice { value: best.key.to_owned(), is_guess: best.fit != Fit::Own || has_rival });
        undated.retain(|line| line.fields.get(best.key).is_none());
    }
    chosen
}

/// The keys whose values are nearly all times. Unless a key's name is beyond doubt, the key must also be common, and
/// its times in order.
fn time_candidates<'l>(undated: &[&'l Keyed], total: usize, keeper: Timekeeper<'_>) -> Vec<TimeCandidate<'l>> {
    let times = members(undated).filter_map(|(key, value)| Some((key, read_time(key, value, keeper)?)));
    let mut candidates = Vec::new();
    for (key, times) in grouped(times) {
        let Some(fit) = names::fit_for_time(key) else { continue };
        // A key is common in half of the lines, or in a fifth if its name suggests a time.
        let is_common = if fit == Fit::Unknown { times.len() * 2 >= total } else { times.len() * 5 >= total };
        let is_likely = fit == Fit::Own || (is_common && are_in_order(&times));
        // At least 90% of the key's values must be times.
        if is_likely && times.len() * 10 >= count_with_key(undated, key) * 9 {
            candidates.push(TimeCandidate { key, fit, lines: times.len() });
        }
    }
    candidates
}

/// Whether a line has times under both keys, and these are a second or more apart.
fn times_differ(line: &Keyed, key: &str, other_key: &str, keeper: Timekeeper<'_>) -> bool {
    let read = |key: &str| keeper.read(line.fields.get(key)?);
    let (Some(time), Some(other)) = (read(key), read(other_key)) else { return false };
    (time - other).abs() >= SECOND
}

/// Reads a value as a time. A number counts only if its key suggests a time, and it is too large for a duration.
fn read_time(key: &str, value: &str, keeper: Timekeeper<'_>) -> Option<i64> {
    const YEAR_2005: i64 = 1_104_537_600 * SECOND;
    let time = keeper.read(value)?;
    if value.parse::<f64>().is_err() {
        return Some(time);
    }
    let suggests_time = names::fit_for_time(key).is_some_and(|fit| fit != Fit::Unknown);
    (suggests_time && time >= YEAR_2005).then_some(time)
}

/// Chooses the key whose values are levels. Unless the key's name suggests a level, nearly all values must be levels,
/// and one must be `info` or `warning`, because `error` is also an outcome.
fn choose_severity_key(lines: &[&Keyed], total: usize) -> Option<String> {
    let levels = members(lines).filter(|(_, value)| severity::from_word(value.trim()).is_some());
    let mut candidates = Vec::new();
    for (key, levels) in grouped(levels) {
        let present = count_with_key(lines, key);
        let mut severities = levels.iter().filter_map(|name| Severity::find(name.trim()));
        let is_telling = severities.any(|severity| [Severity::INFORMATIONAL, Severity::WARNING].contains(&severity));
        let is_named = names::is_for_level(key) && levels.len() * 2 > present;
        // Levels make up 90% of the values, and are in more than half of all lines.
        let is_evident = is_telling && levels.len() * 10 >= present * 9 && levels.len() * 2 > total;
        if is_named || is_evident {
            candidates.push((key, is_named, levels.len()));
        }
    }
    // Prefer a key whose name suggests a level, and then the key with the most levels.
    let best = candidates.into_iter().min_by_key(|(_, is_named, lines)| Reverse((*is_named, *lines)));
    best.map(|(key, ..)| key.to_owned())
}

/// Chooses a key whose name suggests a text, and which at least 80% of the lines have instead of a usual message key.
fn choose_text_key(all: &[&Keyed]) -> Option<String> {
    let lines = Vec::from_iter(all.iter().copied().filter(|line| !line.has_message));
    let texts = members(&lines).filter(|(_, value)| value.contains(char::is_alphabetic));
    for (key, texts) in grouped(texts) {
        if texts.len() * 5 >= all.len() * 4 && names::is_for_text(key) {
            return Some(key.to_owned());
        }
    }
    None
}
