//! The form for a new silence or a dismissal, and the handler that ends a silence early.
use super::notice;
use crate::part::alert::{DISMISS, LABEL, labels, may_change, report_link};
use crate::part::submission::{self, Acted};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::reports::draft::{Fields, status};
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::html;
use metlog_alerts::{AUTHOR_MAX, Labels, REASON_MAX, Silence, SilenceError};
use metlog_reports::calendar::Calendar;
use metlog_reports::range::{Micros, moment, moment_in};
use metlog_reports::saved::Error;

/// Reads the labels from the form's URL. In a form field, a browser would change a label's line breaks, and the label
/// would no longer match.
fn labels_of(request: &RequestContext) -> Labels {
    let label = |(name, value): &(String, String)| {
        Some((name.strip_prefix(LABEL)?.to_owned(), value.strip_prefix('=').unwrap_or(value).to_owned()))
    };
    request.parameters.iter().filter_map(label).collect()
}

fn is_dismissal(request: &RequestContext) -> bool {
    request.get(DISMISS).is_some()
}

/// Parses the end of a silence, given either as a duration from now or as a time.
fn end_of(calendar: Calendar, typed: &str, now: Micros) -> Result<Micros, SilenceError> {
    let invalid = || {
        SilenceError::Invalid("The end must be a duration such as 2h, or a time such as 2030-01-31 18:00.".to_owned())
    };
    // `moment` parses relative times such as `-2h`. Counted from time 0, that gives the negated duration.
    moment(&format!("-{}", typed.trim()), 0)
        .map(|ago| now.saturating_sub(ago))
        .ok()
        .or_else(|| moment_in(calendar, typed, now))
        .ok_or_else(invalid)
}

fn status_of(error: &SilenceError) -> StatusCode {
    match error {
        SilenceError::NotFound => StatusCode::NOT_FOUND,
        SilenceError::Invalid(_) => StatusCode::UNPROCESSABLE_ENTITY,
        SilenceError::Library(error) => status(error),
    }
}

/// Redirects to the Alerts page, unless there is a warning or an error to show.
fn finish(request: &RequestContext, outcome: Result<Option<String>, SilenceError>) -> Response {
    let alerts = request.link("/alerts", &[]);
    match outcome {
        Ok(None) => Redirect::to(&alerts).into_response(),
        Ok(Some(warning)) => {
            let page = notice(request, "Saved, with a warning", StatusCode::OK, &warning);
            (Extension(Acted::Once(alerts)), page).into_response()
        }
        Err(error) => notice(request, "Nothing was changed", status_of(&error), &error.to_string()),
    }
}

pub(super) async fn new(request: RequestContext) -> Response {
    let mut fields = Fields::default();
    fields.set("until", "2h");
    if is_dismissal(&request) {
        fields.set("reason", "Retired");
    }
    form(&request, &fields, None)
}

pub(super) async fn create(request: RequestContext, body: String) -> Response {
    let fields = Fields::posted(&body);
    let create = async {
        let alerts = request.site.alerts.as_ref().ok_or(SilenceError::NotFound)?;
        let silence = Silence {
            rule: request.get("rule").unwrap_or_default().to_owned(),
            author: fields.text("author").unwrap_or_default(),
            reason: fields.text("reason").unwrap_or_default(),
            labels: labels_of(&request),
            ..Silence::default()
        };
        let silence = if is_dismissal(&request) {
            silence.into_dismissal(request.now)
        } else {
            Silence { until: end_of(request.calendar(), fields.get("until"), request.now)?, ..silence }
        };
        alerts.silence(silence, &request.rights, request.now).await
    };
    match create.await {
        Err(error) => form(&request, &fields, Some(&error)),
        saved => finish(&request, saved),
    }
}

pub(super) async fn end(request: RequestContext, body: String) -> Response {
    let outcome = match &request.site.alerts {
        Some(alerts) => alerts.end_silence(Fields::posted(&body).get("name"), &request.rights, request.now).await,
        None => Err(SilenceError::NotFound),
    };
    finish(&request, outcome)
}

fn form(request: &RequestContext, fields: &Fields, error: Option<&SilenceError>) -> Response {
    if !request.rights.can_edit() {
        return finish(request, Err(Error::NotAnEditor.into()));
    }
    let mut rules = request.site.alerts.iter().flat_map(|alerts| alerts.snapshot_for(&request.rights));
    let Some((name, state, _)) = rules.find(|(name, ..)| Some(name.as_str()) == request.get("rule")) else {
        return finish(request, Err(SilenceError::NotFound));
    };
    if !may_change(request, &name) {
        return finish(request, Err(Error::OtherLoggers.into()));
    }

    let narrowed = labels_of(request);
    let dismisses = is_dismissal(request);
    let mut page = request.page(if dismisses { "Dismiss a silent group" } else { "New silence" });
    page.status(error.map_or(StatusCode::OK, status_of));
    page.now(html! { form.card.draft method="post" data-posted[error.is_some()] {
        (submission::field())
        @if let Some(error) = error {
            div.fault role="alert" { p { strong { "Nothing was " @if dismisses { "dismissed. " } @else { "silenced. " } } (visible(&error.to_string())) } }
        }
        p {
            @if dismisses { "Stops expecting rows in " } @else { "Holds back the notifications of " }
            a href=(report_link(request, &name)) { (visible(&state.title)) }
            @if narrowed.is_empty() { ", for all of its alerts." } @else { ", for the alerts with " (labels(&narrowed)) }
        }
        label { "Reason" input name="reason" value=(fields.get("reason")) required maxlength=(REASON_MAX) autocomplete="off" autofocus; }
        div.row {
            @if !dismisses { label {
                span { "End: a duration, or a time in " (request.calendar().name()) }
                input name="until" value=(fields.get("until")) placeholder="2h" autocomplete="off" spellcheck="false";
            } }
            @if request.rights.user().is_none() {
                label { "Your name" input name="author" value=(fields.get("author")) required maxlength=(AUTHOR_MAX) autocomplete="name"; }
            }
        }
        p.note {
            @if dismisses { "The alert resolves, on all servers. If the group has rows again, the rule watches it as before." }
            @else { "The rule is still evaluated, on all servers. Alerts that still fire at the end are sent then." }
        }
        div.actions {
            button.primary type="submit" { @if dismisses { "Dismiss" } @else { "Silence" } }
            a.button.cancel href=(request.link("/alerts", &[])) { "Cancel" }
        }
    } });
    page.into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn end_is_a_duration_or_a_time() {
        let end = |typed| end_of(Calendar::default(), typed, 1_000_000).ok();
        assert_eq!([end(" 1h30m "), end("1970-01-02 00:00")], [Some(5_401_000_000), Some(86_400_000_000)]);
        assert_eq!(end("soon"), None);
    }
}
