//! Draws a [`ChartTable`]: over time, as a table with bars, or as big numbers.
//!
//! Each pair of a line and a column of the table becomes a series or a big number.
//!
//! In a chart over time, each series has a value for each bucket. A *total* is a measure that is 0 without rows, such
//! as a count or a sum.
use super::table::{Buckets, CURRENT, ChartTable, Line, PREVIOUS};
use crate::cell::{Cell, time, to_the_second};
use crate::part::bars::{link_to, track};
use crate::part::block;
use crate::part::chart::{Chart, Links, Series, Shape};
use crate::part::colour;
use crate::part::measure::change;
use crate::part::scroll::ScrollTable;
use crate::part::style::{Style, Summary, promql_label, temporal_comparison, temporal_tile};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::time::SECOND;
use metlog_reports::number::length;
use metlog_reports::range::{Micros, Range};

/// The most big numbers that a chart shows when each line is summarized as one number.
const SUMMARIES_MAX: usize = 12;

/// How to draw the chart, as chosen under "Chart type" in a report's form.
#[derive(Debug, Clone, Copy, PartialEq, Default)]
pub(crate) enum Form {
    #[default]
    Auto,
    OverTime(Shape),
    Bars,
    Number(Summary),
}

/// A report's settings for the appearance of a chart.
#[derive(Debug, Clone, Default)]
pub(crate) struct Look {
    pub(crate) style: Style,
    pub(crate) form: Form,
    /// The names of the columns to show, or empty for the default columns.
    pub(crate) columns: Vec<String>,
}

/// The order of a table's groups.
pub(super) struct Order {
    pub(super) column: usize,
    pub(super) is_ascending: bool,
    /// For each column, the URL of the table sorted by that column. Empty if the order is fixed.
    pub(super) links: Vec<String>,
}

/// A line, and the index of one of its columns.
pub(super) type Pair<'p> = (&'p Line, usize);

/// A table, with the choice of columns and the appearance to draw it with.
pub(super) struct Drawing<'d> {
    request: &'d RequestContext,
    table: &'d ChartTable,
    look: &'d Look,
    /// The indexes of the shown columns. Never empty.
    shown: Vec<usize>,
}

impl<'d> Drawing<'d> {
    /// Selects the columns that `look` names, or else `usual`. Fails if a named column does not exist.
    pub(super) fn new(
        request: &'d RequestContext,
        table: &'d ChartTable,
        look: &'d Look,
        usual: std::ops::Range<usize>,
    ) -> Result<Drawing<'d>, ViewError> {
        let position = |name: &String| {
            let missing = || ViewError::new(format!("[chart] names the column `{name}`, which is not in the result"));
            table.columns.iter().position(|column| column.name == *name).ok_or_else(missing)
        };
        let named: Vec<usize> = look.columns.iter().map(position).collect::<Result<_, _>>()?;
        Ok(Drawing { request, table, look, shown: if named.is_empty() { usual.collect() } else { named } })
    }

    /// Returns the pairs of a line and a column that have values to draw. A column of totals always has values.
    pub(super) fn pairs(&self) -> Vec<Pair<'d>> {
        let table = self.table;
        let all = table.lines.iter().flat_map(|line| self.shown.iter().map(move |&column| (line, column)));
        let has_value = |line: &Line, column: usize| {
            line.cells.iter().flat_map(|cells| cells.values()).any(|values| values[column].is_some())
        };
        all.filter(|&(line, column)| table.columns[column].is_total || has_value(line, column)).collect()
    }

    /// Returns the label of a series or a big number.
    pub(super) fn name(&self, line: &Line, column: usize) -> String {
        let column = &self.table.columns[column].name;
        match self.shown.len() {
            _ if self.table.keys.is_empty() => self.in_legend(line, column),
            1 => self.in_legend(line, &line.label),
            _ => self.in_legend(line, &format!("{} {column}", line.label)),
        }
    }

    /// Returns the report's legend template, such as `{{service}}`, filled in for a line. Falls back to the name `own`
    /// if there is no template, and for the line that combines all other groups.
    fn in_legend(&self, line: &Line, own: &str) -> String {
        if line.group.is_empty() && !self.table.keys.is_empty() {
            return own.to_owned();
        }
        self.look.style.name(own, |wanted| match self.table.keys.iter().position(|key| key == wanted) {
            Some(_) if wanted == "series" => Some(line.label.clone()),
            Some(at) => line.group[at].clone(),
            None => promql_label(line.group.first()?.as_ref()?, wanted),
        })
    }

    /// Returns the style of a pair's values. The report's thresholds apply only to values with the same unit as the
    /// first shown column.
    fn style(&self, (line, column): Pair<'_>) -> Style {
        let unit = self.table.unit(line, column).to_owned();
        let is_first = unit == self.table.columns[self.shown[0]].unit;
        if is_first { Style { unit, ..self.look.style.clone() } } else { Style { unit, ..Style::default() } }
    }

    /// Returns whether the first and the last bucket are incomplete.
    fn cut(&self, buckets: &Buckets) -> [bool; 2] {
        block::cut_ends(self.request, self.request.range.start, &buckets.starts, buckets.seconds)
    }

    /// Splits the pairs into plots: one for each unit, since a plot has one axis, in the order of the columns. Columns
    /// whose values are times, such as "last seen", are left out.
    pub(super) fn plots(&self) -> Vec<Vec<Pair<'d>>> {
        let unit = |&(line, column): &Pair<'d>| self.table.unit(line, column);
        let mut pairs = self.pairs();
        pairs.retain(|(_, column)| !self.table.columns[*column].is_time);
        pairs.sort_by_key(|pair| (self.shown.iter().position(|at| unit(&(pair.0, *at)) == unit(pair)), unit(pair)));
        pairs.chunk_by(|one, two| unit(one) == unit(two)).map(<[_]>::to_vec).collect()
    }

    /// Renders the plots, and a warning for a column of times. With `can_stack`, totals may be stacked even if the
    /// report does not ask for that.
    pub(super) fn over_time(&self, buckets: &Buckets, can_stack: bool) -> Html {
        html! {
            @for column in self.shown.iter().map(|at| &self.table.columns[*at]).filter(|it| it.is_time) { p.banner.warn {
                code { (visible(&column.name)) } " is a time, so it makes no line. Show it as a number or in a top list."
            } }
            @for pairs in self.plots() {
                @let (chart, links) = self.plot(buckets, &pairs, can_stack);
                (chart.show_buckets(pairs.len(), &links, &self.style(pairs[0]).levels(), self.cut(buckets)))
            }
        }
    }

    /// Returns the chart of one of the [plots](Drawing::plots), and the links to its rows.
    pub(super) fn plot(&self, buckets: &Buckets, pairs: &[Pair<'_>], can_stack: bool) -> (Chart, Links) {
        let table = self.table;
        let columns = Vec::from_iter(self.shown.iter().copied().filter(|at| pairs.iter().any(|pair| pair.1 == *at)));
        let series_of = |period: usize| {
            Vec::from_iter(pairs.iter().map(|&(line, column)| Series {
                name: table.in_period(&self.name(line, column), period),
                values: table.course(line, period, column),
            }))
        };
        let mut series = series_of(CURRENT);
        // Even if the report asks for a stack, draw one only if the sum of the series means something.
        let has_sum = pairs.len() == 1 || columns.iter().all(|column| table.columns[*column].adds_up);
        let shape = match self.look.form {
            Form::OverTime(shape) if has_sum => shape,
            _ if has_sum && can_stack && self.stacks_by_itself(&columns, &series) => Shape::Stack,
            _ => Shape::Line,
        };
        if table.previous.is_some() {
            let earlier = series_of(PREVIOUS);
            // With stacked bars, the previous period is drawn as a single line: the sum of its series.
            let sum = |bucket: usize| earlier.iter().filter_map(|it| it.values[bucket]).reduce(|one, two| one + two);
            let all =
                Series { name: table.in_period("all", PREVIOUS), values: (0..buckets.starts.len()).map(sum).collect() };
            series.extend(if shape == Shape::Stack && earlier.len() > 1 { vec![all] } else { earlier });
        }
        let mut links = Links { bucket: buckets.seconds * SECOND, all: table.link.clone(), series: Vec::new() };
        if !table.keys.is_empty() || columns.iter().any(|column| !table.columns[*column].search.is_empty()) {
            links.series.extend(pairs.iter().map(|(line, column)| line.link(*column).unwrap_or(table.link.clone())));
        }
        let range = &self.request.range;
        let names = Vec::from_iter(columns.iter().map(|column| table.columns[*column].name.as_str()));
        let chart = Chart {
            caption: if columns == self.shown { table.title.clone() } else { names.join(", ") },
            unit: self.style(pairs[0]).unit,
            shape,
            times: buckets.starts.clone(),
            series,
            range: Some((range.start, range.end)),
        };
        (chart, links)
    }

    /// Returns true if the series should be drawn as stacked bars when the report does not say. That suits a single
    /// column of totals, without negative values or a previous period. Distinct counts become bars only without groups,
    /// because a stack would count a user twice who is in two groups.
    fn stacks_by_itself(&self, columns: &[usize], series: &[Series]) -> bool {
        let [column] = columns else { return false };
        let column = &self.table.columns[*column];
        let is_summable = column.is_total && column.unit != "/s" && (column.adds_up || self.table.keys.is_empty());
        let is_positive = series.iter().flat_map(|it| it.values.iter().flatten()).all(|value| *value >= 0.0);
        is_summable && is_positive && self.table.previous.is_none()
    }

    /// Renders notes on the buckets and on the previous period.
    pub(super) fn notes(&self) -> Html {
        let request = self.request;
        html! {
            @if let Some(buckets) = &self.table.buckets {
                p.note { "In buckets of " (length(buckets.seconds)) "." }
                (block::incomplete(request, request.range.start, &buckets.starts, buckets.seconds))
            }
            @if let Some(previous) = &self.table.previous { (period_note(previous)) }
        }
    }

    /// Renders a table with a row for each group, and bars for the sort column.
    pub(super) fn ranked(&self, order: &Order) -> Html {
        let table = self.table;
        let barred = if self.shown.contains(&order.column) { order.column } else { self.shown[0] };
        // The "(other)" line combines all remaining groups. It gets no bar, because its value would often dwarf every
        // other bar.
        let size = |line: &Line| table.value(line, CURRENT, 0, barred).filter(|it| *it > 0.0 && !line.group.is_empty());
        let most = table.lines.iter().filter_map(size).fold(0.0, f64::max);
        let subject = if self.shown.len() == 1 { &table.title } else { &table.columns[barred].name };
        let colour = colour::of_chart(subject, &[""], true).concat();
        let mut lines = Vec::from_iter(self.pairs().into_iter().map(|(line, _)| line));
        lines.dedup_by(|one, two| std::ptr::eq(*one, *two));
        let scroll = ScrollTable::new(&table.title, &format!("bars ranked {colour}"));
        let headings =
            html! { @for &column in &self.shown { (self.headings(column, order)) } th aria-hidden="true" {} };
        let rows = html! { @for line in lines { tr {
            th scope="row" { (link_to(line.link(self.shown[0]), visible(&self.in_legend(line, &line.label)))) }
            @for &column in &self.shown { (self.cells(line, column)) }
            td.track aria-hidden="true" {
                @if let Some(size) = size(line) { a href=[line.link(barred)] tabindex="-1" { (track(size / most)) } }
            }
        } } };
        scroll.texts([visible(&table.keys.join(" · "))]).cells(headings).show(rows)
    }

    fn headings(&self, column: usize, order: &Order) -> Html {
        let direction = if order.is_ascending { "ascending" } else { "descending" };
        html! {
            th.n scope="col" aria-sort=[(column == order.column).then_some(direction)] {
                (link_to(order.links.get(column).cloned(), visible(&self.table.columns[column].name)))
            }
            @if self.table.previous.is_some() {
                th.n scope="col" { (self.table.previous_name) } th.n scope="col" { "change" }
            }
        }
    }

    fn cells(&self, line: &Line, column: usize) -> Html {
        let style = self.style((line, column));
        let values = [CURRENT, PREVIOUS].map(|period| self.table.value(line, period, 0, column));
        let own_rows = line.link(column).filter(|_| !self.table.columns[column].search.is_empty());
        let is_time = self.table.columns[column].is_time;
        let cell = |value: Option<f64>, link: Option<String>| match value {
            // A measure can be a time, such as when each user was last seen.
            Some(micros) if is_time => html! { td.n { (time(micros as Micros)) } },
            _ => html! { td.n title=[value] { (link_to(link, html! { (style.format(value)) })) } },
        };
        html! {
            (cell(values[CURRENT], own_rows))
            @if self.table.previous.is_some() {
                (cell(values[PREVIOUS], None))
                td.n { @if !is_time { (change(values, style.unit == "%").unwrap_or_default()) } }
            }
        }
    }

    /// Renders a big number for each group and column, over the whole time range.
    pub(super) fn numbers(&self) -> Html {
        html! { div.big-numbers { @for (line, column) in self.pairs() { (self.number(line, column)) } } }
    }

    fn number(&self, line: &Line, column: usize) -> Html {
        let name = self.name(line, column);
        let values = [CURRENT, PREVIOUS].map(|period| self.table.value(line, period, 0, column));
        let below = |comparison: Html| {
            html! {
                @if self.table.previous.is_some() { (comparison) }
                @if let Some(link) = line.link(column) { a.note href=(link) { "Show rows" } }
            }
        };
        if self.table.columns[column].is_time {
            let [current, previous] = values.map(time_cell);
            return temporal_tile(&name, &current, below(temporal_comparison(&previous)));
        }
        let style = self.style((line, column));
        style.tile(&name, values[CURRENT], below(style.comparison(values)))
    }

    /// Summarizes each line over time as one big number.
    ///
    /// The total of an incomplete bucket looks too low, so the mean and the minimum of totals skip such buckets. If
    /// `waits_for_bucket` is set, the latest value skips them too.
    pub(super) fn summaries(&self, buckets: &Buckets, summary: Summary, waits_for_bucket: bool) -> Html {
        let [is_first_cut, is_last_cut] = self.cut(buckets);
        let complete = usize::from(is_first_cut)..buckets.starts.len().saturating_sub(usize::from(is_last_cut));
        let needs_complete = match summary {
            Summary::Sum | Summary::Max => false,
            Summary::Last => waits_for_bucket,
            Summary::Mean | Summary::Min => true,
        };
        let end = self.request.range.end.min(self.request.now);
        let mut tiles = Vec::new();
        for (line, at) in self.pairs().into_iter().take(SUMMARIES_MAX) {
            let column = &self.table.columns[at];
            let name = self.name(line, at);
            let course = self.table.course(line, CURRENT, at);
            if column.is_time {
                tiles.push(summary_of_times(summary, &name, &course));
                continue;
            }
            let is_narrowed = needs_complete && column.is_total && !complete.is_empty();
            let within = if is_narrowed { complete.clone() } else { 0..course.len() };
            let points = Vec::from_iter(within.map(|bucket| (buckets.starts[bucket], course[bucket])));
            tiles.extend(self.style((line, at)).summary(summary, &name, &points, buckets.seconds * SECOND, end));
        }
        html! { div.big-numbers { @for tile in tiles { (tile) } } }
    }
}

fn time_cell(micros: Option<f64>) -> Cell {
    micros.map_or(Cell::Null, |micros| Cell::Time(micros as Micros))
}

/// Summarizes a column of times, given in µs for each bucket, as a single time.
fn summary_of_times(summary: Summary, name: &str, course: &[Option<f64>]) -> Html {
    let mut times = course.iter().flatten().copied();
    let (micros, note) = match summary {
        Summary::Last => (times.next_back(), "latest"),
        Summary::Min => (times.reduce(f64::min), "earliest"),
        Summary::Max => (times.reduce(f64::max), "latest"),
        Summary::Sum | Summary::Mean => (None, "times are not added up or averaged"),
    };
    temporal_tile(name, &time_cell(micros), html! { span.note { (note) } })
}

/// Renders a note with the start and end of the previous period.
pub(super) fn period_note(previous: &Range) -> Html {
    let [start, end] = [previous.start, previous.end].map(to_the_second);
    html! { p.note { "The previous period is " (start) " to " (end) "." } }
}
