//! What is computed from a group of rows.
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use super::statistic::Statistic;
use metlog_model::table::Table;

/// The values of the key `measure` that are offered, and their labels. Any other percentile works too.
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

/// A measure.
#[derive(Debug, Clone)]
pub enum Measure {
    /// The number of rows.
    Count,
    /// The same per second.
    Rate,
    /// The number of different values.
    Distinct(Field),
    /// The sum of the numbers.
    Sum(Field),
    /// Their mean.
    Mean(Field),
    /// The least of them.
    Min(Field),
    /// The greatest.
    Max(Field),
    /// One or more percentiles, each from 0 to 100.
    Percentiles(Field, Vec<f64>),
}

impl Measure {
    pub(super) fn from_keys(keys: &Keys, table: Table) -> Result<Measure, InvalidChart> {
        let field = || keys.required("field", "the field to measure").map(|name| Field::new(table, name));
        Ok(match keys.get("measure").unwrap_or("count") {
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
                    return Err(InvalidChart::new("measure", message));
                };
                Measure::Percentiles(field()?, ranks)
            }
        })
    }

    /// The field that it reads.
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

    /// True if it is 0 without rows, rather than unknown.
    pub fn is_total(&self) -> bool {
        matches!(self, Measure::Count | Measure::Rate | Measure::Distinct(_) | Measure::Sum(_))
    }

    /// The name of each of its values.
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

    /// The SQL for the column `x`, which [`Measure::aggregates`] reads.
    pub(super) fn input(&self) -> Option<String> {
        Some(match self {
            Measure::Distinct(field) => format!("text_hash({})", field.text()),
            Measure::Percentiles(field, _) => field.number(),
            // Infinity times 0 is NaN. One such value would otherwise spoil its whole group.
            _ => format!("case when not isnan({0} * 0) then {0} end", self.field()?.number()),
        })
    }

    /// The SQL for each of its values; a rate is still a count. `only` is an aggregate's `filter` clause, or empty.
    pub(super) fn aggregates(&self, is_weighted: bool, only: &str) -> Vec<String> {
        let weight = if is_weighted { "weight" } else { "1" };
        let one = match self {
            Measure::Count | Measure::Rate if is_weighted => format!("coalesce(sum(weight){only}, 0)"),
            Measure::Count | Measure::Rate => format!("count(*){only}"),
            Measure::Distinct(_) => format!("hashed_distinct(x){only}"),
            Measure::Sum(_) if is_weighted => format!("coalesce(sum(x * weight){only}, 0)"),
            Measure::Sum(_) => format!("coalesce(sum(x){only}, 0)"),
            Measure::Mean(_) if is_weighted => {
                format!("(sum(x * weight){only} / sum(case when x is not null then weight end){only})")
            }
            Measure::Mean(_) => format!("avg(x){only}"),
            Measure::Min(_) => format!("min(x){only}"),
            Measure::Max(_) => format!("max(x){only}"),
            Measure::Percentiles(_, ranks) => {
                return ranks
                    .iter()
                    .map(|it| format!("binned_quantile(x, {:?}, {weight}){only}", it / 100.0))
                    .collect();
            }
        };
        vec![one]
    }
}
