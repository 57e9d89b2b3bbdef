//! The page that lists the exceptions of all services. The module `one` is the page of a single exception, `decisions`
//! resolves and ignores exceptions, and `news` is the card on the overview.
//!
//! An *exception* here stands for all occurrences of the same error in one service. A user can *mark* it as resolved or
//! ignored, and it has *regressed* if it occurs again after being resolved.
mod decisions;
pub(super) mod news;
mod one;

use super::reports::edit::NEW_ALERT;
use crate::cell::{ago, time, to_the_second};
use crate::part::block;
use crate::part::save::described;
use crate::part::scope;
use crate::part::scroll::ScrollTable;
use crate::part::spark;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use crate::view::route::Route;
use maud::{Html, html};
use metlog_reports::chart::Keys;
use metlog_reports::exceptions::{self, Decision, Exception, MarkError, PAGE, Status};
use metlog_reports::number::{grouped, span};
use metlog_reports::range::Range;
use metlog_reports::saved::Library;

pub(super) const PATH: &str = "/exceptions";
/// The URL parameter that narrows the list, or the page of an exception, to one environment.
const ENVIRONMENT: &str = "environment";
/// About how many intervals of time an exception's trend has.
const BUCKETS: i64 = 30;
/// The most exceptions that the page lists.
const LISTED_MAX: usize = 200;
/// Each tab's value of `status` in the URL, and the statuses that the tab shows. The first tab is the default.
const TABS: [(&str, &[Status]); 3] = [
    ("open", &[Status::Regressed, Status::New, Status::Ongoing]),
    ("resolved", &[Status::Resolved]),
    ("ignored", &[Status::Ignored]),
];

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::get(PATH, show),
        Route::post(PATH, decisions::decide),
        Route::get(PAGE, one::show),
        Route::post(PAGE, decisions::decide),
    ]
}

/// The exceptions of a time range, most urgent first, with their marks and their *history*: the occurrences before the
/// range, which show whether an exception is new.
struct Inbox {
    all: Vec<Exception>,
    range: Range,
    /// False if the history could not be read.
    has_history: bool,
    /// Banners about any history or marks that could not be read.
    warnings: Html,
}

impl Inbox {
    /// Reads the exceptions of one service, or of all.
    async fn read(request: &RequestContext, library: &Library, service: Option<&str>) -> Result<Inbox, ViewError> {
        let range = request.range.clone();
        let run = request.runner();
        let bucket = request.calendar().bucket_sql(range.bucket_seconds(BUCKETS), "timestamp");
        let mut all = exceptions::find(&run, &range, request.get(ENVIRONMENT), Some(&bucket)).await?;
        all.retain(|exception| service.is_none_or(|service| exception.service == service));
        let start = exceptions::history_start(&range);
        let recent = exceptions::add_history(&run, &mut all, start..range.start).await;
        let mut marks = exceptions::add_marks(library, &mut all).await;
        let is_wanted = |it: &Exception| request.path == PAGE || it.status(&range).is_news();
        let history = recent.and(exceptions::add_oldest(&run, &mut all, start, &is_wanted).await);
        if matches!(history, Ok(true)) {
            marks = exceptions::add_marks(library, &mut all).await;
        }
        let warnings = html! {
            @if let Err(error) = &history { p.banner.warn {
                "Earlier occurrences cannot be read, so none is shown as new: " (visible(&error.message))
            } }
            (unknown_marks(request, marks))
        };
        let inbox = Inbox { all: Vec::new(), range, has_history: history.is_ok(), warnings };
        all.sort_by_key(|exception| inbox.status(exception));
        Ok(Inbox { all, ..inbox })
    }

    /// Returns an exception's status. If the history could not be read, no exception is reported as new.
    fn status(&self, exception: &Exception) -> Status {
        match exception.status(&self.range) {
            Status::New if !self.has_history => Status::Ongoing,
            status => status,
        }
    }
}

async fn show(library: Library, request: RequestContext) -> Page {
    let mut page = request.page("Exceptions");
    page.now(html! {
        form.search method="get" action=(PATH) role="search" {
            input name="search" type="search" value=[request.get("search")] aria-label="Search exceptions"
                placeholder="words in the type, place, message, service or version"
                autocomplete="off" spellcheck="false";
            (request.hidden(|key| key != "search"))
            button.primary type="submit" { "Search" }
        }
        div.chips {
            (scope::chips(&request))
            @if request.rights.can_edit() {
                a.button.save href=(alert_link(&request)) { "Alert on new and regressed ones" }
            }
        }
        (block::restricted(&request))
    });
    let note = html! { span.note { "Regressed and new first, then by count." } };
    page.card("In this time range", note, async move { list(&request, &library).await });
    page
}

/// Returns the URL of the alert form, filled in for new exceptions.
fn alert_link(request: &RequestContext) -> String {
    let keys = Keys::new([("kind", "exceptions"), ("service", request.get("service").unwrap_or_default())]);
    let chart = described::fields(&keys, "New exceptions");
    let settings =
        [("from", "-12h"), ("to", ""), ("chart.type", "none"), ("alert.threshold", "0"), ("alert.window", "15m")];
    request.link(NEW_ALERT, &[described::borrowed(&chart).as_slice(), &settings].concat())
}

/// Returns true if every word of the search occurs in the exception's listed text, ignoring case. A word that starts
/// with `-` must not occur.
fn matches(exception: &Exception, search: &str) -> bool {
    let Exception { name, text, service, version, id, .. } = exception;
    let shown = format!("{name} {text} {service} {version} {id}").to_lowercase();
    search.to_lowercase().split(|c: char| c.is_whitespace() || c == '"').all(|word| match word.strip_prefix('-') {
        Some(unwanted) if !unwanted.is_empty() => !shown.contains(unwanted),
        _ => shown.contains(word),
    })
}

async fn list(request: &RequestContext, library: &Library) -> Result<Html, ViewError> {
    let search = request.get("search").unwrap_or_default();
    let mut inbox = Inbox::read(request, library, request.get("service")).await?;
    inbox.all.retain(|exception| matches(exception, search));
    let status = |exception: &Exception| inbox.status(exception);
    let chosen = TABS.into_iter().find(|(name, _)| request.get("status") == Some(name)).unwrap_or(TABS[0]);
    let with = |statuses: &[Status]| Vec::from_iter(inbox.all.iter().filter(|it| statuses.contains(&status(it))));
    let listed = with(chosen.1);
    let bucket = request.range.bucket_seconds(BUCKETS);
    let starts = request.bucket_starts(bucket);
    let advice = match search {
        "" => "Exceptions are found in error messages, in the warnings of failed requests, and in failed spans.",
        _ => "Only those that match the search are listed.",
    };
    Ok(html! {
        (inbox.warnings)
        nav.tabs aria-label="Status" { @for (name, statuses) in TABS {
            a href=(request.here_with(&[("status", name)])) aria-current=[(name == chosen.0).then_some("true")] { (name) " (" (with(statuses).len()) ")" }
        } }
        @if listed.is_empty() {
            (block::empty(&format!("No {} exceptions in this time range.", chosen.0), advice))
        } @else {
            @if request.rights.can_edit() { (decisions::bulk_form(request, chosen.1[0])) }
            @let table = ScrollTable::new("Exceptions", "data exceptions").texts(["exception", "service"])
                .numbers(["count"]).cells(html! { th.course scope="col" { "trend" } })
                .texts(["first seen", "in version", "last seen"]).actions(request.rights.can_edit());
            (table.show(html! { @for exception in listed.iter().take(LISTED_MAX) { tr {
                @let trend: Vec<f64> = starts.iter().filter(|at| **at <= request.now).map(|at| exception.trend.get(at).map_or(0.0, |count| *count as f64)).collect();
                (name_cell(request, exception, status(exception)))
                td.t {
                    (service_link(request, exception))
                    @if exception.environment.is_none() { div.note { (environment_links(request, exception)) } }
                }
                td.n data-label="count" { (grouped(exception.count.unsigned_abs())) }
                td.course { (spark::until_now(&starts, &trend, &format!("Occurrences per {}", span(bucket as f64)))) }
                td.t data-label="first seen" { (ago(exception.first)) }
                td.version data-label="in version" { @if exception.version.is_empty() { span.null { "–" } } @else { (visible(&exception.version)) } }
                td.t data-label="last seen" { (ago(exception.last)) }
                @if request.rights.can_edit() {
                    td.t.action { (decisions::buttons(request, exception, status(exception))) }
                }
            } } }))
            @if listed.len() > LISTED_MAX { (block::truncated(LISTED_MAX, Some(listed.len() as u64))) }
            @if listed.iter().any(|it| !status(it).is_news()) { p.note {
                "One that is not new may also have occurred before " (time(exceptions::history_start(&request.range)))
                ". Its page has the very first time."
            } }
        }
    })
}

/// Renders a warning if the marks could not be read.
fn unknown_marks(request: &RequestContext, read: Result<(), MarkError>) -> Html {
    html! { @if let Err(error) = read { p.banner.warn {
        "Resolved and ignored exceptions may be shown as open. "
        // The error contains the address of the storage, which is hidden from users who may read only some loggers.
        @if !request.rights.is_restricted() { (visible(&error.to_string())) }
    } } }
}

/// Returns the URL of an exception's page.
pub(super) fn link(request: &RequestContext, exception: &Exception) -> String {
    let environment = exception.environment.as_deref().unwrap_or_default();
    request.link(PAGE, &[("service", &exception.service), ("id", &exception.id), (ENVIRONMENT, environment)])
}

/// Renders the environments that have the exception in the time range, each as a link that narrows the page to it.
fn environment_links(request: &RequestContext, exception: &Exception) -> Html {
    html! { @for (at, name) in exception.environments_since(request.range.start).enumerate() {
        @if at > 0 { ", " } a href=(request.here_with(&[(ENVIRONMENT, name)])) { (visible(name)) }
    } }
}

fn badge(status: Status) -> Html {
    html! {
        span.badge.bad[status == Status::Regressed].warn[status == Status::New].good[status == Status::Resolved] {
            (status.name())
        }
    }
}

/// Renders who resolved or ignored an exception, and when.
fn decided(exception: &Exception) -> Html {
    html! { @if let Some(mark) = &exception.mark { div.note.decided {
        @match mark.decision { Decision::Resolved => "Resolved", Decision::Ignored => "Ignored" }
        @if let Some(author) = &mark.author { " by " (visible(author)) } ", " (to_the_second(mark.at))
    } } }
}

/// Renders the cell with an exception's linked name, message and mark.
fn name_cell(request: &RequestContext, exception: &Exception, status: Status) -> Html {
    let is_in_list = request.path == PATH;
    html! { td.pattern {
        @if is_in_list { (decisions::checkbox(request, exception)) }
        a href=(link(request, exception)) { (visible(&exception.name)) }
        @if status == Status::Regressed || (status == Status::New && is_in_list) { " " (badge(status)) }
        div.note { (visible(&exception.text)) }
        (decided(exception))
    } }
}

fn service_link(request: &RequestContext, exception: &Exception) -> Html {
    let name = &exception.service;
    let environment = exception.environment.as_deref().unwrap_or_default();
    let label = visible(if name.is_empty() { "(no name)" } else { name });
    html! { a href=(request.link("/services", &[("service", name), (ENVIRONMENT, environment)])) { (label) } }
}
