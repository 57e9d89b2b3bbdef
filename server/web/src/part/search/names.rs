//! Resolves the names in a chart's keys against the fields that its rows have, and says which names the rows lack.
//!
//! [`metlog_read::places`] has the rules. A name is resolved when it is typed, so that what is saved means the same in
//! a chart, a file and an alert.
use super::complete::{self, FIELDS_MAX, SAMPLE};
use super::typed::has_short_names;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Markup, html};
use metlog_read::filter::{Filter, typed};
use metlog_read::places;
use metlog_reports::chart::{Description, Field, Keys, Kind, MEASURE_KEYS, Metric, is_search, write_out};
use metlog_reports::window::overlapping;
use std::time::Duration;

/// How long the fields of a whole time range may take to read. After that, the newest rows decide.
const TIME_MAX: Duration = Duration::from_secs(10);

/// A name that no row has.
pub(crate) struct Missing {
    /// The chart's key that holds the name.
    pub(crate) key: String,
    name: String,
    meant: Option<String>,
    /// True if the name has a prefix, as in `fields.panic`, and so will match the rows that get the field later.
    pub(crate) is_explicit: bool,
}

impl Missing {
    /// Returns words such as `no field verson. Did you mean version?`.
    pub(crate) fn in_short(&self) -> String {
        let meant = self.meant.as_ref().map(|meant| format!(". Did you mean {meant}?"));
        format!("no field {}{}", self.name, meant.unwrap_or_default())
    }

    pub(crate) fn banner(&self) -> Markup {
        html! { p.banner.warn {
            "None of these rows has the field " code { (visible(&self.name)) } "." (did_you_mean(self.meant.as_deref()))
        } }
    }
}

pub(super) fn did_you_mean(meant: Option<&str>) -> Markup {
    html! { @if let Some(meant) = meant { " Did you mean " code { (visible(meant)) } "?" } }
}

pub(crate) struct Resolved {
    /// The keys, with searches written out and fields named in full.
    pub(crate) keys: Keys,
    pub(crate) missing: Vec<Missing>,
}

/// Resolves the keys that were typed into a form, against all rows of the chart's source in the time range.
pub(crate) async fn resolve(request: &RequestContext, keys: &Keys) -> Resolved {
    resolve_for(request, keys, &keys.only(&["kind", "of", "type", "name"])).await
}

/// Like [`resolve`], for the keys in an address, whose searches are filters already and must keep their meaning.
pub(crate) async fn resolve_address(request: &RequestContext, keys: &Keys) -> Resolved {
    let resolved = resolve(request, keys).await;
    let searches = keys.pairs().filter(|(key, _)| is_search(key));
    let others = resolved.keys.pairs().filter(|(key, _)| !is_search(key));
    Resolved { keys: Keys::new(others.chain(searches)), missing: resolved.missing }
}

/// Renders a warning for each field that a chart measures or groups by, and that none of its rows has.
pub(crate) async fn missing_fields(request: &RequestContext, keys: &Keys) -> Markup {
    let missing = resolve_for(request, &without_searches(keys), keys).await.missing;
    html! { @for missing in missing { (missing.banner()) } }
}

/// Renders a warning if a chart's metric has no rows at all, as after a slip in its name or type.
pub(crate) async fn missing_metric(request: RequestContext, keys: Keys) -> Markup {
    let metric = keys.only(&["kind", "type", "name"]);
    let is_missing = metric.get("name").is_some() && fields(&request, &metric, Some(1)).await.is_none();
    html! { @if is_missing { p.banner.warn { "No metric of this name and type has data in this time range." } } }
}

/// Returns true if the filter of a metric's chart has words that the metric's name lacks. A word that the name has is
/// harmless, and is left over from finding the metric in Metrics.
pub(crate) async fn has_stray_words(request: &RequestContext, keys: &Keys) -> bool {
    let has_variable = keys.get("find").is_some_and(|find| find.contains('$'));
    let chart = Description::from_keys(keys).ok().filter(|_| !has_variable);
    let Some(sql) = chart.and_then(|chart| chart.metric()?.matching_names_sql()) else { return false };
    request.query(&sql).await.is_ok_and(|rows| rows.is_empty())
}

/// Writes out a search for the rows of a chart, unless those rows lack one of its names.
pub(crate) async fn write_out_for(
    request: &RequestContext,
    chart: &Description,
    typed: &str,
) -> Result<String, Missing> {
    let keys = chart.keys.only(&["kind", "of"]).with("filter", typed);
    let Resolved { keys, missing } = resolve_for(request, &keys, &chart.keys).await;
    missing.into_iter().next().map_or(Ok(keys.get("filter").unwrap_or_default().to_owned()), Err)
}

fn without_searches(keys: &Keys) -> Keys {
    Keys::new(keys.pairs().filter(|(key, _)| !is_search(key)))
}

/// Resolves `keys` against the rows of the chart `source`. Reads no rows if all names are columns, and only the newest
/// rows if they have every name.
async fn resolve_for(request: &RequestContext, keys: &Keys, source: &Keys) -> Resolved {
    let is_short = |(key, text): (&str, &str)| is_search(key) && has_short_names(keys.table(), text);
    let is_settled = |it: &Resolved| it.missing.is_empty() && without_searches(&it.keys) == without_searches(keys);
    let needs_fields = keys.pairs().any(is_short) || !is_settled(&among(keys, &[], true));
    let newest = if needs_fields { fields(request, source, Some(SAMPLE)).await } else { None };
    let Some(newest) = newest else { return among(keys, &[], false) };
    let resolved = among(keys, &newest, newest.len() < FIELDS_MAX);
    if is_settled(&resolved) {
        return resolved;
    }
    // Only the whole range shows that no row has a field under the very name that was typed.
    let all = tokio::time::timeout(TIME_MAX, fields(request, source, None)).await.ok().flatten();
    all.map_or(resolved, |all| among(keys, &all, all.len() < FIELDS_MAX))
}

/// Resolves `keys` for rows with the `known` fields. Unless these `are_all` fields, other names may exist too.
fn among(keys: &Keys, known: &[String], are_all: bool) -> Resolved {
    let table = keys.table();
    let mut missing = Vec::new();
    let mut pairs = Vec::new();
    for (key, value) in keys.pairs() {
        let mut lacking = Vec::new();
        let mut resolved = value.to_owned();
        if is_search(key) {
            resolved = write_out(table, value, known);
            // `severity<=error` is no valid filter for spans, whichever fields they have.
            if are_all || (!value.contains('$') && Filter::parse(table, &resolved).is_err()) {
                lacking = typed::missing_names(table, value, known);
            }
        } else if let Some(field) = field_in(keys, key, value).filter(|_| are_all) {
            match field.full_name(table, known) {
                Some(name) if name != field.name => resolved = name,
                Some(_) => {}
                None => lacking.push(field.name),
            }
        }
        pairs.push((key, resolved));
        missing.extend(lacking.into_iter().map(|name| {
            let meant = places::suggestion(table, &name, known);
            Missing { key: key.to_owned(), is_explicit: places::key_of(table, &name).is_some(), meant, name }
        }));
    }
    Resolved { keys: Keys::new(pairs.iter().map(|(key, value)| (*key, value.as_str()))), missing }
}

/// Returns the field that a key's value names, if the chart reads it. A form keeps a field even for a count.
fn field_in(keys: &Keys, key: &str, value: &str) -> Option<Field> {
    let measure = MEASURE_KEYS.iter().find(|[_, field, _]| *field == key).and_then(|[measure, ..]| keys.get(measure));
    let is_read = match (keys.kind(), key) {
        _ if value.trim().starts_with('$') => false,
        ("metric" | "scraped", "by") => return Some(Metric::field(value)),
        ("histogram", "field") | ("funnel" | "retention", "user") | ("measure" | "ratio" | "funnel", "by") => true,
        _ => measure.is_some_and(|measure| !["count", "rate"].contains(&measure)),
    };
    is_read.then(|| Field::new(keys.table(), value))
}

/// Reads the fields of a chart's rows, or of the `newest` rows. Returns `None` if there are no rows to tell by.
async fn fields(request: &RequestContext, chart: &Keys, newest: Option<usize>) -> Option<Vec<String>> {
    let table = chart.table();
    let within = match Description::from_keys(&chart.clone().with("by", "")).map(|chart| chart.kind) {
        Ok(Kind::Scraped(scraped)) => {
            let rows = request.run(&scraped.labels(&request.range)).await.ok().filter(|rows| !rows.is_empty())?;
            return Some(rows.schema.fields().iter().map(|label| format!("tags.{}", label.name())).collect());
        }
        Ok(Kind::Metric(metric)) => {
            format!("{} and {}", overlapping(&request.range, request.now), metric.condition(None))
        }
        _ => {
            let own = Filter::parse(table, chart.get("filter").unwrap_or_default()).ok()?;
            format!("{} and ({})", request.range.condition("timestamp"), own.to_sql())
        }
    };
    complete::fields_where(request, table, &within, newest).await.ok()?
}
