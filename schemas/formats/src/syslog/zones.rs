//! The abbreviations of time zones in syslog messages and other logs.

/// The abbreviations that have only one common meaning, grouped by their offset in minutes east of UTC.
const ABBREVIATIONS: [(i32, &[&str]); 25] = [
    (-600, &["HST"]),
    (-540, &["AKST", "HDT"]),
    (-480, &["PST", "AKDT"]),
    (-420, &["PDT", "MST"]),
    (-360, &["MDT"]),
    (-300, &["EST", "CDT"]),
    (-240, &["EDT"]),
    (-210, &["NST"]),
    (-180, &["ADT", "BRT"]),
    (-150, &["NDT"]),
    (0, &["UTC", "UT", "GMT", "Z", "WET"]),
    (60, &["CET", "WEST", "WAT", "MEZ"]),
    (120, &["CEST", "EET", "SAST", "CAT", "MESZ"]),
    (180, &["EEST", "MSK", "EAT", "IDT", "TRT"]),
    (300, &["PKT"]),
    (345, &["NPT"]),
    (420, &["WIB", "ICT"]),
    (480, &["HKT", "SGT", "AWST", "WITA", "MYT", "PHT"]),
    (540, &["JST", "KST"]),
    (570, &["ACST"]),
    (600, &["AEST", "ChST"]),
    (630, &["ACDT"]),
    (660, &["AEDT"]),
    (720, &["NZST"]),
    (780, &["NZDT"]),
];
/// Abbreviations with several meanings; `IST`, for example, is used in India, Ireland and Israel. A time with such an
/// abbreviation is read in the configured time zone.
const AMBIGUOUS: [&str; 4] = ["AST", "BST", "CST", "IST"];

/// All abbreviations of at least three letters. Shorter ones, such as `Z`, are too easily confused with other text.
pub fn abbreviations() -> impl Iterator<Item = &'static str> {
    let known = ABBREVIATIONS.into_iter().flat_map(|(_, names)| names.iter().copied());
    known.chain(AMBIGUOUS).filter(|name| name.len() > 2)
}

/// An abbreviation's offset in seconds east of UTC; `None` if the abbreviation is unknown or has several meanings.
pub fn offset_of(name: &str) -> Option<i32> {
    let known = ABBREVIATIONS.iter().find(|(_, names)| names.iter().any(|known| known.eq_ignore_ascii_case(name)));
    known.map(|(minutes, _)| minutes * 60)
}
