//! Functions that append values to the names of series, or change the case of names.
use super::super::aggregate::Aggregation;
use super::super::number::{fixed, shortest};
use super::super::series::Series;
use super::{Args, CallError, Context, Param, SERIES, Spec, Type, Value, any, many, optional, spec};

const CASE: &[Param] = &[SERIES, any("pos", Type::Integer)];

/// Maximum aggregates that `legendValue` appends to a name. Each takes a pass over the series.
const VALUES_MAX: usize = 16;
/// Maximum width that a name is padded to.
const WIDTH_MAX: usize = 1_024;

pub(super) const ALL: &[Spec] = &[
    spec(
        "legendValue",
        "Alias",
        "Appends aggregates to the names; a final \"si\" or \"binary\" scales them.",
        &[SERIES, many("valuesTypes", Type::Text)],
        legend_value,
    ),
    spec(
        "cactiStyle",
        "Special",
        "Appends the last, largest and smallest value to the names, in columns.",
        &[SERIES, optional("system", Type::Text, "null"), optional("units", Type::Text, "null")],
        cacti_style,
    ),
    spec("upper", "Alias", "Puts names, or the characters at the given positions, in upper case.", CASE, |_, a| {
        Ok(change_case(a, str::to_uppercase))
    }),
    spec("lower", "Alias", "Puts names, or the characters at the given positions, in lower case.", CASE, |_, a| {
        Ok(change_case(a, str::to_lowercase))
    }),
];

/// A system of unit prefixes.
#[derive(Clone, Copy)]
struct Prefixes {
    base: f64,
    names: [&'static str; 5],
}

impl Prefixes {
    fn from_name(name: &str) -> Option<Prefixes> {
        match name {
            "si" => Some(Prefixes { base: 1_000.0, names: ["k", "M", "G", "T", "P"] }),
            "binary" => Some(Prefixes { base: 1_024.0, names: ["Ki", "Mi", "Gi", "Ti", "Pi"] }),
            _ => None,
        }
    }

    /// Scales a value to the largest prefix that fits, and returns the scaled value and the prefix.
    fn scale(self, value: f64) -> (f64, &'static str) {
        let sizes = (1..).map(|power| self.base.powi(power)).zip(self.names);
        let largest = sizes.take_while(|(size, _)| value.abs() >= *size).last();
        largest.map_or((value, ""), |(size, name)| (value / size, name))
    }
}

/// Formats a value with two decimal places, followed by any prefix and unit.
fn with_unit(value: f64, prefixes: Option<Prefixes>, unit: &str) -> String {
    let (value, prefix) = prefixes.map_or((value, ""), |prefixes| prefixes.scale(value));
    format!("{}{}{prefix}{unit}", fixed(value, 2), if unit.is_empty() { "" } else { " " })
}

fn legend_value(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let mut words: Vec<String> = args.values(1).iter().map(Value::shown).collect();
    let prefixes = words.last().and_then(|last| Prefixes::from_name(last));
    words.truncate(words.len() - usize::from(prefixes.is_some()));
    if words.len() > VALUES_MAX {
        return Err(CallError::TooMany { what: "values", limit: VALUES_MAX });
    }
    let mut all = args.series(0);
    for series in &mut all {
        for word in &words {
            let value = match Aggregation::from_name(word).map(|how| (how, how.of(&series.values))) {
                None => "(?)".to_owned(),
                Some((_, None)) => "None".to_owned(),
                Some((_, Some(value))) if prefixes.is_some() => with_unit(value, prefixes, ""),
                Some((Aggregation::Count, Some(count))) => count.to_string(),
                Some((_, Some(value))) => shortest(value),
            };
            series.name = match prefixes {
                Some(_) => format!("{:<20}{word:<5}{value:<10}", series.name),
                None => format!("{} ({word}: {value})", series.name),
            };
        }
    }
    Ok(all)
}

fn cacti_style(_: &Context, args: &mut Args) -> Result<Vec<Series>, CallError> {
    let system = args.text(1).filter(|system| !system.is_empty());
    let unknown = |name: &str| CallError::UnknownUnitSystem(name.to_owned());
    let prefixes = system.map(|name| Prefixes::from_name(name).ok_or_else(|| unknown(name))).transpose()?;
    let unit = args.shown(2, "");
    let mut all = args.series(0);
    let widest = |texts: &mut dyn Iterator<Item = String>| {
        texts.map(|text| text.chars().count()).max().unwrap_or_default().min(WIDTH_MAX)
    };
    let width = widest(&mut all.iter().map(|series| series.name.clone()));
    all.iter_mut().for_each(|series| series.name = format!("{:<width$} ", series.name));
    for (label, aggregation) in [("Current", Aggregation::Last), ("Max", Aggregation::Max), ("Min", Aggregation::Min)] {
        let values: Vec<Option<f64>> = all.iter().map(|series| aggregation.of(&series.values)).collect();
        // As in graphite-web, the column is as wide as the longest value would be with its fraction set to zero, plus
        // three spaces.
        let whole = |value: &Option<f64>| with_unit(value.unwrap_or_default().trunc() + 0.0, prefixes, &unit);
        let width = widest(&mut values.iter().map(whole)) + 3;
        for (series, value) in all.iter_mut().zip(values) {
            let value = value.map_or_else(|| "nan".to_owned(), |value| with_unit(value, prefixes, &unit));
            series.name.push_str(&format!("{label}:{value:<width$} "));
        }
    }
    Ok(all)
}

fn change_case(args: &mut Args, change: fn(&str) -> String) -> Vec<Series> {
    let series = args.series(0);
    let positions = args.integers(1);
    let changed = |series: Series| {
        if positions.is_empty() {
            return Series { name: change(&series.name), ..series };
        }
        let length = series.name.chars().count() as i64;
        let one = |(at, character): (i64, char)| {
            let text = character.to_string();
            if positions.contains(&at) || positions.contains(&(at - length)) { change(&text) } else { text }
        };
        Series { name: (0..).zip(series.name.chars()).map(one).collect(), ..series }
    };
    series.into_iter().map(changed).collect()
}
