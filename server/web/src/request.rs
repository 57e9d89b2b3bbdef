//! A request for a *view*, a page of the web UI: the state in its URL, and links that preserve that state.
pub(crate) mod scope;

use crate::query::{ResultSet, ViewError};
use crate::site::Site;
use arrow::array::RecordBatch;
use axum::extract::FromRequestParts;
use axum::http::header::{ACCEPT, COOKIE};
use axum::http::request::Parts;
use futures::future::{BoxFuture, FutureExt};
use maud::{Html, html};
use metlog_engine::{Batches, Error, ErrorKind, Permissions, Pool, Query};
use metlog_read::as_typed;
use metlog_reports::calendar::Calendar;
use metlog_reports::incidents::Reader;
use metlog_reports::period::Shift;
use metlog_reports::range::{Micros, Range, Zone};
use metlog_reports::statement::{Language, Prepared, Statement};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use scope::Scope;
use std::sync::Arc;

pub use metlog_read::Session;

/// Defines which characters stay unescaped in a query string.
const KEPT: AsciiSet =
    NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'*').remove(b',').remove(b':');

/// The URL parameter with the range that the user had chosen before a click set another, as in `-1h..now`.
pub(crate) const BACK: &str = "back-to";

/// The user, time range and parameters of a request for a view. Views also run queries and build links through this
/// type.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The page's data sources.
    pub site: Site,
    /// The user's rights, which govern everything shown: queries, live rows, senders, counts.
    pub rights: Permissions,
    /// The path of the request's URL, without the query string.
    pub path: String,
    /// The decoded URL parameters, in order. Names may repeat.
    pub parameters: Vec<(String, String)>,
    /// When the request arrived, in µs since 1970 UTC.
    pub now: Micros,
    /// The time range from the URL, or the default if that range is missing or invalid.
    pub range: Range,
    /// The error message, if the URL's range is invalid.
    pub range_error: Option<String>,
    /// The zone that times are shown in.
    pub zone: Zone,
    /// True if the user logged in through the form, and so can log out.
    pub has_session: bool,
    /// What the page is narrowed to.
    pub(crate) scope: Scope,
    /// The page's range as a value of [`BACK`]. It stays when a part of the page reads another range.
    pub(crate) own_range: String,
}

impl FromRequestParts<Site> for RequestContext {
    type Rejection = <Permissions as FromRequestParts<Site>>::Rejection;

    async fn from_request_parts(parts: &mut Parts, site: &Site) -> Result<RequestContext, Self::Rejection> {
        let rights = Permissions::from_request_parts(parts, site).await?;
        let now = chrono::Utc::now().timestamp_micros();
        let mut parameters = pairs(parts.uri.query().unwrap_or_default());
        let is_browser = parts.headers.get(ACCEPT).is_some_and(|types| types.as_bytes().starts_with(b"text/html"));
        // If the URL names no zone, or only `local`, take the zone from the cookie. A browser without a zone in either
        // place gets UTC.
        let implied = match first_value(&parameters, "zone") {
            None => remembered_zone(parts).or(is_browser.then_some(Zone::Utc.name())),
            Some("local") => remembered_zone(parts),
            Some(_) => None,
        };
        if let Some(zone) = implied {
            // Add the zone to the parameters, so that every link on the page names it. Days then begin at the same time
            // for everyone with whom a link is shared.
            parameters.retain(|(key, _)| key != "zone");
            parameters.push(("zone".to_owned(), zone.to_owned()));
        }
        let request = RequestContext::from_parameters(site.clone(), rights, parts.uri.path(), parameters, now);
        Ok(RequestContext { has_session: parts.extensions.get::<Session>().is_some(), ..request })
    }
}

fn first_value<'p>(parameters: &'p [(String, String)], name: &str) -> Option<&'p str> {
    parameters.iter().find(|(key, value)| key == name && !value.is_empty()).map(|(_, value)| value.as_str())
}

/// Writes a range as a value of [`BACK`].
fn ends(from: &str, to: &str) -> String {
    format!("{from}..{}", if to.is_empty() { "now" } else { to })
}

/// Returns the browser's time zone if the user has chosen local times. `time.js` sets the cookie.
fn remembered_zone(parts: &Parts) -> Option<&str> {
    let headers = parts.headers.get_all(COOKIE).iter().filter_map(|value| value.to_str().ok());
    let name = headers.flat_map(|all| all.split(';')).find_map(|cookie| cookie.trim().strip_prefix("metlog_zone="))?;
    Calendar::from_name(name).map(|_| name)
}

impl RequestContext {
    /// Creates the context for a URL's path and query string at the time `now`.
    pub fn new(site: Site, rights: Permissions, path: &str, query: &str, now: Micros) -> RequestContext {
        RequestContext::from_parameters(site, rights, path, pairs(query), now)
    }

    fn from_parameters(
        site: Site,
        rights: Permissions,
        path: &str,
        parameters: Vec<(String, String)>,
        now: Micros,
    ) -> RequestContext {
        let find = |name: &str| first_value(&parameters, name);
        let calendar = find("zone").and_then(Calendar::from_name);
        let from = find("from").unwrap_or(metlog_reports::range::FROM);
        let range = Range::read_in(calendar.unwrap_or_default(), from, find("to").unwrap_or("now"), now);
        let zone = if calendar.is_some() || find("zone") == Some("local") { Zone::Local } else { Zone::Utc };
        let range_error = range.as_ref().err().map(ToString::to_string);
        let range = range.unwrap_or_else(|_| Range::usual(now));
        RequestContext {
            site,
            rights,
            path: path.to_owned(),
            scope: Scope::from_address(path, &parameters),
            own_range: ends(&range.from, &range.to),
            parameters,
            now,
            range,
            range_error,
            zone,
            has_session: false,
        }
    }

    /// Returns the calendar of the user's time zone, which determines where days begin.
    pub(crate) fn calendar(&self) -> Calendar {
        self.get("zone").and_then(Calendar::from_name).unwrap_or_default()
    }

    /// Returns the shift that maps the time range to the previous period.
    pub(crate) fn shift(&self) -> Shift {
        Shift::new(&self.range, self.calendar(), self.now)
    }

    /// Returns the starts of the buckets that overlap the time range.
    pub(crate) fn bucket_starts(&self, seconds: i64) -> Vec<Micros> {
        self.calendar().starts(seconds, self.range.start..self.range.end)
    }

    /// Returns the first non-empty value of a URL parameter.
    pub fn get(&self, name: &str) -> Option<&str> {
        first_value(&self.parameters, name)
    }

    /// Returns all non-empty values of a URL parameter.
    pub fn all<'v>(&'v self, name: &'v str) -> impl Iterator<Item = &'v str> {
        self.parameters
            .iter()
            .filter(move |(key, value)| key == name && !value.is_empty())
            .map(|(_, value)| value.as_str())
    }

    /// Returns the URL for a path, with this page's range, zone and [scope], and the parameters in `more`. A parameter
    /// in `more` replaces one of the same name. A search also gets the texts that were typed.
    pub fn link(&self, path: &str, more: &[(&str, &str)]) -> String {
        let carried = self.scope.parameters(path, more);
        let more =
            Vec::from_iter(more.iter().copied().chain(carried.iter().map(|(key, value)| (*key, value.as_str()))));
        let searches = Vec::from_iter(more.iter().filter(|(key, value)| scope::is_box(key) && !value.is_empty()));

        let is_kept =
            |key: &str| matches!(key, "from" | "to" | "zone") || (!searches.is_empty() && key == as_typed::KEY);
        let frame = self.parameters.iter().filter(|(key, _)| is_kept(key));
        let kept = frame.filter(|(key, _)| more.iter().all(|(other, _)| other != key));
        let mut all = Vec::from_iter(kept.map(|(key, value)| (key.as_str(), value.as_str())));
        all.extend(&more);

        // `service=shop` reads well enough where the link itself has written it.
        let mut terms = Vec::from_iter(searches.iter().flat_map(|(_, search)| scope::typed_terms(search)));
        let is_plain = carried.is_empty() && terms.iter().all(|term| term.starts_with("service:"));
        let typed = Vec::from_iter(all.iter().filter(|(key, _)| *key == as_typed::KEY).flat_map(|it| it.1.split(' ')));
        terms.retain(|term| !is_plain && !term.split(' ').all(|word| typed.contains(&word)));
        let terms = terms.join(" ");

        address(path, all.into_iter().chain([(as_typed::KEY, terms.as_str()), (BACK, self.back_from(&more))]))
    }

    /// Returns the value of [`BACK`] for a click that sets a time range.
    pub(crate) fn way_back(&self) -> &str {
        self.get(BACK).unwrap_or(&self.own_range)
    }

    /// Returns the value of [`BACK`] for a link with these parameters, which is empty if it needs no way back.
    fn back_from(&self, parameters: &[(&str, &str)]) -> &str {
        let given = |name: &str| parameters.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);

        match given("from").filter(|from| ends(from, given("to").unwrap_or_default()) != self.own_range) {
            None => self.get(BACK).unwrap_or_default(),
            Some(from) if from.starts_with(|first: char| first.is_ascii_digit()) => self.way_back(),
            Some(_) => "",
        }
    }

    /// Like `link`, but with an explicit range even if this URL has none, since the other view can have another
    /// default.
    pub(crate) fn link_with_range(&self, path: &str, more: &[(&str, &str)]) -> String {
        let range =
            [("from", self.range.from.as_str()), ("to", if self.range.to == "now" { "" } else { &self.range.to })];
        self.link(path, &[&range, more].concat())
    }

    /// Sets the start of the time range, unless the URL gives one.
    pub(crate) fn begin_at(&mut self, from: &str) {
        if self.get("from").is_none()
            && let Ok(range) = Range::read_in(self.calendar(), from, self.get("to").unwrap_or("now"), self.now)
        {
            self.set_range(range);
            self.range_error = None;
        }
    }

    pub(crate) fn set_range(&mut self, range: Range) {
        self.own_range = ends(&range.from, &range.to);
        self.range = range;
    }

    /// Applies the time range that a report or a dashboard was saved with, unless the URL gives one.
    pub(crate) fn open_saved(&mut self, from: Option<&str>, to: Option<&str>) {
        let from = from.unwrap_or(metlog_reports::range::FROM);
        if self.get("from").is_some() || self.get("to").is_some() {
            self.begin_at(from);
            return;
        }
        match Range::read_in(self.calendar(), from, to.unwrap_or("now"), self.now) {
            Ok(range) => self.set_range(range),
            Err(error) => self.range_error = Some(error.to_string()),
        }
    }

    /// Returns this request's URL with some parameters replaced. All existing values of each changed name are removed,
    /// so an empty value deletes a parameter.
    pub(crate) fn here_with(&self, changes: &[(&str, &str)]) -> String {
        self.moved_to(&self.path, changes)
    }

    /// Like [`RequestContext::here_with`], for another path.
    pub(crate) fn moved_to(&self, path: &str, changes: &[(&str, &str)]) -> String {
        let kept = self.parameters.iter().filter(|(key, _)| changes.iter().all(|(changed, _)| changed != key));
        let kept = kept.map(|(key, value)| (key.as_str(), value.as_str()));
        address(path, kept.chain(changes.iter().copied()))
    }

    /// Renders hidden inputs, with which a form keeps the URL parameters whose names `is_kept` accepts.
    pub(crate) fn hidden(&self, is_kept: impl Fn(&str) -> bool) -> Html {
        html! { @for (key, value) in self.parameters.iter().filter(|(key, value)| is_kept(key) && !value.is_empty()) {
            input type="hidden" name=(key) value=(value);
        } }
    }

    /// Like [`RequestContext::hidden`], for the time range, the zone and the parameters in `more`.
    pub(crate) fn frame(&self, more: &[&str]) -> Html {
        self.hidden(|key| ["from", "to", "zone", BACK].contains(&key) || more.contains(&key))
    }

    /// Runs a query as the requesting user. Dropping the future cancels the query.
    ///
    /// # Errors
    /// If the query fails, or this server cannot run SQL.
    pub async fn query(&self, sql: &str) -> Result<ResultSet, ViewError> {
        let _turn = crate::round::turn(sql).await;
        Ok(self.rows(Query::batches(sql, &self.rights)).await?)
    }

    /// Runs a prepared query in SQL or PromQL.
    pub(crate) async fn run(&self, prepared: &Prepared) -> Result<ResultSet, ViewError> {
        let query = self.query_of(prepared, Query::batches).await?;
        let _turn = crate::round::turn(&prepared.filled.sql).await;
        Ok(self.rows(query).await?)
    }

    /// Runs SQL with the parameters for a time range and the user's time zone filled in.
    pub(crate) async fn query_over(&self, sql: String, range: &Range) -> Result<ResultSet, ViewError> {
        self.run(&Statement { language: Language::Sql, text: sql }.over(range)).await
    }

    /// Builds the [completed](RequestContext::completed) query to send to a query worker.
    ///
    /// `make` is [`Query::batches`] for a result in memory, or [`Query::streamed`].
    pub(crate) async fn query_of(
        &self,
        prepared: &Prepared,
        make: fn(String, &Permissions) -> Query,
    ) -> Result<Query, Error> {
        self.completed(prepared).await?.query(make, &self.rights)
    }

    /// Returns a query with the time zone filled in. If the query uses the table `:new_exceptions` or `:incidents`, looks
    /// up that table's rows and fills them in too.
    pub(crate) async fn completed(&self, prepared: &Prepared) -> Result<Prepared, Error> {
        self.check_range()?;
        let library = self.site.alerts.as_ref().map(|alerts| alerts.library().clone()).unwrap_or_default();
        let prepared = prepared.in_zone(self.calendar()).with_exceptions(&self.runner(), &library, None).await?;
        let (prepared, _) = prepared.with_incidents(&self.incident_reader()).await?;
        Ok(prepared)
    }

    /// Returns a reader of incidents that has the requesting user's permissions.
    pub(crate) fn incident_reader(&self) -> Reader<'_> {
        let run = |prepared: Prepared| {
            let request = self.clone();
            async move { Ok(request.rows(prepared.query(Query::batches, &request.rights)?).await?.batches) }.boxed()
        };
        let baselines = self.site.alerts.as_ref().map(|alerts| alerts.baselines());
        Reader { run: Box::new(run), user: &self.rights, is_partial: &crate::partial::is_noted, baselines }
    }

    /// Returns a function that runs SQL like [`RequestContext::query`], for code outside the web UI.
    pub(crate) fn runner(
        &self,
    ) -> impl Fn(String) -> BoxFuture<'static, Result<Vec<RecordBatch>, Error>> + Send + Sync {
        |sql| {
            let request = self.clone();
            async move { Ok(request.rows(Query::batches(sql, &request.rights)).await?.batches) }.boxed()
        }
    }

    /// Fails if the time range cannot be read, so that no result is for another range than was asked for. An unknown
    /// zone moves the range too. A page says that it shows UTC, but a download cannot.
    fn check_range(&self) -> Result<(), Error> {
        let unknown = self.get("zone").filter(|name| self.zone == Zone::Utc && *name != Zone::Utc.name());
        let why = match (&self.range_error, unknown) {
            (Some(why), _) => format!("the time range cannot be read: {why}"),
            (None, Some(zone)) if !crate::partial::can_be_shown() => {
                format!("the time zone `{zone}` is unknown: write utc, or a name such as Asia/Tokyo")
            }
            _ => return Ok(()),
        };
        Err(Error::new(ErrorKind::Request, why))
    }

    /// Returns the workers that run queries, unless this server has none, or the time range cannot be read.
    pub(crate) fn pool(&self) -> Result<&Arc<Pool>, Error> {
        self.check_range()?;
        let message = "SQL is not available: this server was started with `metlog listen`";
        self.site.pool.as_ref().ok_or_else(|| Error::new(ErrorKind::Request, message))
    }

    /// Runs a query. If some rows cannot be read, a section of a page gets the remaining rows and a banner. Any other
    /// caller, such as a download, gets an error.
    async fn rows(&self, query: Query) -> Result<ResultSet, Error> {
        let rows = crate::round::query(self.pool()?, query).await?;
        let Batches { schema, batches, partial } = match crate::partial::can_be_shown() {
            true => rows.report(|reason| crate::partial::note(Some(reason))),
            false => rows.complete()?,
        };
        Ok(ResultSet { schema, batches, partial })
    }
}

/// Builds a URL, omitting parameters without a value.
pub fn address<'a>(path: &str, parameters: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut out = path.to_owned();
    for (key, value) in parameters.filter(|(_, value)| !value.is_empty()) {
        out.push(if out.contains('?') { '&' } else { '?' });
        out.extend(utf8_percent_encode(key, &KEPT));
        out.push('=');
        out.extend(utf8_percent_encode(value, &KEPT));
    }
    out
}

/// Encodes user-supplied text as a path segment.
pub fn segment(text: &str) -> String {
    utf8_percent_encode(text, &KEPT).to_string()
}

/// Parses the parameters of a query string or form.
pub fn pairs(query: &str) -> Vec<(String, String)> {
    form_urlencoded::parse(query.as_bytes()).into_owned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(query: &str) -> RequestContext {
        let site = Site::new(None, None, None, String::new());
        RequestContext::new(site, Permissions::everything(), "/messages", query, 1_767_323_045_000_000)
    }

    #[test]
    fn links_to_pages_without_a_scope_keep_only_range_and_zone() {
        let request = request("from=-3h&zone=local&filter=type%3Dlogin+and+x&to=");
        assert_eq!(request.get("filter"), Some("type=login and x"));
        assert_eq!(
            request.link("/explore", &[("sql", "select '1' & 2")]),
            "/explore?from=-3h&zone=local&sql=select%20%271%27%20%26%202"
        );
        assert_eq!(
            request.here_with(&[("from", "-1h"), ("zone", "")]),
            "/messages?filter=type%3Dlogin%20and%20x&from=-1h"
        );
    }

    #[test]
    fn a_link_has_the_scope_in_the_form_of_the_page_that_it_leads_to() {
        let request = request("filter=type=login+field.env=live+service=cart");
        let link = |path: &str, more: &[(&str, &str)]| {
            let address = request.link(path, more);
            let parameters = pairs(address.split_once('?').unwrap_or_default().1);
            Vec::from_iter(parameters.iter().map(|(key, value)| format!("{key}: {value}"))).join(", ")
        };

        let typed = "as: service:cart env:live";
        assert_eq!(link("/exceptions", &[]), "service: cart, environment: live");
        assert_eq!(link("/services", &[("service", "")]), "environment: live");
        assert_eq!(link("/series", &[]), format!("find: service=cart tag.env=live, {typed}"));
        assert_eq!(link("/live", &[]), format!("filter: service=cart field.env=live type=login, {typed}"));
        assert_eq!(
            link("/messages/compare", &[]),
            format!("base: service=cart field.env=live, filter: type=login, {typed}")
        );
        assert_eq!(link("/traces", &[("service", "pay")]), "service: pay, filter: attribute.env=live, as: env:live");
        assert_eq!([link("/messages", &[("filter", "")]), link("/alerts", &[])], ["", ""]);
    }

    #[test]
    fn the_way_back_leads_to_the_range_that_the_user_chose() {
        let day = [("from", "2026-01-01"), ("to", "2026-01-02")];
        assert_eq!(request("from=-3d").link("/", &day), "/?from=2026-01-01&to=2026-01-02&back-to=-3d..now");

        let narrowed = request("from=2025-12-31&back-to=-3d..now");
        assert!([narrowed.link("/", &[]), narrowed.link("/", &day)].iter().all(|it| it.ends_with("back-to=-3d..now")));
        assert_eq!(narrowed.link("/", &[("from", "-5m")]), "/?from=-5m");
    }

    #[test]
    fn a_range_that_cannot_be_read_is_refused() {
        for (query, cause) in [("from=soon", "`soon`"), ("from=today&to=today", "not before"), ("zone=Mars", "`Mars`")]
        {
            assert!(request(query).pool().is_err_and(|error| error.message.contains(cause)), "{query}");
        }
        assert!(request("from=-3h&zone=UTC").check_range().is_ok());
    }
}
