//! Tests of what rules from Prometheus need: `keep_firing_for`, long labels, and the limit on a file's rules. Also
//! tests that other rules keep their labels and texts.
use super::{SECOND, found, rows};
use crate::rule::instances::Labels;
use crate::state::{Certainty, Finding};
use crate::{Details, Phase, RULES_MAX, Rule, RuleState, read_folder};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

fn promql_rule(alert: &str) -> Rule {
    Rule::read("r", &format!("title = 'T'\npromql = 'up'\n[alert]\n{alert}")).unwrap().unwrap()
}

/// Records an evaluation, and then passes the state through its file format, as a restart does.
fn record(state: &mut RuleState, rule: &Rule, result: &[(&str, f64)], second: i64) {
    let end = second * SECOND;
    let finding = Finding { end, evaluation: found(rule, &rows(result)), ..Finding::default() };
    state.record(rule, finding, end);
    *state = serde_json::from_str(&serde_json::to_string(state).unwrap()).unwrap();
}

fn phases(state: &RuleState) -> Vec<Phase> {
    state.alerts.values().map(|tracked| tracked.alert.phase).collect()
}

#[test]
fn an_alert_fires_after_a_run_of_breaches_and_ends_after_a_run_without() {
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let hold: usize = random.random_range(0..4);
        let keep: usize = random.random_range(0..4);
        let rule = promql_rule(&format!("for = '{hold}s'\nkeep_firing_for = '{keep}s'"));
        let mut state = RuleState::default();
        let mut breaches = Vec::new();
        let mut is_firing = false;
        for second in 0..60 {
            let is_breach = random.random_bool(0.5);
            breaches.push(is_breach);
            is_firing |= breaches.ends_with(&vec![true; hold + 1]);
            is_firing &= !breaches.ends_with(&vec![false; keep + 1]);
            record(&mut state, &rule, is_breach.then_some(("a", 1.0)).as_slice(), second);
            let expected = if is_firing { Some(Phase::Firing) } else { is_breach.then_some(Phase::Pending) };
            assert_eq!(phases(&state), expected.as_slice(), "seed {seed}: {breaches:?}");
        }
    }
}

#[test]
fn a_partial_result_does_not_start_the_time_to_keep_firing() {
    let rule = promql_rule("keep_firing_for = '10s'");
    let mut state = RuleState::default();
    record(&mut state, &rule, &[("a", 1.0)], 0);
    let partial = Finding { end: SECOND, certainty: Certainty::Breaches, ..Finding::default() };
    state.record(&rule, partial, SECOND);
    record(&mut state, &rule, &[], 20);
    assert_eq!(phases(&state), [Phase::Firing]);
    record(&mut state, &rule, &[], 30);
    assert_eq!(phases(&state), []);
}

#[test]
fn labels_of_any_length_tell_alerts_apart() {
    for length in [199, 200, 2_048, 100_000] {
        let [one, two] = ["1", "2"].map(|end| "é".repeat(length) + end);
        let mut state = RuleState::default();
        record(&mut state, &promql_rule(""), &[(&one, 1.0), (&two, 2.0)], 0);
        assert_eq!(state.alerts.len(), 2, "{length}");
        assert!(state.alerts.values().all(|tracked| tracked.alert.labels["logger"].len() < 5_000));
    }
}

#[test]
fn an_alert_that_a_release_stored_with_a_cut_label_keeps_firing() {
    let rule = promql_rule("for = '10s'");
    let long = "x".repeat(300);
    let mut state = RuleState::default();
    for (second, label) in [(0, &long[..200]), (10, &long[..200]), (11, &long), (12, &long)] {
        record(&mut state, &rule, &[(label, 1.0)], second);
    }
    assert_eq!((phases(&state), state.history.len()), (vec![Phase::Firing], 1));
}

#[test]
fn an_invalid_template_in_another_rule_stays_as_written_and_is_noted() {
    let text = "{{$labels.team}}|{{ $labels.no }}|{{ $value | humanizePercentage }}|{{ $value }}|{{ x }}";
    let mut state = RuleState::default();
    record(&mut state, &promql_rule(&format!("labels.team = 'a'\nannotations.summary = '{text}'")), &[("", 0.25)], 0);
    let alert = &state.alerts.values().next().unwrap().alert;
    assert_eq!([&alert.summary, &alert.labels["logger"]], ["a||25%|0.25|{{ x }}", ""]);
    assert_eq!(
        state.notes,
        ["The template of `summary` does not work: metlog's templates have no `x`; write the text without it."]
    );
    assert_eq!(Details::in_general(text), "‹team›|‹no›|‹value›|‹value›|{{ x }}");
}

#[test]
fn a_label_with_the_prefix_exported_keeps_it_if_the_rule_names_that_label() {
    let labels = |pairs: &[(&str, &str)]| Labels::from_iter(pairs.iter().map(|it| (it.0.to_owned(), it.1.to_owned())));
    let alert = |label: &str, row: &[(&str, &str)]| {
        let details = promql_rule(&format!("prometheus = true\nlabels.copy = '{{{{ $labels.{label} }}}}'")).details;
        details.describe([(labels(row), 1.0)].into(), &mut Vec::new()).into_keys().next().unwrap()
    };
    assert_eq!(alert("value", &[("exported_value", "a")]), labels(&[("copy", "a"), ("value", "a")]));
    assert_eq!(alert("value }}{{ $labels.exported_values", &[("exported_value", "a")])["copy"], "a");
    assert_eq!(alert("exported_rule", &[("exported_rule", "a")]), labels(&[("copy", "a"), ("exported_rule", "a")]));
    assert_eq!(
        alert("exported_value", &[("exported_value", "a"), ("exported_exported_value", "b")]),
        labels(&[("copy", "a"), ("exported_value", "a"), ("value", "b")])
    );
}

#[test]
fn files_may_have_more_rules_than_users_may_save() {
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in [
        ("a.yml", "- {alert: A, expr: up, labels: {severity: page}}\n".repeat(RULES_MAX)),
        ("b.yaml", "- {alert: B, expr: up}\n".repeat(2)),
        ("kustomization.yaml", "users: [{groups: [a]}]\n".repeat(20_000)),
        ("z.toml", "promql = 'up'\n[alert]".to_owned()),
    ] {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    let rules = read_folder(folder.path()).unwrap();
    let names = Vec::from_iter(rules.names());
    assert_eq!(names[..2], ["a.yml:A:page", "a.yml:A:page:2"]);
    assert_eq!(names[RULES_MAX..], ["b.yaml:B", "b.yaml:B:2", "z"]);
    assert_eq!(rules.errors, []);
}
