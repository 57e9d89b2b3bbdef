//! Finds the values that some messages or spans have more often, or less often, than the rest. The selected rows and
//! the rest are the two *sides*.
//!
//! For example, if 90 % of the selected errors but only 10 % of the other messages have `hostname=web-3`, that value
//! differs by 80 points and is listed near the top.
use crate::query::ViewError;
use crate::request::RequestContext;
use metlog_read::filter::Filter;
use metlog_read::sampling::span_weight;
use metlog_read::service::OF_MESSAGE;
use metlog_reports::chart::Source;
use serde::Deserialize;

/// Roughly how many rows of each side are examined. A larger side is sampled at random.
const SAMPLE: f64 = 20_000.0;
/// The most values that are listed.
const LISTED_MAX: usize = 60;

/// A count among the selected rows, and among the rest.
#[derive(Debug, Clone, Copy, Default, Deserialize)]
pub(super) struct Sides {
    pub(super) selected: u64,
    pub(super) rest: u64,
}

/// One value of a column or a field, with the weight of the rows on each side that have the value.
pub(super) struct Difference {
    pub(super) key: String,
    pub(super) is_column: bool,
    pub(super) value: String,
    pub(super) weight: Sides,
}

pub(super) struct Differences {
    pub(super) all: Sides,
    /// The number of rows that were examined, which is less than `all` in a sample.
    pub(super) seen: Sides,
    /// How many events those rows stand for. A span that was kept with a probability of 1/10 weighs 10.
    pub(super) weight: Sides,
    pub(super) is_sample: bool,
    /// The values, with the largest difference first.
    pub(super) listed: Vec<Difference>,
}

/// A result row: for each side, the weight of the rows that have a value, and the weight and number of all examined.
#[derive(Deserialize)]
struct Counted {
    key: String,
    value: String,
    selected: u64,
    rest: u64,
    all_selected: u64,
    all_rest: u64,
    seen_selected: u64,
    seen_rest: u64,
}

/// Returns the SQL for two parallel lists: the names of a row's columns and fields (its *keys*), and their values.
/// Unnesting both lists together gives a row for each pair of a key and a value:
///
/// ```text
/// keys:   [COLUMN, COLUMN + 'service', …, 'user']
/// values: ['',     'web',              …, 'u3',  'login']
/// ```
///
/// Every row has the first pair, so counting that pair counts the rows. A message's tokens, such as `login`, come last
/// and have no keys, so unnesting gives them a null key.
fn lists(source: Source) -> [String; 2] {
    let (columns, maps, tokens): (&[&str], &[&str], &str) = match source {
        Source::Spans => (&["service", "name"], &["attributes", "resource_attributes"], ""),
        _ => (&["service", "type", "logger", "hostname"], &["fields"], ", array_distinct(tokens)"),
    };
    let keys = String::from_iter(columns.iter().map(|column| format!(", '{COLUMN}{column}'")));
    let values = columns.iter().map(|&it| if it == "service" && source == Source::Logs { OF_MESSAGE } else { it });
    let values = Vec::from_iter(values).join(", ");
    let of_maps = |function: &str| String::from_iter(maps.iter().map(|map| format!(", {function}({map})")));
    [
        format!("array_concat(['{COLUMN}'{keys}]{})", of_maps("map_keys")),
        format!("array_concat(['', {values}]{}{tokens})", of_maps("map_values")),
    ]
}

/// The prefix that distinguishes a column's key from a field of the same name.
const COLUMN: &str = "metlog column ";

/// Compares the `selected` rows with the rest, among the rows of the time range that match `among`.
pub(super) async fn read(
    request: &RequestContext,
    source: Source,
    among: &Filter,
    selected: &Filter,
) -> Result<Differences, ViewError> {
    let selected = selected.to_sql();
    let within = request.range.condition("timestamp");
    let from = format!("{} where {within} and ({})", source.table().name(), among.to_sql());
    let matching = format!("count(*) filter (where {selected})");
    let totals = format!("select {matching} as selected, count(*) - {matching} as rest from {from}");
    let all = request.query(&totals).await?.parse::<Sides>()?.pop().unwrap_or_default();
    // Sample at random. Stored objects are sorted, so the first rows would all be alike.
    let [of_selected, of_rest] = [all.selected, all.rest].map(|rows| SAMPLE / rows.max(1) as f64);
    let [keys, values] = lists(source);
    let weight = if source == Source::Spans { span_weight(true) } else { "1" };
    let whole = |column: &str| format!("max(case when key = '{COLUMN}' then {column} end) over ()");
    let [all_a, all_b, seen_selected, seen_rest] = ["a", "b", "rows_a", "rows_b"].map(whole);
    // `counts` has the weight of each pair among the selected rows (`a`) and the rest (`b`). `sized` adds the weight
    // of all examined rows on each side, so that the pairs can be ranked by the difference in their shares.
    let sql = format!(
        "with pairs as (select case when {selected} then 1 else 0 end as is_selected, {weight} as weight, \
           unnest({keys}) as named, unnest({values}) as value \
           from {from} and random() < case when {selected} then {of_selected:?} else {of_rest:?} end), \
         counts as (select coalesce(named, '{COLUMN}token') as key, value, \
           round(sum(is_selected * weight))::bigint as a, round(sum((1 - is_selected) * weight))::bigint as b, \
           sum(is_selected) as rows_a, sum(1 - is_selected) as rows_b \
           from pairs where value is not null group by 1, 2), \
         sized as (select *, {all_a} as all_a, {all_b} as all_b, \
           {seen_selected} as seen_selected, {seen_rest} as seen_rest from counts) \
         select key, value, a as selected, b as rest, all_a as all_selected, all_b as all_rest, seen_selected, seen_rest \
         from sized where key != '{COLUMN}' \
         order by round(abs(a / greatest(all_a, 1) - b / greatest(all_b, 1)), 9) desc, a desc, key, value \
         limit {LISTED_MAX}"
    );
    let rows: Vec<Counted> = request.query(&sql).await?.parse()?;
    let seen = rows.first().map(|row| Sides { selected: row.seen_selected, rest: row.seen_rest }).unwrap_or_default();
    let weight = rows.first().map(|row| Sides { selected: row.all_selected, rest: row.all_rest }).unwrap_or_default();

    // Leave out the values whose share is the same on both sides. If the selection covers all rows, there is no other
    // side, so list the selection's values anyway.
    let product = |a: u64, b: u64| u128::from(a) * u128::from(b);
    let differs =
        |it: &Counted| it.all_rest == 0 || product(it.selected, it.all_rest) != product(it.rest, it.all_selected);
    let listed = rows.into_iter().filter(differs).map(|Counted { key, value, selected, rest, .. }| Difference {
        is_column: key.starts_with(COLUMN),
        key: key.trim_start_matches(COLUMN).to_owned(),
        value,
        weight: Sides { selected, rest },
    });
    let is_sample = of_selected.min(of_rest) < 1.0;
    Ok(Differences { all, seen, weight, is_sample, listed: listed.collect() })
}
