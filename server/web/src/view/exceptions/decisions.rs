//! The buttons that resolve, ignore and reopen exceptions, singly or in bulk, and the handler for these buttons.
use crate::part::submission;
use crate::request::RequestContext;
use crate::text::{visible, visible_plain};
use crate::view::reports::draft::{Fields, status};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_reports::exceptions::{self, Decision, Exception, MarkError, Status};
use metlog_reports::saved::Library;

/// The URL parameters that identify one exception: the service, and the exception's ID or name.
const DECIDED: [&str; 2] = ["of", "exception"];
/// The HTML ID of the form that acts on several exceptions at once.
const SEVERAL: &str = "several";
/// The form field for each selected exception. The value is JSON, since a browser would change raw line breaks.
const CHOSEN: &str = "chosen";

fn verbs(status: Status) -> &'static [&'static str] {
    if matches!(status, Status::Resolved | Status::Ignored) { &["Reopen"] } else { &["Resolve", "Ignore"] }
}

/// Renders the buttons for one exception, if the user may change the exception's status.
pub(super) fn buttons(request: &RequestContext, exception: &Exception, status: Status) -> Html {
    let action = request.here_with(&[(DECIDED[0], &exception.service), (DECIDED[1], &exception.id)]);
    html! { @if exceptions::may_decide(&request.rights, &exception.service) {
        form method="post" action=(action) { (submission::field()) @for verb in verbs(status) {
            @let label = format!("{verb} {}", visible_plain(&exception.name));
            button.button.save type="submit" name="action" value=(verb.to_lowercase()) aria-label=(label) { (verb) } " "
        } }
    } }
}

/// Renders the checkbox that selects an exception for [`bulk_form`].
pub(super) fn checkbox(request: &RequestContext, exception: &Exception) -> Html {
    let value = serde_json::json!([exception.service, exception.id]).to_string();
    let label = format!("Select {}", visible_plain(&exception.name));
    html! { @if exceptions::may_decide(&request.rights, &exception.service) {
        input type="checkbox" form=(SEVERAL) name=(CHOSEN) value=(value) aria-label=(label);
    } }
}

/// Renders the buttons that act on all selected exceptions, in a list of exceptions with this status.
pub(super) fn bulk_form(request: &RequestContext, status: Status) -> Html {
    html! { form.actions.top id=(SEVERAL) method="post" action=(request.here_with(&[])) {
        (submission::field())
        label.check hidden { input type="checkbox" data-all=(CHOSEN); "Select all" }
        @for verb in verbs(status) {
            button type="submit" name="action" value=(verb.to_lowercase()) { (verb) " selected" }
        }
    } }
}

pub(super) async fn decide(library: Library, request: RequestContext, body: String) -> Response {
    let back = request.here_with(&DECIDED.map(|name| (name, "")));
    let refused = |done: usize, status: StatusCode, why: &str| {
        let title = if done == 0 { "Nothing was changed".to_owned() } else { format!("Only {done} were changed") };
        let mut page = request.page(title);
        page.status(status);
        page.now(html! { p.banner.warn role="alert" { (visible(why)) } p { a href=(back) { "Back" } } });
        page.into_response()
    };
    let invalid = |why: &str| refused(0, StatusCode::UNPROCESSABLE_ENTITY, why);
    let fields = Fields::posted(&body);
    let decision = match fields.get("action") {
        "resolve" => Some(Decision::Resolved),
        "ignore" => Some(Decision::Ignored),
        "reopen" => None,
        _ => return invalid("The action must be resolve, ignore or reopen."),
    };
    let chosen = fields.0.iter().filter(|(name, _)| name == CHOSEN).map(|(_, value)| serde_json::from_str(value));
    let Ok(mut chosen) = chosen.collect::<Result<Vec<[String; 2]>, _>>() else {
        return invalid("Each selected exception must be a JSON list of its service and its ID.");
    };
    chosen.push(DECIDED.map(|name| request.get(name).unwrap_or_default().to_owned()));
    chosen.retain(|[_, exception]| !exception.is_empty());
    if chosen.is_empty() || chosen.len() > super::LISTED_MAX {
        return invalid(&format!("Select from 1 to {} exceptions.", super::LISTED_MAX));
    }
    for (done, [service, exception]) in chosen.iter().enumerate() {
        match exceptions::set_mark(&library, (service, exception), decision, &request.rights, request.now).await {
            Ok(()) => {}
            Err(MarkError::Library(error)) => return refused(done, status(&error), &error.to_string()),
            Err(error) => return refused(done, StatusCode::FORBIDDEN, &error.to_string()),
        }
    }
    Redirect::to(&back).into_response()
}
