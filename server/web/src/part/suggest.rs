//! Suggests a chart from a result's shape: a time and numbers become lines; a name and a number become bars.
use crate::part::bars::{Bar, bars, link_to};
use crate::part::chart::{Chart, Shape};
use crate::part::pivot::{Missing, Pivot, spread};
use crate::part::source::{Origin, adds_up};
use crate::query::ResultSet;
use crate::text::visible;
use arrow::datatypes::DataType;
use maud::Html;
use metlog_reports::number::with_unit;
use metlog_reports::range::Range;

/// The most bars in a suggested chart.
const BARS_MAX: usize = 20;

/// No chart is suggested for more series than this, because the lines would be unreadable.
const LINES_MAX: usize = 30;

/// A rendered chart, and how much of the query's result the chart shows.
pub(crate) struct Drawn {
    pub(crate) markup: Html,
    /// The names of the result's columns that the chart shows.
    pub(super) columns: Vec<String>,
    pub(crate) has_all_rows: bool,
    /// True if the chart shows an alert's threshold, and when the alert would have fired.
    pub(crate) is_marked: bool,
}

impl Drawn {
    pub(crate) fn new<'c>(markup: Html, columns: impl IntoIterator<Item = &'c str>, has_all_rows: bool) -> Drawn {
        Drawn { markup, columns: columns.into_iter().map(str::to_owned).collect(), has_all_rows, is_marked: false }
    }

    /// Returns the columns of the result that the chart does not show.
    pub(crate) fn left_out<'r>(&self, rows: &'r ResultSet) -> Vec<&'r str> {
        let mut names = columns_of(rows, |_| true);
        names.retain(|name| self.columns.iter().all(|drawn| drawn != name));
        names
    }
}

/// Renders the chart that suits a result, if any does, with links to the rows behind it.
pub(crate) fn suggest_for(rows: &ResultSet, origin: &Origin<'_>) -> Option<Drawn> {
    let range = &origin.request.range;
    let Some(step) = origin.step() else { return suggested(rows, range, Some(origin)) };
    // Only PromQL has a step. Its result always has these three columns, and a step without a value must show as a gap.
    let pivot = Pivot {
        time: "time",
        name: Some("series"),
        values: vec!["value"],
        bucket_seconds: step,
        missing: Missing::Gap,
    };
    let chart = pivot.chart(rows, range).ok().filter(|chart| !chart.series.is_empty())?;
    Some(origin.show(Chart { caption: "Values over time".to_owned(), ..chart }, &pivot, rows))
}

/// Returns the names of the columns whose type `is_wanted` accepts.
pub(crate) fn columns_of(rows: &ResultSet, is_wanted: fn(&DataType) -> bool) -> Vec<&str> {
    let wanted = rows.schema.fields().iter().filter(|field| is_wanted(field.data_type()));
    wanted.map(|field| field.name().as_str()).collect()
}

pub(crate) fn is_time(kind: &DataType) -> bool {
    matches!(kind, DataType::Timestamp(..))
}

pub(crate) fn is_text(kind: &DataType) -> bool {
    matches!(kind, DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View)
}

fn suggested(rows: &ResultSet, range: &Range, origin: Option<&Origin<'_>>) -> Option<Drawn> {
    let times = columns_of(rows, is_time);
    let numbers = columns_of(rows, DataType::is_numeric);
    let texts = columns_of(rows, is_text);
    match (times.as_slice(), texts.as_slice(), numbers.as_slice()) {
        _ if times.len() + texts.len() + numbers.len() < rows.schema.fields().len() => None,
        ([time], [], [_, ..]) | ([time], [_], [_]) => {
            let name = texts.first().copied();
            let pivot = Pivot { time, name, values: numbers.clone(), bucket_seconds: 0, missing: Missing::Gap };
            lines(rows, range, origin, pivot)
        }
        ([], [text], [number, ..]) => barred(rows, origin, text, number),
        _ => None,
    }
}

fn lines(rows: &ResultSet, range: &Range, origin: Option<&Origin<'_>>, mut pivot: Pivot<'_>) -> Option<Drawn> {
    let numbers = &pivot.values;
    let is_integer =
        numbers.len() == 1 && rows.schema.field_with_name(numbers[0]).is_ok_and(|field| field.data_type().is_integer());
    // An alert rule does not treat a missing row as 0, so the rule's chart must not either.
    let is_count = is_integer && origin.is_none_or(|origin| origin.rule.is_none() && adds_up(rows, numbers[0]));
    let is_stack = is_count && pivot.name.is_some();
    pivot.missing = if is_stack { Missing::Zero } else { Missing::Gap };
    let mut chart = pivot.chart(rows, range).ok()?;
    // A chart needs two points in time. One is enough if the query groups by a known interval, because the empty
    // intervals then fill the rest of the range.
    let least = if origin.is_some_and(|origin| origin.spans_range && origin.declared(&[]).is_some()) { 1 } else { 2 };
    if chart.series.len() > LINES_MAX || chart.times.len() < least || pivot.has_repeats(rows) {
        return None;
    }
    chart.caption = format!("{} over time", numbers.join(", "));
    chart.shape = if is_stack { Shape::Stack } else { Shape::Line };
    Some(match origin {
        Some(origin) => origin.show(chart, &pivot, rows),
        None => {
            spread(&mut chart, None, Some(range));
            Drawn::new(chart.show(), [], false)
        }
    })
}

fn barred(rows: &ResultSet, origin: Option<&Origin<'_>>, text: &str, number: &str) -> Option<Drawn> {
    let found: Vec<Bar> = rows
        .rows()
        .take(BARS_MAX)
        .filter_map(|row| {
            let name = row[text].text();
            let value = row[number].number().filter(|value| *value >= 0.0)?;
            let link = origin.and_then(|origin| origin.link(&[(text, &name)])).filter(|_| !name.is_empty());
            Some(Bar {
                label: link_to(link, visible(&name)),
                value,
                shown: with_unit(value, origin.map_or("", |it| &it.style.unit)),
            })
        })
        .collect();
    (found.len() > 1).then(|| Drawn::new(bars([text, number], &found), [text, number], found.len() == rows.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use arrow::array::{ArrayRef, Float64Array, Int64Array, RecordBatch, StringArray, TimestampMicrosecondArray};
    use std::sync::Arc;

    fn suggested(columns: &[(&str, ArrayRef)]) -> String {
        let batch =
            RecordBatch::try_from_iter(columns.iter().map(|(name, column)| (*name, Arc::clone(column)))).unwrap();
        let rows = ResultSet { schema: batch.schema(), batches: vec![batch], partial: None };
        super::suggested(&rows, &Range::usual(0), None).map(|drawn| drawn.markup.into_string()).unwrap_or_default()
    }

    #[test]
    fn a_result_that_looks_like_a_chart_becomes_one() {
        let times: ArrayRef = Arc::new(TimestampMicrosecondArray::from(vec![0, 60_000_000]));
        let names: ArrayRef = Arc::new(StringArray::from(vec!["a", "b"]));
        let counts: ArrayRef = Arc::new(Int64Array::from(vec![1, 2]));
        let means: ArrayRef = Arc::new(Float64Array::from(vec![1.5, 2.5]));
        assert!(suggested(&[("t", times.clone()), ("n", counts.clone())]).contains("data-chart"));
        assert!(
            suggested(&[("t", times.clone()), ("name", names.clone()), ("n", counts.clone())])
                .contains("&quot;stack&quot;:true")
        );
        assert!(suggested(&[("t", times.clone()), ("a", means.clone()), ("b", means.clone())]).contains("data-chart"));
        assert!(suggested(&[("name", names.clone()), ("n", counts.clone())]).contains("table class=\"bars\""));
        assert_eq!(suggested(&[("name", names.clone()), ("other", names.clone()), ("n", counts.clone())]), "");
        assert_eq!(suggested(&[("n", counts)]), "");
    }
}
