//! Reads sampling strategies from a file in the format of Jaeger's `strategies.json`.
//!
//! A *strategy* tells a service's clients which traces to sample. Its [`Pick`] is a probability or a number of traces
//! per second, and its [`Operations`] give single operations, such as `/health`, a probability of their own.
//!
//! As in Jaeger, a service inherits the default strategy's operations, after any of its own, and uses its own rate for
//! all other operations. An operation whose type is not `probabilistic` is ignored and reported. Unlike in Jaeger, a
//! probability outside 0 to 1 is an error.
use super::strategy::{Operations, Pick, Strategy};
use serde::Deserialize;
use std::collections::HashMap;

/// The probability used for an unknown type, and for a rate-limited strategy that lists operations.
const PROBABILITY_OF_UNKNOWN: f64 = 0.001;
/// Maximum number of services and operations in a file.
const ENTRIES_MAX: usize = 100_000;

/// Why a strategies file cannot be used.
#[derive(Debug, thiserror::Error)]
pub(super) enum StrategiesError {
    #[error(transparent)]
    Unreadable(#[from] std::io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error("expected an object, found a list")]
    List,
    #[error("more than {} services and operations", ENTRIES_MAX)]
    TooManyEntries,
    #[error("a service strategy has no `service`")]
    NoService,
    #[error("{entry}: `param` is {param}; traces per second must be from 0 to {}", i16::MAX)]
    Rate { entry: String, param: f64 },
    #[error("{entry}: `param` is {param}; a probability must be from 0 to 1")]
    Probability { entry: String, param: f64 },
}

/// The contents of a strategies file.
#[derive(Debug, Clone, PartialEq)]
pub struct Strategies {
    /// The strategy for services that the file does not list.
    pub default: Strategy,
    /// The strategies of the listed services, by name.
    pub services: HashMap<String, Strategy>,
    /// Descriptions of ignored entries.
    pub warnings: Vec<String>,
}

/// The JSON of a whole file.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct File {
    default_strategy: Option<Entry>,
    service_strategies: Vec<Entry>,
}

/// A strategy as the file has it, such as `{"service": "shop", "type": "probabilistic", "param": 0.5}`. `param` is a
/// probability or, for the type `ratelimiting`, traces per second.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Entry {
    service: String,
    r#type: String,
    param: f64,
    operation_strategies: Vec<OperationEntry>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct OperationEntry {
    operation: String,
    r#type: String,
    param: f64,
}

impl Strategies {
    /// The same probability for every service.
    pub(crate) fn of_probability(probability: f64) -> Strategies {
        Strategies { default: Strategy::of_probability(probability), services: HashMap::new(), warnings: Vec::new() }
    }

    /// The strategy for a service.
    pub fn of(&self, service: &str) -> &Strategy {
        self.services.get(service).unwrap_or(&self.default)
    }

    /// Parses a file; `probability` is used if it has no default strategy. As in Jaeger, `null` is an empty file.
    ///
    /// # Errors
    /// Describes what is wrong with the file.
    pub fn parse(text: &str, probability: f64) -> Result<Strategies, String> {
        Strategies::from_json(text, probability).map_err(|error| error.to_string())
    }

    /// Parses a file, and returns a typed error. `probability` is used if the file has no default strategy.
    pub(super) fn from_json(text: &str, probability: f64) -> Result<Strategies, StrategiesError> {
        // serde would accept an array, and read its items as the struct's fields in order.
        if text.trim_start().starts_with('[') {
            return Err(StrategiesError::List);
        }
        let file: Option<File> = serde_json::from_str(text)?;
        let file = file.unwrap_or_default();
        let entries: usize = file.service_strategies.iter().map(|entry| 1 + entry.operation_strategies.len()).sum();
        if entries > ENTRIES_MAX {
            return Err(StrategiesError::TooManyEntries);
        }
        let mut strategies = Strategies::of_probability(probability);
        let warnings = &mut strategies.warnings;
        if let Some(entry) = &file.default_strategy {
            let pick = parse_pick("default_strategy", &entry.r#type, entry.param, warnings)?;
            let listed = parse_operations("default_strategy", &entry.operation_strategies, warnings)?;
            strategies.default = Strategy { pick, operations: per_operation(pick, listed) };
        }
        for entry in &file.service_strategies {
            if entry.service.is_empty() {
                return Err(StrategiesError::NoService);
            }
            let name = format!("service `{}`", entry.service);
            let pick = parse_pick(&name, &entry.r#type, entry.param, warnings)?;
            let mut listed = parse_operations(&name, &entry.operation_strategies, warnings)?;
            let inherited = strategies.default.operations.iter().flat_map(|operations| &operations.listed);
            for (operation, probability) in inherited {
                if listed.iter().all(|(own, _)| own != operation) {
                    listed.push((operation.clone(), *probability));
                }
            }
            strategies
                .services
                .insert(entry.service.clone(), Strategy { pick, operations: per_operation(pick, listed) });
        }
        Ok(strategies)
    }
}

/// The per-operation part of a strategy; `None` if no operation is listed. Unlisted operations get the probability in
/// `pick`. This part cannot express traces per second, so a rate limit becomes [`PROBABILITY_OF_UNKNOWN`].
fn per_operation(pick: Pick, listed: Vec<(String, f64)>) -> Option<Operations> {
    let default_probability = match pick {
        Pick::Probability(probability) => probability,
        Pick::TracesPerSecond(_) => PROBABILITY_OF_UNKNOWN,
    };
    (!listed.is_empty()).then_some(Operations { default_probability, lower_bound_per_second: 0.0, listed })
}

/// Converts an entry's `type` and `param`. `name` describes the entry in errors and warnings.
fn parse_pick(name: &str, r#type: &str, param: f64, warnings: &mut Vec<String>) -> Result<Pick, StrategiesError> {
    match r#type {
        "probabilistic" => Ok(Pick::Probability(check_probability(name, param)?)),
        "ratelimiting" if (0.0..=f64::from(i16::MAX)).contains(&param) => Ok(Pick::TracesPerSecond(param as u32)),
        "ratelimiting" => Err(StrategiesError::Rate { entry: name.to_owned(), param }),
        other => {
            warnings.push(format!("{name}: unknown type `{other}`, using probability {PROBABILITY_OF_UNKNOWN}"));
            Ok(Pick::Probability(PROBABILITY_OF_UNKNOWN))
        }
    }
}

fn check_probability(name: &str, param: f64) -> Result<f64, StrategiesError> {
    if (0.0..=1.0).contains(&param) {
        Ok(param)
    } else {
        Err(StrategiesError::Probability { entry: name.to_owned(), param })
    }
}

/// The probability of each operation. If an operation is listed twice, its first entry counts.
fn parse_operations(
    name: &str,
    entries: &[OperationEntry],
    warnings: &mut Vec<String>,
) -> Result<Vec<(String, f64)>, StrategiesError> {
    let mut listed: Vec<(String, f64)> = Vec::new();
    for OperationEntry { operation, r#type, param } in entries {
        let name = format!("{name}, operation `{operation}`");
        if r#type != "probabilistic" {
            warnings.push(format!("{name} is ignored: operations can only be `probabilistic`, not `{type}`"));
            continue;
        }
        let probability = check_probability(&name, *param)?;
        if listed.iter().all(|(known, _)| known != operation) {
            listed.push((operation.clone(), probability));
        }
    }
    Ok(listed)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILE: &str = r#"{
        "default_strategy": {"type": "probabilistic", "param": 0.5, "operation_strategies": [
            {"operation": "/health", "type": "probabilistic", "param": 0.0},
            {"operation": "/slow", "type": "ratelimiting", "param": 3}]},
        "service_strategies": [
            {"service": "plain", "type": "probabilistic", "param": 0.8},
            {"service": "limited", "type": "ratelimiting", "param": 5},
            {"service": "own", "type": "probabilistic", "param": 1, "operation_strategies": [
                {"operation": "op1", "type": "probabilistic", "param": 0.2},
                {"operation": "/health", "type": "probabilistic", "param": 0.1}]},
            {"service": "odd", "type": "adaptive", "param": 1}]}"#;

    fn listed(strategy: &Strategy) -> Vec<(&str, f64)> {
        let operations = strategy.operations.iter().flat_map(|operations| &operations.listed);
        operations.map(|(name, probability)| (name.as_str(), *probability)).collect()
    }

    #[test]
    fn services_inherit_as_in_jaeger() {
        let strategies = Strategies::parse(FILE, 1.0).unwrap();
        assert_eq!(strategies.of("unnamed").pick, Pick::Probability(0.5));
        assert_eq!(listed(strategies.of("unnamed")), [("/health", 0.0)]);
        let plain = strategies.of("plain");
        assert_eq!((plain.pick, listed(plain)), (Pick::Probability(0.8), vec![("/health", 0.0)]));
        assert_eq!(plain.operations.as_ref().unwrap().default_probability, 0.8);
        let limited = strategies.of("limited");
        assert_eq!((limited.pick, listed(limited)), (Pick::TracesPerSecond(5), vec![("/health", 0.0)]));
        assert_eq!(limited.operations.as_ref().unwrap().default_probability, 0.001);
        assert_eq!(listed(strategies.of("own")), [("op1", 0.2), ("/health", 0.1)]);
        assert_eq!(strategies.of("odd").pick, Pick::Probability(0.001));
        assert_eq!(strategies.warnings.len(), 2, "{:?}", strategies.warnings);
    }

    #[test]
    fn what_is_no_file_of_strategies() {
        assert_eq!(Strategies::parse("null", 0.25).unwrap(), Strategies::of_probability(0.25));
        assert_eq!(Strategies::parse("{}", 0.25).unwrap(), Strategies::of_probability(0.25));
        for bad in [
            "",
            "[]",
            r#"{"default_strategy": {"type": "probabilistic", "param": 1.5}}"#,
            r#"{"default_strategy": {"type": "ratelimiting", "param": -1}}"#,
            r#"{"service_strategies": [{"type": "probabilistic", "param": 1}]}"#,
        ] {
            assert!(Strategies::parse(bad, 1.0).is_err(), "{bad}");
        }
    }
}
