//! Decides what happens to the logs of a pod that the Kubernetes API has not described to this process.
//!
//! One of the pod's annotations may exclude its logs, so they are never read while the annotations are unknown. If an
//! earlier process has saved the annotations, the logs wait only briefly, for the pod's labels.
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// If the watch has not reported a pod after this long, the pods are listed again.
const LIST_AFTER: Duration = Duration::from_secs(2);
/// How long the logs of a saved pod wait if a fresh list lacks it. The kubelet starts a static pod before it tells the
/// API.
const WAIT_MIN: Duration = Duration::from_secs(10);
/// How long the logs of a saved pod wait for an API that neither responds nor fails.
const WAIT_MAX: Duration = Duration::from_secs(30);
/// Once the API has failed for this long, a saved pod waits for only one more attempt.
const OUTAGE: Duration = Duration::from_secs(5);
/// How long logs without annotations wait for a pod that a working API lacks. They cannot wait for ever, because a
/// deleted file stays open, and keeps its space, until it has been read.
const SKIP_AFTER: Duration = Duration::from_secs(3_600);
/// A pod is forgotten this long after its logs last had new lines.
const FORGET_AFTER: Duration = Duration::from_secs(3_600);

/// What to do with the new lines of an unknown pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Wait,
    /// Read them with the saved annotations, and without labels.
    Read,
    /// Skip them, and count them as lost, because the pod's annotations will never be known.
    Skip,
}

/// The wait for one unknown pod.
#[derive(Debug)]
struct Lookup {
    /// When the pod's logs first and last had new lines.
    first_seen: Instant,
    last_seen: Instant,
    next: Next,
    /// True if the pod's lines are not read because a working API lacks the pod.
    is_missing: bool,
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
    /// Notes that an unknown pod has new lines. `is_saved` is true if an earlier process has saved its annotations.
    pub(crate) fn next(&mut self, name: &str, uid: Option<&str>, is_saved: bool, now: Instant) -> Next {
        let key = (name.to_owned(), uid.map(str::to_owned));
        let new = Lookup { first_seen: now, last_seen: now, next: Next::Wait, is_missing: false };
        let lookup = self.pods.entry(key).or_insert(new);
        lookup.last_seen = now;

        // The pod is absent if a list that was requested after its logs appeared does not have it.
        let is_absent = self.listed_at.is_some_and(|at| at >= lookup.first_seen);
        // An outage counts once it has lasted long enough, and an attempt has failed since the pod's logs appeared.
        let is_outage = self.failures.is_some_and(|(first, last)| last - first >= OUTAGE && last >= lookup.first_seen);
        let waited = now.duration_since(lookup.first_seen);
        let is_overdue = is_outage || waited >= if is_absent { WAIT_MIN } else { WAIT_MAX };

        lookup.is_missing = !is_saved && is_absent && is_overdue && self.is_watching;
        lookup.next = match lookup.next {
            Next::Read if is_saved => Next::Read,
            _ if is_saved && is_overdue => Next::Read,
            // If no log has belonged to a known pod, the node's name is probably wrong, and can still be corrected.
            _ if lookup.is_missing && self.has_known_a_log && waited >= SKIP_AFTER => Next::Skip,
            _ => Next::Wait,
        };
        lookup.next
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

    /// True if the logs of any pod have recently begun to wait.
    pub(crate) fn has_awaited(&self, now: Instant) -> bool {
        self.pods.values().any(|lookup| lookup.next == Next::Wait && now.duration_since(lookup.first_seen) < WAIT_MAX)
    }

    /// True if the watch works, but has not reported a pod in time, and no list has been requested since that pod
    /// appeared.
    pub(crate) fn needs_list(&self, now: Instant) -> bool {
        let is_overdue = |lookup: &Lookup| {
            let waited = now.duration_since(lookup.first_seen);
            waited >= LIST_AFTER && self.listed_at.is_none_or(|at| at < lookup.first_seen)
        };
        self.is_watching && self.pods.values().any(is_overdue)
    }

    /// The names of the pods whose logs are not read because a working API lacks them.
    pub(crate) fn missing(&mut self, now: Instant) -> Vec<String> {
        self.pods.retain(|_, lookup| now.duration_since(lookup.last_seen) < FORGET_AFTER);
        let missing = self.pods.iter().filter(|(_, lookup)| self.is_watching && lookup.is_missing);
        missing.map(|((name, _), _)| name.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many seconds a pod's lines stop waiting, and what happens to them, if `each_second` happens meanwhile.
    /// `None` if they still wait after a day.
    fn end_of_wait(is_saved: bool, each_second: impl Fn(&mut Unknown, Instant)) -> Option<(u64, Next)> {
        let mut unknown = Unknown::default();
        let start = Instant::now();
        let mut outcomes = (0..86_400).map(|seconds| {
            let now = start + Duration::from_secs(seconds);
            each_second(&mut unknown, now);
            (seconds, unknown.next("shop/cart", Some("1"), is_saved, now))
        });
        outcomes.find(|(_, next)| *next != Next::Wait)
    }

    fn api_fails(unknown: &mut Unknown, now: Instant) {
        unknown.set_failing(true, now);
    }

    fn api_lacks_the_pod(unknown: &mut Unknown, now: Instant) {
        unknown.set_failing(false, now);
        if unknown.needs_list(now) {
            unknown.listed_at = Some(now);
        }
    }

    #[test]
    fn a_saved_pod_waits_briefly() {
        assert_eq!(end_of_wait(true, |_, _| ()), Some((30, Next::Read)));
        assert_eq!(end_of_wait(true, api_fails), Some((5, Next::Read)));
        assert_eq!(end_of_wait(true, api_lacks_the_pod), Some((10, Next::Read)));
    }

    #[test]
    fn a_pod_without_known_annotations_is_never_read() {
        assert_eq!(end_of_wait(false, |_, _| ()), None);
        assert_eq!(end_of_wait(false, api_fails), None);
        assert_eq!(end_of_wait(false, api_lacks_the_pod), None);

        let on_the_right_node = |unknown: &mut Unknown, now| {
            unknown.has_known_a_log = true;
            api_lacks_the_pod(unknown, now);
        };
        assert_eq!(end_of_wait(false, on_the_right_node), Some((3_600, Next::Skip)));
    }

    #[test]
    fn a_saved_pod_waits_for_another_attempt_since_the_outage_may_be_over() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut unknown = Unknown::default();
        unknown.set_failing(true, at(0));
        unknown.set_failing(true, at(31));
        assert_eq!((unknown.next("shop/cart", None, true, at(37)), unknown.has_awaited(at(37))), (Next::Wait, true));
        unknown.set_failing(true, at(38));
        assert_eq!((unknown.next("shop/cart", None, true, at(38)), unknown.has_awaited(at(38))), (Next::Read, false));
        unknown.set_failing(false, at(39));
        assert_eq!(unknown.next("shop/cart", None, true, at(40)), Next::Read);
    }

    #[test]
    fn list_from_before_a_log_appeared_does_not_rule_out_its_pod() {
        let start = Instant::now();
        let mut unknown = Unknown { listed_at: Some(start), ..Unknown::default() };
        assert_eq!(unknown.next("shop/cart", None, true, start + LIST_AFTER), Next::Wait);
        assert_eq!(unknown.next("shop/cart", None, true, start + 2 * WAIT_MIN), Next::Wait);
        assert!(unknown.found("shop/cart", "1") && !unknown.found("shop/cart", "1"));
    }
}
