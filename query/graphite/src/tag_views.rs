//! Serves `/tags` and the paths below it, which list tags, their values, the series that have given tags, and
//! suggestions for autocompletion. The responses speak of Graphite paths, which include their tags: `a.b;env=prod`.
use super::find::Lookup;
use super::functions::compile;
use super::names;
use super::request::{ApiError, Parameters, json};
use super::tags::{self, Tagged};
use super::tree::Tree;
use axum::extract::Path;
use axum::http::StatusCode;
use axum::response::Response;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Default number of suggestions.
const SUGGESTIONS: i64 = 100;
/// The largest `limit` that takes effect. A request for more gets this many results at most.
const LIST_MAX: i64 = names::SERIES_MAX as i64;

fn limit(parameters: &Parameters, default: i64) -> Result<usize, ApiError> {
    Ok(parameters.integer("limit", default)?.clamp(0, LIST_MAX) as usize)
}

/// Returns a test for the `filter` parameter, a regular expression anchored at the start. Without the parameter,
/// everything passes.
fn filter(parameters: &Parameters) -> Result<impl Fn(&str) -> bool, ApiError> {
    let regex = parameters.get("filter").map(|text| compile(&format!("^(?:{text})"))).transpose();
    let regex = regex.map_err(ApiError::request)?;
    Ok(move |text: &str| regex.as_ref().is_none_or(|regex| regex.is_match(text)))
}

pub(super) async fn tags(Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&listed(&tree, &parameters)?))
}

/// Returns the body of `/tags`: the tag names that pass the filter.
pub(super) fn listed(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let is_meant = filter(parameters)?;
    let limit = limit(parameters, LIST_MAX)?;
    let all = tags::all(tree);
    let list: Vec<_> = all.iter().filter(|tag| is_meant(tag)).take(limit).map(|tag| json!({"tag": tag})).collect();
    Ok(list.into())
}

pub(super) async fn tag(Path(tag): Path<String>, Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&of_tag(&tree, &tag, &parameters)?))
}

/// Returns the body of `/tags/{tag}`: the tag's values, each with the number of paths that have it.
pub(super) fn of_tag(tree: &Tree, tag: &str, parameters: &Parameters) -> Result<Value, ApiError> {
    let is_meant = filter(parameters)?;
    let limit = limit(parameters, LIST_MAX)?;
    let values = tags::values(tree, tag);
    if values.is_empty() {
        return Err(ApiError(StatusCode::NOT_FOUND, format!("no series has the tag `{tag}`")));
    }
    let values = values.iter().filter(|(value, _)| is_meant(value)).take(limit);
    let values: Vec<_> = values.map(|(value, count)| json!({"value": value, "count": count})).collect();
    Ok(json!({"tag": tag, "values": values}))
}

fn conditions(parameters: &Parameters) -> Result<Option<Tagged>, ApiError> {
    let expressions = parameters.all("expr");
    if expressions.is_empty() {
        return Ok(None);
    }
    Tagged::new(expressions.iter().map(String::as_str)).map(Some).map_err(ApiError::request)
}

pub(super) async fn find_series(Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&series(&tree, &parameters)?))
}

/// Returns the body of `/tags/findSeries`: the sorted paths that match the `expr` parameters.
pub(super) fn series(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let tagged = conditions(parameters)?.ok_or_else(|| ApiError::request("no tag expressions specified"))?;
    let paths: BTreeSet<String> = paths(&tagged, tree).into_iter().collect();
    Ok(json!(paths))
}

fn paths(tagged: &Tagged, tree: &Tree) -> Vec<String> {
    tagged.find(tree).into_iter().map(|leaf| leaf.path).collect()
}

fn tags_of(path: &str) -> &str {
    path.split_once(';').map_or("", |(_, tags)| tags)
}

pub(super) async fn complete_tags(Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&suggested_tags(&tree, &parameters)?))
}

/// Suggests tags that start with `tagPrefix`. Given `expr` parameters, only the tags of matching series are suggested,
/// and tags that the expressions already use are left out.
pub(super) fn suggested_tags(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let limit = limit(parameters, SUGGESTIONS)?;
    let prefix = parameters.get("tagPrefix").unwrap_or_default();
    let mut found: BTreeSet<String> = BTreeSet::new();
    match conditions(parameters)? {
        None => found.extend(tags::all(tree)),
        Some(tagged) => {
            for path in paths(&tagged, tree) {
                let names = tags::pairs(tags_of(&path)).into_keys().chain(["name"]);
                found.extend(names.filter(|tag| !tagged.names(tag)).map(str::to_owned));
            }
        }
    }
    let found: Vec<_> = found.into_iter().filter(|tag| tag.starts_with(prefix)).take(limit).collect();
    Ok(json!(found))
}

pub(super) async fn complete_values(Lookup { tree, parameters }: Lookup) -> Result<Response, ApiError> {
    Ok(json(&suggested_values(&tree, &parameters)?))
}

/// Suggests values of a tag that start with `valuePrefix`, from the series that match all `expr` parameters, if there
/// are any.
pub(super) fn suggested_values(tree: &Tree, parameters: &Parameters) -> Result<Value, ApiError> {
    let limit = limit(parameters, SUGGESTIONS)?;
    let tag = parameters.get("tag").filter(|tag| !tag.is_empty());
    let tag = tag.ok_or_else(|| ApiError::request("no tag specified"))?;
    let prefix = parameters.get("valuePrefix").unwrap_or_default();
    let mut found: BTreeSet<String> = BTreeSet::new();
    match conditions(parameters)? {
        None => found.extend(tags::values(tree, tag).into_keys()),
        Some(tagged) => {
            for path in paths(&tagged, tree) {
                let own = tags::pairs(tags_of(&path));
                let value = if tag == "name" { Some(tags::name_of(&path)) } else { own.get(tag).copied() };
                found.extend(value.map(str::to_owned));
            }
        }
    }
    let found: Vec<_> = found.into_iter().filter(|value| value.starts_with(prefix)).take(limit).collect();
    Ok(json!(found))
}
