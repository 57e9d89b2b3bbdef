//! The routes of Graphite's API with which a client, such as Grafana, discovers series and functions: `/metrics/find`,
//! `/metrics/expand`, `/metrics/index.json`, `/functions` and `/version`.
//!
//! Series are browsed as a tree of dotted paths. In `stats.gauges.load`, each part is a *node*: `stats` and `gauges`
//! are *branches*, and `load`, which has values, is a *leaf*.
use super::names::FIND_HOURS;
use super::request::{ApiError, Parameters, json};
use super::tree::{PathMatch, Tree};
use super::{Graphite, functions, seconds_now};
use axum::extract::{FromRequest, FromRequestParts, Path, Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use metlog_read::permissions::Permissions;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum names in a result.
const FOUND_MAX: usize = 100_000;
/// Formats of `/metrics/find`.
const FORMATS: [&str; 4] = ["treejson", "json", "nodelist", "completer"];
/// What `/version` reports: the release of graphite-web, Graphite's own API server, that this API imitates.
const VERSION: &str = "1.1.10";

/// A request about names: its parameters, and the tree of the series that have values in its time range.
pub(super) struct Lookup {
    pub(super) tree: Arc<Tree>,
    pub(super) parameters: Parameters,
}

impl FromRequest<Graphite> for Lookup {
    type Rejection = Response;

    async fn from_request(request: Request, graphite: &Graphite) -> Result<Lookup, Response> {
        let (mut parts, body) = request.into_parts();
        let permissions = Permissions::from_request_parts(&mut parts, graphite).await?;
        let request = Request::from_parts(parts, body);
        let parameters = Parameters::from_request(request, graphite).await.map_err(ApiError::into_response)?;
        let tree = tree(graphite, permissions, &parameters).await.map_err(ApiError::into_response)?;
        Ok(Lookup { tree, parameters })
    }
}

/// Returns the tree of the series that have values in the requested time range.
async fn tree(graphite: &Graphite, permissions: Permissions, parameters: &Parameters) -> Result<Arc<Tree>, ApiError> {
    let real_now = seconds_now();
    let now = parameters.now(real_now)?;
    let until = parameters.time("until", now)?.unwrap_or(now);
    let from = parameters.time("from", now)?.unwrap_or(until - FIND_HOURS * 3_600);
    let from = from.max(until - super::names::INDEXED_HOURS_MAX * 3_600);
    Ok(graphite.names().await.tree(&graphite.rows(permissions), from, until, real_now).await?)
}

fn too_many() -> ApiError {
    ApiError::request(format!("more than {FOUND_MAX} names; narrow the pattern"))
}

fn search(tree: &Tree, query: &str) -> Result<Vec<PathMatch>, ApiError> {
    let found = tree.find(query, FOUND_MAX).map_err(ApiError::request)?;
    if found.len() > FOUND_MAX { Err(too_many()) } else { Ok(found) }
}

pub(super) async fn find(
    State(graphite): State<Graphite>,
    permissions: Permissions,
    parameters: Parameters,
) -> Result<Response, ApiError> {
    query_of(&parameters)?;
    let tree = tree(&graphite, permissions, &parameters).await?;
    Ok(json(&found(&tree, &parameters)?))
}

fn query_of(parameters: &Parameters) -> Result<&str, ApiError> {
    match parameters.get("query") {
        None => Err(ApiError::request("Missing required parameter 'query'")),
        Some("") => Err(ApiError::request("Required parameter 'query' is empty")),
        Some(query) => Ok(query),
    }
}

/// Returns the nodes that match the `query` parameter, in the requested format.
pub(super) fn found(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let query = query_of(parameters)?;
    let format = parameters.get("format").unwrap_or("treejson");
    if !FORMATS.contains(&format) {
        let why = format!("Invalid value for 'format' parameter; available: {}", FORMATS.join(", "));
        return Err(ApiError::request(why));
    }
    let has_wildcards = parameters.integer("wildcards", 0)? != 0;
    let leaves_only = parameters.integer("leavesOnly", 0)? != 0;
    let base = query.rsplit_once('.').map_or(String::new(), |(base, _)| format!("{base}."));
    let has_variants = parameters.integer("automatic_variants", 0)? != 0;
    let asked = if format == "completer" { completed(query, has_variants) } else { query.to_owned() };
    let mut found = search(tree, &asked)?;
    found.dedup_by(|a, b| a.path == b.path && a.leaf.is_some() == b.leaf.is_some());
    found.retain(|found| found.leaf.is_some() || !leaves_only);
    found.sort_by(|a, b| a.name().cmp(b.name()));
    Ok(match format {
        "treejson" => as_tree(&found, &base, has_wildcards),
        "json" => as_list(&found),
        "nodelist" => as_nodes(&found, parameters.integer("position", -1)?),
        _ => as_completions(&found, has_wildcards),
    })
}

/// Turns partly typed text into a pattern that matches its completions: `a.b` becomes `a.b*`. With `has_variants`, a
/// node such as `x,y` also becomes `{x,y}`.
fn completed(query: &str, has_variants: bool) -> String {
    let mut query = query.replace("..", "*.");
    if !query.ends_with('*') {
        query.push('*');
    }
    let in_braces =
        |part: &str| if part.contains(',') && !part.contains('{') { format!("{{{part}}}") } else { part.to_owned() };
    if has_variants { query.split('.').map(in_braces).collect::<Vec<_>>().join(".") } else { query }
}

fn as_tree(found: &[PathMatch], base: &str, has_wildcards: bool) -> Value {
    let node = |text: &str, is_leaf: bool| {
        let leaf = i32::from(is_leaf);
        let branch = i32::from(!is_leaf);
        let id = format!("{base}{text}");
        json!({"text": text, "id": id, "allowChildren": branch, "expandable": branch, "leaf": leaf, "context": {}})
    };
    let mut nodes = Vec::new();
    if has_wildcards && found.len() > 1 {
        nodes.push(node("*", found.iter().all(|found| found.leaf.is_some())));
    }
    let mut seen = BTreeSet::new();
    let once: Vec<&PathMatch> = found.iter().filter(|found| seen.insert(found.name())).collect();
    let (leaves, branches): (Vec<&PathMatch>, Vec<&PathMatch>) =
        once.into_iter().partition(|found| found.leaf.is_some());
    nodes.extend(branches.iter().map(|found| node(found.name(), false)));
    nodes.extend(leaves.iter().map(|found| node(found.name(), true)));
    nodes.into()
}

fn as_list(found: &[PathMatch]) -> Value {
    let mut sorted: Vec<&PathMatch> = found.iter().collect();
    sorted.sort_by(|a, b| a.path.cmp(&b.path));
    let node = |found: &&PathMatch| match found.leaf {
        Some(_) => json!({"path": found.path, "is_leaf": true, "intervals": []}),
        None => json!({"path": found.path, "is_leaf": false}),
    };
    sorted.iter().map(node).collect::<Vec<_>>().into()
}

fn as_nodes(found: &[PathMatch], position: i64) -> Value {
    let node = |found: &PathMatch| {
        let nodes: Vec<&str> = found.path.split('.').collect();
        let at = if position < 0 { nodes.len() as i64 + position } else { position };
        usize::try_from(at).ok().and_then(|at| nodes.get(at)).map(|node| (*node).to_owned())
    };
    let nodes: BTreeSet<String> = found.iter().filter_map(node).collect();
    json!({ "nodes": nodes })
}

fn as_completions(found: &[PathMatch], has_wildcards: bool) -> Value {
    let one = |found: &PathMatch| {
        let is_leaf = found.leaf.is_some();
        let path = if is_leaf { found.path.clone() } else { format!("{}.", found.path) };
        json!({"path": path, "name": found.name(), "is_leaf": if is_leaf { "1" } else { "0" }})
    };
    let mut metrics: Vec<Value> = found.iter().map(one).collect();
    if has_wildcards && metrics.len() > 1 {
        metrics.push(json!({"name": "*"}));
    }
    json!({ "metrics": metrics })
}

pub(super) async fn expand(Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&expanded(&tree, &parameters)?))
}

/// Returns the paths that match the `query` parameters, either in one list or grouped by query.
pub(super) fn expanded(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let by_query = parameters.integer("groupByExpr", 0)? != 0;
    let leaves_only = parameters.integer("leavesOnly", 0)? != 0;
    let mut results: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for query in parameters.all("query") {
        let found = search(tree, &query)?.into_iter().filter(|found| found.leaf.is_some() || !leaves_only);
        let paths = found.map(|found| found.path).collect();
        results.insert(query, paths);
    }
    Ok(if by_query {
        json!({ "results": results })
    } else {
        json!({ "results": results.into_values().flatten().collect::<BTreeSet<String>>() })
    })
}

pub(super) async fn index(Lookup { tree, .. }: Lookup) -> Result<Response, ApiError> {
    let mut paths = BTreeSet::new();
    for series in tree.series() {
        paths.extend(tree.leaves_of(series).into_iter().map(|leaf| leaf.path));
        if paths.len() > FOUND_MAX {
            return Err(too_many());
        }
    }
    Ok(json(&json!(paths)))
}

/// Lists the functions that targets may call, keyed by name, or by group and then name.
pub(super) async fn functions(parameters: Parameters) -> Response {
    let is_grouped =
        parameters.get("grouped").is_some_and(|text| ["1", "true"].contains(&text.to_lowercase().as_str()));
    let wanted = parameters.get("group");
    let mut all = serde_json::Map::new();
    let params = json!([{"name": "tagExpressions", "type": "string", "required": true, "multiple": true}]);
    let by_tag = json!({
        "name": "seriesByTag", "function": "seriesByTag(tagExpressions)", "description": "Selects series by tag.",
        "module": "metlog", "group": "Special", "params": params,
    });
    let specs = functions::all().map(functions::Spec::described).chain([by_tag]);
    for info in specs.filter(|info| wanted.is_none_or(|group| info["group"] == group)) {
        let (Some(name), Some(group)) = (info["name"].as_str(), info["group"].as_str()) else { continue };
        let name = name.to_owned();
        let group = group.to_owned();
        if is_grouped {
            all.entry(group).or_insert_with(|| json!({}))[&name] = info;
        } else {
            all.insert(name, info);
        }
    }
    json(&all.into())
}

pub(super) async fn function(Path(name): Path<String>) -> Result<Response, ApiError> {
    let spec = functions::find(&name);
    spec.map(|spec| json(&spec.described()))
        .ok_or_else(|| ApiError(StatusCode::NOT_FOUND, format!("Function not found: {name}")))
}

pub(super) async fn version() -> Response {
    json(&VERSION.into())
}
