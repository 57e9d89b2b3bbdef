//! A *finding* is a period in which one operation of a service, or all operations together, had one symptom. The period
//! itself is an [`Episode`]. A finding adds the number of affected requests, and the baseline. A request is called
//! *bad* if it failed or was slow, depending on the symptom.
use super::days::SLACK;
use super::deploys::Deploy;
use super::figures::Micros;
use super::harm::{Harm, LASTING};
use super::rules::{Episode, Symptom};
use super::tally::Bad;
use metlog_model::time::minute_of;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// An operation or attribute value is named in an incident's description only if it has at least this share of the bad
/// requests. The rest may be background noise.
pub(crate) const NEARLY_ALL: f64 = 0.8;

/// What a finding measures in a service.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Measure {
    #[default]
    Requests,
    /// The service's calls to a peer. The number is an index into `System::peers`.
    Calls(usize),
    /// How long the service's jobs waited in a queue.
    Waits,
    Messages,
}

/// What one operation did in the first minutes of an episode.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Outcome {
    pub(crate) criterion: Bad,
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The number of stored rows. If the service samples its requests, `all` and `bad` are estimates from these rows.
    pub(crate) stored: f64,
}

/// The usual values that the description of an incident quotes. Findings that were stored by an earlier release of
/// metlog lack these values.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Usually {
    /// The share of bad requests.
    pub(crate) share: Option<f64>,
    /// The median duration of the worst operation.
    pub(crate) ms: Option<f64>,
    /// For a silence, the expected number of rows in a minute.
    pub(crate) per_minute: Option<f64>,
}

/// How many requests an episode had, and how many of them were bad. For an open episode, only its last minutes count.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Extent {
    pub(crate) all: f64,
    pub(crate) bad: f64,
    /// The median duration of the worst operation's slow requests.
    pub(crate) slow_ms: Option<f64>,
}

/// An episode of one operation of a service, or of all together.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Finding {
    pub(crate) service: String,
    pub(crate) measure: Measure,
    /// `None` if the finding covers all environments.
    pub(crate) environment: Option<String>,
    /// The names of all environments that the finding covers. They are kept here because a dead service has no recent
    /// rows from which to read them.
    #[serde(default)]
    pub(crate) environments: BTreeSet<String>,
    /// True if only the timer, histogram or access log names `environment`, and the service's spans do not.
    #[serde(skip)]
    pub(crate) has_own_environment: bool,
    /// `None` if the finding covers all operations.
    pub(crate) operation: Option<String>,
    pub(crate) episode: Episode,
    /// The outcome of every operation of this measure and environment, by name. Empty for silences and for messages.
    pub(crate) outcomes: BTreeMap<String, Outcome>,
    /// The number of failures in the first minutes, or the total ms by which the slow requests exceeded the limit in
    /// their criterion. Findings with the same symptom are ranked by this.
    #[serde(rename = "harm")]
    pub(crate) weight: f64,
    /// The share of bad requests before the episode. Together with the criteria in `outcomes`, this is the baseline.
    pub(crate) usual: f64,
    /// For a silence in which a trickle of requests continues, the requests per minute above which the silence ends.
    pub(crate) trickle_max: Option<f64>,
    /// The start of the rows that had been read when the finding was first made.
    pub(crate) read_from: Micros,
    /// The deploy that an earlier search for incidents blamed for this finding.
    pub(crate) deploy: Option<Deploy>,
    #[serde(default)]
    pub(crate) usually: Usually,
    /// True for a silence or a drop in traffic that may be normal for this time of day. That is, neither the earlier
    /// days nor other symptoms show it to be a fault.
    #[serde(default)]
    pub(crate) may_be_daily: bool,
    /// True once the finding has been urgent enough to page somebody. From then on, a lack of requests does not end it,
    /// since the service may have died. Only good requests do.
    #[serde(default)]
    pub(crate) has_paged: bool,
    #[serde(skip)]
    pub(crate) extent: Extent,
    /// The current harm. `None` if the episode has ended, or if no requests or jobs suffer.
    #[serde(skip)]
    pub(crate) harm: Option<Harm>,
}

impl Finding {
    pub(super) fn new(service: &str, measure: Measure, episode: Episode) -> Finding {
        Finding { service: service.to_owned(), measure, episode, ..Finding::default() }
    }

    pub(super) fn is_of_same_series(&self, other: &Finding) -> bool {
        self.service == other.service
            && self.measure == other.measure
            && self.environment == other.environment
            && self.operation == other.operation
            && self.episode.symptom == other.episode.symptom
    }

    /// Returns true if requests still come, but far fewer than usual.
    pub(crate) fn is_thinned(&self) -> bool {
        self.episode.symptom == Symptom::LessTraffic || self.trickle_max.is_some()
    }

    /// Returns true if this loss of traffic may have begun with `cause`, a slowdown or failure.
    ///
    /// With fewer requests, a slowdown takes longer to show, so either may seem to come first. Callers that wait may
    /// also still send about half of their requests. Such a drop is dated whenever chance first takes some more, which
    /// can be up to an hour later, since a drop is found by a comparison with the hour before it.
    pub(super) fn may_begin_with(&self, cause: &Episode) -> bool {
        let is_during_slowdown = cause.symptom == Symptom::Slow && cause.overlaps(&self.episode);
        let delays =
            -LASTING..=if is_during_slowdown && self.episode.symptom == Symptom::LessTraffic { SLACK } else { LASTING };
        [cause.since, cause.time().start].iter().any(|onset| delays.contains(&(self.episode.since - onset)))
    }

    pub(crate) fn first_minutes(&self) -> Range<Micros> {
        let start = minute_of(self.episode.since);
        start..self.episode.time().end.min(start + LASTING)
    }

    /// Returns the environment by which to filter the finding's spans. An empty name gives no filter: the finding may
    /// come from a timer metric, which names no environment even if the service's spans do.
    pub(crate) fn named_environment(&self) -> Option<&String> {
        self.environment.as_ref().filter(|name| !name.is_empty() && !self.has_own_environment)
    }

    pub(crate) fn is_about(&self, operation: &str) -> bool {
        self.operation.as_ref().is_none_or(|own| own == operation)
    }

    /// Returns what makes a span with this name bad, or `None` if the finding is about another operation.
    pub(crate) fn criterion(&self, name: &str) -> Option<Bad> {
        let (operation, outcome) = self.outcomes.get_key_value(name).or_else(|| self.outcomes.get_key_value(""))?;
        self.is_about(operation).then_some(outcome.criterion)
    }

    /// Returns the finding's operations that had bad requests, starting with the one that had the most.
    pub(crate) fn worst_operations(&self) -> Vec<(&String, &Outcome)> {
        let mut own = Vec::from_iter(self.outcomes.iter().filter(|(name, it)| self.is_about(name) && it.bad > 0.0));
        own.sort_by(|(_, one), (_, two)| two.bad.total_cmp(&one.bad));
        own
    }

    /// Returns the operation that has nearly all bad requests. Returns `None` if that operation also has nearly all
    /// requests, since naming it would then add nothing.
    pub(crate) fn main_operation(&self) -> Option<&String> {
        if self.outcomes.is_empty() {
            return self.operation.as_ref();
        }
        let (name, worst) = *self.worst_operations().first()?;
        let has_nearly_all =
            |count: fn(&Outcome) -> f64| count(worst) >= NEARLY_ALL * self.outcomes.values().map(count).sum::<f64>();
        (!name.is_empty() && has_nearly_all(|it| it.bad) && !has_nearly_all(|it| it.all)).then_some(name)
    }

    /// Returns a sort key: open findings first, then by symptom, and then by descending weight.
    pub(crate) fn rank(&self) -> impl Ord + use<> {
        (self.episode.until.is_some(), self.episode.symptom, std::cmp::Reverse(self.weight as u64))
    }
}
