//! The chart kinds `measure` and `ratio`: aggregates such as a count or a mean (*measures*), or the ratio between the
//! rows of two searches. The rows can be grouped by up to two fields.
//!
//! A chart shows only the leading groups by name, and *folds* the rest into one group called "other". So a page runs
//! two queries: [one](Grouped::ranking_sql) finds the leading groups, and [one](Grouped::folded_sql) computes the
//! values. With `by = service` and `top = 2`:
//!
//! ```text
//! ranking_sql   web, api
//! folded_sql    place 0: web   place 1: api   place 2: all other rows
//! ```
//!
//! "Other" is computed from its own rows, because a mean, a percentile or a distinct count cannot be derived from the
//! groups' values. Exported files and alerts have every group and no "other", but compute the values with the same SQL
//! expressions as the chart.
use super::events::{Buckets, Events, SEEN_SINCE, Source, all_of, fitting, in_words, service_label};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use super::measure::{Measure, Measured, Quotient};
use super::metric::EVERY_SECONDS_MIN;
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

/// A result column: one of the values that each group of a chart has.
#[derive(Debug, Clone, Default)]
pub struct Column {
    /// The column's heading.
    pub name: String,
    /// The unit of the values, or the empty string.
    pub unit: String,
    /// True if the value is 0 without rows, rather than unknown.
    pub is_total: bool,
    /// True if the values of several groups can be added to get the value of all their rows, and so can be stacked.
    pub adds_up: bool,
    /// True if a bucket without rows is not known to be 0 until its first window has arrived.
    pub waits_for_window: bool,
    /// True if the values are times, in µs.
    pub is_time: bool,
    /// The search that narrows the chart's rows to this column's rows. Empty if the column uses all rows.
    pub search: String,
}

impl Column {
    /// Creates a column for a value such as a mean or a ratio, which is unknown without rows and cannot be added up.
    pub fn new(name: String, unit: &str) -> Column {
        Column { name, unit: unit.to_owned(), ..Column::default() }
    }
}

/// A group's value for each field. `None` stands for the rows that lack the field.
pub type Group = Vec<Option<String>>;

/// How a chart is displayed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Show {
    /// As a series over time.
    Time,
    /// As a list of the leading groups.
    Top,
    /// As one number for each group.
    Number,
    /// As a heat map: how many numbers of each size each bucket has.
    Heat,
}

/// The two searches of a ratio. The rows of `part` need not be a subset of the rows of `whole`.
#[derive(Debug, Clone)]
struct Ratio {
    part: Filter,
    whole: Filter,
}

/// The settings of a chart of the kind `measure` or `ratio`.
#[derive(Debug, Clone)]
pub struct Grouped {
    /// The rows that are measured.
    pub events: Events,
    /// The values that are computed from the rows. There is at least one measure.
    pub measures: Vec<Measured>,
    /// An extra column that divides one measure by another, if the key `divide` asks for one.
    quotient: Option<Quotient>,
    ratio: Option<Ratio>,
    /// The fields to group by. There are at most two.
    pub by: Vec<Field>,
    /// Whether the chart is a series, a ranking or plain numbers.
    pub show: Show,
    /// The length of a bucket in seconds, or `None` if the length follows the time range.
    pub every: Option<i64>,
    /// How many groups are shown by name.
    pub top: usize,
    /// The name of the earlier period that is shown too, if any.
    pub previous: Option<&'static str>,
    /// True if a span also counts for the spans that sampling dropped.
    pub is_scaled: bool,
    /// The unit of the quotient if there is one, and otherwise of the first measure.
    pub unit: Option<String>,
    /// The index of the column that orders the groups.
    pub sort: usize,
    /// True if the lowest values lead.
    pub is_ascending: bool,
}

impl Grouped {
    pub(super) fn from_keys(keys: &Keys) -> Result<Grouped, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let table = events.source.table();
        let mut measures = Measured::all_from_keys(keys, table)?;
        for measured in &mut measures {
            measured.skips_timers = events.skips_timers(&measured.only);
        }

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
        let field = |name: &String| Field::from_chart(keys, &events.filter, name).for_groups();
        let mut by = Vec::from_iter(keys.at_most("by", 2)?.iter().map(field));
        by.dedup_by(|one, two| one.name == two.name);
        let show = keys.one_of("show", &[("time", Show::Time), ("top", Show::Top), ("number", Show::Number)])?;
        // A chart over time shows fewer groups by default, since more than 8 lines would have to share colours.
        let usual_top = if show == Show::Time { 8 } else { 10 };
        let quotient = Quotient::from_keys(keys, &measures)?;
        let mut grouped = Grouped {
            every: keys.every()?,
            previous: keys.previous()?,
            is_scaled: keys.is_scaled(ratio.is_some() || quotient.is_some())?,
            unit: keys.get("unit").map(str::to_owned),
            top: keys.number("top", TOP_MAX)?.unwrap_or(usual_top),
            sort: measures[0].names().len() - 1,
            is_ascending: matches!(measures[0].measure, Measure::Min(_)),
            events,
            measures,
            quotient,
            ratio,
            by,
            show,
        };
        // A number beyond the last column is ignored, since the form keeps `sort` even after that column is removed.
        if let Some(column) = keys.number("sort", TOP_MAX)?.filter(|column| *column <= grouped.columns().len()) {
            grouped.sort = column - 1;
            grouped.is_ascending = keys.one_of("order", &[("descending", false), ("ascending", true)])?;
        }
        Ok(grouped)
    }

    /// Returns the result columns: the values of the measures, followed by the quotient if there is one.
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
                adds_up: matches!(measure, Measure::Count | Measure::Rate | Measure::Sum(_)),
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

    /// Returns the names of the [columns](Grouped::columns).
    pub fn names(&self) -> Vec<String> {
        self.columns().into_iter().map(|column| column.name).collect()
    }

    /// Returns true if the last column is one measure divided by another.
    pub fn has_quotient(&self) -> bool {
        self.quotient.is_some()
    }

    /// Returns true if the chart shows nothing but a count of rows.
    pub fn is_count(&self) -> bool {
        self.ratio.is_none() && matches!(self.measures[..], [Measured { measure: Measure::Count, .. }])
    }

    /// Returns a title that describes the measures, the grouping and the search.
    pub fn title(&self) -> String {
        let of_report = format!("Rows of {}", self.events.report.as_deref().unwrap_or_default());
        let rows = match self.events.source {
            Source::Logs => "Logs",
            Source::Spans => "Spans",
            Source::Counters => "Counts",
            Source::Report => &of_report,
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

    /// Returns true if groups are ranked by their number of rows instead of their value. In a chart over time, a rare
    /// group with an extreme mean or ratio would be a few dots, and would push out the lines that matter.
    pub fn ranks_by_rows(&self) -> bool {
        let is_size = |measured: &Measured| {
            matches!(measured.measure, Measure::Count | Measure::Rate | Measure::Sum(_) | Measure::Max(_))
        };
        let is_one_size = matches!(&self.measures[..], [one] if is_size(one));
        self.show == Show::Time && (self.ratio.is_some() || !is_one_size)
    }

    /// Returns the search for the chart's rows. For a ratio, the search finds the rows of the part.
    pub fn search(&self) -> String {
        all_of([&self.events.filter].into_iter().chain(self.ratio.as_ref().map(|it| &it.part)).map(Filter::to_string))
    }

    /// Returns the search that narrows the chart's rows to one group.
    pub fn group_search(&self, group: &Group) -> String {
        all_of(self.by.iter().zip(group).map(|(field, value)| field.search(value.as_deref())))
    }

    /// Returns the SQL for a row's *weight* in `measure`, the number of events that the row stands for.
    ///
    /// A count or a sum includes the spans that sampling dropped only if the chart `is_scaled`. A mean or a percentile
    /// always does, because it would be biased if some spans are kept more often than others.
    fn weight(&self, measure: &Measure) -> Option<&'static str> {
        self.events.weight(self.is_scaled || !measure.is_total())
    }

    /// Returns a subquery with each row from `start` on: its time, its values of the grouping fields (the *keys*), the
    /// value that each measure reads, and its weight.
    fn rows(&self, start: &str) -> String {
        let mut columns = vec!["timestamp".to_owned()];
        columns.extend(self.by.iter().zip(self.keys()).map(|(field, key)| format!("{} as {key}", field.text())));
        for measured in &self.measures {
            columns.extend(measured.measure.input().map(|input| format!("{input} as {}", measured.input_column())));
            let condition = self.events.condition(&measured.only);
            columns.extend(measured.condition_column().map(|name| format!("({condition}) as {name}")));
        }
        let weight = self.measures.iter().find_map(|measured| self.weight(&measured.measure));
        columns.extend(weight.map(|weight| format!("{weight} as weight")));
        let mut from = self.events.since(start);
        if let Some(Ratio { part, whole }) = &self.ratio {
            let [part, whole] = [part, whole].map(|search| self.events.condition(search));
            columns.push(format!("({part}) as is_part, ({whole}) as is_whole"));
            from.push_str(&format!(" and (({part}) or ({whole}))"));
        }
        format!("(select {}\n      from {from})", columns.join(", "))
    }

    /// Returns the names of the grouping columns in the subquery of `rows`.
    fn keys(&self) -> Vec<String> {
        (1..=self.by.len()).map(|number| format!("key_{number}")).collect()
    }

    fn aggregates(&self, measured: &Measured, only: &str) -> Vec<String> {
        measured.measure.aggregates(&measured.input_column(), self.weight(&measured.measure).is_some(), only)
    }

    /// Returns the SQL for each value of one measure.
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

    /// Returns the SQL for each of the [columns](Grouped::columns).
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

    /// Returns a query with one row for each combination of `groups`, and for each bucket if there are buckets.
    fn select(&self, buckets: Option<&Buckets>, groups: &[String]) -> String {
        self.select_from(&self.rows(":from"), buckets, groups, &[])
    }

    /// Like `select`, for a page, which also says how many rows were [left out](Grouped::left_out).
    fn select_for_page(&self, rows: &str, buckets: Option<&Buckets>, groups: &[String]) -> String {
        let count = |(measured, name): (&Measured, String)| {
            let only = measured.condition_column().map(|name| format!(" filter (where {name})")).unwrap_or_default();
            format!("count(*){only} - count({}){only} as {name}", measured.input_column())
        };
        self.select_from(rows, buckets, groups, &Vec::from_iter(self.left_out().map(count)))
    }

    /// Returns the measures that leave out the rows without their field. Each comes with the name of the column that
    /// counts these rows, in the queries for the leading groups' values.
    pub fn left_out(&self) -> impl Iterator<Item = (&Measured, String)> {
        let measures = self.measures.iter().filter(|it| it.measure.field().is_some_and(Field::may_be_missing));
        measures.map(|measured| (measured, format!("left_out_{}", measured.number)))
    }

    fn select_from(&self, rows: &str, buckets: Option<&Buckets>, groups: &[String], more: &[String]) -> String {
        let time = buckets.map(|buckets| format!("{} as time", self.events.bucket(&buckets.length)));
        self.select_values(rows, time.into_iter().chain(groups.iter().cloned()).collect(), self.values(buckets), more)
    }

    /// Returns a query that computes `values` for each combination of `columns`, and then the select items `more`.
    fn select_values(&self, rows: &str, mut columns: Vec<String>, values: Vec<String>, more: &[String]) -> String {
        let grouping = group_by(columns.len());
        let values = values.into_iter().zip(self.names());
        columns.extend(values.map(|(value, name)| format!("{value} as {}", identifier(&name))));
        columns.extend_from_slice(more);
        format!("select {}\nfrom {rows}{grouping}", columns.join(",\n       "))
    }

    /// Returns the result's column name for each grouping field. A name that is already taken gets the prefix `by_`.
    pub fn key_names(&self) -> Vec<String> {
        let names = self.names();
        let prefix = |name: &String| if name == "time" || names.contains(name) { "by_" } else { "" };
        self.by.iter().map(|field| format!("{}{}", prefix(&field.name), field.name)).collect()
    }

    /// Returns select items that rename the grouping columns after their fields.
    fn named_keys(&self) -> Vec<String> {
        self.keys().iter().zip(self.key_names()).map(|(key, name)| format!("{key} as {}", identifier(&name))).collect()
    }

    /// Returns the `order by` clause that puts the leading groups first.
    fn order(&self) -> String {
        let direction = if self.is_ascending { "asc" } else { "desc" };
        let ties: String = (1..=self.by.len()).map(|column| format!(", {column}")).collect();
        format!("order by {} {direction} nulls last{ties}", self.by.len() + self.sort + 1)
    }

    /// Returns the bucket length in seconds for `range`, or `None` if the chart is not over time.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        let least = if self.events.source == Source::Counters { EVERY_SECONDS_MIN } else { 1 };
        let seconds = fitting(self.every, range).unwrap_or_else(|| bucket_seconds(range).max(least));
        (self.show == Show::Time).then_some(seconds)
    }

    /// Returns the query for the chart's table: the time if there are buckets, a column for each field, and the values.
    pub fn sql(&self, range: &Range, seconds: Option<i64>) -> String {
        let buckets = match seconds {
            None => return format!("{}\n{}", self.select(None, &self.named_keys()), self.order()),
            // Write `:bucket` instead of a fixed length, so that a saved copy of this query still adapts its buckets to
            // the time range.
            Some(seconds) if self.every.is_none() && seconds == bucket_seconds(range) => Buckets::from_sql(":bucket"),
            Some(seconds) => Buckets::from_seconds(seconds),
        };
        format!("{}\norder by 1", self.select(Some(&buckets), &self.named_keys()))
    }

    /// Returns the query for the leading groups, with a column for each field followed by the values.
    ///
    /// If the chart [ranks by rows](Grouped::ranks_by_rows), the query has no values, and only counts each group's
    /// rows. The count includes the rows that lack the measured field, because not reading that field is much faster.
    /// If `needs_field` is set and the chart has a single measure, such rows are not counted.
    pub fn ranking_sql(&self, limit: usize, needs_field: bool) -> String {
        if !self.ranks_by_rows() {
            let values = self.select_for_page(&self.rows(":from"), None, &self.keys());
            return format!("{values}\n{} limit {limit}", self.order());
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

    /// Returns the query for the values of `groups`, and of all other rows together. The column `place` has a group's
    /// index in `groups`, or `groups.len()` for the other rows. With a `bucket` length in seconds, there is a column
    /// `time` too.
    pub fn folded_sql(&self, groups: &[Group], bucket: Option<i64>) -> String {
        let buckets = bucket.map(Buckets::from_seconds);
        if groups.is_empty() {
            let values = self.select_for_page(&self.rows(":from"), buckets.as_ref(), &[]);
            return format!("select 0 as place, * from ({values})");
        }
        let places = Vec::from_iter(groups.iter().map(Vec::as_slice).zip(0..));
        // Compute the place in a subquery. The engine then evaluates it while scanning the table, once for each
        // distinct value instead of once for each row.
        let rows = format!(
            "(select *, {} as place from {})",
            place_sql(&self.keys(), &places, groups.len()),
            self.rows(":from")
        );
        self.select_for_page(&rows, buckets.as_ref(), &["place".to_owned()])
    }

    /// Returns the query for an alert's value in each combination of `groups`.
    ///
    /// If the whole is 0, a ratio would be null, which crosses no threshold. That is right for an idle one. But an alert
    /// on failures per success must fire when all requests fail, so a ratio of counts or sums is 100 % if only its part
    /// is above 0.
    fn alert_select(&self, groups: &[String]) -> String {
        let mut values = self.values(None);
        if self.ratio.is_some() && self.measures[0].measure.is_total() {
            let part = self.aggregates(&self.measures[0], ONLY_PART).concat();
            values = vec![format!("coalesce({}, case when {part} > 0 then 100.0 end)", values.concat())];
        }
        self.select_values(&self.rows(":from"), groups.to_vec(), values, &[])
    }

    /// Returns the query for an alert, with one row for each group.
    ///
    /// A group without rows in the alert's time range has no result row, and so could never cross a threshold such as
    /// `< 1`. If the value 0 would cross the threshold (`is_zero_a_breach`), the query therefore adds a row of zeros
    /// for every group that has had rows since [`SEEN_SINCE`], and sums these rows with the measured ones.
    pub(super) fn alert_sql(&self, is_zero_a_breach: bool) -> String {
        let is_by_service = self.by.iter().any(|field| field.name == "service");
        let service = if is_by_service { String::new() } else { service_label(&self.events.filter) };
        let columns = self.columns();
        if self.by.is_empty() || !columns.iter().any(|column| column.is_total) || !is_zero_a_breach {
            return format!("select {service}* from ({})", self.alert_select(&self.named_keys()));
        }
        let keys = self.keys().join(", ");
        let sums = Vec::from_iter(columns.iter().map(|column| format!("sum({0}) as {0}", identifier(&column.name))));
        let mut idle = Vec::new();
        for (at, column) in columns.iter().enumerate() {
            idle.push(format!("{} as idle_{at}", if column.is_total { "0" } else { "null" }));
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

/// Returns the SQL that maps a row's `keys` to the place of its group, or to `otherwise`. The SQL uses nested
/// `case key when` expressions, because the engine looks these up in a table but would try plain conditions one by one.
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

/// Returns a `group by` clause for the first `count` columns, or the empty string for none.
fn group_by(count: usize) -> String {
    let columns = Vec::from_iter((1..=count).map(|column| column.to_string())).join(", ");
    if count == 0 { columns } else { format!("\ngroup by {columns}") }
}
