//! Lists the names of metrics: as a tree split at dots, or as a flat list if there are few.
use super::choice::{Choice, NAMES_MAX};
use super::names::{Found, READ_MAX};
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_reports::number::grouped;
use std::collections::BTreeMap;

/// Up to this many names are shown as a list, more as a tree.
const LIST_MAX: usize = 40;
/// The most branches, and the most names, that one level of the tree shows.
const SHOWN_MAX: usize = 300;

/// The children of one node of the tree: branches with the number of names below, and names with their kinds.
#[derive(Debug, Default, PartialEq, Eq)]
struct Level {
    branches: BTreeMap<String, usize>,
    leaves: Vec<(String, String)>,
}

/// Returns the children of the prefix `under`. For `api.`, the name `api.db.time` counts for the branch `db.`, and
/// `api.time` is a leaf. With `is_list`, every name is a leaf.
fn level(names: &[(String, String)], under: &str, is_list: bool) -> Level {
    let mut level = Level::default();
    for (name, kind) in names {
        let Some(rest) = name.strip_prefix(under) else { continue };
        // Prometheus names have no dots, so split a long list at the first underscore, which follows the exporter's
        // name.
        let end = rest.find('.').or_else(|| rest.find('_').filter(|_| under.is_empty() && names.len() > SHOWN_MAX));
        match end.filter(|_| !is_list) {
            Some(end) => *level.branches.entry(rest[..=end].to_owned()).or_default() += 1,
            None => level.leaves.push((name.clone(), kind.clone())),
        }
    }
    level
}

pub(super) async fn names(request: RequestContext, choice: Choice, found: Found) -> Result<Html, ViewError> {
    let names: Vec<_> = found.get().await?.iter().map(|it| (it.name.clone(), it.kind.clone())).collect();
    let is_list = names.len() <= LIST_MAX;
    let under = if is_list { "" } else { choice.under.as_str() };
    let level = level(&names, under, is_list);
    if names.is_empty() {
        return Ok(match choice.filter.is_all() {
            true => block::empty("No metrics in this time range.", &advice(&request)),
            false => block::empty("No names match.", "Broaden the search, or choose a longer range."),
        });
    }
    Ok(html! {
        @if !under.is_empty() { (crumbs(&request, under)) }
        ul.tree {
            @for (branch, count) in level.branches.iter().take(SHOWN_MAX) {
                li { a.branch href=(request.here_with(&[("under", &format!("{under}{branch}"))])) { (visible(branch)) } span.note { (grouped(*count as u64)) } }
            }
            @for (name, kind) in level.leaves.iter().take(SHOWN_MAX) { (leaf(&request, &choice, name, kind, under)) }
        }
        @if level.branches.len().max(level.leaves.len()) > SHOWN_MAX { p.note { "More than " (SHOWN_MAX) ": search for a part of the name." } }
        @if names.len() >= READ_MAX { (block::truncated(names.len(), None)) }
    })
}

/// Says how to send a first metric to this server.
fn advice(request: &RequestContext) -> String {
    let live = request.site.live.as_ref().filter(|_| !request.rights.is_restricted());
    match live.and_then(|live| live.snapshot().statsd_command("api.time:12|ms", "127.0.0.1")) {
        Some(command) => format!("Send one, in bash on the server's host: {command}"),
        None => "Send one to a listener, with statsd, OpenTelemetry or a client.".to_owned(),
    }
}

/// Renders the path from the root of the tree to the prefix `under`, with a link to each level.
fn crumbs(request: &RequestContext, under: &str) -> Html {
    let parts: Vec<&str> = under.split_inclusive('.').collect();
    html! {
        p.crumbs {
            a href=(request.here_with(&[("under", "")])) { "all" }
            @for at in 0..parts.len() {
                " / " a href=(request.here_with(&[("under", &parts[..=at].concat())])) {
                    (visible(parts[at].trim_end_matches('.')))
                }
            }
        }
    }
}

fn leaf(request: &RequestContext, choice: &Choice, name: &str, kind: &str, under: &str) -> Html {
    let is_chosen = choice.names.iter().any(|other| other == name);
    let shown = name.strip_prefix(under).unwrap_or(name);
    html! {
        li {
            @if is_chosen || choice.names.len() < NAMES_MAX {
                a href=(choice.toggled(request, name)) aria-current=[is_chosen.then_some("true")] { @if is_chosen { "✓ " } (visible(shown)) }
            } @else {
                span title="The chart cannot show any more metrics" { (visible(shown)) }
            }
            span.note { (visible(kind)) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_follows_the_dots() {
        let names = ["a.b.c", "a.b.d", "a.x", "ab", "b"].map(|name| (name.to_owned(), "timer".to_owned()));
        let top = level(&names, "", false);
        assert_eq!(top.branches, BTreeMap::from([("a.".to_owned(), 3)]));
        assert_eq!(top.leaves.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>(), ["ab", "b"]);
        let below = level(&names, "a.", false);
        assert_eq!((below.branches.len(), below.leaves.len()), (1, 1));
        assert_eq!(level(&names, "", true).leaves.len(), 5);
    }
}
