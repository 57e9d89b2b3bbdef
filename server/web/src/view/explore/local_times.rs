//! Reads the times that are typed into Explore's SQL in the zone in which the result shows times.
//!
//! ```text
//! where timestamp > '2026-01-02 09:00'   ->   where timestamp > '2026-01-02T00:00:00Z'   (in Tokyo)
//! ```
//!
//! The zone goes into the text, so that a download or a saved report means the same for every reader. A text is taken
//! for a time only if it is cast to one or compared with one: `fields['at'] = '2026-01-02 09:00'` stays as it is.
use arrow::datatypes::DataType;
use metlog_model::table::Table;
use metlog_reports::calendar::Calendar;
use metlog_reports::number::iso;
use metlog_reports::range::moment_in;
use metlog_reports::statement::{Language, Statement};
use regex::regex;

const COMPARISONS: [&str; 7] = ["=", "!=", "<>", "<", "<=", ">", ">="];
/// The tokens at which an operand ends, outside its own parentheses.
const ENDS: [&str; 20] = [
    ",", ";", "select", "from", "where", "on", "having", "qualify", "group", "order", "limit", "union", "and", "or",
    "not", "when", "then", "else", "end", "as",
];
/// With one of these tokens, an expression about a time is a text or a date.
const OF_OTHER_TYPES: [&str; 10] =
    ["text", "varchar", "string", "date", "to_date", "to_char", "date_format", "strftime", "substr", "left"];
/// With one of these tokens, a query handles zones itself, and a time beside a local one takes that one's zone.
const OF_ZONES: [&str; 2] = ["zone", "to_local_time"];

/// A query whose times name their zone.
pub(super) struct Zoned {
    pub(super) statement: Statement,
    /// For each replaced time: its line, the column after it in `statement`, and by how much it has grown.
    changes: Vec<(u64, u64, i64)>,
}

impl Zoned {
    pub(super) fn new(typed: &Statement, calendar: Calendar) -> Zoned {
        let token = regex!(r#"(?s)'(?:[^']|'')*'?|"[^"]*"?|`[^`]*`?|--[^\n]*|/\*.*?(?:\*/|\z)|\w+|::|[<>!=]+|\S"#);
        let sql = if typed.language == Language::Sql { typed.text.as_str() } else { "" };
        let is_comment = |text: &str| text.starts_with("--") || text.starts_with("/*");
        let found = Vec::from_iter(token.find_iter(sql).filter(|it| !is_comment(it.as_str())));
        let words = Vec::from_iter(found.iter().map(|it| it.as_str().trim_matches(['"', '`']).to_lowercase()));
        let tokens = Tokens::new(Vec::from_iter(words.iter().map(String::as_str)));

        let mut text = String::new();
        let mut changes = Vec::new();
        let mut copied = 0;
        for (at, token) in found.iter().enumerate() {
            let local = regex!(r"^'(\d{4}-\d\d-\d\d([ T][\d:.]+)?)'$").captures(token.as_str());
            let Some(local) = local.filter(|it| tokens.is_read_as_time(at, it.get(2).is_some())) else { continue };
            let [instant, in_utc] = [calendar, Calendar::default()].map(|it| moment_in(it, &local[1], 0));
            let Some(instant) = instant.filter(|_| instant != in_utc) else { continue };

            let written = format!("'{}'", iso(instant));
            text.extend([&typed.text[copied..token.start()], &written]);
            copied = token.end();

            let column = text.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
            let growth = written.len() as i64 - token.len() as i64;
            changes.push((text.lines().count() as u64, column as u64, growth));
        }

        text.push_str(&typed.text[copied..]);
        Zoned { statement: Statement { language: typed.language, text }, changes }
    }

    pub(super) fn has_changed(&self) -> bool {
        !self.changes.is_empty()
    }

    /// Maps a line and a column back to the query as it was typed.
    pub(super) fn typed_place(&self, (line, column): (u64, u64)) -> (u64, u64) {
        let earlier = self.changes.iter().filter(|change| change.0 == line && change.1 <= column);
        (line, column.saturating_add_signed(-earlier.map(|change| change.2).sum::<i64>()))
    }
}

/// A query's tokens in lower case.
struct Tokens<'t> {
    all: Vec<&'t str>,
    /// The stored tables' columns of times.
    stored: Vec<String>,
    /// The other names of times, such as the query's aliases.
    named: Vec<&'t str>,
    /// The stored columns and the aliases that are no times.
    others: Vec<String>,
    has_zones: bool,
    reads_reports: bool,
}

impl<'t> Tokens<'t> {
    /// An operand is looked for among this many tokens, so that a long query takes little time.
    const REACH: usize = 200;

    fn new(all: Vec<&'t str>) -> Tokens<'t> {
        let (mut stored, mut others) = (Vec::new(), Vec::new());
        for field in Table::ALL.map(Table::schema).iter().flat_map(|schema| schema.fields()) {
            let names = if matches!(field.data_type(), DataType::Timestamp(..)) { &mut stored } else { &mut others };
            names.push(field.name().clone());
        }

        let has_zones = all.iter().any(|token| OF_ZONES.contains(token));
        let reads_reports = all.contains(&"reports");
        let named = vec!["now", "timestamptz", "to_timestamp", "from_unixtime"];
        let mut tokens = Tokens { all, stored, named, others, has_zones, reads_reports };

        for at in 0..tokens.all.len() {
            let alias = tokens.get(at + 1);
            if tokens.all[at] != "as" || tokens.named.contains(&alias) {
                continue;
            }

            if tokens.is_time(tokens.operand_before(at)) {
                tokens.named.push(alias);
            } else if !tokens.is_other(alias) {
                tokens.others.push(alias.to_owned());
            }
        }
        tokens.named.retain(|name| !OF_OTHER_TYPES.contains(name));
        tokens
    }

    /// Returns a token, or the empty string beyond either end.
    fn get(&self, at: usize) -> &'t str {
        self.all.get(at).copied().unwrap_or_default()
    }

    fn before(&self, at: usize, distance: usize) -> &'t str {
        self.get(at.wrapping_sub(distance))
    }

    fn operand_before(&self, at: usize) -> &[&'t str] {
        &self.all[at - operand_length(self.all[..at].iter().rev(), ")", "(")..at]
    }

    fn is_stored(&self, name: &str) -> bool {
        self.stored.iter().any(|column| column == name)
    }

    fn is_other(&self, name: &str) -> bool {
        self.others.iter().any(|other| other == name)
    }

    fn is_time(&self, operand: &[&str]) -> bool {
        // The types of a report's columns are unknown here. One that is compared with a time is taken for one.
        if let [name] | [_, ".", name] = operand
            && self.reads_reports
            && name.starts_with(char::is_alphabetic)
            && !self.is_other(name)
        {
            return true;
        }

        operand.iter().any(|token| self.is_stored(token) || self.named.contains(token))
            && !operand.iter().any(|token| OF_OTHER_TYPES.contains(token))
    }

    /// Returns what the value in the tokens from `first` to `last` is compared with.
    fn compared_with(&self, first: usize, last: usize) -> Option<&[&'t str]> {
        if COMPARISONS.contains(&self.get(last + 1)) {
            let after = &self.all[last + 2..];
            return Some(&after[..operand_length(after.iter(), "(", ")")]);
        }

        let mut at = first.checked_sub(1)?;
        if self.all[at] == "and" {
            let start = &self.all[at.saturating_sub(Tokens::REACH)..at];
            at -= 1 + start.iter().rev().position(|token| matches!(*token, "between" | "and"))?;
        }
        // In a list, go back to its `in`.
        while first - at < Tokens::REACH && (matches!(self.all[at], "," | "(") || self.all[at].starts_with('\'')) {
            at = at.checked_sub(1)?;
        }

        let is_comparison = COMPARISONS.contains(&self.all[at]) || matches!(self.all[at], "between" | "in");
        is_comparison.then(|| self.operand_before(at - usize::from(self.before(at, 1) == "not")))
    }

    /// Returns true if the text at `at` stands for an instant. A day alone does so only beside a stored time, since
    /// `date_trunc('day', timestamp)` is a day in UTC.
    fn is_read_as_time(&self, at: usize, has_clock: bool) -> bool {
        let is_type = |token: &str| matches!(token, "timestamp" | "timestamptz");
        let cast = match (self.get(at + 1), is_type(self.get(at + 2))) {
            _ if is_type(self.before(at, 1)) => Some((at - 1, at)),
            ("::", true) => Some((at, at + 2)),
            ("as", true) if self.before(at, 1) == "(" => Some((at.saturating_sub(2), at + 3)),
            ("::", false) => return false,
            _ if self.before(at, 1) == "date" => return false,
            _ => None,
        };
        let (first, last) = cast.unwrap_or((at, at));
        let is_free = has_clock && !self.has_zones;

        match self.compared_with(first, last) {
            _ if self.get(last + 1) == "at" => false,
            Some([name] | [_, ".", name]) if self.is_stored(name) => true,
            Some(operand) => is_free && (cast.is_some() || self.is_time(operand)),
            None => is_free && cast.is_some(),
        }
    }
}

/// Counts the tokens of an operand, in the direction in which `open` begins its own parentheses.
fn operand_length<'t>(tokens: impl Iterator<Item = &'t &'t str>, open: &str, close: &str) -> usize {
    let mut depth = 0;
    let is_within = |token: &&&str| {
        depth += i32::from(**token == open) - i32::from(**token == close);
        depth > 0 || (depth == 0 && !ENDS.contains(token))
    };
    tokens.take(Tokens::REACH).take_while(is_within).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_tokyo(sql: &str) -> Zoned {
        let typed = Statement { language: Language::Sql, text: sql.replace('@', "'2026-01-02 09:00'") };
        Zoned::new(&typed, Calendar::from_name("Asia/Tokyo").unwrap())
    }

    #[test]
    fn a_text_is_a_local_time_only_where_it_is_read_as_a_time() {
        let times = [
            "where timestamp between @ and @",
            "where m.received_at not between @ and @ and a = 1",
            "where @ <= timestamp and timestamp in (@, @)",
            "select timestamp @, @::timestamp, cast(@ as timestamp)",
            "select date_trunc('hour', timestamp) as hour from messages group by 1 having hour = @",
            "select * from reports.daily where day >= @",
            "select timestamp at time zone 'UTC' from messages where timestamp > @",
        ];
        for sql in times {
            assert_eq!(in_tokyo(sql).statement.text, sql.replace('@', "'2026-01-02T00:00:00Z'"));
        }

        let others = [
            "where fields['timestamp'] = @ and payload > @ and timestamp < now() and dt in (@)",
            "where timestamp at time zone 'Europe/Berlin' > @ or timestamp > timestamp @ at time zone 'UTC'",
            "select * from (select fields['time'] as time from messages) where time = @",
            "select @ as label -- where timestamp > @",
            "where cast(timestamp as text) = @ or date_trunc('day', timestamp) = '2026-01-02'",
            "where timestamp > '2026-01-02 09:00:00+02:00'",
        ];
        for sql in others {
            assert!(!in_tokyo(sql).has_changed(), "{sql}");
        }
    }

    #[test]
    fn places_lead_back_to_what_was_typed() {
        let zoned = in_tokyo("select 1\nwhere timestamp > @ and wrong");
        assert_eq!([(1, 8), (2, 7), (2, 46)].map(|place| zoned.typed_place(place)), [(1, 8), (2, 7), (2, 42)]);
    }
}
