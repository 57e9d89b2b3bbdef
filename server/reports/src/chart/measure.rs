//! The measures of a grouped chart, such as a count, a mean or a percentile, and the SQL aggregates that compute them.
use super::events::in_words;
use super::field::Field;
use super::keys::{InvalidChart, Keys, MEASURE_KEYS};
use super::statistic::Statistic;
use metlog_model::table::Table;
use metlog_read::filter::Filter;

/// The values of the key `measure` that the form offers, each with its label. Any other percentile works too.
pub const MEASURES: [(&str, &str); 14] = [
    ("count", "count"),
    ("distinct", "distinct values"),
    ("sum", "sum"),
    ("rate", "count per second"),
    ("mean", "mean"),
    ("min", "minimum"),
    ("max", "maximum"),
    ("p50", "median"),
    ("p75", "p75"),
    ("p90", "p90"),
    ("p95", "p95"),
    ("p99", "p99"),
    ("p99.9", "p99.9"),
    ("p50,p95,p99", "p50, p95 and p99"),
];
const PERCENTILES_MAX: usize = 4;

/// An aggregate over the rows of a group.
#[derive(Debug, Clone)]
pub enum Measure {
    /// The number of rows.
    Count,
    /// The number of rows per second.
    Rate,
    /// The number of different values.
    Distinct(Field),
    /// The sum of the field's numbers.
    Sum(Field),
    /// The mean of the field's numbers.
    Mean(Field),
    /// The smallest of the field's numbers.
    Min(Field),
    /// The largest of the field's numbers.
    Max(Field),
    /// One or more percentiles, each from 0 to 100.
    Percentiles(Field, Vec<f64>),
}

impl Measure {
    fn from_keys(keys: &Keys, key: &str, field_key: &str, table: Table) -> Result<Measure, InvalidChart> {
        let filter = keys.filter("filter", table)?;
        let field =
            || keys.required(field_key, "the field to measure").map(|name| Field::from_chart(keys, &filter, name));
        Ok(match keys.get(key).unwrap_or("count") {
            "count" => Measure::Count,
            "rate" => Measure::Rate,
            "distinct" => Measure::Distinct(field()?),
            "sum" => Measure::Sum(field()?),
            "mean" => Measure::Mean(field()?),
            "min" => Measure::Min(field()?),
            "max" => Measure::Max(field()?),
            other => {
                let ranks: Option<Vec<f64>> = other.split(',').map(|name| Statistic::read(name)?.percent()).collect();
                let Some(ranks) = ranks.filter(|ranks| ranks.len() <= PERCENTILES_MAX) else {
                    let message = "must be count, rate, distinct, sum, mean, min, max or a percentile such as p95";
                    return Err(InvalidChart::new(key, message));
                };
                Measure::Percentiles(field()?, ranks)
            }
        })
    }

    /// Returns the field that the measure reads, or `None` for a count or a rate.
    pub fn field(&self) -> Option<&Field> {
        match self {
            Measure::Count | Measure::Rate => None,
            Measure::Distinct(field)
            | Measure::Sum(field)
            | Measure::Mean(field)
            | Measure::Min(field)
            | Measure::Max(field)
            | Measure::Percentiles(field, _) => Some(field),
        }
    }

    /// Returns true if the value is 0 without rows, rather than unknown.
    pub fn is_total(&self) -> bool {
        matches!(self, Measure::Count | Measure::Rate | Measure::Distinct(_) | Measure::Sum(_))
    }

    /// Returns the column name for each value. Only percentiles can have several values.
    pub(super) fn names(&self) -> Vec<String> {
        match self {
            Measure::Count => vec!["count".to_owned()],
            Measure::Rate => vec!["per second".to_owned()],
            Measure::Distinct(field) => vec![format!("distinct {}", field.name)],
            Measure::Sum(field) => vec![format!("sum of {}", field.name)],
            Measure::Mean(field) => vec![format!("mean of {}", field.name)],
            Measure::Min(field) => vec![format!("minimum of {}", field.name)],
            Measure::Max(field) => vec![format!("maximum of {}", field.name)],
            Measure::Percentiles(field, ranks) => ranks.iter().map(|it| format!("p{it} of {}", field.name)).collect(),
        }
    }

    /// Returns the unit of the values, or the empty string.
    pub(super) fn unit(&self) -> &'static str {
        match self {
            Measure::Rate => "/s",
            Measure::Distinct(_) => "",
            other => other.field().map_or("", Field::unit),
        }
    }

    /// Returns the SQL for the value that [`Measure::aggregates`] reads from each row.
    pub(super) fn input(&self) -> Option<String> {
        Some(match self {
            Measure::Distinct(field) => format!("text_hash({})", field.text()),
            Measure::Percentiles(field, _) => field.number(),
            _ => self.field()?.finite_number(),
        })
    }

    /// Returns the SQL aggregate for each value. A rate is returned as a count, which the caller divides by the time.
    /// `x` is the column with the [input](Measure::input), and `only` is an aggregate's `filter` clause or empty. With
    /// `is_weighted`, each row stands for as many events as its column `weight` says.
    pub(super) fn aggregates(&self, x: &str, is_weighted: bool, only: &str) -> Vec<String> {
        let weight = if is_weighted { "weight" } else { "1" };
        let one = match self {
            Measure::Count | Measure::Rate if is_weighted => format!("coalesce(sum(weight){only}, 0)"),
            Measure::Count | Measure::Rate => format!("count(*){only}"),
            Measure::Distinct(_) => format!("hashed_distinct({x}){only}"),
            Measure::Sum(_) if is_weighted => format!("coalesce(sum({x} * weight){only}, 0)"),
            Measure::Sum(_) => format!("coalesce(sum({x}){only}, 0)"),
            Measure::Mean(_) if is_weighted => {
                format!("(sum({x} * weight){only} / sum(case when {x} is not null then weight end){only})")
            }
            Measure::Mean(_) => format!("avg({x}){only}"),
            Measure::Min(_) => format!("min({x}){only}"),
            Measure::Max(_) => format!("max({x}){only}"),
            Measure::Percentiles(_, ranks) => {
                let quantile = |rank: &f64| format!("binned_quantile({x}, {:?}, {weight}){only}", rank / 100.0);
                return ranks.iter().map(quantile).collect();
            }
        };
        vec![one]
    }
}

/// A measure together with its own filter, `only`, so that one chart can show, for example, all requests and errors.
#[derive(Debug, Clone)]
pub struct Measured {
    /// The aggregate that is computed over the matching rows.
    pub measure: Measure,
    pub(super) only: Filter,
    /// True if the measure leaves out the timers that a chart of counters reads for another measure.
    pub(super) skips_timers: bool,
    /// The measure's position among the [`MEASURE_KEYS`], counted from 1.
    pub(super) number: usize,
}

impl Measured {
    /// Reads all measures from the keys. The first measure defaults to a count.
    pub(super) fn all_from_keys(keys: &Keys, table: Table) -> Result<Vec<Measured>, InvalidChart> {
        let mut all: Vec<Measured> = Vec::new();
        for (number, [key, field_key, only_key]) in (1..).zip(MEASURE_KEYS) {
            if number > 1 && keys.get(key).is_none() {
                continue;
            }
            let measure = Measure::from_keys(keys, key, field_key, table)?;
            let measured = Measured { measure, only: keys.filter(only_key, table)?, skips_timers: false, number };
            let names = measured.names();
            if all.iter().flat_map(Measured::names).any(|name| names.contains(&name)) {
                return Err(InvalidChart::new(key, "repeats an earlier measure; choose another, or give it a search"));
            }
            all.push(measured);
        }
        Ok(all)
    }

    /// Returns the column name for each value, including the search in words.
    pub(super) fn names(&self) -> Vec<String> {
        let narrowed = if self.only.is_all() { String::new() } else { format!(" with {}", in_words(&self.only)) };
        self.measure.names().into_iter().map(|name| name + &narrowed).collect()
    }

    /// Returns the name of the column that holds the measure's [input](Measure::input), in the subquery that the chart
    /// aggregates.
    pub(super) fn input_column(&self) -> String {
        format!("x{}", self.number)
    }

    /// Returns the name of the column in that subquery that is true for the measure's rows, or `None` if the measure
    /// uses all rows.
    pub(super) fn condition_column(&self) -> Option<String> {
        (!self.only.is_all() || self.skips_timers).then(|| format!("is_of_{}", self.number))
    }
}

/// One measure of a chart, divided by another.
#[derive(Debug, Clone)]
pub(super) struct Quotient {
    pub(super) dividend: Measured,
    pub(super) divisor: Measured,
}

impl Quotient {
    /// Reads `divide`, which has the numbers of two measures: `2/1`.
    pub(super) fn from_keys(keys: &Keys, measures: &[Measured]) -> Result<Option<Quotient>, InvalidChart> {
        let Some(text) = keys.get("divide") else { return Ok(None) };
        let find = |number: &str| {
            let found = measures.iter().find(|measured| number.trim().parse() == Ok(measured.number));
            found.filter(|measured| measured.names().len() == 1).cloned()
        };
        match text.split_once('/').map(|(above, below)| (find(above), find(below))) {
            Some((Some(dividend), Some(divisor))) => Ok(Some(Quotient { dividend, divisor })),
            _ => Err(InvalidChart::new("divide", "must name two measures that have one value each, such as 2/1")),
        }
    }

    /// Returns true if both measures are the same function of different rows, such as the count of errors and the count
    /// of all requests. The quotient is then a percentage.
    pub(super) fn is_share(&self) -> bool {
        self.dividend.measure.names() == self.divisor.measure.names()
    }

    pub(super) fn name(&self) -> String {
        let word = if self.is_share() { "in % of" } else { "÷" };
        format!("{} {word} {}", self.dividend.names().concat(), self.divisor.names().concat())
    }

    /// Returns a chart title for the quotient. `rows` names the chart's rows, such as `Messages`.
    pub(super) fn title(&self, rows: &str) -> String {
        if self.is_share() && self.divisor.only.is_all() && matches!(self.divisor.measure, Measure::Count) {
            return format!("Share of {} with {}", rows.to_lowercase(), in_words(&self.dividend.only));
        }
        self.name()
    }

    pub(super) fn unit(&self) -> &'static str {
        match self.divisor.measure.unit() {
            _ if self.is_share() => "%",
            "" => self.dividend.measure.unit(),
            _ => "",
        }
    }
}
