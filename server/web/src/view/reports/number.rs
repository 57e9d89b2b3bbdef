//! A result as big numbers. One over time shows its course; any other is compared with the period before the range.
use super::file::{Chart, Summary};
use crate::cell::time;
use crate::part::measure::{change, periods};
use crate::part::pivot::{Missing, Pivot, spread};
use crate::part::source::Origin;
use crate::part::spark::spark;
use crate::part::style::Style;
use crate::part::suggest::{Drawn, columns_of, is_text, is_time};
use crate::query::{ResultSet, ViewError};
use arrow::datatypes::DataType;
use maud::{Markup, html};
use metlog_reports::bucket;
use metlog_reports::statement::Statement;

/// Maximum numbers in a panel.
const NUMBERS_MAX: usize = 12;
/// A latest value is out of date once it is this many buckets old, and older than senders of metrics usually wait, in µs.
const BUCKETS_MAX: i64 = 3;
const AGE_MIN: i64 = 120_000_000;

/// True for a result that is nothing but one number.
pub(super) fn is_one(rows: &ResultSet) -> bool {
    rows.len() == 1 && rows.schema.fields().len() == 1 && columns_of(rows, DataType::is_numeric).len() == 1
}

pub(super) async fn draw(
    chart: &Chart,
    rows: &ResultSet,
    origin: &Origin<'_>,
    query: &Statement,
) -> Result<Drawn, ViewError> {
    let values = match chart.values.is_empty() {
        true => columns_of(rows, DataType::is_numeric),
        false => chart.values.iter().map(String::as_str).collect(),
    };
    if values.is_empty() {
        return Err(ViewError::new("this type of chart needs a column of numbers, and the result has none"));
    }
    let name = chart.name.as_deref().or(columns_of(rows, is_text).first().copied());
    let time = Some(&*chart.time).filter(|it| !it.is_empty()).or(columns_of(rows, is_time).first().copied());
    for column in values.iter().copied().chain(name) {
        super::draw::column(rows, column)?;
    }
    let (tiles, has_all_rows) = match time {
        Some(time) => {
            let step = origin.step().unwrap_or(0);
            let pivot = Pivot { time, name, values: values.clone(), bucket_seconds: step, missing: Missing::Gap };
            (over_time(chart, rows, origin, &pivot)?, false)
        }
        None => (compared(&chart.style, rows, origin, query, (name, &values)).await, true),
    };
    let markup = html! { div.big-numbers { @for tile in tiles.iter().take(NUMBERS_MAX) { (tile) } } };
    let columns = values.into_iter().chain(name).chain(time);
    Ok(Drawn::new(markup, columns, has_all_rows && tiles.len() <= NUMBERS_MAX))
}

fn over_time(
    chart: &Chart,
    rows: &ResultSet,
    origin: &Origin<'_>,
    pivot: &Pivot<'_>,
) -> Result<Vec<Markup>, ViewError> {
    if pivot.has_repeats(rows) {
        return Err(ViewError::new("several rows have the same time and series, so they make no single number"));
    }
    let request = origin.request;
    let mut drawn = pivot.chart(rows, &request.range)?;
    let declared = origin.declared(&drawn.times);
    let mut gaps: Vec<i64> = bucket::gaps(&drawn.times).collect();
    gaps.sort_unstable();
    let length = declared.or(gaps.get(gaps.len().saturating_sub(1) / 2).copied()).unwrap_or_default();
    spread(&mut drawn, declared, Some(&request.range));
    let current = request.range.end.min(request.now).saturating_sub(BUCKETS_MAX.saturating_mul(length).max(AGE_MIN));
    let tiles = drawn.series.iter().take(NUMBERS_MAX).filter_map(|series| {
        let points = drawn.times.iter().zip(&series.values).filter_map(|(at, value)| Some((*at, (*value)?)));
        let (at, last) = points.clone().next_back()?;
        let all = points.map(|(_, value)| value);
        let (value, note) = match chart.summary {
            Summary::Last if at < current => {
                (None, html! { "no value since " (time(at - at.rem_euclid(1_000_000))) ", when it was " (chart.style.format(Some(last))) })
            }
            Summary::Last => (Some(last), html! { "latest" }),
            Summary::Sum => (Some(all.sum()), html! { "total" }),
            Summary::Mean => (Some(all.clone().sum::<f64>() / all.count() as f64), html! { "mean of the points" }),
            Summary::Min => (all.reduce(f64::min), html! { "lowest" }),
            Summary::Max => (all.reduce(f64::max), html! { "highest" }),
        };
        let course: Vec<f64> = series.values.iter().map(|value| value.unwrap_or(f64::NAN)).collect();
        let trend = html! { span.note { (note) } (spark(&course, "Its course over the time range")) };
        Some(chart.style.tile(&origin.legend(pivot, &series.name), value, trend))
    });
    Ok(tiles.collect())
}

/// Each number of a result, with the text that names it.
fn named(rows: &ResultSet, (name, values): (Option<&str>, &[&str])) -> Vec<(String, Option<f64>)> {
    let of_row = rows.rows().flat_map(|row| {
        values.iter().map(move |value| {
            let label = match name {
                Some(name) if values.len() == 1 => row[name].text(),
                Some(name) => format!("{} {value}", row[name].text()),
                None => (*value).to_owned(),
            };
            (label, row[*value].number())
        })
    });
    of_row.collect()
}

async fn compared(
    style: &Style,
    rows: &ResultSet,
    origin: &Origin<'_>,
    query: &Statement,
    columns: (Option<&str>, &[&str]),
) -> Vec<Markup> {
    let [_, before] = periods(&origin.request.range);
    let names = query.language.names(&query.text);
    let earlier = match names.contains(&"from") && names.contains(&"to") {
        true => Some(origin.request.run(&query.over(&before)).await.map(|rows| named(&rows, columns))),
        false => None,
    };
    let tiles = named(rows, columns).into_iter().take(NUMBERS_MAX + 1).map(|(label, value)| {
        let trend = html! { @if let Some(earlier) = &earlier { span.note.previous {
            @match earlier.as_ref().map(|all| all.iter().find(|(other, _)| *other == label).and_then(|(_, value)| *value)) {
                Ok(Some(previous)) => {
                    @if let Some(change) = change([value, Some(previous)], false) { b { (change) } ", " }
                    "was " (style.format(Some(previous)))
                }
                Ok(None) => "no earlier data",
                Err(error) => span title=(error.message) { "the previous period cannot be read" },
            }
        } } };
        let name = style.name(&label, |column| (Some(column) == columns.0).then(|| label.clone()));
        style.tile(&name, value, trend)
    });
    tiles.collect()
}
