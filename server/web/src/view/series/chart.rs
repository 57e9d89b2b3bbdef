//! Charts of the selected names, one per unit, since milliseconds and counts cannot share an axis.
use super::choice::Choice;
use super::queries::{Plot, ROWS_MAX, list};
use super::statistic::Statistic;
use crate::part::chart::{Chart, Links, Series};
use crate::part::pivot::{Missing, Pivot};
use crate::part::source::in_explore;
use crate::part::window::{overlapping, seconds_covered};
use crate::part::{block, save};
use crate::query::{ResultSet, Row, ViewError};
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use maud::{Markup, html};
use metlog_model::sql;
use metlog_model::table::Table;
use metlog_reports::number::{span, with_unit};
use std::collections::BTreeMap;

/// How many names are drawn if none is selected.
const FIRST_NAMES: usize = 3;
/// Maximum tags offered.
const TAGS_MAX: usize = 50;

pub(super) fn part(page: &mut Page, request: &RequestContext, choice: &Choice) {
    let asking = request.clone();
    let choosing = choice.clone();
    page.later("Chart", async move { charts(&asking, choosing).await });
}

async fn charts(request: &RequestContext, mut choice: Choice) -> Result<Markup, ViewError> {
    let is_first = choice.names.is_empty();
    let kinds = kinds(request, &choice).await?;
    if is_first {
        choice.names = kinds.values().flatten().take(FIRST_NAMES).cloned().collect();
    }
    if kinds.values().all(Vec::is_empty) {
        return Ok(
            html! { (choice.form(request, &[])) (block::empty("Nothing to plot.", "Choose names from the list.")) },
        );
    }
    let tags = tags(request, &choice).await.unwrap_or_default();
    let mut shown = Vec::new();
    for (kind, names) in &kinds {
        let names: Vec<&str> =
            names.iter().map(String::as_str).filter(|name| choice.names.iter().any(|other| other == name)).collect();
        let statistics = if choice.statistics.is_empty() { Statistic::usual(kind) } else { choice.statistics.clone() };
        if !names.is_empty() {
            let plot = Plot { choice: &choice, kind, names: &names, statistics: &statistics };
            // Show this kind even if another one fails.
            shown.push(drawn(request, &plot).await.unwrap_or_else(|error| block::error(&error)));
        }
    }
    Ok(html! {
        (choice.form(request, &tags))
        @if is_first { p.note { "Showing the most active metrics. Choose others from the list." } }
        @for chart in shown { (chart) }
    })
}

/// Names grouped by kind: the selected ones, or else those with the most rows.
async fn kinds(request: &RequestContext, choice: &Choice) -> Result<BTreeMap<String, Vec<String>>, ViewError> {
    let wanted = match choice.names.as_slice() {
        [] => choice.found(request),
        names => {
            format!(
                "{} and name in ({})",
                overlapping(&request.range, request.now),
                list(names.iter().map(String::as_str))
            )
        }
    };
    let limit = if choice.names.is_empty() { FIRST_NAMES } else { 4 * choice.names.len() };
    let sql = format!(
        "select kind, name from metrics where {wanted} group by kind, name order by count(*) desc, name limit {limit}"
    );
    let rows = request.query(&sql).await?;
    let mut kinds: BTreeMap<String, Vec<String>> = BTreeMap::new();
    rows.rows().for_each(|row| kinds.entry(row["kind"].text()).or_default().push(row["name"].text()));
    Ok(kinds)
}

async fn tags(request: &RequestContext, choice: &Choice) -> Result<Vec<String>, ViewError> {
    let sql = format!(
        "select distinct unnest(map_keys(tags)) as tag from metrics where {} and name in ({}) order by tag limit {TAGS_MAX}",
        overlapping(&request.range, request.now),
        list(choice.names.iter().map(String::as_str))
    );
    Ok(request.query(&sql).await?.rows().map(|row| row["tag"].text()).collect())
}

/// The links that keep the chart as a report, a panel or an alert.
fn save_links(request: &RequestContext, plot: &Plot<'_>, unit: &str) -> Markup {
    let Plot { choice, names, statistics, .. } = *plot;
    let is_chosen = request.get("every").is_some();
    // A total depends on the length of its bucket, so a report must have the one that the chart has.
    let is_fixed = is_chosen || statistics.iter().any(Statistic::is_total);
    let title = format!("{}: {}", names.join(", "), titles(statistics));
    let values = statistics.iter().map(Statistic::name).collect::<Vec<_>>().join("\n");
    // If the report gets a threshold, its window must hold a complete bucket.
    let two_buckets = if is_fixed && 2 * choice.every > 300 { format!("{}s", 2 * choice.every) } else { String::new() };
    // Whoever chose to see counts per hour means a threshold per hour.
    let is_per_interval = is_chosen && matches!(statistics.last(), Some(Statistic::Count | Statistic::Sum));
    let window = if is_per_interval { format!("{}s", choice.every.max(60)) } else { String::new() };
    let forms = save::Forms {
        panel: &[
            ("title", &title),
            ("sql", &plot.for_report(is_fixed)),
            ("chart.type", "line"),
            ("chart.time", "time"),
            ("chart.name", "series"),
            ("chart.values", &values),
            ("chart.unit", unit),
            ("alert.window", &two_buckets),
        ],
        alert: &[
            ("title", &title),
            ("sql", &plot.for_alert()),
            ("chart.type", "none"),
            ("alert.column", values.lines().last().unwrap_or_default()),
            ("alert.window", &window),
        ],
    };
    save::links_to(request, forms)
}

async fn drawn(request: &RequestContext, plot: &Plot<'_>) -> Result<Markup, ViewError> {
    let Plot { choice, kind, names, statistics } = *plot;
    let sql = plot.over_time(request);
    let whole_sql = plot.whole_range(request);
    let (rows, whole, units) =
        futures::try_join!(request.query(&sql), request.query(&whole_sql), units(request, plot))?;
    let (mut chart, links) = chart(request, plot, &rows)?;
    if let [unit] = units.as_slice() {
        chart.unit.clone_from(unit);
    }
    chart.caption = format!("{} of {kind} {}, per {}", titles(statistics), names.join(", "), span(choice.every as f64));
    Ok(html! {
        section.drawn-series {
            div.card-head {
                h3 { (visible(&titles(statistics))) " of " (kind) "s, in buckets of " (span(choice.every as f64)) }
                (save_links(request, plot, &chart.unit))
            }
            (block::partial(rows.partial.as_deref()))
            @if units.len() > 1 { p.banner.warn { "These series have different units. Choose one with a filter such as " code { "tags.unit=s" } "." } }
            @if rows.len() == ROWS_MAX { (block::truncated(ROWS_MAX, None)) }
            (chart.show_linked(&links))
            (block::incomplete(request, request.range.start, &chart.times, choice.every))
            (ends(&chart, &links, &of_whole_range(request, statistics, &whole)))
            @if statistics.iter().any(|statistic| matches!(statistic, Statistic::Percentile(_))) {
                p.note { "Percentiles are estimates: accurate to 1%, and those of a histogram only to its buckets." }
            }
            @if kind == "set" { p.note { "A set counts distinct values within each flush interval, not across them." } }
            details.sql { summary { "SQL" } pre tabindex="0" { code { (visible(&sql)) } } p { a href=(request.link("/explore", &[("sql", &sql)])) { "Open in Explore" } } }
        }
    })
}

fn titles(statistics: &[Statistic]) -> String {
    statistics.iter().map(Statistic::name).collect::<Vec<_>>().join(", ")
}

/// The units of a chart's values, up to two. A timer is in ms unless its tag `unit` names another, as OpenTelemetry's do.
async fn units(request: &RequestContext, plot: &Plot<'_>) -> Result<Vec<String>, ViewError> {
    let Plot { choice, kind, names, statistics } = *plot;
    if statistics.iter().all(|statistic| *statistic == Statistic::Rate) {
        return Ok(vec!["/s".to_owned()]);
    }
    if kind != "timer" || statistics.iter().any(|statistic| matches!(statistic, Statistic::Rate | Statistic::Count)) {
        return Ok(Vec::new());
    }
    let sql = format!(
        "select distinct coalesce(nullif(tags['unit'], ''), 'ms') as unit from metrics where {} and kind = 'timer' and name in ({}) limit 2",
        choice.found(request),
        list(names.iter().copied())
    );
    Ok(request.query(&sql).await?.rows().map(|row| visible_plain(&row["unit"].text())).collect())
}

fn chart(request: &RequestContext, plot: &Plot<'_>, rows: &ResultSet) -> Result<(Chart, Links), ViewError> {
    let Plot { choice, statistics, .. } = *plot;
    let values: Vec<String> = statistics.iter().map(Statistic::name).collect();
    let missing = if choice.is_filled { Missing::Zero } else { Missing::Gap };
    let pivot = Pivot {
        time: "at",
        name: Some("series"),
        values: values.iter().map(String::as_str).collect(),
        bucket_seconds: choice.every,
        missing,
    };
    let mut chart = pivot.chart_for(rows, request)?;
    let calendar = request.calendar();
    let end_of = |start: i64| calendar.shifted(choice.every, start, 1);
    // The first bucket may begin long before the range.
    let first = chart.times.first().copied().unwrap_or(request.range.start);
    chart.range = Some((request.range.start.min(first), request.range.end));
    let links = Links::by_name(&chart, choice.every, |series| {
        let line = series.map(|series| format!(" and {} = {}", plot.line_name(), sql::string(pivot.name_of(series))));
        in_explore(request, Table::Metrics, &format!("{}{}", plot.condition(), line.unwrap_or_default()))
    });
    let window = |row: Row| Some(((row["series"].text(), row["at"].time()?), row["window_seconds"].number()?));
    let windows: BTreeMap<(String, i64), f64> = rows.rows().filter_map(window).collect();
    // The last bucket is still open, so its count is incomplete.
    let open = chart.times.partition_point(|at| end_of(*at) <= request.now);
    for series in &mut chart.series {
        let is_rate = match statistics {
            [one] => *one == Statistic::Rate,
            _ => series.name.ends_with(" rate"),
        };
        let is_count = is_rate || series.name.ends_with(" count") || matches!(statistics, [Statistic::Count]);
        for (at, value) in series.values.iter_mut().enumerate() {
            if is_count && at >= open {
                *value = None;
            } else if is_rate {
                let start = chart.times[at];
                let window = windows.get(&(pivot.name_of(&series.name).to_owned(), start)).copied().unwrap_or_default();
                *value = value.map(|count| count / seconds_covered(&request.range, start..end_of(start), window));
            }
        }
    }
    Ok((chart, links))
}

/// The value of each of the chart's series over the whole time range, by its name in the chart.
fn of_whole_range(request: &RequestContext, statistics: &[Statistic], rows: &ResultSet) -> BTreeMap<String, f64> {
    let mut values = BTreeMap::new();
    for row in rows.rows() {
        let line = row["series"].text();
        let window = row["window_seconds"].number().unwrap_or_default();
        let seconds = seconds_covered(&request.range, i64::MIN..request.now, window);
        for statistic in statistics {
            let column = statistic.name();
            let Some(value) = row[column.as_str()].number() else { continue };
            let name = if statistics.len() == 1 { line.clone() } else { format!("{line} {column}") };
            values.insert(name, if *statistic == Statistic::Rate { value / seconds } else { value });
        }
    }
    values
}

/// Each series' value over the whole range, and its last, lowest and highest point.
fn ends(chart: &Chart, links: &Links, whole: &BTreeMap<String, f64>) -> Markup {
    let numbers = |series: &Series| {
        let points = || series.values.iter().flatten().copied().filter(|value| value.is_finite());
        [whole.get(&series.name).copied(), points().next_back(), points().reduce(f64::min), points().reduce(f64::max)]
    };
    html! {
        div.scroll tabindex="0" role="region" aria-label="Series" {
            table.data.ends {
                thead { tr { th scope="col" { "series" } @for head in ["whole range", "last point", "lowest point", "highest point"] { th.n scope="col" { (head) } } } }
                tbody { @for (series, colour) in chart.series.iter().zip(chart.colours(chart.series.len(), links)) { tr {
                    th scope="row" class=(colour) { i.swatch {} (visible(&series.name)) }
                    @for number in numbers(series) { td.n title=[number] { @match number {
                        Some(number) => { (with_unit(number, &chart.unit)) }
                        None => { span.null { "–" } }
                    } } }
                } } }
            }
        }
    }
}
