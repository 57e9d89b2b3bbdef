//! Resolves the field names in a chart's settings to full names, and says which names the chart's rows lack.
//!
//! Take the key `field=ms`. If the rows have only `fields.db.ms`, the name `ms` resolves to that field. If they have
//! nothing like it, the name is [`Missing`]. A search and the key `by` find the fields of a short name in each row, so
//! they mean the same whatever fields the rows have.
//!
//! [`metlog_read::places`] has the rules. A name is resolved when it is typed, so that what is saved means the same in
//! a chart, a file and an alert.
use super::complete::{self, FIELDS_MAX, SAMPLE};
use super::typed::in_zone;
use crate::request::RequestContext;
use crate::text::visible;
use maud::{Html, html};
use metlog_read::filter::{Filter, typed};
use metlog_read::{as_typed, places};
use metlog_reports::chart::{Description, Field, Keys, Kind, MEASURE_KEYS, Metric, is_search, write_out};
use metlog_reports::user::USER_KEYS;
use metlog_reports::window::overlapping;
use std::time::Duration;

/// The time limit for reading the fields of the whole time range. After a timeout, names are resolved against the
/// fields of the newest rows only.
const TIME_MAX: Duration = Duration::from_secs(10);

/// A name that no row has.
pub(crate) struct Missing {
    /// The chart's key that holds the name.
    pub(crate) key: String,
    name: String,
    /// A similar name that the user may have meant.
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

    pub(crate) fn banner(&self) -> Html {
        html! { p.banner.warn {
            "None of these rows has the field " code { (visible(&self.name)) } "." (did_you_mean(self.meant.as_deref()))
        } }
    }
}

pub(super) fn did_you_mean(meant: Option<&str>) -> Html {
    html! { @if let Some(meant) = meant { " Did you mean " code { (visible(meant)) } "?" } }
}

pub(crate) struct Resolved {
    /// The keys, with searches written out and fields named in full.
    pub(crate) keys: Keys,
    pub(crate) missing: Vec<Missing>,
}

/// Resolves the keys that were typed into a form, against all rows of the chart's source in the time range.
pub(crate) async fn resolve(request: &RequestContext, keys: &Keys) -> Resolved {
    let keys = keys.written_out(|search| in_zone(search, request.calendar()));
    resolve_for(request, &keys, &keys.only(&["kind", "of", "type", "name"])).await
}

/// Like [`resolve`], for the keys in a URL. The searches there are already written out, and are left unchanged so that
/// the URL keeps its meaning.
pub(crate) async fn resolve_address(request: &RequestContext, keys: &Keys) -> Resolved {
    // Only another system's name for a column, and the name of a scraped label, can change under `by`.
    let is_final = |name: &String| places::full_name(keys.table(), name, &[]).is_none_or(|full| full == *name);
    let has_final_groups = keys.kind() != "scraped" && keys.all("by").iter().all(is_final);
    let is_kept = |key: &str| is_of_search(key) || (has_final_groups && key == "by");

    let resolved =
        resolve(request, &Keys::new(keys.pairs().filter(|(key, _)| !has_final_groups || *key != "by"))).await;
    let kept = keys.pairs().filter(|(key, _)| is_kept(key));
    let others = resolved.keys.pairs().filter(|(key, _)| !is_kept(key));
    let keys = Keys::new(others.chain(kept));

    let keys = match other_user_field(request, &keys).await {
        Some(field) => keys.with("user", field),
        None => keys,
    };
    Resolved { keys, missing: resolved.missing }
}

/// Returns the field that identifies the users of a funnel or of retention, if the chart names none and its first events
/// lack `user`. The chart must then name that field, because a saved chart without one always means `user`.
async fn other_user_field(request: &RequestContext, keys: &Keys) -> Option<&'static str> {
    if !matches!(keys.kind(), "funnel" | "retention") || keys.get("user").is_some() || keys.report().is_some() {
        return None;
    }

    let searches = ["filter", "step", "first"].into_iter().filter_map(|key| keys.get(key));
    let search = Vec::from_iter(searches.map(|search| format!("({search})"))).join(" ");
    let mut known = fields(request, &keys.only(&["of"]).with("filter", &search), Some(SAMPLE)).await?;
    known.extend(metlog_read::extract::fields_in(keys.get("filter").unwrap_or_default()));

    let table = keys.table();
    let is_there = |name: &&str| places::of(table, name, &[]).iter().any(|place| known.contains(place));
    USER_KEYS.into_iter().find(is_there).filter(|name| *name != "user")
}

/// Renders a warning for each field that a chart measures or groups by, and that none of its rows has.
pub(crate) async fn missing_fields(request: &RequestContext, keys: &Keys) -> Html {
    let missing = resolve_for(request, &without_searches(keys), keys).await.missing;
    html! { @for missing in missing { (missing.banner()) } }
}

/// Renders a warning if a chart's metric has no rows in the time range, for example because its name is mistyped.
pub(crate) async fn missing_metric(request: RequestContext, keys: Keys) -> Html {
    let metric = keys.only(&["kind", "type", "name"]);
    let is_missing = metric.get("name").is_some() && fields(&request, &metric, Some(1)).await.is_none();
    html! { @if is_missing { p.banner.warn { "No metric of this name and type has data in this time range." } } }
}

/// Returns true if the filter of a metric's chart has plain words that rule out all of the chart's metrics.
///
/// Metrics have no text, so words are matched against their names. For `api.time`, the word `timeout` leaves no rows.
/// The word `api` is harmless, and is often left over from the search that found the metric.
pub(crate) async fn has_stray_words(request: &RequestContext, keys: &Keys) -> bool {
    let has_variable = keys.get("find").is_some_and(|find| find.contains('$'));
    let chart = Description::from_keys(keys).ok().filter(|_| !has_variable);
    let Some(sql) = chart.and_then(|chart| chart.metric()?.matching_names_sql()) else { return false };
    request.query(&sql).await.is_ok_and(|rows| rows.is_empty())
}

/// Writes out the `typed` search for the rows of a chart. Fails with the first name that those rows lack.
pub(crate) async fn write_out_for(
    request: &RequestContext,
    chart: &Description,
    typed: &str,
) -> Result<String, Missing> {
    if let Some(report) = chart.keys.report() {
        return missing_column(request, report, typed).await.map_or(Ok(typed.to_owned()), Err);
    }

    let keys = chart.keys.only(&["kind", "of"]).with("filter", &in_zone(typed, request.calendar()));
    let Resolved { keys, missing } = resolve_for(request, &keys, &chart.keys).await;
    missing.into_iter().next().map_or(Ok(keys.get("filter").unwrap_or_default().to_owned()), Err)
}

/// Returns the first column that a search reads and that a report lacks. Other mistakes show when the chart is drawn.
async fn missing_column(request: &RequestContext, report: &str, search: &str) -> Option<Missing> {
    let filter = Filter::parse_own_columns(search).ok()?;
    let columns = complete::columns_of(request, report).await.ok()?;
    let name = filter.own_columns().into_iter().find(|name| columns.iter().all(|column| column != name))?;
    Some(Missing { key: "filter".to_owned(), name: name.to_owned(), meant: None, is_explicit: false })
}

fn is_of_search(key: &str) -> bool {
    is_search(key) || key == as_typed::KEY
}

fn without_searches(keys: &Keys) -> Keys {
    Keys::new(keys.pairs().filter(|(key, _)| !is_of_search(key)))
}

/// Resolves `keys` against the rows of the chart `source`, reading as little as possible.
///
/// Reads no rows if the result cannot depend on which fields exist. Otherwise reads the newest rows, and the whole time
/// range only if those leave a doubt.
async fn resolve_for(request: &RequestContext, keys: &Keys, source: &Keys) -> Resolved {
    // A report's names are those of its columns, and the query refuses an unknown one.
    if source.report().is_some() {
        return Resolved { keys: keys.clone(), missing: Vec::new() };
    }

    // A result is final if no name is missing, and no measured or grouping field had to be renamed.
    let is_settled = |it: &Resolved| it.missing.is_empty() && without_searches(&it.keys) == without_searches(keys);
    let needs_fields = !is_settled(&among(keys, &[], true));
    let searches = [keys, source].map(|keys| keys.get("filter").unwrap_or_default());
    let extracted = searches.map(metlog_read::extract::fields_in).concat();
    let with_extracted = |stored: Vec<String>| [stored, extracted.clone()].concat();
    let newest = if needs_fields { fields(request, source, Some(SAMPLE)).await.map(with_extracted) } else { None };
    let Some(newest) = newest else { return among(keys, &[], false) };
    let resolved = among(keys, &newest, newest.len() < FIELDS_MAX);
    if is_settled(&resolved) {
        return resolved;
    }
    // A name is missing from the newest rows, or was replaced with a longer one. An older row may still have the name
    // exactly as typed, so check the whole range.
    let all = tokio::time::timeout(TIME_MAX, fields(request, source, None)).await.ok().flatten().map(with_extracted);
    all.map_or(resolved, |all| among(keys, &all, all.len() < FIELDS_MAX))
}

/// Resolves `keys` for rows with the `known` fields. `are_all` means that this list is complete. Otherwise a name that
/// is not in the list may still exist, so a measured or grouping field is left as typed.
fn among(keys: &Keys, known: &[String], are_all: bool) -> Resolved {
    let table = keys.table();
    let mut missing = Vec::new();
    let mut pairs = Vec::new();
    for (key, value) in keys.pairs() {
        let mut lacking = Vec::new();
        let mut resolved = value.to_owned();
        if is_search(key) {
            let written = write_out(table, value);
            // If the search does not parse, report its unknown names even when `known` is incomplete. For example,
            // `severity<=error` is invalid for spans, whichever fields they have. A search with a `$variable` cannot be
            // judged before the variable is filled in.
            if are_all || (!value.contains('$') && Filter::parse(table, &written).is_err()) {
                lacking = typed::missing_names(table, value, known);
            }
        } else if let Some(field) = field_in(keys, key, value).filter(|_| are_all) {
            match field.full_name(known) {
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
    let keys = Keys::new(pairs.iter().map(|(key, value)| (*key, value.as_str())));
    Resolved { keys: keys.written_out(|search| write_out(table, search)), missing }
}

/// Returns the field that a key's value names, if the chart reads that field. For example, a form still sends
/// `field=ms` after the user has switched the measure to a count, which reads no field.
fn field_in(keys: &Keys, key: &str, value: &str) -> Option<Field> {
    let measure = MEASURE_KEYS.iter().find(|[_, field, _]| *field == key).and_then(|[measure, ..]| keys.get(measure));
    let is_read = match (keys.kind(), key) {
        _ if value.trim().starts_with('$') => false,
        ("scraped", "by") => return Some(Metric::field(value)),
        ("metric", "by") => return Some(Metric::field(value).for_groups()),
        ("measure" | "ratio" | "funnel", "by") => return Some(Field::new(keys.table(), value).for_groups()),
        ("histogram", "field") | ("funnel" | "retention", "user") => true,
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
            let within = format!("{} and {}", overlapping(&request.range, request.now), metric.condition(None));
            // Listing a metric's series costs less than finding its newest rows.
            return complete::fields_where(request, table, &within, None).await.ok()?;
        }
        _ => {
            let own = Filter::parse(table, chart.get("filter").unwrap_or_default()).ok()?;
            format!("{} and ({})", request.range.condition("timestamp"), own.to_sql())
        }
    };
    complete::fields_where(request, table, &within, newest).await.ok()?
}
