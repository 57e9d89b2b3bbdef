//! Derives a logger from the name of an index by removing any date or version, which would create a new logger every
//! day. For example, `filebeat-9.1.0-2025.03.04` becomes `filebeat`.

const SEPARATORS: [char; 3] = ['-', '_', '.'];
/// Layouts of dates with a day, in the order in which they are tried. `-` stands for any separator.
const DAYS: [&str; 9] = [
    "YYYY-MM-DD-hh",
    "YYYY-MM-DD",
    "YYYYMMDDhh",
    "YYYYMMDD",
    "DD-MM-YYYY",
    "MM-DD-YYYY",
    "YYYY-MM-D",
    "YYYY-M-DD",
    "YYYY-M-D",
];
/// Layouts of months, and of Logstash's weeks. Other numbers often look the same, so these count only at a name's end.
const PERIODS: [&str; 4] = ["YYYY-MM", "YYYY.ww", "YYYY.w", "YYYYMM"];
/// The digits of the number that Elasticsearch appends when it rolls an index over.
const ROLLOVER_DIGITS: usize = 6;

/// The index's name without its date and version. Other numbers are kept. A name that is only a date is kept whole.
pub(crate) fn logger_of(index: &str) -> String {
    let found = DAYS.iter().chain(&PERIODS).find_map(|layout| around_date(index, layout));
    let (before, after) = found.unwrap_or((index, ""));
    let logger = match without_version(before) {
        "" => after.trim_start_matches(SEPARATORS).to_owned(),
        before => format!("{before}{after}"),
    };
    if logger.is_empty() { index.to_owned() } else { logger }
}

/// Finds a date in this layout. Returns the text before the date, and the text after the date and any rollover number.
fn around_date<'i>(index: &'i str, layout: &str) -> Option<(&'i str, &'i str)> {
    index.match_indices(|c: char| c.is_ascii_digit()).find_map(|(at, _)| around_date_at(index, at, layout))
}

/// Like [`around_date`], for a date that starts at the offset `at`.
fn around_date_at<'i>(index: &'i str, at: usize, layout: &str) -> Option<(&'i str, &'i str)> {
    let has_day = layout.contains('D');
    let (before, rest) = index.split_at(at);
    let (date, after) = rest.split_at_checked(layout.len())?;
    // Only a date with a day may be attached to a word, as in `shop2025.03.04`.
    let starts_word = before.is_empty() || before.ends_with(SEPARATORS);
    let is_attached = has_day && before.ends_with(char::is_alphabetic);
    let ends_word = after.is_empty() || after.starts_with(SEPARATORS);
    let rollover = after.strip_prefix('-').filter(|rest| is_number(rest));
    // The date ends the name, or only a rollover number follows, as in `logs-2025.03.04-000001`.
    let is_last = after.is_empty() || rollover.is_some_and(|digits| has_day || digits.len() == ROLLOVER_DIGITS);
    let is_found = (starts_word || is_attached) && ends_word && (has_day || is_last) && is_date(date, layout);
    if !is_found {
        return None;
    }
    let after = if is_last { "" } else { after };
    Some((before.trim_end_matches(SEPARATORS), after))
}

/// True if a text of the layout's length is a date of this century.
fn is_date(text: &str, layout: &str) -> bool {
    let fits = text.chars().zip(layout.chars()).all(|(found, wanted)| match wanted {
        '-' => SEPARATORS.contains(&found),
        '.' => found == '.',
        _ => found.is_ascii_digit(),
    });
    // The number at the letter's place in the layout, or `None` if the layout lacks the letter.
    let part = |letter: char| text.get(layout.find(letter)?..=layout.rfind(letter)?)?.parse::<u32>().ok();
    let year = part('Y').unwrap_or_default();
    let days_in_month = match part('M').unwrap_or(1) {
        2 if year.is_multiple_of(4) => 29,
        2 => 28,
        4 | 6 | 9 | 11 => 30,
        1..=12 => 31,
        _ => return false,
    };
    let limits = [('Y', 2000..=2099), ('D', 1..=days_in_month), ('w', 1..=53), ('h', 0..=23)];
    fits && limits.iter().all(|(letter, range)| part(*letter).is_none_or(|number| range.contains(&number)))
}

/// Removes the version that Beats append, as in `filebeat-9.1.0`.
fn without_version(name: &str) -> &str {
    let is_version = |text: &str| {
        text.split('.').count() == 3 && text.split('.').all(|number| is_number(number) && number.len() <= 2)
    };
    match name.rsplit_once(['-', '_']) {
        Some((before, last)) if is_version(last) => before,
        _ => name,
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
