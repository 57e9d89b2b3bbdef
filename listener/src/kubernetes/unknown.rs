//! Decides how long the logs of an unknown pod wait for the Kubernetes API to describe the pod. The logs are not read
//! meanwhile, because one of the pod's annotations may exclude them.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// If the watch has not reported a pod after this long, the pods are listed again.
const LIST_AFTER: Duration = Duration::from_secs(2);
/// How long logs wait for a pod that a fresh list lacks. The kubelet starts a static pod before it tells the API.
const WAIT_MIN: Duration = Duration::from_secs(10);
/// How long logs wait for an API that neither responds nor fails.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Once the API has failed for this long, a pod waits for only one more attempt.
const OUTAGE: Duration = Duration::from_secs(5);
/// A pod is forgotten this long after its logs last had new lines.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

/// The wait for one unknown pod.
#[derive(Debug)]
struct Lookup {
    /// When the pod's logs first and last had new lines.
    first_seen: Instant,
    last_seen: Instant,
    /// True once the pod's logs no longer wait.
    is_given_up: bool,
    /// True if some of the pod's lines were read without metadata although the API worked.
    is_unexplained: bool,
}

/// The pods that have logs, and that the API has not described.
#[derive(Debug, Default)]
pub(super) struct Unknown {
    /// The unknown pods by `namespace/name` and UID.
    pods: BTreeMap<(String, Option<String>), Lookup>,
    /// True while the watch of pods works.
    is_watching: bool,
    /// The first and the last failure of the current outage.
    failures: Option<(Instant, Instant)>,
    /// When the last uncached list of pods was requested.
    pub listed_at: Option<Instant>,
    /// True once any log has belonged to a pod that the API described.
    pub has_known_a_log: bool,
}

impl Unknown {
    /// Notes that an unknown pod has new lines. Returns true if the lines must wait.
    pub(crate) fn is_awaited(&mut self, name: &str, uid: Option<&str>, now: Instant) -> bool {
        let key = (name.to_owned(), uid.map(str::to_owned));
        let lookup = self.pods.entry(key).or_insert(Lookup {
            first_seen: now,
            last_seen: now,
            is_given_up: false,
            is_unexplained: false,
        });
        // The pod is absent if a list that was requested after its logs appeared does not have it.
        let is_absent = self.listed_at.is_some_and(|at| at >= lookup.first_seen);
        // An outage counts once it has lasted long enough, and an attempt has failed since the pod's logs appeared.
        let is_outage = self.failures.is_some_and(|(first, last)| last - first >= OUTAGE && last >= lookup.first_seen);
        lookup.last_seen = now;
        let wait = if is_absent { WAIT_MIN } else { WAIT_MAX };
        if is_outage || now.duration_since(lookup.first_seen) >= wait {
            lookup.is_given_up = true;
        }
        if lookup.is_given_up && self.is_watching {
            lookup.is_unexplained = true;
        }
        !lookup.is_given_up
    }

    /// Notes that the API has described a pod. Returns true if the pod was unknown.
    pub(super) fn found(&mut self, name: &str, uid: &str) -> bool {
        let with_uid = self.pods.remove(&(name.to_owned(), Some(uid.to_owned())));
        let without_uid = self.pods.remove(&(name.to_owned(), None));
        let was_unknown = with_uid.is_some() || without_uid.is_some();
        self.has_known_a_log |= was_unknown;
        was_unknown
    }

    /// Records whether the latest attempt to watch the pods has failed.
    pub(crate) fn set_failing(&mut self, is_failing: bool, now: Instant) {
        self.is_watching = !is_failing;
        let first_failure = self.failures.map_or(now, |(first, _)| first);
        self.failures = is_failing.then_some((first_failure, now));
    }

    /// True if the logs of any pod are still waiting.
    pub(crate) fn has_awaited(&self, now: Instant) -> bool {
        self.pods.values().any(|lookup| !lookup.is_given_up && now.duration_since(lookup.first_seen) < WAIT_MAX)
    }

    /// True if the watch works, but has not reported a pod in time, and no list has been requested since that pod
    /// appeared.
    pub(crate) fn needs_list(&self, now: Instant) -> bool {
        let is_overdue = |lookup: &Lookup| {
            let waited = now.duration_since(lookup.first_seen);
            (LIST_AFTER..WAIT_MAX).contains(&waited) && self.listed_at.is_none_or(|at| at < lookup.first_seen)
        };
        self.is_watching && self.pods.values().any(is_overdue)
    }

    /// The names of the unknown pods whose logs were read without metadata, unless an outage of the API explains that.
    pub(crate) fn given_up(&mut self, now: Instant) -> Vec<String> {
        self.pods.retain(|_, lookup| now.duration_since(lookup.last_seen) < FORGET_AFTER);
        let given_up = self.pods.iter().filter(|(_, lookup)| self.is_watching && lookup.is_unexplained);
        given_up.map(|((name, _), _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For how many seconds a new pod's lines wait, if `each_second` happens meanwhile.
    fn seconds_waited(each_second: impl Fn(&mut Unknown, Instant)) -> usize {
        let mut unknown = Unknown::default();
        let start = Instant::now();
        let times = (0..100).map(|seconds| start + Duration::from_secs(seconds));
        let waiting = times.take_while(|now| {
            each_second(&mut unknown, *now);
            unknown.is_awaited("shop/cart", Some("1"), *now)
        });
        waiting.count()
    }

    #[test]
    fn every_wait_is_bounded() {
        assert_eq!(seconds_waited(|_, _| ()), 30);
        assert_eq!(seconds_waited(|unknown, now| unknown.set_failing(true, now)), 5);
        let lists = |unknown: &mut Unknown, now| {
            unknown.set_failing(false, now);
            if unknown.needs_list(now) {
                unknown.listed_at = Some(now);
            }
        };
        assert_eq!(seconds_waited(lists), 10);
    }

    #[test]
    fn new_pod_waits_for_another_attempt_since_the_outage_may_be_over() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut unknown = Unknown::default();
        unknown.set_failing(true, at(0));
        unknown.set_failing(true, at(31));
        assert!(unknown.is_awaited("shop/cart", None, at(37)) && unknown.has_awaited(at(37)));
        unknown.set_failing(true, at(38));
        assert!(!unknown.is_awaited("shop/cart", None, at(38)) && !unknown.has_awaited(at(38)));
        unknown.set_failing(false, at(39));
        assert!(unknown.given_up(at(39)).is_empty(), "it may have been deleted during the outage");
        assert!(!unknown.is_awaited("shop/cart", None, at(40)));
        assert_eq!(unknown.given_up(at(40)), ["shop/cart"]);
    }

    #[test]
    fn list_from_before_a_log_appeared_does_not_rule_out_its_pod() {
        let start = Instant::now();
        let mut unknown = Unknown { listed_at: Some(start), ..Unknown::default() };
        assert!(unknown.is_awaited("shop/cart", None, start + LIST_AFTER));
        assert!(unknown.is_awaited("shop/cart", None, start + 2 * WAIT_MIN));
        assert!(unknown.found("shop/cart", "1") && !unknown.found("shop/cart", "1"));
    }
}
