//! The frame around the content of a page: the HTML head, the navigation, and the controls for the time range and zone.
use crate::assets::address as asset;
use crate::cell::time;
use crate::request::{BACK, RequestContext};
use crate::text::{visible, visible_plain};
use crate::view;
use maud::{Html, html};
use metlog_model::time::{HOUR, SECOND};
use metlog_reports::calendar::Calendar;
use metlog_reports::number::iso;
use metlog_reports::range::{CALENDAR, Micros, QUICK, Range, Zone, moment_in};

/// The longest time range for which charts mark deploys.
const DEPLOYS_RANGE_MAX: Micros = 7 * 24 * HOUR;

/// Renders the `<head>` element, with the title, scripts and styles.
pub(crate) fn head(
    request: &RequestContext,
    title: &str,
    scripts: &[&'static str],
    refresh_seconds: Option<u32>,
) -> Html {
    html! {
        head {
            meta charset="utf-8";
            meta name="viewport" content="width=device-width, initial-scale=1";
            meta name="color-scheme" content="light dark";
            meta name="zone" content=(zone_name(request));
            @if let Some(user) = request.rights.user() { meta name="logged-in" content=(user); }
            @if let Some(seconds) = refresh_seconds { meta name="refresh-seconds" content=(seconds); }
            title { (visible_plain(title)) " · metlog" }
            link rel="icon" type="image/svg+xml" href=(asset("icon.svg"));
            link rel="stylesheet" href=(asset("vendor/uplot.css"));
            @for sheet in ["page.css", "parts.css", "exceptions.css", "charts.css"] {
                link rel="stylesheet" href=(asset(sheet));
            }
            script src=(asset("vendor/uplot.js")) defer {}
            script type="module" src=(asset("page.js")) {}
            @for script in scripts { script type="module" src=(asset(script)) {} }
        }
    }
}

/// Returns `utc`, the name of a zone, or `local` if only the browser knows the zone so far.
fn zone_name(request: &RequestContext) -> &str {
    request.get("zone").filter(|_| request.zone == Zone::Local).unwrap_or(Zone::Utc.name())
}

/// Renders the start of the body, which comes before the page's own content: the navigation bar, the heading and any
/// errors in the URL. `refresh_menu` takes the place of the link that loads the page again.
pub(crate) fn open(request: &RequestContext, title: &str, refresh_menu: Option<Html>) -> Html {
    let home = if request.site.has_only_logs { "/messages" } else { "/" };
    let overview = if view::services::home(request).is_some() { view::overview::PATH } else { "/" };
    let bar = html! {
        a.skip href="#main" { "Skip to content" }
        header.bar {
            a.brand href=(request.link(home, &[])) { (mark()) "metlog" }
            (view::navigation::entries(request, overview))
            (picker(request, refresh_menu))
            (user(request))
        }
    };
    let top = html! {
        (deploys_address(request))
        h1 { (visible_plain(title)) }
        (way_back(request))
        (view::navigation::tabs(request))
        @if let Some(unknown) = request.get("zone").filter(|name| *name != zone_name(request)) {
            p.banner.bad role="alert" { "The time zone " code { (visible(unknown)) } " is unknown. Showing UTC." }
        }
        @if let Some(why) = &request.range_error {
            p.banner.bad role="alert" { "Time range: " (visible_plain(why)) "." }
        }
    };
    // `main` is left open, because the page's content is streamed after this.
    Html::from_already_escaped(format!(
        "<body>{}<main id=\"main\" tabindex=\"-1\">{}",
        bar.into_string(),
        top.into_string()
    ))
}

/// If a click has set the time range, says so, with a link to the range that the user had chosen.
fn way_back(request: &RequestContext) -> Html {
    let chosen = request.get(BACK).and_then(|ends| ends.split_once(".."));
    let chosen = chosen.and_then(|(from, to)| Range::read_in(request.calendar(), from, to, request.now).ok());
    let Some(chosen) = chosen.filter(|_| request.range_error.is_none()) else { return html! {} };

    let is_narrower = request.range.end - request.range.start < chosen.end - chosen.start;
    let mut changes = vec![("from", &*chosen.from), ("to", if chosen.to == "now" { "" } else { &chosen.to })];
    changes.extend([BACK].into_iter().chain(paging(request)).map(|key| (key, "")));

    html! { p.narrowed {
        span {
            strong { @if is_narrower { "Time range narrowed: " } @else { "Time range fixed: " } }
            (range_title(request))
        }
        a.button href=(request.here_with(&changes)) { "← Back to " (title_of(request, &chosen)) }
    } }
}

/// Renders the URL from which charts fetch the deploys (changes of a service's version) to mark.
///
/// Long ranges get no marks, because finding deploys reads every span and message of the range and of the period
/// before. That would cost far more than the charts, whose numbers come from precomputed aggregates.
fn deploys_address(request: &RequestContext) -> Html {
    let chosen = request.all("service").flat_map(view::reports::fields::chosen);
    let services: Vec<(&str, &str)> = chosen.map(|service| ("service", service)).collect();
    // Trace searches get no marks, because users repeat them often, and a search reads far less than finding deploys
    // does.
    let has_marks = request.site.pool.is_some() && request.path != "/traces";
    html! { @if has_marks && request.range.end - request.range.start <= DEPLOYS_RANGE_MAX {
        span hidden data-deploys-at=(request.link_with_range(view::services::DEPLOYS, &services)) {}
    } }
}

/// Renders the logo, which has the same three bars as the icon.
pub(crate) fn mark() -> Html {
    html! {
        svg.mark viewBox="0 0 16 16" aria-hidden="true" {
            rect x="1" y="8" width="3" height="7" rx="1" {}
            rect x="6.5" y="4" width="3" height="11" rx="1" {}
            rect x="12" y="1" width="3" height="14" rx="1" {}
        }
    }
}

/// Renders the user's name if the request has a user, and a logout button if the user has a session.
fn user(request: &RequestContext) -> Html {
    html! {
        @if let Some(name) = request.rights.user() {
            div.user {
                span.name title=(seen(request)) { (visible(name)) }
                @if request.has_session {
                    form method="post" action="/logout" { button type="submit" { "Log out" } }
                }
            }
        }
    }
}

/// Describes what the user may see.
fn seen(request: &RequestContext) -> String {
    match request.rights.loggers() {
        Some(loggers) => {
            let names: Vec<&str> = loggers.iter().map(String::as_str).collect();
            visible_plain(&format!("can read the loggers {}", names.join(", ")))
        }
        None if request.rights.is_admin() => "can read all loggers and the server's state".to_owned(),
        None => "can read all loggers".to_owned(),
    }
}

/// Returns true if an end of a time range means the same instant whenever it is read.
fn is_fixed(request: &RequestContext, typed: &str) -> bool {
    let [long_ago, today] = [0, request.now].map(|now| moment_in(request.calendar(), typed, now));
    today.is_some() && long_ago == today
}

/// Returns the ends of the time range as fixed times, widened to whole seconds.
pub(super) fn fixed_range(request: &RequestContext) -> [String; 2] {
    [request.range.start, request.range.end + SECOND - 1].map(|at| iso(at - at.rem_euclid(SECOND)))
}

/// Renders the time range in words. An absolute end is shown as a time in the user's zone.
pub(crate) fn range_title(request: &RequestContext) -> Html {
    title_of(request, &request.range)
}

fn title_of(request: &RequestContext, range: &Range) -> Html {
    let end = |typed: &str, at: Micros| if is_fixed(request, typed) { time(at) } else { visible(typed) };
    match is_fixed(request, &range.from) || is_fixed(request, &range.to) {
        true => html! { (end(&range.from, range.start)) " to " (end(&range.to, range.end)) },
        false => visible(&range.title()),
    }
}

/// Returns the text for the picker's "From" or "To" field. The user entered `typed`, which stands for the instant `at`.
///
/// A relative time such as `-15m` is kept. If the user views local times, an absolute time is shown as a local time.
/// Otherwise, a number since 1970 is shown as an ISO time.
fn editable(request: &RequestContext, typed: &str, at: Micros) -> String {
    let calendar = request.calendar();
    let local = calendar.readable(at);
    let is_universal = moment_in(Calendar::default(), typed, 0) == Some(at);
    // When the clocks go back, a local time can stand for two instants. So use the local text only if parsing it gives
    // `at` again.
    if request.zone == Zone::Local && is_universal && moment_in(calendar, &local, 0) == Some(at) {
        return local;
    }
    if typed.trim().parse::<u64>().is_ok() { iso(at) } else { visible_plain(typed) }
}

/// Returns the name of the URL parameter with which this page turns to later rows. That depends on the path, because on
/// a report's page, `skip` or `offset` could be one of the report's own parameters.
fn paging(request: &RequestContext) -> Option<&'static str> {
    match request.path.as_str() {
        "/messages" => Some("skip"),
        "/traces" => Some("offset"),
        _ => None,
    }
}

/// Renders the controls for the time range and zone. The picker is a form, so that it works without scripts.
fn picker(request: &RequestContext, refresh_menu: Option<Html>) -> Html {
    // Changing the range returns to the first page of rows.
    let is_replaced = |key: &str| matches!(key, "from" | "to" | BACK) || Some(key) == paging(request);
    let quick = |from: &str, to: &str, label: &str| {
        let mut changes = vec![("from", from), ("to", if to == "now" { "" } else { to }), (BACK, "")];
        changes.extend(paging(request).map(|key| (key, "")));
        let is_chosen = request.range.from == from && request.range.to == to;
        html! { li { a href=(request.here_with(&changes)) aria-current=[is_chosen.then_some("true")] { (label) } } }
    };
    let day = |at: Micros| request.calendar().date(at);
    let (zone, other) = match request.zone {
        Zone::Utc => ("UTC", Zone::Local),
        Zone::Local => (zone_name(request), Zone::Utc),
    };
    html! {
        div.when {
            details.picker data-paging=[paging(request)] data-back=(request.way_back()) {
                summary title="Time range" { (range_title(request)) }
                form.popup method="get" action=(request.path) {
                    ul.quick {
                        @for (from, words) in QUICK { (quick(from, "now", &format!("Last {words}"))) }
                        @for (from, to, label) in CALENDAR { (quick(from, to, label)) }
                    }
                    div.calendar hidden data-first=(day(request.range.start)) data-last=(day(request.range.end - 1)) {}
                    div.typed {
                        label { "From" input name="from" value=(editable(request, &request.range.from, request.range.start)) autocomplete="off" spellcheck="false"; }
                        label { "To" input name="to" value=(editable(request, &request.range.to, request.range.end)) autocomplete="off" spellcheck="false"; }
                        p.note { "For example -15m, -7d, today, now, or 2026-01-02 03:04. Or drag on a chart." }
                        (request.hidden(|key| !is_replaced(key)))
                        button type="submit" { "Apply" }
                    }
                }
            }
            @if [&request.range.from, &request.range.to].iter().any(|end| !is_fixed(request, end)) {
                @let [from, to] = fixed_range(request);
                a.permalink href=(request.here_with(&[("from", &from), ("to", &to)])) title="Fix this time range, for a link that lasts" { "#" span { " Permalink" } }
            }
            details.preferences {
                summary title="Time zone and appearance" { span.zone-name { (zone) } }
                div.menu {
                    a.zone href=(request.here_with(&[("zone", other.name())])) {
                        @if other == Zone::Utc { "Show times in UTC" } @else { "Show local times" }
                    }
                    button.relative type="button" hidden aria-pressed="false" { "Show times as “3 min ago”" }
                    button.theme type="button" hidden { "Switch light and dark" }
                }
            }
            (refresh_menu.unwrap_or_else(|| html! {
                a.reload href=(request.here_with(&[])) title="Refresh" { "↻" span.sr { " Refresh" } }
            }))
        }
    }
}
