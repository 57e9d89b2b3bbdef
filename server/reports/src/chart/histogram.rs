//! The chart kind `histogram`, which counts the values of a numeric field in bins of equal width. As a heat map, it has
//! the same bins for each bucket. There, durations have a logarithmic scale.
use super::events::{Events, of_heat_map};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::calendar::interval;
use crate::range::Range;
use crate::unit;

pub(super) const KEYS: &[&str] = &["of", "filter", "field", "width", "scaled", "unit", "show", "every"];
/// About how many bins there are, unless their width is chosen.
const BINS: usize = 25;
/// The most bins if the user chooses the width. The numbers beyond these bins go into one extra bin at each end.
pub const BINS_MAX: usize = 100;
/// Where the bins of a logarithmic scale begin, within each power of ten.
pub const LOGARITHMIC_STEPS: [f64; 6] = [1.0, 1.5, 2.0, 3.0, 5.0, 7.0];

/// The settings of a histogram.
#[derive(Debug, Clone)]
pub struct Histogram {
    /// The rows that are counted.
    pub events: Events,
    /// The field that holds each row's number.
    pub field: Field,
    /// The width of a bin, or `None` to derive a round width from the numbers.
    width: Option<f64>,
    /// True if a span also counts for the spans that sampling dropped.
    pub is_scaled: bool,
    /// The unit of the numbers, or the empty string.
    pub unit: String,
    is_heat_map: bool,
    every: Option<i64>,
    step: Step,
}

/// What a histogram's query does. Counts are cached only if the width of their bins is a constant, so a page finds the
/// width first.
#[derive(Debug, Clone, Copy)]
enum Step {
    Both,
    FindWidth,
    Count { width: f64 },
}

impl Histogram {
    pub(super) fn from_keys(keys: &Keys) -> Result<Histogram, InvalidChart> {
        let events = Events::from_keys(keys)?;
        let field = Field::from_chart(keys, &events.filter, keys.required("field", "the field to measure")?);
        let width = match keys.get("width").map(|text| text.trim().parse::<f64>()) {
            None => None,
            Some(Ok(width @ 1e-6..=1e18)) => Some(width),
            Some(_) => return Err(InvalidChart::new("width", "must be a positive number, such as 10 or 0.5")),
        };
        let unit = keys.get("unit").unwrap_or(field.unit()).to_owned();
        // Any other `show` is left over from another kind of chart.
        let is_heat_map = keys.get("show") == Some("heat");
        let every = if is_heat_map { keys.every()? } else { None };
        Ok(Histogram {
            events,
            field,
            width,
            is_scaled: keys.is_scaled(!is_heat_map)?,
            unit,
            is_heat_map,
            every,
            step: width.map_or(Step::Both, |width| Step::Count { width }),
        })
    }

    /// Returns the bucket length in seconds for `range`, or `None` unless the chart is a heat map.
    pub fn buckets(&self, range: &Range) -> Option<i64> {
        self.is_heat_map.then(|| of_heat_map(self.every, range))
    }

    /// Returns true if the bins grow with the numbers. Durations differ by factors, so that bins of equal width would
    /// put nearly all into the lowest.
    pub fn is_logarithmic(&self) -> bool {
        self.is_heat_map && self.width.is_none() && unit::is_of_time(&self.unit)
    }

    /// Returns the histogram whose query only finds the width of the bins, unless the bins are known.
    pub fn finding_width(&self) -> Option<Histogram> {
        (self.width.is_none() && !self.is_logarithmic()).then(|| Histogram { step: Step::FindWidth, ..self.clone() })
    }

    /// Returns the histogram with the `width` that [`Histogram::finding_width`] has found.
    #[must_use]
    pub fn with_found_width(&self, width: f64) -> Histogram {
        Histogram { step: Step::Count { width }, ..self.clone() }
    }

    /// Returns a title that names the field and the search.
    pub fn title(&self) -> String {
        self.events.titled(&format!("Distribution of {}", self.field.name))
    }

    /// Returns the query that counts the rows without a number, or `None` if no row is expected to lack one.
    pub fn left_out_sql(&self) -> Option<String> {
        let number = self.field.finite_number();
        let rows = self.events.since(":from");
        self.field
            .may_be_missing()
            .then(|| format!("select count(*) - count(x) as n from (select {number} as x from {rows})"))
    }

    /// Returns the query with the columns `at_least`, `below` and `count` for each bin that is not empty. The first and
    /// the last bin may be open-ended, since a few extreme numbers would otherwise squeeze the rest into one bin.
    /// A heat map has the column `time` first.
    pub(super) fn sql(&self, range: &Range) -> String {
        let bucket = self.buckets(range).map(|seconds| format!("{} as time, ", self.events.bucket(&interval(seconds))));
        let time = if bucket.is_some() { "time, " } else { "" };
        let weight = self.events.weight(self.is_scaled).unwrap_or("1");
        let numbers = format!(
            "with numbers as (\n  select * from (select {bucket}{number} as x, {weight} as weight\n      \
               from {rows})\n  \
               where x is not null)",
            bucket = bucket.unwrap_or_default(),
            number = self.field.finite_number(),
            rows = self.events.since(":from"),
        );
        if self.is_logarithmic() {
            return logarithmic_sql(&numbers);
        }
        // The query's steps: `numbers` reads the values, and `ends` finds their extremes and the percentiles 1 and 99.
        // `bounds` and `extent` cut the range at these percentiles if outliers lie far beyond them. `scale` chooses the
        // width, by default 1, 2 or 5 times a power of ten. The last step counts the values in each bin.
        let round_width = "power_of_ten * case when least_width <= power_of_ten then 1 \
                           when least_width <= 2 * power_of_ten then 2 \
                           when least_width <= 5 * power_of_ten then 5 else 10 end";
        let last = match self.width {
            Some(width) => format!("least(highest, lowest + {} * {width:?})", BINS_MAX - 1),
            None => "usual_end".to_owned(),
        };
        // The small offset puts 0.3 into the right bin. In floating point, 0.3 / 0.1 is slightly less than 3.
        let bin = |number: &str, width: &str| format!("floor({number} / {width} + 1e-9)");
        let (width, counted, of_number) = match self.step {
            Step::Count { width } => {
                let width = format!("{width:?}");
                let place = bin("x", &width);
                let counted =
                    format!("(select {time}{place} as place, sum(weight) as weight from numbers group by all)");
                (width, counted, "place".to_owned())
            }
            Step::Both | Step::FindWidth => (round_width.to_owned(), "numbers".to_owned(), bin("x", "width")),
        };
        let scale = format!(
            "{numbers},\n\
             ends as (\n  select min(x) as minimum, max(x) as highest, binned_quantile(x, 0.99, 1) as p99,\n         \
               binned_quantile(x, 0.01, 1) as p1, bool_and(x = floor(x)) as are_whole from numbers),\n\
             bounds as (\n  select *, case when p99 > p1 and p1 - minimum > p99 - p1 then p1 \
               else minimum end as lowest from ends),\n\
             extent as (\n  select *, case when p99 > lowest and highest - lowest > 2 * (p99 - lowest) then p99 \
               else highest end as usual_end from bounds),\n\
             scale as (\n  select {width} as width, lowest, {last} as last\n  \
               from (select *, power(10.0, floor(log10(least_width))) as power_of_ten\n        \
               from (select *, greatest((usual_end - lowest) / {BINS}, \
                 case when are_whole or usual_end = lowest then 1 else 1e-6 end) as least_width from extent)))"
        );
        if matches!(self.step, Step::FindWidth) {
            return format!("{scale}\nselect width from scale");
        }
        format!(
            "{scale}\n\
             select {time}case when bin >= first_bin then round(bin * width, 9) end as at_least,\n       \
               case when bin <= last_bin then round((bin + 1) * width, 9) end as below, sum(weight) as count\n\
             from (select {time}greatest(least({of_number}, {of_last} + 1), {of_first} - 1) as bin,\n        \
               {of_first} as first_bin, {of_last} as last_bin, width, weight\n      \
               from scale cross join {counted})\n\
             group by {time}bin, first_bin, last_bin, width\norder by {time}at_least nulls first",
            of_first = bin("lowest", "width"),
            of_last = bin("last", "width"),
        )
    }
}

/// Counts `numbers` in the bins of [`LOGARITHMIC_STEPS`]. Zeros and negative numbers get one bin below the others.
fn logarithmic_sql(numbers: &str) -> String {
    let ends = LOGARITHMIC_STEPS[1..].iter().chain(&[10.0]);
    let mut lower = String::new();
    let mut upper = String::new();
    for (start, end) in LOGARITHMIC_STEPS.iter().zip(ends) {
        lower.push_str(&format!(" when digits < {end:?} then {start:?}"));
        upper.push_str(&format!(" when digits < {end:?} then {end:?}"));
    }
    // The small factor puts 0.3 into the right bin. In floating point, 0.3 / 0.1 is slightly less than 3.
    format!(
        "{numbers},\n\
         raised as (select time, weight, case when x >= 1e-6 then x * (1 + 1e-12) end as x from numbers),\n\
         split as (\n  select *, x / power_of_ten as digits\n  \
           from (select *, power(10.0, floor(log10(x))) as power_of_ten from raised)),\n\
         bins as (\n  select time, round(power_of_ten * case{lower} end, 9) as at_least,\n         \
           round(power_of_ten * case{upper} end, 9) as below, sum(weight) as count\n  from split group by 1, 2, 3)\n\
         select time, at_least, coalesce(below, min(at_least) over (), 1e-6) as below, count\n\
         from bins order by time, at_least nulls first"
    )
}
