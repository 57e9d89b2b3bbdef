//! A client's sampling strategy and its encodings: the JSON of Jaeger's collector, and its agent's older format.
use serde_json::{Value, json};

/// A probability for each operation.
#[derive(Debug, Clone, PartialEq)]
pub struct Operations {
    /// The probability for operations that are not listed.
    pub default_probability: f64,
    /// Traces per second that a client samples for each operation, regardless of the probability.
    pub lower_bound_per_second: f64,
    /// Operation and probability, each operation once.
    pub listed: Vec<(String, f64)>,
}

/// How a client picks traces if no per-operation setting applies.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Pick {
    /// With this probability, from 0 to 1.
    Probability(f64),
    /// At most this many traces per second.
    TracesPerSecond(u32),
}

/// The strategy for one service.
#[derive(Debug, Clone, PartialEq)]
pub struct Strategy {
    /// Used if no per-operation setting applies.
    pub pick: Pick,
    /// The probabilities of individual operations, if any.
    pub operations: Option<Operations>,
}

impl Strategy {
    /// The same probability for every operation.
    pub(crate) fn of_probability(probability: f64) -> Strategy {
        Strategy { pick: Pick::Probability(probability), operations: None }
    }

    /// The `/sampling` format. Every number is present even if 0, and an empty list is `[]`.
    pub fn json(&self) -> Value {
        self.json_with("PROBABILISTIC".into(), "RATE_LIMITING".into())
    }

    /// The format of the Jaeger agent's `/`, with numeric kinds.
    pub(crate) fn legacy_json(&self) -> Value {
        self.json_with(0.into(), 1.into())
    }

    fn json_with(&self, probabilistic: Value, rate_limiting: Value) -> Value {
        let mut body = match self.pick {
            Pick::Probability(rate) => {
                json!({"strategyType": probabilistic, "probabilisticSampling": {"samplingRate": number(rate)}})
            }
            Pick::TracesPerSecond(per_second) => {
                json!({"strategyType": rate_limiting, "rateLimitingSampling": {"maxTracesPerSecond": per_second}})
            }
        };
        if let Some(operations) = &self.operations {
            body["operationSampling"] = json!({
                "defaultSamplingProbability": number(operations.default_probability),
                "defaultLowerBoundTracesPerSecond": number(operations.lower_bound_per_second),
                "perOperationStrategies": operations.listed.iter().map(operation_json).collect::<Vec<_>>(),
                "defaultUpperBoundTracesPerSecond": 0,
            });
        }
        body
    }
}

fn operation_json((operation, probability): &(String, f64)) -> Value {
    json!({"operation": operation, "probabilisticSampling": {"samplingRate": number(*probability)}})
}

/// A JSON number. Whole numbers have no fraction, as Jaeger writes them.
fn number(value: f64) -> Value {
    if value.fract() == 0.0 && value.abs() < 1e9 { (value as i64).into() } else { value.into() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies_are_those_of_jaeger() {
        let strategy = Strategy::of_probability(0.7);
        assert_eq!(
            strategy.json(),
            json!({"strategyType": "PROBABILISTIC", "probabilisticSampling": {"samplingRate": 0.7}})
        );
        let limited = Strategy { pick: Pick::TracesPerSecond(5), operations: None };
        assert_eq!(
            limited.legacy_json(),
            json!({"strategyType": 1, "rateLimitingSampling": {"maxTracesPerSecond": 5}})
        );
        let none = Operations { default_probability: 0.7, lower_bound_per_second: 0.0, listed: Vec::new() };
        let text = Strategy { operations: Some(none), ..strategy }.json().to_string();
        assert!(text.contains(r#""perOperationStrategies":[]"#), "{text}");
        assert!(text.contains(r#""defaultLowerBoundTracesPerSecond":0,"#) && !text.contains("null"), "{text}");
    }
}
