//! A measure of some rows, or the ratio of two, by up to two fields.
//!
//! A page first asks for the [leading groups](Grouped::ranking_sql), and then [measures](Grouped::folded_sql) those and
//! the rest. "Other" is so computed from its rows: no mean, percentile or distinct count follows from those of groups.
use super::events::{Events, SEEN_SINCE, Source, all_of, interval, service_label};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use super::measure::Measure;
use metlog_engine::trace::find::span_weight;
use metlog_model::sql::{identifier, string};
use metlog_read::filter::Filter;
use std::collections::BTreeMap;

pub(super) const KEYS: &[&str] =
    &["of", "filter", "measure", "field", "part", "whole", "by", "show", "every", "top", "previous", "scaled", "unit"];
const TOP_MAX: usize = 100;
const ONLY_PART: &str = " filter (where is_part)";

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
    /// What is computed from them.
    pub measure: Measure,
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
    /// May be empty.
    pub unit: String,
}

impl Grouped {
    pub(super) fn from_keys(keys: &Keys) -> Result<Grouped, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let measure = Measure::from_keys(keys, table)?;
        let mut ratio = None;
        if keys.kind() == "ratio" {
            keys.required("part", "a search for the part")?;
            if events.source == Source::Counters {
                keys.required("whole", "a search for the whole")?;
            }
            ratio = Some(Ratio { part: keys.filter("part", table)?, whole: keys.filter("whole", table)? });
        } else if keys.get("part").or(keys.get("whole")).is_some() {
            return Err(InvalidChart::new("kind", "must be ratio for a chart with a part or a whole"));
        }
        let mut by = Vec::from_iter(keys.at_most("by", 2)?.iter().map(|name| Field::new(table, name)));
        by.dedup_by(|one, two| one.name == two.name);
        let show = keys.one_of("show", &[("time", Show::Time), ("top", Show::Top), ("number", Show::Number)])?;
        let top = match keys.get("top").map(|top| top.trim().parse::<usize>()) {
            // More lines would have to share colours.
            None if show == Show::Time => 8,
            None => 10,
            Some(Ok(top @ 1..=TOP_MAX)) => top,
            Some(_) => return Err(InvalidChart::new("top", format!("must be a number from 1 to {TOP_MAX}"))),
        };
        let usual_unit = match &measure {
            _ if ratio.is_some() => "%",
            Measure::Rate => "/s",
            Measure::Distinct(_) => "",
            other => other.field().map_or("", Field::unit),
        };
        Ok(Grouped {
            every: keys.seconds("every")?,
            has_previous: keys.is_set("previous")?,
            is_scaled: keys.is_set("scaled")?,
            unit: keys.get("unit").unwrap_or(usual_unit).to_owned(),
            events,
            measure,
            ratio,
            by,
            show,
            top,
        })
    }

    /// The name of each value that a group has. Only several percentiles make more than one.
    pub fn names(&self) -> Vec<String> {
        let names = self.measure.names();
        if self.ratio.is_some() && names.len() == 1 { vec!["percent".to_owned()] } else { names }
    }

    /// What it shows, in words.
    pub fn title(&self) -> String {
        let rows = match self.events.source {
            Source::Logs => "Messages",
            Source::Spans => "Spans",
            Source::Counters => "Counts",
        };
        let mut title = match self.measure {
            Measure::Count => rows.to_owned(),
            Measure::Rate => format!("{rows} per second"),
            _ => self.measure.names().join(", "),
        };
        if !matches!(self.measure, Measure::Percentiles(..)) {
            title[..1].make_ascii_uppercase();
        }
        if let Some(Ratio { part, whole }) = &self.ratio {
            let whole = if whole.is_all() { "all".to_owned() } else { whole.to_string() };
            title.push_str(&format!(" with {part} in % of {whole}"));
        }
        for (word, field) in ["by", "and"].iter().zip(&self.by) {
            title.push_str(&format!(" {word} {}", field.name));
        }
        self.events.titled(&title)
    }

    /// True if a group without rows is 0, rather than unknown.
    pub fn is_total(&self) -> bool {
        self.ratio.is_none() && self.measure.is_total()
    }

    /// True if the leading groups are those with the most rows. Over time, a rare group with an extreme mean or ratio
    /// would be a few dots, and would push out the lines that matter.
    pub fn ranks_by_rows(&self) -> bool {
        let is_size = matches!(self.measure, Measure::Count | Measure::Rate | Measure::Sum(_) | Measure::Max(_));
        self.show == Show::Time && (self.ratio.is_some() || !is_size)
    }

    /// The search for the rows behind it; of a ratio, those of the part.
    pub fn search(&self) -> String {
        all_of([&self.events.filter].into_iter().chain(self.ratio.as_ref().map(|it| &it.part)).map(Filter::to_string))
    }

    /// The search that narrows that to a group.
    pub fn group_search(&self, group: &Group) -> String {
        all_of(self.by.iter().zip(group).map(|(field, value)| field.search(value.as_deref())))
    }

    /// How many a row stands for. Sampling would bias a mean or a percentile, so those are always weighted.
    fn weight(&self) -> Option<&'static str> {
        match self.events.source {
            Source::Logs => None,
            Source::Spans => (self.is_scaled || !self.measure.is_total()).then_some(span_weight(true)),
            Source::Counters => Some("count"),
        }
    }

    /// A subquery with what is needed of each row.
    fn rows(&self, start: &str) -> String {
        let mut columns = vec!["timestamp".to_owned()];
        columns.extend(self.by.iter().zip(self.keys()).map(|(field, key)| format!("{} as {key}", field.text())));
        columns.extend(self.measure.input().map(|input| format!("{input} as x")));
        columns.extend(self.weight().map(|weight| format!("{weight} as weight")));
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

    /// The SQL for each value. `length` is that of the buckets, if there are any.
    fn values(&self, length: Option<&str>) -> Vec<String> {
        let aggregates = |only: &str| self.measure.aggregates(self.weight().is_some(), only).into_iter();
        if self.ratio.is_some() {
            let pairs = aggregates(ONLY_PART).zip(aggregates(" filter (where is_whole)"));
            return pairs.map(|(part, whole)| format!("100.0 * {part} / nullif({whole}, 0)")).collect();
        }
        match self.measure {
            Measure::Rate => aggregates("").map(|count| format!("{count} / {}", self.seconds(length))).collect(),
            _ => aggregates("").collect(),
        }
    }

    /// The seconds of the time range, or of that part of a bucket which lies within it.
    fn seconds(&self, length: Option<&str>) -> String {
        let Some(length) = length else { return "extract(epoch from :to - :from)".to_owned() };
        let start = self.events.bucket(length);
        // Days differ in length when the clocks change, so this aims a little into the next bucket.
        let margin = format!("case when {length} >= interval '1 day' then interval '2 hours' else interval '0s' end");
        let end = format!("calendar_bucket({length}, {start} + {length} + {margin}, :time_zone)");
        format!("extract(epoch from least({end}, :to) - greatest({start}, :from))")
    }

    /// A row for each bucket, if there are any, and each combination of `groups`.
    fn select(&self, length: Option<&str>, groups: &[String]) -> String {
        self.select_from(&self.rows(":from"), length, groups)
    }

    fn select_from(&self, rows: &str, length: Option<&str>, groups: &[String]) -> String {
        let time = length.map(|length| format!("{} as time", self.events.bucket(length)));
        self.select_values(rows, time.into_iter().chain(groups.iter().cloned()).collect(), self.values(length))
    }

    /// A row of `values` for each combination of `columns`.
    fn select_values(&self, rows: &str, mut columns: Vec<String>, values: Vec<String>) -> String {
        let grouping = group_by(columns.len());
        let values = values.into_iter().zip(self.names());
        columns.extend(values.map(|(value, name)| format!("{value} as {}", identifier(&name))));
        format!("select {}\nfrom {rows}{grouping}", columns.join(",\n       "))
    }

    /// The keys under the names of their fields.
    fn named_keys(&self) -> Vec<String> {
        let named = self.by.iter().zip(self.keys()).map(|(field, key)| {
            let is_taken = field.name == "time" || self.names().contains(&field.name);
            format!("{key} as {}", identifier(&format!("{}{}", if is_taken { "by_" } else { "" }, field.name)))
        });
        named.collect()
    }

    /// The leading groups first: those with the highest value, or of a minimum the lowest.
    fn order(&self) -> String {
        let direction = if matches!(self.measure, Measure::Min(_)) { "asc" } else { "desc" };
        let ties: String = (1..=self.by.len()).map(|column| format!(", {column}")).collect();
        format!("order by {} {direction} nulls last{ties}", self.by.len() + self.names().len())
    }

    pub(super) fn sql(&self) -> String {
        let length = self.every.map_or_else(|| ":bucket".to_owned(), interval);
        match self.show {
            Show::Time => format!("{}\norder by 1", self.select(Some(&length), &self.named_keys())),
            Show::Top | Show::Number => format!("{}\n{}", self.select(None, &self.named_keys()), self.order()),
        }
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
        let measured = if needs_field && self.measure.field().is_some() { " where x is not null" } else { "" };
        format!("select {keys} from {rows}{measured} group by {keys} order by {size} desc, {keys} limit {limit}")
    }

    /// The values of these groups and of all others together. The column `place` has a group's position among them, or
    /// their number for the others. With the seconds of a bucket, there is a column `time` too.
    pub fn folded_sql(&self, groups: &[Group], bucket: Option<i64>) -> String {
        let length = bucket.map(interval);
        if groups.is_empty() {
            return format!("select 0 as place, * from ({})", self.select(length.as_deref(), &[]));
        }
        let places = Vec::from_iter(groups.iter().map(Vec::as_slice).zip(0..));
        // In a subquery, the place is computed by the scan, and so once for each distinct value.
        let rows = format!(
            "(select *, {} as place from {})",
            place_sql(&self.keys(), &places, groups.len()),
            self.rows(":from")
        );
        self.select_from(&rows, length.as_deref(), &["place".to_owned()])
    }

    /// An alert's value for each combination of `groups`. A ratio of totals has one even without a whole, or the alert
    /// would be silent when the traffic stops, or when all of it fails.
    fn alert_select(&self, groups: &[String]) -> String {
        let mut values = self.values(None);
        if self.ratio.is_some() && self.measure.is_total() {
            let part = self.measure.aggregates(self.weight().is_some(), ONLY_PART).concat();
            values = vec![format!("coalesce({}, case when {part} > 0 then 100.0 else 0.0 end)", values.concat())];
        }
        self.select_values(&self.rows(":from"), groups.to_vec(), values)
    }

    pub(super) fn alert_sql(&self, is_zero_a_breach: bool) -> String {
        let is_by_service = self.by.iter().any(|field| field.name == "service");
        let service = if is_by_service { String::new() } else { service_label(&self.events.filter) };
        if self.by.is_empty() || !self.measure.is_total() || !is_zero_a_breach {
            return format!("select {service}* from ({})", self.alert_select(&self.named_keys()));
        }
        let keys = self.keys().join(", ");
        let value = identifier(&self.names().concat());
        format!(
            "select {service}* from (select {}, sum({value}) as {value}\n\
             from ({}\nunion all select {keys}, 0 from {} group by {keys}){})",
            self.named_keys().join(", "),
            self.alert_select(&self.keys()),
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
