//! Adaptive sampling: probabilities that track the traffic, so that each operation of each service yields about the
//! target number of traces per second. This module reads no clock: the caller decides when a step ends. For example:
//!
//! ```text
//! 20 root spans in 10 s, sampled with probability 0.1   an estimate of 20 traces per second
//! target of 1 trace per second                          the next probability is 0.05
//! ```
//!
//! Every [`STEP_SECONDS`], an operation's traffic is estimated from the root spans received. A span that reports its
//! sampling probability is weighted by the inverse of that probability. A span that does not, like OpenTelemetry's, is
//! weighted by the inverse of the probability that clients were using: the mean of the probabilities served over the
//! last minute, weighted by the number of polls. So nothing depends on tags that only Jaeger's clients send.
//!
//! A pause says nothing about the traffic that follows it, and clients keep a probability until their next poll. So the
//! estimate changes only when something arrives.
//!
//! [`Adaptive::save`] returns the state; [`Adaptive::load`] resumes from it.
use super::strategy::{Operations, Pick, Strategy};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How often probabilities are adjusted.
pub(crate) const STEP_SECONDS: f64 = 10.0;
/// Steps per polling interval, which is a minute by default in both Jaeger's and OpenTelemetry's clients.
const POLL_STEPS: usize = 6;
/// Weight of the previous estimate in the moving average of traffic; the newest step weighs most.
const PREVIOUS_WEIGHT: f64 = 0.5;
/// A probability is left unchanged if the sampled traffic is within this fraction of the target.
const TOLERANCE: f64 = 0.15;
/// The maximum factor by which a probability rises per step. Decreases are unbounded, since they are urgent.
const RISE_MAX: f64 = 3.0;
/// A gap without spans is treated as chance for as long as at most this many traces were expected in it. The rest of a
/// longer gap counts as a pause, and does not lower the estimate.
const GAP_TRACES_MAX: f64 = 3.0;
/// A step counts as *low* if its traffic is below this share of the estimate.
const LOW: f64 = 2.0 / 3.0;
/// This many low steps in a row are ignored: the one in which a pause begins, and the one in which it ends.
const LOW_STEPS_IGNORED: u32 = 2;
/// A sudden rise replaces the estimate at once if the step has at least this many sampled traces, which rules out
/// noise.
const CERTAIN_TRACES: f64 = 10.0;
/// Maximum operations per service, as many as Jaeger's clients track.
const OPERATIONS_MAX: usize = 2_000;
/// Maximum number of services.
const SERVICES_MAX: usize = 10_000;
/// A service silent for this many steps (a week) is forgotten.
const FORGOTTEN_STEPS: u64 = 7 * 24 * 360;

/// The sampling targets.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Goal {
    /// Traces per second for each operation of each service.
    pub target_per_second: f64,
    /// Minimum traces per second that clients sample for each operation, if they support it.
    pub lower_bound_per_second: f64,
    /// The probability for an operation not seen yet.
    pub initial_probability: f64,
    /// The minimum probability.
    pub least_probability: f64,
}

impl Default for Goal {
    fn default() -> Self {
        Goal {
            target_per_second: 1.0,
            lower_bound_per_second: 1.0 / 60.0,
            initial_probability: 0.001,
            least_probability: 1e-5,
        }
    }
}

/// The probabilities of all services.
#[derive(Debug, Clone)]
pub struct Adaptive {
    goal: Goal,
    services: BTreeMap<String, Service>,
    /// The number of steps so far.
    step: u64,
    /// The number of root spans that were not counted, because there are too many services or operations.
    pub uncounted: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Service {
    operations: BTreeMap<String, Operation>,
    /// The number of requests for the service's strategy in this and previous steps, newest first.
    polls: [u32; POLL_STEPS + 1],
    /// The last step in which the service sent a span or polled.
    heard: u64,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct Operation {
    /// The probabilities served in this and previous steps, newest first. Never empty.
    served: Vec<f64>,
    /// Estimated traces per second, sampled or not; `None` until something arrives.
    traffic: Option<f64>,
    /// The weight of `traffic` in the moving average, as the number of seconds of observation behind it.
    seconds: f64,
    /// Steps since the last one in which something arrived.
    empty_steps: u32,
    /// Consecutive [`LOW`] steps, not counting empty ones.
    low_steps: u32,
    /// The number of traces that this step's spans represent, for the spans that report their probability.
    #[serde(skip)]
    reported_traces: f64,
    /// Root spans in this step that report no probability.
    #[serde(skip)]
    unreported_spans: f64,
}

/// The state kept across restarts.
#[derive(Debug, Serialize, Deserialize)]
struct Saved {
    step: u64,
    services: BTreeMap<String, Service>,
}

impl Adaptive {
    /// Starts with no data.
    pub fn new(goal: Goal) -> Adaptive {
        Adaptive { goal, services: BTreeMap::new(), step: 0, uncounted: 0 }
    }

    /// Records an operation's root spans: their number and, if reported, their sampling probability.
    pub fn count(&mut self, service: &str, operation: &str, spans: u64, probability: Option<f64>) {
        let step = self.step;
        let initial = self.goal.initial_probability;
        let Some(service) = self.find_or_add_service(service) else {
            self.uncounted += spans;
            return;
        };
        service.heard = step;
        let is_known = service.operations.contains_key(operation);
        if !is_known && service.operations.len() >= OPERATIONS_MAX {
            self.uncounted += spans;
            return;
        }
        if !is_known {
            service.operations.insert(operation.to_owned(), Operation::new(initial));
        }
        let Some(found) = service.operations.get_mut(operation) else { return };
        match probability {
            Some(probability) if probability > 0.0 => found.reported_traces += spans as f64 / probability.min(1.0),
            _ => found.unreported_spans += spans as f64,
        }
    }

    /// The strategy for a service's client; also records the poll.
    pub fn strategy(&mut self, service: &str) -> Strategy {
        let goal = self.goal;
        let step = self.step;
        let listed = match self.find_or_add_service(service) {
            Some(service) => {
                service.polls[0] = service.polls[0].saturating_add(1);
                service.heard = step;
                service.operations.iter().map(|(name, operation)| (name.clone(), operation.probability())).collect()
            }
            None => Vec::new(),
        };
        let operations = Operations {
            default_probability: goal.initial_probability,
            lower_bound_per_second: goal.lower_bound_per_second,
            listed,
        };
        Strategy { pick: Pick::Probability(goal.initial_probability), operations: Some(operations) }
    }

    /// Returns `None` if the service is new, and there is no room for another.
    fn find_or_add_service(&mut self, name: &str) -> Option<&mut Service> {
        if !self.services.contains_key(name) {
            if self.services.len() >= SERVICES_MAX {
                return None;
            }
            self.services.insert(name.to_owned(), Service::default());
        }
        self.services.get_mut(name)
    }

    /// Adjusts the probabilities to the traffic of the last [`STEP_SECONDS`].
    pub fn step(&mut self) {
        let goal = self.goal;
        for service in self.services.values_mut() {
            for operation in service.operations.values_mut() {
                operation.step(&service.polls, &goal);
            }
            // Drop the oldest count of polls, and start the next step's count.
            service.polls.rotate_right(1);
            service.polls[0] = 0;
        }
        self.step += 1;
        let step = self.step;
        self.services.retain(|_, service| step.saturating_sub(service.heard) < FORGOTTEN_STEPS);
    }

    /// Service, operation, probability and estimated traces per second, for an operator.
    pub fn rows(&self) -> impl Iterator<Item = (&str, &str, f64, Option<f64>)> {
        self.services.iter().flat_map(|(service, state)| {
            state.operations.iter().map(move |(name, operation)| {
                (service.as_str(), name.as_str(), operation.probability(), operation.traffic)
            })
        })
    }

    /// Encodes the state as JSON.
    ///
    /// # Errors
    /// Only if a number cannot be serialised, which would be a bug.
    pub fn save(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Saved { step: self.step, services: self.services.clone() })
    }

    /// Resumes from the output of [`Adaptive::save`].
    ///
    /// # Errors
    /// If the input is not a saved state.
    pub fn load(goal: Goal, saved: &[u8]) -> serde_json::Result<Adaptive> {
        let Saved { step, mut services } = serde_json::from_slice(saved)?;
        for operation in services.values_mut().flat_map(|service| service.operations.values_mut()) {
            operation.served.truncate(POLL_STEPS + 1);
            for probability in &mut operation.served {
                *probability = goal.clamped(*probability);
            }
            if operation.served.is_empty() {
                operation.served.push(goal.initial_probability);
            }
        }
        Ok(Adaptive { goal, services, step, uncounted: 0 })
    }
}

impl Goal {
    /// Limits a probability to the allowed range. A value that is not finite becomes 1.
    fn clamped(&self, probability: f64) -> f64 {
        if probability.is_finite() { probability.clamp(self.least_probability.min(1.0), 1.0) } else { 1.0 }
    }
}

impl Operation {
    fn new(probability: f64) -> Operation {
        Operation { served: vec![probability], ..Operation::default() }
    }

    /// The probability that is served now.
    fn probability(&self) -> f64 {
        self.served.first().copied().unwrap_or(1.0)
    }

    /// The mean probability that clients are using now. Each client keeps the probability from its last poll.
    fn effective(&self, polls: &[u32; POLL_STEPS + 1]) -> f64 {
        let mut weighted_sum = 0.0;
        let mut all_polls = 0.0;
        for (index, polls) in polls.iter().enumerate() {
            let served = self.served.get(index).or(self.served.last()).copied().unwrap_or(1.0);
            weighted_sum += f64::from(*polls) * served;
            all_polls += f64::from(*polls);
        }
        if all_polls > 0.0 {
            return weighted_sum / all_polls;
        }
        // No client has polled in all remembered steps, so any sender has an older strategy.
        self.served.last().copied().unwrap_or(1.0)
    }

    /// Ends a step: updates the estimate, and chooses the probability to serve next. `polls` holds the service's polls
    /// in each recent step, newest first.
    fn step(&mut self, polls: &[u32; POLL_STEPS + 1], goal: &Goal) {
        self.estimate(self.effective(polls));
        let current = self.probability();
        let wanted = self.traffic.map_or(current, |traffic| goal.target_per_second / traffic);
        let is_near = (current / wanted - 1.0).abs() < TOLERANCE;
        let next = if is_near { current } else { wanted.min(current * RISE_MAX) };
        self.served.insert(0, goal.clamped(next));
        self.served.truncate(POLL_STEPS + 1);
    }

    /// Updates the traffic with the spans of this step, which clients sampled with the probability `effective`. There
    /// are four cases:
    ///
    /// - An empty step changes nothing, and only lengthens the gap.
    /// - The first traffic, or a sudden rise, replaces the estimate.
    /// - The first few low steps in a row are ignored, since a pause may have covered a part of each.
    /// - Any other step enters a moving average.
    fn estimate(&mut self, effective: f64) {
        // The traces that began in this step, sampled or not.
        let traces = std::mem::take(&mut self.reported_traces) + std::mem::take(&mut self.unreported_spans) / effective;
        if traces == 0.0 {
            self.empty_steps = self.empty_steps.saturating_add(1);
            return;
        }
        // The seconds without spans before this step, and the traces per second that this step suggests.
        let gap = f64::from(std::mem::take(&mut self.empty_steps)) * STEP_SECONDS;
        let observed = traces / STEP_SECONDS;
        // A sudden rise at least doubles the traffic.
        let is_sudden_rise = |previous: f64| observed >= 2.0 * previous && traces * effective >= CERTAIN_TRACES;
        let previous = self.traffic.unwrap_or_default();
        let keeps_history = previous > 0.0 && !is_sudden_rise(previous);
        if !keeps_history {
            self.traffic = Some(observed);
            self.seconds = STEP_SECONDS;
            self.low_steps = 0;
            return;
        }
        // The sampled traces per second that the previous estimate predicts.
        let expected_per_second = previous * effective;
        // A step can be low only if enough sampled traces were expected in it to rule out chance.
        let is_low = observed < LOW * previous && expected_per_second * STEP_SECONDS >= GAP_TRACES_MAX;
        self.low_steps = if is_low { self.low_steps.saturating_add(1) } else { 0 };
        if is_low && self.low_steps <= LOW_STEPS_IGNORED {
            return;
        }
        // Average the previous estimate and this step, each weighted by the seconds that it stands for. This step also
        // stands for the part of the gap before it that may be chance.
        // The previous estimate stands for at least two steps.
        let remembered = PREVIOUS_WEIGHT * self.seconds.max(2.0 * STEP_SECONDS);
        self.seconds = remembered + STEP_SECONDS + gap.min(GAP_TRACES_MAX / expected_per_second);
        self.traffic = Some((remembered * previous + traces) / self.seconds);
    }
}

#[cfg(test)]
mod tests;
