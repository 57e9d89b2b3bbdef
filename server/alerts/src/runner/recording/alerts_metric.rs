//! Stores the metric `ALERTS`, which has a series for each pending or firing alert of a rule in PromQL.
//!
//! Rules in SQL are left out. Their labels may be texts of messages, which must not outlive the messages' retention.
use super::result::stored_as;
use crate::rule::instances::Labels;
use crate::runner::Alerts;
use crate::state::Phase;
use metlog_model::time::MINUTE;
use metlog_reports::range::Micros;
use metlog_reports::report::is_from_rule_file;
use std::collections::BTreeMap;

/// The time of each series' last sample.
pub(super) type Written = BTreeMap<Labels, Micros>;

impl Alerts {
    /// Stores a change at once, and otherwise repeats each series at multiples of its interval, as other servers do.
    pub(crate) async fn record_alerts(&self) {
        let Some(recorder) = &self.recorder else { return };
        let Ok(mut written) = recorder.alert_series.try_lock() else { return };
        let now = chrono::Utc::now().timestamp_micros();
        let mut present = Written::new();
        let mut samples = Vec::new();
        for (labels, interval) in open_alerts(self) {
            let last = written.get(&labels).copied().filter(|last| *last <= now);
            let time = last.map_or(now, |last| last.max(now - now.rem_euclid(interval)));
            if last != Some(time) {
                samples.push((labels.clone(), time / 1_000, Some(1.0)));
            }
            present.insert(labels, time);
        }
        let ended = written.keys().filter(|labels| !present.contains_key(labels));
        samples.extend(ended.map(|labels| (labels.clone(), now / 1_000, None)));
        if (recorder.store)(samples).await.is_ok() {
            *written = present;
        }
    }
}

/// Returns the series of the open alerts, each with the time between its samples.
fn open_alerts(alerts: &Alerts) -> BTreeMap<Labels, Micros> {
    let mut intervals = Vec::new();
    for rule in alerts.rules.lock().iter().filter(|rule| rule.is_promql()) {
        intervals.push((rule.name.clone(), rule.every.min(MINUTE)));
    }

    let mut series = BTreeMap::new();
    for (name, interval) in intervals {
        let Some(state) = alerts.state.lock().rules.get(&name).filter(|it| !it.alerts.is_empty()).cloned() else {
            continue;
        };
        let present = alerts.saved_rules.scope(&name);
        let is_of_rule_file = is_from_rule_file(&name) && !alerts.saved_rules.contains(&name);
        let loggers = present.as_ref().and_then(|it| it.scope.loggers.as_ref()).filter(|_| state.is_of_saved_rule);
        // The label `job` shows a sample to the restricted readers of that job. The administrator's rule files may do
        // that, as Prometheus does. Any other rule may only if each of those readers can see the rule.
        let may_show_to = |job: &String| is_of_rule_file || loggers.is_some_and(|loggers| loggers.iter().eq([job]));
        let state = match &present {
            Some(present) => state.within(present),
            None => state,
        };

        // An alert without a value says that the rule cannot be evaluated.
        for tracked in state.alerts.values().filter(|tracked| tracked.alert.value.is_some()) {
            let phase = match tracked.alert.phase {
                Phase::Pending => "pending",
                Phase::Firing => "firing",
                Phase::Resolved => continue,
            };

            let mut labels = tracked.alert.labels.clone();
            if let Some((_, job)) = labels.remove_entry("job") {
                labels.insert(if may_show_to(&job) { "job" } else { "exported_job" }.to_owned(), job);
            }
            if is_of_rule_file {
                // Only notifications need these prefixes, and Prometheus's own series lack them.
                labels.remove("exported_alertname");
                let rule = labels.remove("exported_rule");
                labels.extend(rule.map(|rule| ("rule".to_owned(), rule)));
            } else {
                labels.insert("severity".to_owned(), tracked.severity().to_owned());
            }
            labels.insert("alertname".to_owned(), tracked.title.clone());
            labels.insert("alertstate".to_owned(), phase.to_owned());
            series.insert(stored_as("ALERTS", labels), interval);
        }
    }
    series
}
