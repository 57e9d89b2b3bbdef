//! The alert that reports partial results. There is one such alert, however many rules are affected.
//!
//! The rule's `gap` has the reason, such as that a listener is down.
use super::{OUTAGE, Phase, RuleState, State, Tracked};
use crate::route::Route;
use crate::rule::DEFAULT_SEVERITY;
use crate::rule::instances::Labels;
use metlog_reports::range::Micros;
use std::collections::BTreeSet;

const TITLE: &str = "Alert rules lack rows";

impl State {
    /// Raises or resolves the alert about partial results. `rules` names the valid rules. Without a `default` route,
    /// the alert goes to the receivers of the affected rules.
    pub(crate) fn report_outage(&mut self, rules: &[String], default: Option<&Route>, now: Micros) {
        let affected: Vec<&RuleState> = self.rules.values().filter(|known| known.gap.is_some()).collect();
        let Some(why) = affected.iter().max_by_key(|known| known.evaluated).and_then(|known| known.gap.clone()) else {
            // No rule reports a gap. But a server that has just started, and has taken this alert over from its
            // predecessor, cannot tell whether the outage is over until all its rules have run.
            let is_over = rules.iter().all(|name| self.rules.get(name).is_some_and(|it| it.evaluated.is_some()));
            if let Some(outage) = self.rules.get_mut(OUTAGE).filter(|_| is_over) {
                outage.resolve_all_but(&BTreeSet::new(), now);
            }
            return;
        };
        let routes = affected.iter().map(|known| default.unwrap_or(&known.route));
        let receivers: BTreeSet<Option<String>> = routes.flat_map(Route::receivers).cloned().collect();
        let outage = self.rules.entry(OUTAGE.to_owned()).or_default();
        TITLE.clone_into(&mut outage.title);
        for receiver in receivers {
            let labels = Labels::from([("problem".to_owned(), "partial_results".to_owned())]);
            let new = Tracked { receiver, ..Tracked::new(labels, TITLE, DEFAULT_SEVERITY, now) };
            let tracked = outage.alerts.entry(new.key()).or_insert(new);
            tracked.alert.summary = format!("{TITLE}, so their alerts do not resolve, and some cannot fire: {why}");
            tracked.enter(Phase::Firing, now, &mut outage.history);
        }
    }
}
