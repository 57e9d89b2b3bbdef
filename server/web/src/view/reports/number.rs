//! Shows a report's result as big numbers. A result over time gets a sparkline (a small trend line). Any other result
//! is compared with the previous period if the query uses `:from` and `:to`.
use crate::cell::Cell;
use crate::part::measure::periods;
use crate::part::pivot::{Missing, Pivot, spread};
use crate::part::source::Origin;
use crate::part::style::{temporal_comparison, temporal_tile};
use crate::part::suggest::{Drawn, columns_of, is_text, is_time};
use crate::query::{ResultSet, ViewError};
use arrow::datatypes::DataType;
use maud::{Html, html};
use metlog_reports::bucket;
use metlog_reports::report::Chart;
use metlog_reports::tables::passes_range_on;

/// The most numbers that are shown for one result.
const NUMBERS_MAX: usize = 12;

/// Returns true if a result consists of a single number.
pub(super) fn is_one(rows: &ResultSet) -> bool {
    rows.len() == 1 && rows.schema.fields().len() == 1 && columns_of(rows, DataType::is_numeric).len() == 1
}

pub(super) async fn draw(chart: &Chart, rows: &ResultSet, origin: &Origin<'_>) -> Result<Drawn, ViewError> {
    let (values, time) = values_and_time(chart, rows);
    if values.is_empty() {
        return Err(ViewError::new("this type of chart needs a column of numbers, and the result has none"));
    }
    let name = chart.name.as_deref().or(columns_of(rows, is_text).first().copied());
    for column in values.iter().copied().chain(name) {
        super::draw::column(rows, column)?;
    }
    let (tiles, has_all_rows) = match time {
        Some(time) => {
            let step = origin.step().unwrap_or(0);
            let pivot = Pivot { time, name, values: values.clone(), bucket_seconds: step, missing: Missing::Gap };
            (over_time(chart, rows, origin, &pivot)?, false)
        }
        None => (compared(rows, origin, (name, &values)).await, true),
    };
    let markup = html! { div.big-numbers { @for tile in tiles.iter().take(NUMBERS_MAX) { (tile) } } };
    let columns = values.into_iter().chain(name).chain(time);
    Ok(Drawn::new(markup, columns, has_all_rows && tiles.len() <= NUMBERS_MAX))
}

/// Returns the columns to show, and the time column if the result is over time. A time, a date or a duration can be
/// shown as a single value, but not as a line.
fn values_and_time<'c>(chart: &'c Chart, rows: &'c ResultSet) -> (Vec<&'c str>, Option<&'c str>) {
    let temporal = columns_of(rows, DataType::is_temporal);
    let mut values = Vec::from_iter(chart.values.iter().map(String::as_str));
    if values.is_empty() {
        values = columns_of(rows, DataType::is_numeric);
    }
    if values.is_empty() {
        values.clone_from(&temporal);
    }
    let unused_time = columns_of(rows, is_time).into_iter().find(|column| !values.contains(column));
    let time = Some(&*chart.time).filter(|it| !it.is_empty()).or(unused_time);
    if time.is_some() {
        values.retain(|column| !temporal.contains(column));
    }
    (values, time)
}

/// Renders a big number for each series of a result over time, such as its latest value or its sum.
fn over_time(chart: &Chart, rows: &ResultSet, origin: &Origin<'_>, pivot: &Pivot<'_>) -> Result<Vec<Html>, ViewError> {
    if pivot.has_repeats(rows) {
        return Err(ViewError::new("several rows have the same time and series, so they make no single number"));
    }
    let request = origin.request;
    let mut drawn = pivot.chart(rows, &request.range)?;
    let declared = origin.declared(&drawn.times);
    let mut gaps: Vec<i64> = bucket::gaps(&drawn.times).collect();
    gaps.sort_unstable();
    // The distance between points is the bucket length that the query states, or else the median gap.
    let length = declared.or(gaps.get(gaps.len().saturating_sub(1) / 2).copied()).unwrap_or_default();
    spread(&mut drawn, declared, Some(&request.range));
    let end = request.range.end.min(request.now);
    let tiles = drawn.series.iter().take(NUMBERS_MAX).filter_map(|series| {
        let points = Vec::from_iter(drawn.times.iter().copied().zip(series.values.iter().copied()));
        origin.style.summary(chart.summary, &origin.legend(pivot, &series.name), &points, length, end)
    });
    Ok(tiles.collect())
}

/// One value of a result, with a label.
struct Named {
    label: String,
    value: Cell,
    /// True if the value's column holds times, dates or durations.
    is_temporal: bool,
}

/// Lists each row's cells in the columns `values`, labelled with the row's text in the column `name` if given.
fn named(rows: &ResultSet, (name, values): (Option<&str>, &[&str])) -> Vec<Named> {
    let temporal = &columns_of(rows, DataType::is_temporal);
    let of_row = rows.rows().flat_map(|row| {
        values.iter().map(move |value| {
            let label = match name {
                Some(name) if values.len() == 1 => row[name].text(),
                Some(name) => format!("{} {value}", row[name].text()),
                None => (*value).to_owned(),
            };
            Named { label, value: row[*value].clone(), is_temporal: temporal.contains(value) }
        })
    });
    of_row.collect()
}

/// Renders a big number for each value of a result without times. If the query uses `:from` and `:to`, runs it again
/// for the previous period to show the change.
async fn compared(rows: &ResultSet, origin: &Origin<'_>, columns: (Option<&str>, &[&str])) -> Vec<Html> {
    let Origin { style, statement: query, .. } = origin;
    let [_, before] = periods(origin.request);
    let names = query.language.names(&query.text);
    let has_range = (names.contains(&"from") && names.contains(&"to")) || passes_range_on(&query.text);
    let earlier = match has_range {
        true => Some(origin.request.run(&query.over(&before)).await.map(|rows| named(&rows, columns))),
        false => None,
    };
    let tiles = named(rows, columns).into_iter().take(NUMBERS_MAX + 1).map(|Named { label, value, is_temporal }| {
        let trend = match &earlier {
            Some(Ok(all)) => {
                let was = all.iter().find(|it| it.label == label).map_or(Cell::Null, |it| it.value.clone());
                if is_temporal { temporal_comparison(&was) } else { style.comparison([value.number(), was.number()]) }
            }
            Some(Err(error)) => {
                html! { span.note.previous title=(error.message) { "the previous period cannot be read" } }
            }
            None => html! {},
        };
        let name = style.name(&label, |column| (Some(column) == columns.0).then(|| label.clone()));
        if is_temporal { temporal_tile(&name, &value, trend) } else { style.tile(&name, value.number(), trend) }
    });
    tiles.collect()
}
