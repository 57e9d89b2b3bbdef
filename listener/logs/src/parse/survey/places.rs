//! Chooses the positions of the time and the level in text lines, for files that match no known layout. A position is
//! chosen if enough lines of the sample have a time or a level there.
//!
//! ```text
//! web1 2025-03-04 05:06:07 W slow, retry at 2025-03-04 05:07:00
//!      ^ the line's time   ^ its level      ^ follows a preposition, so it is some other time
//! ```
//!
//! Such a place is stored in the log's plan. Each [`Observed`] is one message of the sample, as the plan so far parses
//! it. The message's `head` is the time and level that were found at its start. Places refer to the `examined` text:
//! the start of a line, without padding and colours. The [`Timekeeper`] reads a text as a time, whatever the order of
//! its day and month.
use super::{Timekeeper, add_choices, are_in_order, grouped, names};
use crate::parse::head::examined;
use crate::parse::head::places::{self, Level, LevelPlace, Places, TimePlace};
use crate::parse::read::Observed;
use crate::parse::{json, severity};
use metlog_model::time::DAY;
use metlog_model::wire::Severity;
use std::cmp::Reverse;

/// The most positions of the time that one sample yields.
const TIME_PLACES_MAX: usize = 6;
/// Fewer lines than this may be a run of sentences that happen to have a word like `error` in the same place.
const MANY_LINES: usize = 32;
/// A header of CEF or LEEF has at least this many `|`.
const CEF_BARS_MIN: usize = 5;
/// A time after one of these words is part of a sentence, as in `retry at 05:06:07`.
const PREPOSITIONS: [&str; 8] = ["at", "on", "for", "of", "by", "is", "was", "in"];

/// One occurrence of a time in a line of the sample.
struct Sighting {
    /// The index of the message.
    message: usize,
    /// `None` if the line cannot have been written at that time, or if the preceding words name some other time.
    time: Option<i64>,
    /// Whether the time seems to be in the middle of a sentence.
    follows_words: bool,
}

/// Chooses the positions of the time, for the messages that have no time yet. The most frequent position comes first.
/// `is_first_sample` says that the messages are the first of their file.
pub(super) fn for_times(messages: &[Observed], keeper: Timekeeper<'_>, is_first_sample: bool) -> Vec<TimePlace> {
    let undated = messages.iter().enumerate().filter(|(_, message)| is_undated_text(message));
    let mut candidates = grouped(undated.flat_map(|(at, message)| sightings(at, &message.line, keeper)));
    candidates.sort_by_key(|(_, sightings)| Reverse(sightings.len()));

    // The times that are already found without a new position.
    let other_times = Vec::from_iter(messages.iter().filter_map(|message| Some(message.time?.micros)));
    let has_other_times = !other_times.is_empty();
    let all = candidates.iter().flat_map(|(_, sightings)| sightings);
    let clear = all.filter(|sighting| sighting.time.is_some() && !sighting.follows_words);
    let most_have_times = clear.count() * 2 > messages.len();

    // Go through the places from the most frequent. A chosen place gives its messages a time, so those messages no
    // longer count for the later places.
    let mut is_dated = vec![false; messages.len()];
    let mut chosen = Vec::new();
    for (place, mut sightings) in candidates {
        sightings.retain(|sighting| !is_dated[sighting.message]);
        let times = Vec::from_iter(sightings.iter().filter_map(|sighting| sighting.time));
        // An integer, or a time within a sentence, is doubtful, and must be in most messages. For any other time, a
        // tenth of the messages is enough.
        let is_doubtful =
            place.is_number || sightings.iter().filter(|sighting| sighting.follows_words).count() * 2 > times.len();
        // A log of multi-line entries has few times per line, but its first line has one.
        let begins_file =
            is_first_sample && !has_other_times && sightings.first().is_some_and(|sighting| sighting.message == 0);
        // A single time proves nothing: a log without times may state when its program was built.
        let is_single = times.len() < 2 && !has_other_times && !most_have_times;
        let is_common = if is_doubtful {
            times.len() >= 2 && times.len() * 2 > messages.len()
        } else {
            !is_single && (begins_file || times.len() * 10 >= messages.len())
        };
        // Further into a log, lines with times from other days are data that a message quotes, such as a query's rows.
        let is_near = |time: &i64| other_times.iter().any(|other| (time - other).abs() <= DAY);
        let is_quoted = !is_first_sample && has_other_times && !times.iter().any(is_near);
        // More than 80% of the sightings must be valid times.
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

/// Whether a message is in a format that may have its time anywhere, and no time has been found in it.
fn is_undated_text(message: &Observed) -> bool {
    matches!(message.format, "text" | "logfmt" | "syslog")
        && message.time.is_none()
        && !message.head.is_some_and(|head| head.has_time())
}

/// Finds all times in one line, and judges each by the words before it.
fn sightings(message: usize, line: &str, keeper: Timekeeper<'_>) -> Vec<(TimePlace, Sighting)> {
    // Ignore any JSON in the line: there a time gets its meaning from its key, and not from its position.
    let text = examined(&line[..json::start_in(line).unwrap_or(line.len())]);
    let mut found = Vec::new();
    for (place, span) in places::times(&text, keeper.times) {
        let prefix = &text[..span.start];
        let verdict = match places::key_at_end(prefix) {
            Some(key) => judge_key(key, prefix),
            None => judge_words(prefix, place),
        };
        let time = if verdict.may_be_own { keeper.read(&text[span.start..span.end]) } else { None };
        found.push((place, Sighting { message, time, follows_words: verdict.follows_words }));
    }
    found
}

/// What the text before a time says about that time.
struct Verdict {
    /// Whether the time can be that of the line itself.
    may_be_own: bool,
    follows_words: bool,
}

/// Judges a time that is written as `key=TIME`. `prefix` is all text before the time.
fn judge_key(key: &str, prefix: &str) -> Verdict {
    // After the header of CEF or LEEF, pairs come in any order, and are left to `keys::choose_pair_keys`.
    let has_place = prefix.matches('|').count() < CEF_BARS_MIN;
    Verdict { may_be_own: has_place && names::fit_for_time(key) == Some(names::Fit::Own), follows_words: false }
}

/// Judges a time without a key by the last two words of the `prefix` before it.
fn judge_words(prefix: &str, place: TimePlace) -> Verdict {
    let is_word = |word: &str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_alphabetic());
    // `fit_for_time` is `None` for a word that names some other time, such as `expires`.
    let names_another = |word: &str| !word.contains(['[', ']', '-', '.']) && names::fit_for_time(word).is_none();
    let mut words = prefix.trim_end_matches([' ', ':', '=', '"', '\'', '(']).rsplit(' ');
    let last = words.next().unwrap_or_default();
    let second_last = words.next().unwrap_or_default();

    // A number such as that in `order 1741000000` is more likely an ID.
    let is_id = place.is_number && (place.columns > 1 || last.ends_with(char::is_lowercase));
    let is_other = PREPOSITIONS.contains(&last)
        || names_another(last)
        || (is_word(second_last) && names_another(second_last))
        || is_id;
    // A lower-case word suggests a sentence, unless the word is a level or ends a short label with a colon.
    let is_lower_case = is_word(last) && last.starts_with(char::is_lowercase) && severity::from_word(last).is_none();
    let is_label = prefix.trim_end().ends_with(':') && words.next().is_none();
    Verdict { may_be_own: !is_other, follows_words: is_lower_case && place.columns > 1 && !is_label }
}

/// Whether most lines consist of a header without a level, followed by JSON.
pub(super) fn have_json_after_header(messages: &[Observed]) -> bool {
    let has_json = |message: &&Observed| {
        message.format == "text" && message.severity.is_none() && json::start_in(&message.line).is_some()
    };
    messages.iter().filter(has_json).count() * 2 > messages.len()
}

/// Adds the position of the level to the plan's `places`. With `needs_proof`, nearly all lines that lack a level must
/// have one at that position, and the levels must be many, or include `info` or a single letter.
pub(super) fn decide_level(places: &mut Places, messages: &[Observed], needs_proof: bool) {
    let is_undated = !messages.iter().any(|message| message.head.is_some_and(|head| head.has_time()));
    let levels = if is_undated { &mut places.undated_levels } else { &mut places.levels };
    add_choices(levels, for_level(messages, is_undated, needs_proof));
}

/// Chooses the position of the level. Returns `None` if the layouts already find the levels, or no position fits.
/// `is_undated` says that no line of the sample has a time, so that columns are counted from the start of the line.
fn for_level(messages: &[Observed], is_undated: bool, needs_proof: bool) -> Option<LevelPlace> {
    let mut counts = LineCounts { all: 0, without_level: 0 };
    let mut lines = Vec::new();
    for message in messages.iter().filter(|message| message.format == "text") {
        let time = if is_undated { Some(places::NO_TIME) } else { message.head.and_then(|head| head.time) };
        let Some(time) = time else { continue };
        let lacks_level = message.severity.is_none();
        counts.all += 1;
        counts.without_level += usize::from(lacks_level);
        lines.push((examined(&message.line), time, lacks_level));
    }
    if counts.without_level == 0 {
        return None;
    }

    let mut levels = Vec::new();
    for (text, time, lacks_level) in &lines {
        // Leave a line's first word to the layouts, because `panic:` and `Error:` begin stack traces.
        for level in places::levels(text, *time).filter(|level| !is_undated || level.place.column > 0) {
            levels.push((level.place, LevelSighting { level, is_new: *lacks_level }));
        }
    }
    let mut candidates = grouped(levels.into_iter());
    candidates.retain(|(_, found)| is_level_place(found, counts, is_undated, needs_proof));
    candidates.into_iter().min_by_key(|(_, found)| Reverse(found.len())).map(|(place, _)| place)
}

/// How many text lines of the sample were searched for a level, and how many of them have none yet.
#[derive(Clone, Copy)]
struct LineCounts {
    all: usize,
    without_level: usize,
}

/// One occurrence of a possible level in a line of the sample.
struct LevelSighting<'t> {
    level: Level<'t>,
    /// Whether the line has no level yet.
    is_new: bool,
}

/// Whether the possible levels that were `found` at one position show that the log has its levels there.
///
/// The position must give a level to at least half of the lines that lack one. The position must also hold a level in
/// 60% of all lines, or else belong to a second program that writes at least a fifth of the lines.
fn is_level_place(found: &[LevelSighting<'_>], lines: LineCounts, is_undated: bool, needs_proof: bool) -> bool {
    let new_levels = found.iter().filter(|sighting| sighting.is_new).count();
    let is_telling =
        |sighting: &LevelSighting<'_>| sighting.is_new && (is_info(&sighting.level) || sighting.level.place.is_letter);
    let is_proved =
        new_levels * 10 >= lines.without_level * 9 && (new_levels >= MANY_LINES || found.iter().any(is_telling));
    // In a log without times, a single line is not enough.
    let new_min = if is_undated { 2 } else { 1 };
    let fills_gaps = new_levels >= new_min && new_levels * 2 >= lines.without_level;
    let is_in_most_lines = found.len() * 10 >= lines.all * 6;
    // In a file that mixes many layouts, any column holds the level of a few lines, so a few are not enough.
    let is_of_second_program =
        lines.without_level < lines.all && new_levels * 2 > found.len() && found.len() * 5 >= lines.all;
    (is_proved || !needs_proof)
        && fills_gaps
        && (is_in_most_lines || is_of_second_program)
        && are_levels(&Vec::from_iter(found.iter().map(|sighting| sighting.level)))
}

/// Whether a level is `info` in some spelling, which is rarely a word of a sentence.
fn is_info(level: &Level<'_>) -> bool {
    level.name.starts_with(['i', 'I']) || level.name == "LOG"
}

/// Whether the words found at one position are really levels, and not parts of sentences such as `error rate is 0`. Any
/// one of these is enough:
/// - There are several words, and one is `info`, or all are a `W` or `E` in the first column.
/// - There are several severities, and all words are in capitals, or all are set apart from a sentence.
/// - All words have a key or punctuation around them, as in `[warn]`, and one is an error, a warning or `info`.
fn are_levels(levels: &[Level<'_>]) -> bool {
    let is_in_capitals = |level: &Level<'_>| {
        !level.name.contains(char::is_lowercase) && (level.name.len() > 1 || "DNWEF".contains(level.name))
    };
    // In a sentence only the first word has a capital, so a capital in a later column suggests a level.
    let is_set_apart = |level: &Level<'_>| {
        level.name.len() > 1
            && (level.is_label || (level.place.column > 0 && level.name.starts_with(char::is_uppercase)))
    };
    let is_usual = |level: &Level<'_>| [Severity::ERROR, Severity::WARNING].contains(&level.severity) || is_info(level);
    let distinct_severities = grouped(levels.iter().map(|level| (level.severity, ()))).len();
    let has_info = || levels.iter().any(is_info);
    let are_leading_letters = || levels.iter().all(|level| matches!(level.name, "W" | "E") && level.place.column == 0);
    // `D`, `N` and `F` alone may be any flags.
    let are_capitals = || levels.iter().all(is_in_capitals) && levels.iter().any(|level| !"DNF".contains(level.name));
    let are_enclosed = || levels.iter().all(|level| level.is_enclosed) && levels.iter().any(is_usual);
    (levels.len() >= 2 && (has_info() || are_leading_letters()))
        || (distinct_severities >= 2 && (are_capitals() || levels.iter().all(is_set_apart)))
        || are_enclosed()
}
