//! Draws metrics, whether they were sent or scraped: over time, as bars or as big numbers.
//!
//! *Sent* metrics are pushed to metlog, for example in the statsd protocol, and are queried with SQL. *Scraped* metrics
//! are Prometheus samples, and are queried with PromQL. Both are read into a [`ChartTable`], which has a line for each
//! metric and group, and a column for each statistic.
use super::drawing::{Drawing, Form, Look, Order};
use super::points::{self, Point, Survey};
use super::table::{Buckets, CURRENT, ChartTable, Line};
use crate::cell::or_dash;
use crate::part::block;
use crate::part::chart::SERIES_MAX;
use crate::part::scroll::ScrollTable;
use crate::part::search::names;
use crate::part::source::in_explore;
use crate::part::style::promql_label;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_model::table::Table;
use metlog_model::time::DAY;
use metlog_reports::chart::{Column, Description, Kind, Metric, ROWS_MAX, Statistic};
use metlog_reports::number::with_unit;
use metlog_reports::period::Shift;
use metlog_reports::range::Range;
use std::collections::{BTreeSet, HashMap};

/// Returns the values that an alert on the chart can compare, with the units that the senders declared.
pub(crate) async fn columns(request: &RequestContext, chart: &Description) -> Result<Vec<Column>, ViewError> {
    let Kind::Metric(metric) = &chart.kind else { return Ok(chart.columns()) };
    let mut survey = Survey::read(request, chart).await?;
    if survey.is_empty() {
        // The metric has no rows in the time range, as with the timer of a nightly job, so look for its unit in the
        // last month. A guess is not safe: assuming ms for a timer in seconds would turn the threshold `2s` into 2,000
        // seconds.
        let range = Range::from_instants(request.now - 31 * DAY, request.now);
        survey = Survey::read(&RequestContext { range, ..request.clone() }, chart).await?;
    }
    if survey.is_empty() && !metric.is_in_ms {
        return Ok(metric.columns(metlog_reports::unit::of_name(&metric.names[0])));
    }
    Ok(metric.columns(&survey.unit(metric, &metric.names).unwrap_or_default()))
}

/// The chart of a metric, as one request reads it.
#[derive(Clone, Copy)]
pub(super) struct Reader<'r> {
    pub(super) request: &'r RequestContext,
    pub(super) chart: &'r Description,
    pub(super) metric: &'r Metric,
    /// Maps the time range to the previous period.
    pub(super) shift: Shift,
}

pub(super) async fn draw(reader: Reader<'_>, look: &Look) -> Result<Html, ViewError> {
    let Reader { request, chart, metric, .. } = reader;
    let survey = Survey::read(request, chart).await?;
    let every = survey.buckets(metric, &request.range);
    let is_sent = matches!(chart.kind, Kind::Metric(_));
    // The table below the chart (see `ends`) has each series' value over the whole range. That takes a second query
    // without buckets, since a percentile, for example, cannot be computed from the points.
    let has_ends = is_sent && every.is_some() && look.form == Form::Auto;
    let mut current = metric.clone();
    current.previous = None;
    let current = Reader { metric: &current, ..reader };
    let of_range = async { if has_ends { read(current, &survey, None).await.map(Some) } else { Ok(None) } };
    let (Read { mut table, is_truncated, warnings }, whole) =
        futures::try_join!(read(reader, &survey, every), of_range)?;
    set_units(&mut table, chart, &survey, &look.style.unit);
    let drawing = Drawing::new(request, &table, look, 0..table.columns.len())?;
    let warnings = html! { @for warning in warnings { p.banner.warn { (visible(&warning)) } } };
    if drawing.pairs().is_empty() {
        return Ok(html! { (warnings) (block::empty("No data in this time range.", "")) });
    }
    // If no series has a value for the grouping field, the user may have mistyped its name.
    let may_lack_field = table.lines.iter().all(|line| line.label.ends_with("(none)"));
    let missing = if may_lack_field { names::missing_fields(request, &chart.keys).await } else { Html::default() };
    Ok(html! {
        (warnings) (missing)
        @if metric.names.chunks(1).any(|name| survey.unit(metric, name).is_none()) { p.banner.warn { (points::MIXED_UNITS) } }
        @if !is_sent && metric.kind == "gauge" && has_percentile(metric) {
            p.banner.warn { "A line that combines several series has the percentile of their percentiles." }
        }
        @if is_truncated { (block::truncated(ROWS_MAX, None)) }
        div.grouped.ungrouped[metric.by.is_none() && metric.names.len() == 1] {
            @match (&table.buckets, look.form) {
                (None, Form::Bars) => (drawing.ranked(&Order { column: 0, is_ascending: false, links: Vec::new() })),
                (None, _) => (drawing.numbers()),
                (Some(buckets), Form::Number(summary)) => (drawing.summaries(buckets, summary, true)),
                (Some(buckets), _) => {
                    (drawing.over_time(buckets, false))
                    @if let Some(whole) = &whole { (ends(&drawing, &table, buckets, &whole.table)) }
                }
            }
            (block::footnotes(html! { (drawing.notes()) (notes(metric, is_sent)) }))
        }
    })
}

fn has_percentile(metric: &Metric) -> bool {
    metric.statistics.iter().any(|statistic| statistic.percent().is_some())
}

fn notes(metric: &Metric, is_sent: bool) -> Html {
    html! {
        @if has_percentile(metric) {
            p.note { "Percentiles are estimates: accurate to 1 %, and those of a histogram only to its buckets." }
        }
        @if !is_sent && metric.kind != "gauge" { p.note {
            "A series counts from its first sample, and again after over an hour without one. "
            "What it had counted by then is left out."
        } }
        @if is_sent && metric.by.as_ref().is_some_and(|by| by.name == "host") { p.note {
            "A statsd line names its sender only by a tag such as " code { "host" } ". Other lines count for their listener."
        } }
        @if metric.kind == "set" {
            p.note { "A set counts distinct values within each flush interval, not across them." }
        }
        @if metric.sums_gauges() { p.note {
            "The series of a gauge are added up: on average over the bucket for a sum, and at its end for the last value."
        } }
    }
}

/// Gives each line the units of its own metric, unless a report has `chosen` a unit.
fn set_units(table: &mut ChartTable, chart: &Description, survey: &Survey, chosen: &str) {
    let columns_of = |line: &str| {
        let mut columns = match &chart.kind {
            Kind::Metric(metric) => {
                // A line's label begins with the name of its metric.
                let own = metric.names.chunks(1).filter(|it| line.starts_with(&it[0])).max_by_key(|it| it[0].len());
                metric.columns(&survey.unit(metric, own.unwrap_or(&metric.names[..1])).unwrap_or_default())
            }
            _ => chart.columns(),
        };
        // A report's unit, such as ms, is meant for the measured values. Do not apply it to a count or a rate of
        // samples, unless the chart has nothing else.
        let counts = |column: &Column| [Statistic::Count, Statistic::Rate].iter().any(|it| it.name() == column.name);
        let all_count = columns.iter().all(counts);
        for column in columns.iter_mut().filter(|column| !chosen.is_empty() && (all_count || !counts(column))) {
            chosen.clone_into(&mut column.unit);
        }
        columns
    };
    table.columns = columns_of("");
    for line in &mut table.lines {
        line.units = columns_of(&line.label).into_iter().map(|column| column.unit).collect();
    }
}

/// Reads the table for a download. Fails if there are too many rows, because a file cannot carry a warning.
pub(super) async fn all(reader: Reader<'_>) -> Result<ChartTable, ViewError> {
    let Reader { request, chart, metric, .. } = reader;
    let survey = Survey::read(request, chart).await?;
    let read = read(reader, &survey, survey.buckets(metric, &request.range)).await?;
    if read.is_truncated {
        return Err(ViewError::new(format!("The chart has {ROWS_MAX} points or more. Choose longer buckets.")));
    }
    Ok(read.table)
}

struct Read {
    table: ChartTable,
    /// True if a query reached the limit on rows, so that points may be missing.
    is_truncated: bool,
    warnings: BTreeSet<String>,
}

/// Reads the table, in buckets of `every` seconds if given.
async fn read(reader: Reader<'_>, survey: &Survey, every: Option<i64>) -> Result<Read, ViewError> {
    let Reader { request, chart, metric, shift } = reader;
    let scraped = if let Kind::Scraped(scraped) = &chart.kind { Some(scraped) } else { None };
    let link = |series: Option<&str>| match scraped {
        Some(_) => request.link_with_range("/explore", &[chart.statement(&request.range, request.now).pair()]),
        None => in_explore(request, Table::Metrics, &metric.condition(series)),
    };
    let line = |series: &String| {
        let label = match scraped.map(|scraped| scraped.by.first()) {
            Some(Some(by)) => promql_label(series, by).unwrap_or_else(|| "(none)".to_owned()),
            Some(None) => chart.title(),
            None => series.clone(),
        };
        Line { group: vec![Some(series.clone())], label, ..Line::default() }
    };
    let empty = ChartTable::new(request, every, metric.previous, shift);
    let keys = vec!["series".to_owned()];
    let mut table = ChartTable { title: chart.title(), keys, columns: chart.columns(), link: link(None), ..empty };
    if let Some(buckets) = &mut table.buckets {
        // A bucket that is over has had its windows. The running one has had one after twice a window's length.
        let running = request.calendar().start(buckets.seconds, request.now);
        buckets.reported = (request.now - 2 * survey.window()).max(running - 1);
    }
    // Without grouping, each metric has exactly one line. Add these lines now, so that a count or a sum shows 0 even if
    // the query finds no rows.
    let mut ranks = HashMap::new();
    for name in metric.names.iter().filter(|_| metric.by.is_none()) {
        let series = if scraped.is_some() { "{}" } else { name };
        table.line_of(&mut ranks, series.to_owned(), line);
    }
    let mut is_truncated = false;
    let mut warnings = BTreeSet::new();
    for (period, range) in [Some(request.range.clone()), table.previous.clone()].iter().flatten().enumerate() {
        let points = match scraped {
            Some(scraped) => points::scraped(request, scraped, range, every, &mut warnings).await?,
            None => points::sent(request, metric, range, every).await?,
        };
        is_truncated |= scraped.is_none() && points.len() == ROWS_MAX;
        for Point { series, time, values } in points {
            // A row of a sent metric sums up a short interval, and has the time at which that interval ends. An
            // interval that overlaps the range may end after the last bucket, so add a bucket for it.
            if let Some((buckets, time)) = table.buckets.as_mut().zip(time).filter(|_| period == CURRENT)
                && let Err(at) = buckets.starts.binary_search(&time)
            {
                buckets.starts.insert(at, time);
                buckets.earlier.insert(at, None);
            }
            let rank = table.line_of(&mut ranks, series, line);
            table.insert(rank, period, time, values);
        }
    }
    sort_by_size(&mut table.lines);
    for line in table.lines.iter_mut().take(SERIES_MAX) {
        line.links = vec![Some(link(Some(&line.label))); metric.statistics.len()];
    }
    Ok(Read { table, is_truncated, warnings })
}

/// Sorts the lines by the sum of their current values, largest first, and then by label.
fn sort_by_size(lines: &mut Vec<Line>) {
    let size = |line: &Line| line.cells[CURRENT].values().flatten().flatten().filter(|it| it.is_finite()).sum::<f64>();
    let mut sized = Vec::from_iter(lines.drain(..).map(|line| (size(&line), line)));
    sized.sort_by(|(one, first), (two, second)| two.total_cmp(one).then_with(|| first.label.cmp(&second.label)));
    lines.extend(sized.into_iter().map(|(_, line)| line));
}

/// Renders a table with each series' value over the whole range, which `whole` holds, and the series' last, lowest and
/// highest point.
fn ends(drawing: &Drawing<'_>, table: &ChartTable, buckets: &Buckets, whole: &ChartTable) -> Html {
    let numbers = |line: &Line, column: usize| {
        let course = table.course(line, CURRENT, column);
        let points = || course.iter().flatten().copied().filter(|value| value.is_finite());
        let of_range = whole.lines.iter().find(|other| other.label == line.label);
        let of_range = of_range.and_then(|line| whole.value(line, CURRENT, 0, column));
        [of_range, points().next_back(), points().reduce(f64::min), points().reduce(f64::max)]
    };
    let rows = drawing.plots().into_iter().flat_map(|pairs| {
        let (chart, links) = drawing.plot(buckets, &pairs, false);
        chart.colours(pairs.len(), &links).into_iter().zip(pairs)
    });
    let headings = ["whole range", "last point", "lowest point", "highest point"];
    ScrollTable::new("Series", "data ends").texts(["series"]).numbers(headings).show(
        html! { @for (colour, (line, column)) in rows { tr {
            th scope="row" class=(colour) { i.swatch {} (visible(&drawing.name(line, column))) }
            @for number in numbers(line, column) { td.n title=[number] {
                (or_dash(number.map(|number| with_unit(number, table.unit(line, column)))))
            } }
        } } },
    )
}
