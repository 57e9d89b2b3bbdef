//! Works out from stored samples how far each [`Sender`] has got, and where its samples have holes.
use crate::rule::instances::Labels;
use metlog_reports::range::Micros;
use std::collections::BTreeMap;

/// A label whose name contains one of these tells a sender's targets apart, and not the senders.
const OF_TARGETS: [&str; 4] = ["instance", "pod", "node", "scraped_by"];
/// Fewer samples than this show no rhythm, so that nothing is expected to follow them.
const SAMPLES_MIN: usize = 4;

/// One series `up`, which gets a sample at each scrape, even a failed one.
pub(super) struct Target {
    pub labels: Labels,
    /// The times of the samples, ascending and distinct.
    pub times: Vec<Micros>,
    /// True if a staleness marker follows the last sample.
    pub has_ended: bool,
}

/// The targets of one job that have the same labels, such as a Prometheus's external labels. Their samples are late
/// together, so a target that stops while the others go on has really ended.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Sender {
    pub labels: Labels,
    /// The time between two scrapes of a target.
    pub interval: Micros,
    pub oldest: Micros,
    pub newest: Micros,
    /// The samples before and after each time in which nothing was scraped.
    pub holes: Vec<(Micros, Micros)>,
}

impl Sender {
    /// Groups the targets that have not ended. Replicas, which differ in `replica_labels`, are one sender.
    pub(super) fn from_targets(mut targets: Vec<Target>, replica_labels: &[&str]) -> Vec<Sender> {
        targets.retain(|target| !target.has_ended);
        // A label that only some of a job's targets have is left out, so that metlog's own scrapes continue the job of
        // a Prometheus with external labels.
        let mut names: BTreeMap<Option<&String>, Vec<&String>> = BTreeMap::new();
        for Target { labels, .. } in &targets {
            let shared = names.entry(labels.get("job")).or_insert_with(|| labels.keys().collect());
            shared.retain(|name| labels.contains_key(*name) && !replica_labels.contains(&name.as_str()));
            shared.retain(|name| !OF_TARGETS.iter().any(|word| name.contains(word)));
        }
        let mut groups: BTreeMap<Labels, Vec<&[Micros]>> = BTreeMap::new();
        for target in &targets {
            let mut labels = target.labels.clone();
            labels.retain(|name, _| names[&target.labels.get("job")].contains(&name));
            groups.entry(labels).or_default().push(&target.times);
        }
        groups.into_iter().filter_map(|(labels, times)| Sender::new(labels, &times)).collect()
    }

    fn new(labels: Labels, targets: &[&[Micros]]) -> Option<Sender> {
        let regular = targets.iter().filter(|times| times.len() >= SAMPLES_MIN);
        let mut steps = Vec::from_iter(regular.flat_map(|times| times.windows(2)).map(|pair| pair[1] - pair[0]));
        steps.sort_unstable();
        // A pause that keeps recurring is part of the rhythm, so take a long step, but not the longest.
        let interval = steps[steps.len().checked_sub(1)? * 9 / 10];
        let mut times = targets.concat();
        times.sort_unstable();
        let pairs = times.windows(2).map(|pair| (pair[0], pair[1]));
        let holes = pairs.filter(|(before, after)| after - before > interval * 5 / 2).collect();
        Some(Sender { labels, interval, oldest: *times.first()?, newest: *times.last()?, holes })
    }

    pub(super) fn job(&self) -> &str {
        self.labels.get("job").map_or("", String::as_str)
    }

    /// Returns the time up to which the samples have arrived. That is `present` until the next scrape is overdue.
    pub(super) fn arrived_until(&self, present: Micros) -> Micros {
        if present - self.newest <= self.interval * 3 / 2 { present } else { self.newest }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(labels: &str, times: impl IntoIterator<Item = i64>) -> Target {
        let pairs = labels.split(' ').filter_map(|pair| pair.split_once('='));
        let labels = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
        Target { labels, times: times.into_iter().map(|at| at * 10).collect(), has_ended: false }
    }

    /// The newest sample of each sender, if the first target stops at 50 and the second at 90.
    fn newest(first: &str, second: &str) -> Vec<Micros> {
        let senders = Sender::from_targets(vec![target(first, 0..=5), target(second, 0..=9)], &["ha"]);
        senders.iter().map(|sender| sender.newest).collect()
    }

    #[test]
    fn only_a_job_or_a_label_of_all_its_targets_tells_senders_apart() {
        assert_eq!(newest("job=a instance=1", "job=b instance=1"), [50, 90]);
        assert_eq!(newest("job=a instance=1 site=x", "job=a instance=1 site=y"), [50, 90]);
        assert_eq!(newest("job=a instance=1 pod=p", "job=a instance=2 pod=q"), [90]);
        assert_eq!(newest("job=a instance=1 ha=x", "job=a instance=1 ha=y"), [90]);
        assert_eq!(newest("job=a instance=1 env=prod", "job=a instance=1 scraped_by=web"), [90]);
    }

    #[test]
    fn nothing_is_expected_of_an_ended_target_or_of_stray_samples() {
        let ended = Target { has_ended: true, ..target("job=a", 0..9) };
        assert_eq!(Sender::from_targets(vec![ended, target("job=b", 0..3), target("job=c", [])], &[]), []);
    }

    #[test]
    fn a_hole_is_a_rare_pause_of_all_targets() {
        let holes = |targets| Sender::from_targets(targets, &[]).remove(0).holes;
        let stopped = || target("instance=1", (0..6).chain(20..22));
        assert_eq!(holes(vec![stopped()]), [(50, 200)]);
        assert_eq!(holes(vec![stopped(), target("instance=2", 0..22)]), []);
        assert_eq!(holes(vec![target("", (0..100).filter(|at| at % 20 < 4))]), []);
    }
}
