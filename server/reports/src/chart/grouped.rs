//! Measures of some rows, or the ratio of two searches, by up to two fields.
//!
//! A page first asks for the [leading groups](Grouped::ranking_sql), and then [measures](Grouped::folded_sql) those and
//! the rest. "Other" is so computed from its rows: no mean, percentile or distinct count follows from those of groups.
//! Files and alerts have every group, and all take their values from the same expressions.
use super::events::{Buckets, Events, SEEN_SINCE, Source, all_of, fitting, in_words, service_label};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use super::measure::{Measure, Measured, Quotient};
use super::metric::EVERY_MIN;
use crate::parameter::bucket_seconds;
use crate::range::Range;
use metlog_model::sql::{identifier, string};
use metlog_read::filter::Filter;
use std::collections::BTreeMap;

#[rustfmt::skip]
pub(super) const KEYS: &[&str] = &[
    "of", "filter", "part", "whole", "by", "show", "every", "top", "previous", "scaled", "unit",
    "measure", "field", "only", "measure2", "field2", "only2", "measure3", "field3", "only3",
    "measure4", "field4", "only4", "measure5", "field5", "only5", "measure6", "field6", "only6",
    "divide", "sort", "order",
];
const TOP_MAX: usize = 100;
const ONLY_PART: &str = " filter (where is_part)";

/// One of the values that each group of a chart has.
#[derive(Debug, Clone)]
pub struct Column {
    /// Its heading.
    pub name: String,
    /// May be empty.
    pub unit: String,
    /// True if it is 0 without rows, rather than unknown.
    pub is_total: bool,
    /// True if the values of several buckets or groups add up to that of all their rows.
    pub adds_up: bool,
    /// True if its values are times, in µs.
    pub is_time: bool,
    /// The search that narrows the chart's rows to its own; empty for all.
    pub search: String,
}

impl Column {
    /// A column of means, ratios or the like, which say nothing without rows.
    pub fn new(name: String, unit: &str) -> Column {
        Column { name, unit: unit.to_owned(), is_total: false, adds_up: false, is_time: false, search: String::new() }
    }
}

/// A group's value for each field; `None` where its rows lack the field.
pub type Group = Vec<Option<String>>;

/// How it is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Show {
    /// Over time.
    Time,
    /// As a list of the leading groups.
    Top,
    /// As one number for each group.
    Number,
}

/// Two searches among the chart's rows. The first need not be a subset of the second.
#[derive(Debug, Clone)]
struct Ratio {
    part: Filter,
    whole: Filter,
}

/// The kinds `measure` and `ratio`.
#[derive(Debug, Clone)]
pub struct Grouped {
    /// Its rows.
    pub events: Events,
    /// What is computed from them; at least one.
    pub measures: Vec<Measured>,
    quotient: Option<Quotient>,
    ratio: Option<Ratio>,
    /// The fields that tell its groups apart.
    pub by: Vec<Field>,
    /// How it is shown.
    pub show: Show,
    /// The seconds of a bucket, unless they follow the time range.
    pub every: Option<i64>,
    /// How many groups are shown by name.
    pub top: usize,
    /// True if the previous period is shown too.
    pub has_previous: bool,
    /// True if a span counts for those that sampling dropped.
    pub is_scaled: bool,
    /// The unit of the quotient if there is one, and otherwise of the first measure.
    pub unit: Option<String>,
    /// The position of the column that orders the groups.
    pub sort: usize,
    /// True if the lowest values lead.
    pub is_ascending: bool,
}

impl Grouped {
    pub(super) fn from_keys(keys: &Keys) -> Result<Grouped, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let measures = Measured::all_from_keys(keys, table)?;
        let mut ratio = None;
        if keys.kind() == "ratio" {
            keys.required("part", "a search for the part")?;
            if events.source == Source::Counters {
                keys.required("whole", "a search for the whole")?;
            }
            if measures.len() > 1 || !measures[0].only.is_all() {
                return Err(InvalidChart::new("kind", "must be measure for several measures, or one with a search"));
            }
            ratio = Some(Ratio { part: keys.filter("part", table)?, whole: keys.filter("whole", table)? });
        } else if keys.get("part").or(keys.get("whole")).is_some() {
            return Err(InvalidChart::new("kind", "must be ratio for a chart with a part or a whole"));
        }
        let mut by = Vec::from_iter(keys.at_most("by", 2)?.iter().map(|name| Field::new(table, name)));
        by.dedup_by(|one, two| one.name == two.name);
        let show = keys.one_of("show", &[("time", Show::Time), ("top", Show::Top), ("number", Show::Number)])?;
        // More lines would have to share colours.
        let usual_top = if show == Show::Time { 8 } else { 10 };
        let mut grouped = Grouped {
            every: keys.every()?,
            has_previous: keys.is_set("previous")?,
            is_scaled: keys.is_set("scaled")?,
            unit: keys.get("unit").map(str::to_owned),
            top: keys.number("top", TOP_MAX)?.unwrap_or(usual_top),
            quotient: Quotient::from_keys(keys, &measures)?,
            sort: measures[0].names().len() - 1,
            is_ascending: matches!(measures[0].measure, Measure::Min(_)),
            events,
            measures,
            ratio,
            by,
            show,
        };
        // The form keeps the order even after its column has been removed.
        if let Some(column) = keys.number("sort", TOP_MAX)?.filter(|column| *column <= grouped.columns().len()) {
            grouped.sort = column - 1;
            grouped.is_ascending = keys.one_of("order", &[("descending", false), ("ascending", true)])?;
        }
        Ok(grouped)
    }

    /// The values that each group has: those of the measures, and then their quotient.
    pub fn columns(&self) -> Vec<Column> {
        let mut columns = Vec::new();
        for measured in &self.measures {
            let measure = &measured.measure;
            let names = measured.names();
            if self.ratio.is_some() {
                let names = if names.len() == 1 { vec!["percent".to_owned()] } else { names };
                columns.extend(names.into_iter().map(|name| Column::new(name, "%")));
                continue;
            }
            columns.extend(names.into_iter().map(|name| Column {
                is_total: measure.is_total(),
                adds_up: matches!(measure, Measure::Count | Measure::Sum(_)),
                is_time: matches!(measure, Measure::Min(it) | Measure::Max(it) | Measure::Mean(it) if it.is_time),
                search: measured.only.to_string(),
                ..Column::new(name, measure.unit())
            }));
        }
        let mut with_own_unit = 0..self.measures[0].names().len();
        if let Some(quotient) = &self.quotient {
            with_own_unit = columns.len()..columns.len() + 1;
            let search = quotient.dividend.only.to_string();
            columns.push(Column { search, ..Column::new(quotient.name(), quotient.unit()) });
        }
        if let Some(unit) = &self.unit {
            for column in &mut columns[with_own_unit] {
                column.unit.clone_from(unit);
            }
        }
        columns
    }

    /// The name of each of its [columns](Grouped::columns).
    pub fn names(&self) -> Vec<String> {
        self.columns().into_iter().map(|column| column.name).collect()
    }

    /// True if its last column is one measure divided by another.
    pub fn has_quotient(&self) -> bool {
        self.quotient.is_some()
    }

    /// True if it is nothing but a count of rows.
    pub fn is_count(&self) -> bool {
        self.ratio.is_none() && matches!(self.measures[..], [Measured { measure: Measure::Count, .. }])
    }

    /// What it shows, in words.
    pub fn title(&self) -> String {
        let rows = match self.events.source {
            Source::Logs => "Messages",
            Source::Spans => "Spans",
            Source::Counters => "Counts",
        };
        let first = &self.measures[0];
        let is_plain = self.measures.len() == 1 && first.only.is_all();
        let mut title = match (&self.quotient, &first.measure) {
            (Some(quotient), _) => quotient.title(rows),
            (None, Measure::Count) if is_plain => rows.to_owned(),
            (None, Measure::Rate) if is_plain => format!("{rows} per second"),
            _ => Vec::from_iter(self.measures.iter().flat_map(Measured::names)).join(", "),
        };
        // The name of a percentile, such as `p95`, keeps its case.
        if !title[1..].starts_with(|c: char| c.is_ascii_digit()) {
            title[..1].make_ascii_uppercase();
        }
        if let Some(Ratio { part, whole }) = &self.ratio {
            let part = in_words(part);
            title = match whole.is_all() {
                true => format!("Share of {}{} with {part}", title[..1].to_lowercase(), &title[1..]),
                false => format!("{title} with {part} in % of {}", in_words(whole)),
            };
        }
        for (word, field) in ["by", "and"].iter().zip(&self.by) {
            title.push_str(&format!(" {word} {}", field.name));
        }
        self.events.titled(&title)
    }

    /// True if the leading groups are those with the most rows. Over time, a rare group with an extreme mean or ratio
    /// would be a few dots, and would push out the lines that matter.
    pub fn ranks_by_rows(&self) -> bool {
        let is_size = |measured: &Measured| {
            matches!(measured.measure, Measure::Count | Measure::Rate | Measure::Sum(_) | Measure::Max(_))
        };
        let is_one_size = matches!(&self.measures[..], [one] if is_size(one));
        self.show == Show::Time && (self.ratio.is_some() || !is_one_size)
    }

    /// The search for the rows behind it; of a ratio, those of the part.
    pub fn search(&self) -> String {
        all_of([&self.events.filter].into_iter().chain(self.ratio.as_ref().map(|it| &it.part)).map(Filter::to_string))
    }

    /// The search that narrows that to a group.
    pub fn group_search(&self, group: &Group) -> String {
        all_of(self.by.iter().zip(group).map(|(field, value)| field.search(value.as_deref())))
    }

    /// The SQL for how many a row stands for. Sampling would bias a mean or a percentile, so those are always weighted.
    fn weight(&self, measure: &Measure) -> Option<&'static str> {
        self.events.weight(self.is_scaled || !measure.is_total())
    }

    /// A subquery with what is needed of each row.
    fn rows(&self, start: &str) -> String {
        let mut columns = vec!["timestamp".to_owned()];
        columns.extend(self.by.iter().zip(self.keys()).map(|(field, key)| format!("{} as {key}", field.text())));
        for measured in &self.measures {
            columns.extend(measured.measure.input().map(|input| format!("{input} as {}", measured.input_column())));
            columns.extend(measured.condition_column().map(|name| format!("({}) as {name}", measured.only.to_sql())));
        }
        let weight = self.measures.iter().find_map(|measured| self.weight(&measured.measure));
        columns.extend(weight.map(|weight| format!("{weight} as weight")));
        let mut from = self.events.since(start);
        if let Some(Ratio { part, whole }) = &self.ratio {
            columns.push(format!("({}) as is_part, ({}) as is_whole", part.to_sql(), whole.to_sql()));
            from.push_str(&format!(" and (({}) or ({}))", part.to_sql(), whole.to_sql()));
        }
        format!("(select {}\n      from {from})", columns.join(", "))
    }

    /// The columns of that subquery that tell the groups apart.
    fn keys(&self) -> Vec<String> {
        (1..=self.by.len()).map(|number| format!("key_{number}")).collect()
    }

    fn aggregates(&self, measured: &Measured, only: &str) -> Vec<String> {
        measured.measure.aggregates(&measured.input_column(), self.weight(&measured.measure).is_some(), only)
    }

    /// The SQL for each value of one measure.
    fn values_of(&self, measured: &Measured, buckets: Option<&Buckets>) -> Vec<String> {
        let only = measured.condition_column().map(|name| format!(" filter (where {name})")).unwrap_or_default();
        let aggregates = self.aggregates(measured, &only);
        if !matches!(measured.measure, Measure::Rate) {
            return aggregates;
        }
        let seconds = match buckets {
            Some(buckets) => buckets.seconds_covered(&self.events.bucket(&buckets.length)),
            None => "extract(epoch from :to - :from)".to_owned(),
        };
        vec![format!("({} / {seconds})", aggregates.concat())]
    }

    /// The SQL for each of its [columns](Grouped::columns).
    fn values(&self, buckets: Option<&Buckets>) -> Vec<String> {
        if self.ratio.is_some() {
            let parts = self.aggregates(&self.measures[0], ONLY_PART).into_iter();
            let pairs = parts.zip(self.aggregates(&self.measures[0], " filter (where is_whole)"));
            return pairs.map(|(part, whole)| format!("100.0 * {part} / nullif({whole}, 0)")).collect();
        }
        let mut values = Vec::from_iter(self.measures.iter().flat_map(|measured| self.values_of(measured, buckets)));
        if let Some(quotient) = &self.quotient {
            let dividend = self.values_of(&quotient.dividend, buckets).concat();
            let divisor = self.values_of(&quotient.divisor, buckets).concat();
            let factor = if quotient.is_share() { "100.0" } else { "1.0" };
            values.push(format!("{factor} * {dividend} / nullif({divisor}, 0)"));
        }
        values
    }

    /// A row for each bucket, if there are any, and each combination of `groups`.
    fn select(&self, buckets: Option<&Buckets>, groups: &[String]) -> String {
        self.select_from(&self.rows(":from"), buckets, groups)
    }

    fn select_from(&self, rows: &str, buckets: Option<&Buckets>, groups: &[String]) -> String {
        let time = buckets.map(|buckets| format!("{} as time", self.events.bucket(&buckets.length)));
        self.select_values(rows, time.into_iter().chain(groups.iter().cloned()).collect(), self.values(buckets))
    }

    /// A row of `values` for each combination of `columns`.
    fn select_values(&self, rows: &str, mut columns: Vec<String>, values: Vec<String>) -> String {
        let grouping = group_by(columns.len());
        let values = values.into_iter().zip(self.names());
        columns.extend(values.map(|(value, name)| format!("{value} as {}", identifier(&name))));
        format!("select {}\nfrom {rows}{grouping}", columns.join(",\n       "))
    }

    /// The name of each field's column.
    pub fn key_names(&self) -> Vec<String> {
        let names = self.names();
        let prefix = |name: &String| if name == "time" || names.contains(name) { "by_" } else { "" };
        self.by.iter().map(|field| format!("{}{}", prefix(&field.name), field.name)).collect()
    }

    /// The keys under the names of their fields.
    fn named_keys(&self) -> Vec<String> {
        self.keys().iter().zip(self.key_names()).map(|(key, name)| format!("{key} as {}", identifier(&name))).collect()
    }

    /// The leading groups first.
    fn order(&self) -> String {
        let direction = if self.is_ascending { "asc" } else { "desc" };
        let ties: String = (1..=self.by.len()).map(|column| format!(", {column}")).collect();
        format!("order by {} {direction} nulls last{ties}", self.by.len() + self.sort + 1)
    }

    /// The seconds of its buckets in a range, if it is shown over time.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        let least = if self.events.source == Source::Counters { EVERY_MIN } else { 1 };
        let seconds = fitting(self.every, range).unwrap_or_else(|| bucket_seconds(range).max(least));
        (self.show == Show::Time).then_some(seconds)
    }

    /// The query for its table: the time if there are buckets, a column for each field, and the values.
    pub fn sql(&self, range: &Range, seconds: Option<i64>) -> String {
        let buckets = match seconds {
            None => return format!("{}\n{}", self.select(None, &self.named_keys()), self.order()),
            // Whoever saves this query gets buckets that still follow the time range.
            Some(seconds) if self.every.is_none() && seconds == bucket_seconds(range) => Buckets::from_sql(":bucket"),
            Some(seconds) => Buckets::from_seconds(seconds),
        };
        format!("{}\norder by 1", self.select(Some(&buckets), &self.named_keys()))
    }

    /// The leading groups: a column for each field, then the values, unless it [ranks by rows](Grouped::ranks_by_rows).
    /// It then counts those without the measured field too, which is much faster, unless it `needs_field`.
    pub fn ranking_sql(&self, limit: usize, needs_field: bool) -> String {
        if !self.ranks_by_rows() {
            return format!("{}\n{} limit {limit}", self.select(None, &self.keys()), self.order());
        }
        let keys = self.keys().join(", ");
        let size = if self.events.source == Source::Counters { "sum(weight)" } else { "count(*)" };
        let rows = self.rows(":from");
        let measured = match &self.measures[..] {
            [one] if needs_field && one.measure.field().is_some() => {
                format!(" where {} is not null", one.input_column())
            }
            _ => String::new(),
        };
        format!("select {keys} from {rows}{measured} group by {keys} order by {size} desc, {keys} limit {limit}")
    }

    /// The values of these groups and of all others together. The column `place` has a group's position among them, or
    /// their number for the others. With the seconds of a bucket, there is a column `time` too.
    pub fn folded_sql(&self, groups: &[Group], bucket: Option<i64>) -> String {
        let buckets = bucket.map(Buckets::from_seconds);
        if groups.is_empty() {
            return format!("select 0 as place, * from ({})", self.select(buckets.as_ref(), &[]));
        }
        let places = Vec::from_iter(groups.iter().map(Vec::as_slice).zip(0..));
        // In a subquery, the place is computed by the scan, and so once for each distinct value.
        let rows = format!(
            "(select *, {} as place from {})",
            place_sql(&self.keys(), &places, groups.len()),
            self.rows(":from")
        );
        self.select_from(&rows, buckets.as_ref(), &["place".to_owned()])
    }

    /// An alert's value for each combination of `groups`. A ratio of totals has one even without a whole, or the alert
    /// would be silent when the traffic stops, or when all of it fails.
    fn alert_select(&self, groups: &[String]) -> String {
        let mut values = self.values(None);
        if self.ratio.is_some() && self.measures[0].measure.is_total() {
            let part = self.aggregates(&self.measures[0], ONLY_PART).concat();
            values = vec![format!("coalesce({}, case when {part} > 0 then 100.0 else 0.0 end)", values.concat())];
        }
        self.select_values(&self.rows(":from"), groups.to_vec(), values)
    }

    pub(super) fn alert_sql(&self, is_zero_a_breach: bool) -> String {
        let is_by_service = self.by.iter().any(|field| field.name == "service");
        let service = if is_by_service { String::new() } else { service_label(&self.events.filter) };
        let columns = self.columns();
        let is_share_of_totals = self.ratio.is_some() && self.measures[0].measure.is_total();
        let is_zero_if_idle = |column: &Column| column.is_total || is_share_of_totals;
        if self.by.is_empty() || !columns.iter().any(is_zero_if_idle) || !is_zero_a_breach {
            return format!("select {service}* from ({})", self.alert_select(&self.named_keys()));
        }
        let keys = self.keys().join(", ");
        let sums = Vec::from_iter(columns.iter().map(|column| format!("sum({0}) as {0}", identifier(&column.name))));
        let mut idle = Vec::new();
        for (at, column) in columns.iter().enumerate() {
            idle.push(format!("{} as idle_{at}", if is_zero_if_idle(column) { "0" } else { "null" }));
        }
        format!(
            "select {service}* from (select {}, {}\n\
             from ({}\nunion all select {keys}, {} from {} group by {keys}){})",
            self.named_keys().join(", "),
            sums.join(", "),
            self.alert_select(&self.keys()),
            idle.join(", "),
            self.rows(SEEN_SINCE),
            group_by(self.by.len())
        )
    }
}

/// The SQL for the place of a row's group, given the values of some groups for `keys`. The engine looks up the branches
/// of `case key when` in a table, but would try conditions one after the other.
fn place_sql(keys: &[String], places: &[(&[Option<String>], usize)], otherwise: usize) -> String {
    let Some((key, later_keys)) = keys.split_first() else {
        return places.first().map_or(otherwise, |(_, place)| *place).to_string();
    };
    let mut by_value: BTreeMap<Option<&str>, Vec<_>> = BTreeMap::new();
    for &(group, place) in places {
        by_value.entry(group[0].as_deref()).or_default().push((&group[1..], place));
    }
    let mut branches = String::new();
    let mut if_null = None;
    for (value, places) in by_value {
        let place = place_sql(later_keys, &places, otherwise);
        match value {
            Some(value) => branches.push_str(&format!("when {} then {place} ", string(value))),
            None => if_null = Some(place),
        }
    }
    let named =
        if branches.is_empty() { otherwise.to_string() } else { format!("case {key} {branches}else {otherwise} end") };
    match if_null {
        Some(place) => format!("case when {key} is null then {place} else {named} end"),
        None => named,
    }
}

/// Groups by the first columns.
fn group_by(count: usize) -> String {
    let columns = Vec::from_iter((1..=count).map(|column| column.to_string())).join(", ");
    if count == 0 { columns } else { format!("\ngroup by {columns}") }
}
