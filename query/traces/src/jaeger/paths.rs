//! Serves `/api/deep-dependencies`: the paths that requests take into and out of a service, based on its latest traces.
use super::envelope::{ApiError, written};
use super::parameters::{Parameters, now};
use crate::find::Search;
use crate::trace::{Trace, tree};
use crate::visible::Visible;
use axum::response::Response;
use serde::Serialize;
use std::collections::BTreeMap;

/// Maximum number of traces examined.
const TRACES_MAX: usize = 100;

/// The maximum number of *steps* in a path. A step is a service, with the operation through which it was entered.
const STEPS_MAX: usize = 64;

const LOOKBACK_NANOS: u64 = 48 * 3_600 * 1_000_000_000;

#[derive(Serialize, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Step {
    service: String,
    operation: String,
}

/// One path in the response. Its only attribute is the ID of a trace that took this path.
#[derive(Serialize)]
struct Way {
    path: Vec<Step>,
    attributes: Vec<Exemplar>,
}

#[derive(Serialize)]
struct Exemplar {
    key: &'static str,
    value: String,
}

#[derive(Serialize)]
struct Ways {
    dependencies: Vec<Way>,
}

pub(super) async fn deep_dependencies(Visible(traces): Visible, parameters: Parameters) -> Result<Response, ApiError> {
    let focal = parameters.filled("service").unwrap_or_default();
    let until = now();
    let search = Search {
        service: Some(focal.to_owned()),
        from: until.saturating_sub(LOOKBACK_NANOS),
        until,
        limit: TRACES_MAX,
        ..Search::default()
    };
    let (ids, _) = traces.search(&search).await?;
    let mut ways: BTreeMap<Vec<Step>, String> = BTreeMap::new();
    let found = traces.load(&ids).await?;
    for trace in found.traces() {
        collect(&trace, focal, &mut ways);
    }
    let way = |(path, trace): (Vec<Step>, String)| Way {
        path,
        attributes: vec![Exemplar { key: "exemplar_trace_id", value: trace }],
    };
    Ok(written(&Ways { dependencies: ways.into_iter().map(way).collect() }, &parameters))
}

/// Adds the trace's root-to-leaf paths that pass through the service `focal`. Consecutive spans of one service are
/// merged into one step.
fn collect(trace: &Trace, focal: &str, ways: &mut BTreeMap<Vec<Step>, String>) {
    let nodes = tree::of(trace);
    for leaf in nodes.iter().filter(|node| node.children == 0) {
        let mut path: Vec<Step> = Vec::new();
        let mut node = Some(leaf);
        while let Some(at) = node {
            let span = &trace.spans[at.span];
            match path.last_mut() {
                // The walk goes upwards, so overwriting leaves the operation through which the service was entered.
                Some(step) if step.service == span.service => step.operation.clone_from(&span.name),
                _ => path.push(Step { service: span.service.clone(), operation: span.name.clone() }),
            }
            node = at.parent.map(|parent| &nodes[parent]).filter(|_| path.len() < STEPS_MAX);
        }
        if path.iter().any(|step| step.service == focal) {
            path.reverse();
            ways.entry(path).or_insert_with(|| trace.id.short());
        }
    }
}
