//! A finding: an episode of one operation of a service, or of all together, with its baseline and its extent.
use super::deploys::Deploy;
use super::figures::Micros;
use super::harm::{Harm, LASTING};
use super::rules::Episode;
use super::tally::Bad;
use metlog_model::time::minute_of;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::Range;

/// One operation or value with this share of the bad requests is worth naming: the rest may be background.
pub(crate) const NEARLY_ALL: f64 = 0.8;

/// Which figures of a service are meant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Measure {
    Requests,
    /// Its calls to the peer at this place.
    Calls(usize),
    Waits,
    Messages,
}

/// What one operation did in the first minutes of an episode.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) criterion: Bad,
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The rows that these were estimated from.
    pub(crate) stored: f64,
}

/// What a sentence compares a finding with. Findings that an earlier release stored have none of this.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Usually {
    /// The share of bad requests.
    pub(crate) share: Option<f64>,
    /// The median duration of the worst operation.
    pub(crate) ms: Option<f64>,
    /// For a silence, the rows in a minute.
    pub(crate) per_minute: Option<f64>,
}

/// The requests of an episode: of its last minutes while it lasts, and otherwise all.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The median duration of the worst operation's slow requests.
    pub(crate) slow_ms: Option<f64>,
}

/// An episode of one operation of a service, or of all together.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) service: String,
    pub(crate) measure: Measure,
    /// `None` for all.
    pub(crate) environment: Option<String>,
    /// `None` for all.
    pub(crate) operation: Option<String>,
    pub(crate) episode: Episode,
    /// By name, for every operation of this measure and environment. Silences and messages have none.
    pub(crate) outcomes: BTreeMap<String, Outcome>,
    /// The number of failures in its first minutes, or the ms by which the slow requests exceeded their limit.
    #[serde(rename = "harm")]
    pub(crate) weight: f64,
    /// The share of bad requests before it. With the criteria in `outcomes`, this is its baseline.
    pub(crate) usual: f64,
    /// For a silence with a trickle of requests, the number in a minute above which it ends.
    pub(crate) trickle_max: Option<f64>,
    /// From when rows had been read when it was found.
    pub(crate) read_from: Micros,
    /// The deploy that an earlier judgement blamed.
    pub(crate) deploy: Option<Deploy>,
    #[serde(default)]
    pub(crate) usually: Usually,
    /// True for a silence that no earlier day speaks against, so that it may be how every day ends.
    #[serde(default)]
    pub(crate) may_be_daily: bool,
    #[serde(skip)]
    pub(crate) extent: Extent,
    /// `None` unless it lasts, and requests or jobs suffer.
    #[serde(skip)]
    pub(crate) harm: Option<Harm>,
}

impl Finding {
    pub(super) fn new(service: &str, measure: Measure, episode: Episode) -> Finding {
        let service = service.to_owned();
        Finding {
            service,
            measure,
            environment: None,
            operation: None,
            episode,
            outcomes: BTreeMap::new(),
            weight: 0.0,
            usual: 0.0,
            trickle_max: None,
            read_from: 0,
            deploy: None,
            usually: Usually::default(),
            may_be_daily: false,
            extent: Extent::default(),
            harm: None,
        }
    }

    pub(super) fn is_of_same_series(&self, other: &Finding) -> bool {
        self.service == other.service
            && self.measure == other.measure
            && self.environment == other.environment
            && self.operation == other.operation
            && self.episode.symptom == other.episode.symptom
    }

    pub(crate) fn first_minutes(&self) -> Range<Micros> {
        let start = minute_of(self.episode.since);
        start..self.episode.time().end.min(start + LASTING)
    }

    /// The environment that its spans must have. Timers name none, although their service's spans may.
    pub(crate) fn named_environment(&self) -> Option<&String> {
        self.environment.as_ref().filter(|name| !name.is_empty())
    }

    pub(crate) fn is_about(&self, operation: &str) -> bool {
        self.operation.as_ref().is_none_or(|own| own == operation)
    }

    /// What makes a span of this name bad; `None` if the finding is about another operation.
    pub(crate) fn criterion(&self, name: &str) -> Option<Bad> {
        let (operation, outcome) = self.outcomes.get_key_value(name).or_else(|| self.outcomes.get_key_value(""))?;
        self.is_about(operation).then_some(outcome.criterion)
    }

    /// Its operations that had bad requests, those with the most first.
    pub(crate) fn worst_operations(&self) -> Vec<(&String, &Outcome)> {
        let mut own = Vec::from_iter(self.outcomes.iter().filter(|(name, it)| self.is_about(name) && it.bad > 0.0));
        own.sort_by(|(_, one), (_, two)| two.bad.total_cmp(&one.bad));
        own
    }

    /// The operation that has nearly all bad requests, although it does not have nearly all requests.
    pub(crate) fn main_operation(&self) -> Option<&String> {
        if self.outcomes.is_empty() {
            return self.operation.as_ref();
        }
        let (name, worst) = *self.worst_operations().first()?;
        let has_nearly_all =
            |part: fn(&Outcome) -> f64| part(worst) >= NEARLY_ALL * self.outcomes.values().map(part).sum::<f64>();
        (!name.is_empty() && has_nearly_all(|it| it.bad) && !has_nearly_all(|it| it.all)).then_some(name)
    }

    /// Sorts what lasts first, then by symptom, and then the weightiest first.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (self.episode.until.is_some(), self.episode.symptom, std::cmp::Reverse(self.weight as u64))
    }
}
