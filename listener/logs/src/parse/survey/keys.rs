//! Chooses the keys of the time, severity and text for structured lines that lack the usual keys. The choice depends on
//! both the names of the keys and their values.
use super::names::{self, Fit};
use super::{Clock, are_in_order, grouped};
use crate::parse::head::Head;
use crate::parse::keys::Keys;
use crate::parse::plan::{Choice, Plan};
use crate::parse::read::{Keyed, Observed};
use crate::parse::{columns, severity};
use metlog_model::time::SECOND;
use metlog_model::wire::Severity;
use std::cmp::Reverse;

/// The most time keys in a plan. A file may mix the lines of several programs, each with its own key.
const TIME_KEYS_MAX: usize = 4;

/// Stores the chosen keys in the plan. Skips any column whose key the user has named.
pub(super) fn decide(plan: &mut Plan, messages: &[Observed], named: &Keys, clock: Clock<'_>) {
    // pino's lines are left out: any key that pino does not write itself is the application's data.
    let lines = |lacks: fn(&Observed) -> bool| {
        let keyed = messages.iter().filter(|it| lacks(it)).filter_map(|it| it.keyed.as_ref());
        Vec::from_iter(keyed.filter(|it| !columns::is_pino(&it.fields)))
    };
    let all = lines(|_| true);
    if named.time.is_none() {
        plan.time_keys = for_time(lines(|it| it.time.is_none() && !it.is_in_container), all.len(), clock);
    }
    if named.severity.is_none() {
        plan.severity_key = for_severity(&lines(|it| it.severity.is_none()), all.len());
    }
    if named.message.is_none() {
        plan.message_key = for_text(&all);
    }
    let has_inner_line = |line: &&Keyed| {
        let text = line.message_key.as_ref().and_then(|key| line.fields.get(key));
        text.is_some_and(|text| {
            text.starts_with("{\"") || Head::from_layouts(text, clock.times).is_some_and(|it| it.has_time())
        })
    };
    plan.has_inner_lines = lines(|it| it.severity.is_none()).into_iter().filter(has_inner_line).count() * 2 > all.len();
}

/// Chooses the time keys for text lines whose only times are `key=TIME` pairs. A sentence may quote such a pair, so the
/// key's name must suggest a time, and most lines must have the key unless its name is beyond doubt.
pub(super) fn for_pairs(messages: &[Observed], clock: Clock<'_>) -> Vec<Choice<String>> {
    let undated = Vec::from_iter(messages.iter().filter_map(|it| it.pairs.as_ref()));
    let mut keys = for_time(undated.clone(), undated.len(), clock);
    keys.retain(|key| names::fit_for_time(&key.value) != Some(Fit::Unknown));
    let dated = undated.iter().filter(|line| keys.iter().any(|key| line.fields.get(&key.value).is_some())).count();
    let is_evident = dated >= 2 && keys.iter().all(|key| !key.is_guess);
    if (is_evident || dated * 2 > undated.len()) && dated * 10 >= messages.len() { keys } else { Vec::new() }
}

/// The keys and values of these lines, except the items of lists.
fn members<'l>(lines: &[&'l Keyed]) -> impl Iterator<Item = (&'l str, &'l str)> {
    lines.iter().flat_map(|line| line.fields.iter()).filter(|(key, _)| !key.contains('['))
}

/// Repeatedly chooses the best time key for the lines that are still `undated`. `all` is the number of structured
/// lines.
fn for_time(mut undated: Vec<&Keyed>, all: usize, clock: Clock<'_>) -> Vec<Choice<String>> {
    let mut chosen = Vec::new();
    while chosen.len() < TIME_KEYS_MAX {
        let times = grouped(members(&undated).filter_map(|(key, value)| Some((key, read_time(key, value, clock)?))));
        let candidates = Vec::from_iter(times.iter().filter_map(|(key, times)| {
            let fit = names::fit_for_time(key)?;
            let present = undated.iter().filter(|line| line.fields.get(key).is_some()).count();
            let is_common = times.len() * if fit == Fit::Unknown { 2 } else { 5 } >= all;
            let is_likely = fit == Fit::Own || (is_common && are_in_order(times));
            (is_likely && times.len() * 10 >= present * 9).then_some((*key, fit, times.len()))
        }));
        let best = candidates.iter().min_by_key(|(key, fit, lines)| (*fit, Reverse(*lines), key.matches('.').count()));
        let Some(&(key, fit, _)) = best else { break };
        let disagrees = |other: &str| {
            let read = |line: &Keyed, key: &str| clock.read(line.fields.get(key)?);
            undated
                .iter()
                .any(|line| read(line, key).zip(read(line, other)).is_some_and(|(a, b)| (a - b).abs() >= SECOND))
        };
        let has_rival = candidates.iter().any(|(other, fit, _)| *fit <= Fit::Likely && disagrees(other));
        chosen.push(Choice { value: key.to_owned(), is_guess: fit != Fit::Own || has_rival });
        undated.retain(|line| line.fields.get(key).is_none());
    }
    chosen
}

/// Reads a value as a time. A number counts only if its key suggests a time, and it is too large for a duration.
fn read_time(key: &str, value: &str, clock: Clock<'_>) -> Option<i64> {
    const YEAR_2005: i64 = 1_104_537_600 * SECOND;
    let is_time = |time: i64| time >= YEAR_2005 && names::fit_for_time(key).is_some_and(|fit| fit != Fit::Unknown);
    clock.read(value).filter(|time| value.parse::<f64>().is_err() || is_time(*time))
}

/// Chooses the key whose values are levels. Unless the key's name suggests a level, nearly all values must be levels,
/// and one must be `info` or `warning`, because `error` is also an outcome.
fn for_severity(lines: &[&Keyed], all: usize) -> Option<String> {
    let levels = members(lines).filter_map(|(key, value)| Some((key, (value, severity::from_word(value.trim())?))));
    let candidates = grouped(levels).into_iter().filter_map(|(key, levels)| {
        let present = lines.iter().filter(|line| line.fields.get(key).is_some()).count();
        let mut named = levels.iter().filter_map(|(name, _)| Severity::find(name.trim()));
        let is_telling = named.any(|it| [Severity::INFORMATIONAL, Severity::WARNING].contains(&it));
        let is_named = names::is_for_level(key) && levels.len() * 2 > present;
        let is_evident = is_telling && levels.len() * 10 >= present * 9 && levels.len() * 2 > all;
        (is_named || is_evident).then_some((key, Reverse((is_named, levels.len()))))
    });
    candidates.min_by_key(|(_, rank)| *rank).map(|(key, _)| key.to_owned())
}

/// Chooses a key whose name suggests a text, and which most lines have instead of a usual message key.
fn for_text(all: &[&Keyed]) -> Option<String> {
    let lines = Vec::from_iter(all.iter().copied().filter(|line| !line.has_message));
    let texts = grouped(members(&lines).filter(|(_, value)| value.contains(char::is_alphabetic)));
    let found = texts.into_iter().find(|(key, texts)| texts.len() * 5 >= all.len() * 4 && names::is_for_text(key));
    found.map(|(key, _)| key.to_owned())
}
