//! Chooses the colours of series, as CSS classes. Colours follow from the names, so that a series usually keeps the
//! same colour in different charts and in any order.
//!
//! | name of the series | colour |
//! |---|---|
//! | `warning` | that severity's colour |
//! | `200`, `404`, `5xx` | green, amber, red |
//! | `payments_failed` | red |
//! | anything else | chosen by a hash of the name, then adjusted so that neighbours differ |
use fnv::FnvHasher;
use metlog_model::wire::Severity;
use regex::Regex;
use std::hash::Hasher;
use std::sync::LazyLock;

/// The colours of series whose names have no special meaning. None is red, which would suggest errors.
const PALETTE: [&str; 9] = ["s0", "s1", "s2", "s3", "s5", "s6", "s7", "s8", "s9"];
/// The palette by hue: green, blue, amber and purple.
const HUES: [&[&str]; 4] = [&["s0", "s5"], &["s1", "s6", "s9"], &["s2", "s7"], &["s3", "s8"]];
/// The colour of each syslog severity, from 0 (emergency) to 7 (debug).
const SEVERITIES: [&str; 8] = ["v0", "v1", "v2", "v3", "v4", "v5", "v6", "v7"];
/// The colours of HTTP status classes 1xx to 5xx: grey, green, blue, amber and red. Several codes of one class get
/// different shades.
const STATUS_CLASSES: [&[&str]; 5] =
    [&["v7"], &["s0", "s5", "s6"], &["s1", "s8", "s9"], &["v4", "s2", "s7", "s3"], &["v3", "v2", "v1", "v0"]];

/// The colours for up to two series of failures. More shades of red could not be told apart.
const REDS: [&str; 2] = ["v3", "v2"];

/// Two patterns. The first matches words and search terms for failures, and the second matches negations such as `not
/// failed`.
static FAILURES: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    let words = "err|errors?|fail|failed|failures?|exceptions?|fatal|panics?|5xx";
    let named = format!(
        "(^|[^a-z])({words})([^a-z]|$)|severity ?(<=?|=|:)? ?([0-3]|crit|alert|emerg)|(status|code) ?(>=|=|:) ?5[0-9][0-9]"
    );
    let denied =
        format!(r#"(^| )(not?|without) |(!=|!~|non-|severity>=?)"?({words})|({words})(="?false|-free)|(^| )-[a-z]"#);
    [named, denied].map(|pattern| Regex::new(&pattern).expect("a constant pattern is valid"))
});

fn is_about_failures(text: &str) -> bool {
    let text = text.to_ascii_lowercase();
    let [is_named, is_denied] = FAILURES.each_ref().map(|pattern| pattern.is_match(&text));
    is_named && !is_denied
}

/// Like [`of_series`], but gives neighbouring series different hues, and makes a single series red if the caption
/// mentions failures.
pub(crate) fn of_chart(caption: &str, names: &[&str], is_fixed: bool) -> Vec<&'static str> {
    // An alert names a series `service=web` where the chart says `web`. Both must get the same colour.
    if let Some(values) = names.iter().copied().map(value_of_label).collect::<Option<Vec<&str>>>()
        && !values.is_empty()
    {
        return of_chart(caption, &values, false);
    }
    match names {
        [name] if of_severity(name).is_none() && status_class(name).is_none() && is_about_failures(caption) => {
            vec![REDS[0]]
        }
        _ => of_statuses(names).unwrap_or_else(|| set_apart(with_free_hues(names, of_series(names, is_fixed)))),
    }
}

/// Returns the value of a name that consists of one label: `web` for `service=web`.
fn value_of_label(name: &str) -> Option<&str> {
    let (label, value) = name.split_once('=')?;
    let is_name = label.chars().all(|c| c.is_alphanumeric() || matches!(c, '_' | '.'));
    (is_name && !value.contains('=')).then_some(value)
}

fn hue(colour: &str) -> Option<usize> {
    HUES.iter().position(|alike| alike.contains(&colour))
}

/// Resolves clashes of hue: of two series with the same hue, the later in the alphabet moves to an unused hue if there
/// is one. Up to four series thus all differ in hue, and get the same colours in any order.
fn with_free_hues(names: &[&str], mut colours: Vec<&'static str>) -> Vec<&'static str> {
    let mut order = Vec::from_iter(0..names.len());
    order.sort_by_key(|at| names[*at]);
    for (rank, &at) in order.iter().enumerate() {
        let own = hue(colours[at]);
        let is_taken = own.is_some() && order[..rank].iter().any(|earlier| hue(colours[*earlier]) == own);
        if is_taken && let Some(free) = HUES.iter().find(|alike| !alike.iter().any(|it| colours.contains(it))) {
            colours[at] = free[0];
        }
    }
    colours
}

/// Recolours each series that has the same hue as the previous series, with an unused colour or by swapping with a
/// later series.
fn set_apart(mut colours: Vec<&'static str>) -> Vec<&'static str> {
    for at in 1..colours.len() {
        let before = hue(colours[at - 1]);
        if before.is_none() || hue(colours[at]) != before {
            continue;
        }
        let differs = |colour: &&str| hue(colour).is_some() && hue(colour) != before;
        if let Some(unused) = PALETTE.into_iter().filter(differs).find(|colour| !colours.contains(colour)) {
            colours[at] = unused;
        } else if let Some(later) = colours[at..].iter().position(differs) {
            colours.swap(at, at + later);
        }
    }
    colours
}

/// Returns the colour that a name hashes to.
pub(crate) fn colour(name: &str) -> &'static str {
    PALETTE[place(name)]
}

/// Hashes a name with FNV-1a to an index into [`PALETTE`].
fn place(name: &str) -> usize {
    let mut hasher = FnvHasher::default();
    hasher.write(name.as_bytes());
    let hash = hasher.finish();

    // Mix in the high bits, because the low bits alone are nearly the same for similar names.
    ((hash ^ (hash >> 32) ^ (hash >> 43)) % PALETTE.len() as u64) as usize
}

/// Returns the name for a severity's number, such as `error` for `3`.
pub(crate) fn severity_label(number: &str) -> String {
    Severity::find(number).map_or_else(|| number.to_owned(), |found| found.name().to_owned())
}

/// Returns the colour of a series that is named after a severity: `error`, `errors` or `3 error`, but not `3`.
fn of_severity(name: &str) -> Option<&'static str> {
    let word =
        name.split_once(' ').filter(|(number, word)| severity_label(number) == *word).map_or(name, |(_, word)| word);
    let severity = Severity::find(word).or_else(|| Severity::find(word.strip_suffix('s')?))?;
    word.starts_with(char::is_alphabetic).then(|| SEVERITIES[usize::from(severity.number())])
}

/// Returns the class of the status code in a name such as `502`, `5xx` or `{code="502"}`. 1xx is class 0.
fn status_class(name: &str) -> Option<usize> {
    let labelled = name.strip_suffix("\"}").and_then(|rest| rest.rsplit_once("=\""));
    let code =
        labelled.filter(|(label, _)| label.ends_with("code") || label.ends_with("status")).map_or(name, |it| it.1);
    match code.as_bytes() {
        [class @ b'1'..=b'5', b'0'..=b'5', b'0'..=b'9'] | [class @ b'1'..=b'5', b'x', b'x'] => {
            Some(usize::from(class - b'1'))
        }
        _ => None,
    }
}

/// Returns the colours of the series if all are named after status codes.
fn of_statuses(names: &[&str]) -> Option<Vec<&'static str>> {
    let colour = |name: &&str| {
        let class = status_class(name)?;
        let earlier = names.iter().filter(|other| *other < name && status_class(other) == Some(class)).count();
        Some(STATUS_CLASSES[class][earlier % STATUS_CLASSES[class].len()])
    };
    names.iter().map(colour).collect()
}

/// Returns the colour of each series. If two names hash to the same colour, the later in the alphabet takes the next
/// free colour.
///
/// `is_fixed` means that the chart always has these series. They then use the palette in order, without a hash.
pub(crate) fn of_series(names: &[&str], is_fixed: bool) -> Vec<&'static str> {
    if let Some(colours) = of_statuses(names) {
        return colours;
    }
    let mut colours: Vec<Option<&str>> = names.iter().map(|name| of_severity(name)).collect();
    let mut order: Vec<usize> = (0..names.len()).collect();
    if !is_fixed {
        order.sort_by_key(|at| names[*at]);
    }
    let failures = Vec::from_iter(order.iter().filter(|at| colours[**at].is_none() && is_about_failures(names[**at])));
    if failures.len() <= REDS.len() {
        for at in failures {
            colours[*at] = REDS.into_iter().find(|red| !colours.contains(&Some(*red)));
        }
    }
    let own = |at: usize| if is_fixed { at } else { place(names[at]) };
    // In the first pass, a name takes only its first choice (`own`), if that is free. The second pass gives the
    // remaining names free colours.
    for tries in [1, PALETTE.len()] {
        for at in order.iter().copied() {
            let mut choices = (0..tries).map(|next| Some(PALETTE[(own(at) + next) % PALETTE.len()]));
            colours[at] = colours[at].or(choices.find(|choice| !colours.contains(choice)).flatten());
        }
    }
    colours.iter().enumerate().map(|(at, colour)| colour.unwrap_or(PALETTE[own(at) % PALETTE.len()])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_severity_has_its_colour_in_any_company() {
        assert_eq!(of_series(&["3 error", "4 warning", "6 info"], false), ["v3", "v4", "v6"]);
        assert_eq!(of_series(&["6 info"], true), ["v6"]);
        assert_eq!(of_series(&["requests", "errors", "ERROR", "3", "3 apples"], true), ["s0", "v3", "v3", "s3", "s5"]);
    }

    #[test]
    fn failures_are_red() {
        assert_eq!(of_series(&["paid", "shop.payments_failed", "terror"], true), ["s0", "v3", "s2"]);
        for caption in
            ["Error rate", "Logs: severity<=3", "severity critical or worse", "status>=500", "http_errors_total"]
        {
            assert_eq!(of_chart(caption, &["count"], true), ["v3"], "{caption}");
        }
        for caption in ["Traffic", "status!=error", "not failed", "severity<=6"] {
            assert_eq!(of_chart(caption, &["count"], true), ["s0"], "{caption}");
        }
    }

    #[test]
    fn status_codes_have_their_usual_colours() {
        assert_eq!(of_series(&["502", "200", "404", "500", "301"], false), ["v2", "s0", "v4", "v3", "s1"]);
        assert_eq!(of_series(&["{code=\"5xx\"}", "a{status=\"200\"}"], false), ["v3", "s0"]);
        assert_eq!(of_series(&["500", "1000"], true), ["s0", "s1"]);
    }

    #[test]
    fn a_label_has_the_colour_of_its_value() {
        assert_eq!(of_chart("", &["service=web", "service=db"], true), of_chart("", &["web", "db"], false));
    }

    #[test]
    fn neighbours_differ_in_hue() {
        for first in 0..200 {
            let names = Vec::from_iter((first..first + 2 + first % 6).map(|number| format!("host-{number}")));
            let colours = of_chart("", &Vec::from_iter(names.iter().map(String::as_str)), false);
            assert!(colours.windows(2).all(|pair| hue(pair[0]) != hue(pair[1])), "{colours:?}");
            assert_eq!(std::collections::BTreeSet::from_iter(&colours).len(), names.len());
        }
    }

    #[test]
    fn four_series_have_four_hues_in_any_order() {
        for first in 0..200 {
            let names = Vec::from_iter((first..first + 4).map(|number| format!("host-{number}")));
            let mut names = Vec::from_iter(names.iter().map(String::as_str));
            let mut colours = of_chart("", &names, false);
            assert_eq!(std::collections::BTreeSet::from_iter(colours.iter().copied().map(hue)).len(), 4);
            names.swap(0, 2);
            colours.swap(0, 2);
            assert_eq!(of_chart("", &names, false), colours);
        }
    }

    #[test]
    fn colours_differ_and_do_not_depend_on_the_order() {
        let mut names = ["page", "login", "checkout", "order", "log", "a", "b", "c", "d"];
        let mut colours = of_series(&names, false);
        names.reverse();
        colours.reverse();
        assert_eq!(of_series(&names, false), colours);
        colours.sort_unstable();
        assert_eq!(colours, PALETTE);
        assert_eq!(of_series(&["order"], false), [colour("order")]);
    }
}
