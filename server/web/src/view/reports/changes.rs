//! Shows what differs between two versions of a saved report or dashboard, setting by setting.
use crate::part::scroll::ScrollTable;
use crate::text::{visible, visible_lines};
use maud::{Html, html};
use std::collections::BTreeSet;
use toml::{Table, Value};

/// One setting, or a whole panel or parameter, that differs. An empty text stands for its absence.
#[derive(Debug, PartialEq)]
struct Change {
    what: String,
    before: String,
    after: String,
}

/// Renders the changes from one TOML text to another.
pub(super) fn show(before: &str, after: &str) -> Html {
    let changes = between(before, after);
    let cell = |text: &str| html! { td.wide { @if text.is_empty() { "none" } @else { (visible_lines(text)) } } };
    html! {
        @if changes.is_empty() { p { "They changed none of its settings." } }
        @else {
            @let table = ScrollTable::new("Their changes", "data changes").texts(["what they changed", "from", "to"]);
            (table.show(html! { @for change in &changes {
                tr { td.wide { (visible(&change.what)) } (cell(&change.before)) (cell(&change.after)) }
            } }))
        }
    }
}

fn between(before: &str, after: &str) -> Vec<Change> {
    let [before, after] = [before, after].map(|text| text.parse::<Table>().unwrap_or_default());
    of_tables("", &before, &after)
}

fn of_tables(prefix: &str, before: &Table, after: &Table) -> Vec<Change> {
    let mut changes = Vec::new();
    for key in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        let both = [before.get(key), after.get(key)];
        // The form's word for this key.
        let what = format!("{prefix}{}", if key == "answers" { "description" } else { key });

        if both.iter().flatten().all(|value| value.is_table()) {
            let [before, after] = both.map(|value| value.and_then(Value::as_table).cloned().unwrap_or_default());
            changes.extend(of_tables(&format!("{what}."), &before, &after));
        } else if matches!(key.as_str(), "panels" | "parameters") {
            let [before, after] = both.map(entries);
            changes.extend(of_lists(what.trim_end_matches('s'), &before, &after));
        } else {
            let [before, after] = both.map(words);
            changes.extend((before != after).then_some(Change { what, before, after }));
        }
    }
    changes
}

/// A panel or a parameter.
#[derive(PartialEq)]
struct Entry {
    label: String,
    settings: Table,
}

fn entries(list: Option<&Value>) -> Vec<Entry> {
    let entry = |table: &Table| {
        let mut settings = table.clone();
        // A panel holds its own report as TOML.
        let own = words(settings.remove("text").as_ref());
        settings.extend(own.parse::<Table>().unwrap_or_default());
        let label = words(["title", "name", "report"].iter().find_map(|key| settings.get(*key)));
        Entry { label, settings }
    };
    list.and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_table).map(entry).collect()
}

/// Finds each entry of `after` in `before`: unchanged, or else by its label, or else by its query.
fn origins(before: &[Entry], after: &[Entry]) -> Vec<Option<usize>> {
    let tests: [fn(&Entry, &Entry) -> bool; 3] = [
        |old, new| old == new,
        |old, new| old.label == new.label,
        |old, new| {
            let is_same = |key: &&str| old.settings.get(*key).is_some_and(|it| new.settings.get(*key) == Some(it));
            ["sql", "promql", "query"].iter().any(is_same)
        },
    ];

    let mut origins = vec![None; after.len()];
    for is_same in tests {
        for (at, entry) in after.iter().enumerate() {
            let found = (0..before.len()).find(|&old| !origins.contains(&Some(old)) && is_same(&before[old], entry));
            origins[at] = origins[at].or(found);
        }
    }
    origins
}

fn of_lists(noun: &str, before: &[Entry], after: &[Entry]) -> Vec<Change> {
    let origins = origins(before, after);
    let change = |what: String, before: &str, after: &str| Change { what, before: before.into(), after: after.into() };

    let mut changes = Vec::new();
    for (entry, origin) in after.iter().zip(&origins) {
        let prefix = format!("{noun} “{}”: ", entry.label);
        match origin {
            Some(old) => changes.extend(of_tables(&prefix, &before[*old].settings, &entry.settings)),
            None => changes.push(change(format!("added a {noun}"), "", &entry.label)),
        }
    }

    let removed = before.iter().enumerate().filter(|(old, _)| !origins.contains(&Some(*old)));
    changes.extend(removed.map(|(_, entry)| change(format!("removed a {noun}"), &entry.label, "")));

    if !origins.iter().flatten().is_sorted() {
        let [before, after] = [before, after].map(|all| Vec::from_iter(all.iter().map(|it| &*it.label)).join("\n"));
        changes.push(change(format!("order of {noun}s"), &before, &after));
    }
    changes
}

fn words(value: Option<&Value>) -> String {
    match value {
        None => String::new(),
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(all)) => Vec::from_iter(all.iter().map(|it| words(Some(it)))).join("\n"),
        Some(other) => other.to_string(),
    }
}
