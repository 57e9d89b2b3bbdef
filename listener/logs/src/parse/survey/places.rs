//! Chooses the positions of the time and the level in text lines, for files that match no known layout. A position is
//! chosen if enough lines of the sample have a time or a level there.
use super::{Timekeeper, add_choices, are_in_order, grouped, names};
use crate::parse::head::examined;
use crate::parse::head::places::{self, Level, LevelPlace, Places, TimePlace};
use crate::parse::read::Observed;
use crate::parse::{json, severity};
use metlog_model::time::DAY;
use metlog_model::wire::Severity;
use std::cmp::Reverse;

const TIME_PLACES_MAX: usize = 6;
/// Fewer lines than this may be a run of sentences that happen to have a word like `error` in the same place.
const MANY_LINES: usize = 32;
/// A time after one of these words is part of a sentence, as in `retry at 05:06:07`.
const PREPOSITIONS: [&str; 8] = ["at", "on", "for", "of", "by", "is", "was", "in"];

/// One occurrence of a time in a line of the sample.
struct Sighting {
    /// The index of the message.
    message: usize,
    /// `None` if the line cannot have been written at that time, or if the preceding words name some other time.
    time: Option<i64>,
    follows_words: bool,
}

/// Chooses the positions of the time, for the messages that have no time yet. The most frequent position comes first.
/// `is_first_sample` says that the messages are the first of their file.
pub(super) fn for_times(messages: &[Observed], keeper: Timekeeper<'_>, is_first_sample: bool) -> Vec<TimePlace> {
    let is_open = |it: &Observed| {
        matches!(it.format, "text" | "logfmt" | "syslog")
            && it.time.is_none()
            && !it.head.is_some_and(|head| head.has_time())
    };
    let open = messages.iter().enumerate().filter(|(_, it)| is_open(it));
    let mut candidates = grouped(open.flat_map(|(at, message)| sightings(at, &message.line, keeper)));
    candidates.sort_by_key(|(_, sightings)| Reverse(sightings.len()));
    let other_times = Vec::from_iter(messages.iter().filter_map(|it| Some(it.time?.micros)));
    let has_other_times = !other_times.is_empty();
    let clear = candidates.iter().flat_map(|(_, all)| all).filter(|it| it.time.is_some() && !it.follows_words);
    let most_have_times = clear.count() * 2 > messages.len();
    let mut is_dated = vec![false; messages.len()];
    let mut chosen = Vec::new();
    for (place, mut sightings) in candidates {
        sightings.retain(|it| !is_dated[it.message]);
        let times = Vec::from_iter(sightings.iter().filter_map(|it| it.time));
        let is_doubtful = place.is_number || sightings.iter().filter(|it| it.follows_words).count() * 2 > times.len();
        // A log of multi-line entries has few times per line, but its first line has one.
        let begins_file = is_first_sample && !has_other_times && sightings.first().is_some_and(|it| it.message == 0);
        let is_common = match is_doubtful {
            true => times.len() >= 2 && times.len() * 2 > messages.len(),
            // A single time proves nothing: a log without times may state when its program was built.
            false if times.len() < 2 && !has_other_times && !most_have_times => false,
            false => begins_file || times.len() * 10 >= messages.len(),
        };
        // Further into a log, lines with times from other days are data that a message quotes, such as a query's rows.
        let is_near = |time: &i64| other_times.iter().any(|other| (time - other).abs() <= DAY);
        let is_quoted = !is_first_sample && has_other_times && !times.iter().any(is_near);
        let are_credible = times.len() * 10 > sightings.len() * 8 && are_in_order(&times) && !is_quoted;
        if is_common && are_credible && chosen.len() < TIME_PLACES_MAX {
            for sighting in &sightings {
                is_dated[sighting.message] = true;
            }
            chosen.push(place);
        }
    }
    chosen
}

/// Finds all times in one line, and judges each by the words before it.
fn sightings(message: usize, line: &str, keeper: Timekeeper<'_>) -> Vec<(TimePlace, Sighting)> {
    // Ignore any JSON in the line: there a time gets its meaning from its key, and not from its position.
    let text = examined(&line[..json::start_in(line).unwrap_or(line.len())]);
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    let all = places::times(&text, keeper.times).map(|(place, span)| {
        let prefix = &text[..span.start];
        if let Some(key) = places::key_at_end(prefix) {
            let is_own = names::fit_for_time(key) == Some(names::Fit::Own);
            // After the header of CEF or LEEF, pairs come in any order, and are left to `keys::choose_pair_keys`.
            let has_place = prefix.matches('|').count() < 5;
            let time = keeper.read(&text[span.start..span.end]).filter(|_| is_own && has_place);
            return (place, Sighting { message, time, follows_words: false });
        }
        let mut words = prefix.trim_end_matches([' ', ':', '=', '"', '\'', '(']).rsplit(' ');
        let last = words.next().unwrap_or_default();
        let second_last = words.next().unwrap_or_default();
        let is_lower_case =
            is_word(last) && last.starts_with(char::is_lowercase) && severity::from_word(last).is_none();
        let is_label = prefix.trim_end().ends_with(':') && words.next().is_none();
        let names_another = |word: &str| !word.contains(['[', ']', '-', '.']) && names::fit_for_time(word).is_none();
        let is_other = PREPOSITIONS.contains(&last)
            || names_another(last)
            || (is_word(second_last) && names_another(second_last))
            || (place.is_number && (place.columns > 1 || last.ends_with(char::is_lowercase)));
        let time = keeper.read(&text[span.start..span.end]).filter(|_| !is_other);
        let follows_words = is_lower_case && place.columns > 1 && !is_label;
        (place, Sighting { message, time, follows_words })
    });
    all.collect()
}

/// Whether most lines consist of a header without a level, followed by JSON.
pub(super) fn have_json_after_header(messages: &[Observed]) -> bool {
    let has_json = |it: &&Observed| it.format == "text" && it.severity.is_none() && json::start_in(&it.line).is_some();
    messages.iter().filter(has_json).count() * 2 > messages.len()
}

/// Adds the position of the level. With `needs_proof`, nearly all lines that lack a level must have one there, and
/// those must be many, or include `info` or a letter.
pub(super) fn decide_level(places: &mut Places, messages: &[Observed], needs_proof: bool) {
    let is_undated = !messages.iter().any(|it| it.head.is_some_and(|head| head.has_time()));
    let levels = if is_undated { &mut places.undated_levels } else { &mut places.levels };
    add_choices(levels, for_level(messages, is_undated, needs_proof));
}

/// Chooses the position of the level. Returns `None` if the layouts already find the levels, or no position fits.
fn for_level(messages: &[Observed], is_undated: bool, needs_proof: bool) -> Option<LevelPlace> {
    let texts = messages.iter().filter(|it| it.format == "text");
    let time = |it: &Observed| if is_undated { Some(places::NO_TIME) } else { it.head?.time };
    let lines = Vec::from_iter(texts.filter_map(|it| Some((examined(&it.line), time(it)?, it.severity))));
    if lines.iter().all(|(.., severity)| severity.is_some()) {
        return None;
    }
    let levels =
        lines.iter().flat_map(|(text, time, known)| places::levels(text, *time).map(|it| (it.place, (it, *known))));
    // Leave a line's first word to the layouts, because `panic:` and `Error:` begin stack traces.
    let levels = levels.filter(|(place, _)| !is_undated || place.column > 0);
    let known = lines.iter().filter(|(.., severity)| severity.is_some()).count();
    let is_likely = |(_, found): &(LevelPlace, Vec<(Level<'_>, Option<u8>)>)| {
        let new = found.iter().filter(|(_, known)| known.is_none()).count();
        // In a file that mixes many layouts, any column holds the level of a few lines, so a few are not enough.
        let is_of_second_program = new * 2 > found.len() && found.len() * 5 >= lines.len();
        let is_telling =
            |(level, known): &(Level<'_>, Option<u8>)| known.is_none() && (is_info(level) || level.place.is_letter);
        let is_proved = new * 10 >= (lines.len() - known) * 9 && (new >= MANY_LINES || found.iter().any(is_telling));
        (is_proved || !needs_proof)
            && new > usize::from(is_undated)
            && new * 2 >= lines.len() - known
            && (found.len() * 10 >= lines.len() * 6 || (known > 0 && is_of_second_program))
            && are_levels(&Vec::from_iter(found.iter().map(|(level, _)| *level)))
    };
    grouped(levels).into_iter().filter(is_likely).min_by_key(|(_, found)| Reverse(found.len())).map(|(place, _)| place)
}

fn is_info(level: &Level<'_>) -> bool {
    level.name.starts_with(['i', 'I']) || level.name == "LOG"
}

/// Whether the words found at one position are really levels, and not parts of sentences such as `error rate is 0`.
fn are_levels(levels: &[Level<'_>]) -> bool {
    let is_in_capitals =
        |it: &Level<'_>| !it.name.contains(char::is_lowercase) && (it.name.len() > 1 || "DNWEF".contains(it.name));
    // In a sentence only the first word has a capital, so a capital in a later column suggests a level.
    let is_set_apart = |it: &Level<'_>| {
        it.name.len() > 1 && (it.is_label || (it.place.column > 0 && it.name.starts_with(char::is_uppercase)))
    };
    let is_usual = |it: &Level<'_>| [Severity::ERROR, Severity::WARNING].contains(&it.severity) || is_info(it);
    let kinds = grouped(levels.iter().map(|it| (it.severity, ()))).len();
    (levels.len() >= 2 && levels.iter().any(is_info))
        || (levels.len() >= 2 && levels.iter().all(|it| matches!(it.name, "W" | "E") && it.place.column == 0))
        || (kinds >= 2 && levels.iter().all(is_in_capitals) && levels.iter().any(|it| !"DNF".contains(it.name)))
        || (kinds >= 2 && levels.iter().all(is_set_apart))
        || (levels.iter().all(|it| it.is_enclosed) && levels.iter().any(is_usual))
}
