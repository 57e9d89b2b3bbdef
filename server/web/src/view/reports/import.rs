//! The page that imports a Prometheus rule file. Each alerting rule is saved as a *report*, a query with an alert.
use super::draft::{Fields, path, refusal};
use super::{alert, owner};
use crate::part::submission::{self, Acted};
use crate::request::RequestContext;
use crate::text::visible;
use crate::view::page::Page;
use axum::Extension;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use maud::{Html, html};
use metlog_alerts::{DEFAULT_RECEIVER, RULES_MAX, RouteError, Rule};
use metlog_reports::report::{FILE_BYTES_MAX, Problem, Report, RuleFile, TranslatedRule};
use metlog_reports::saved::{Error, Kind, Library, Origin};
use toml::{Table, Value};

pub(in crate::view) const IMPORT: &str = "/alerts/import";
const RECORDING_HINT: &str = "recording rules run only from a file in the server's directory of reports";

pub(in crate::view) async fn show(library: Library, request: RequestContext) -> Page {
    form(&request, &library, &Fields::default(), None)
}

pub(in crate::view) async fn submit(library: Library, request: RequestContext, body: String) -> Response {
    if !request.rights.can_edit() {
        return refusal(&request, &Error::NotAnEditor).into_response();
    }
    let fields = Fields::posted(&body);
    match save_rules(&request, &library, &fields).await {
        Ok(page) => (Extension(Acted::Repeatably), page).into_response(),
        Err(why) => form(&request, &library, &fields, Some(&why)).into_response(),
    }
}

/// Saves the rules, and returns the page with the outcome for each. An error says why nothing was saved.
async fn save_rules(request: &RequestContext, library: &Library, fields: &Fields) -> Result<Page, String> {
    let file = read(request, fields)?;
    let items = library.list(Kind::Report).await.map_err(|error| error.to_string())?;
    let chosen = owner::chosen(fields);
    let origin = library.next_origin(None, Some(&chosen), &request.rights).map_err(|error| error.to_string())?;
    // The same rule over other loggers is a different alert, so look for duplicates only among those with the owner's.
    let own = items.iter().filter(|item| item.origin.loggers == origin.loggers);
    let earlier = own.filter_map(|item| Report::read(&item.name, item.text.as_ref().ok()?).ok()).collect();
    let in_use = request.site.alerts.as_ref().map_or(0, |alerts| alerts.rule_count());
    let room = RULES_MAX.saturating_sub(in_use);
    let mut import = Import { request, library, origin, receiver: fields.text("receiver"), earlier, room };
    let mut outcomes = Vec::new();
    for rule in &file.alerts {
        outcomes.push((&rule.title, import.save(rule).await));
    }
    outcomes.sort_by_key(|(_, outcome)| outcome.is_ok());
    let mut page = request.page("Imported rules");
    page.now(html! {
        section.card #imported { ul {
            @for (title, outcome) in outcomes { li { @match outcome {
                Ok(saved) => (saved),
                Err(why) => { span.badge.bad { "refused" } " " (visible(title)) ": " (visible(&why)) }
            } } }
            @for rule in &file.recordings {
                li { span.badge.warn { "skipped" } " " (visible(&rule.metric)) ": " (RECORDING_HINT) }
            }
        } }
        p { a href=(request.link("/alerts", &[])) { "All alerts" } }
    });
    Ok(page)
}

fn read(request: &RequestContext, fields: &Fields) -> Result<RuleFile, String> {
    check_receivers(request, fields.text("receiver").as_slice()).map_err(|error| error.to_string())?;
    if fields.get("rules").len() as u64 > FILE_BYTES_MAX {
        return Err(format!("The text has more than {FILE_BYTES_MAX} bytes."));
    }
    let file = RuleFile::read(fields.get("rules")).map_err(|problem| problem.to_string())?;
    match file.alerts.len() {
        0 if file.recordings.is_empty() => Err("The text has no rules.".to_owned()),
        count if count > RULES_MAX => Err(format!("The text has {count} alerting rules; the limit is {RULES_MAX}.")),
        _ => Ok(file),
    }
}

/// One upload in progress.
struct Import<'r> {
    request: &'r RequestContext,
    library: &'r Library,
    origin: Origin,
    receiver: Option<String>,
    /// The reports that were saved before this upload.
    earlier: Vec<Report>,
    /// How many more rules can be added before the server's limit is reached.
    room: usize,
}

impl Import<'_> {
    /// Saves a rule, unless the same rule is already saved. Returns a line for the user, or the reason for a refusal.
    async fn save(&mut self, TranslatedRule { title, text, .. }: &TranslatedRule) -> Result<Html, String> {
        let mut report: Table = text.as_ref().map_err(Problem::to_string)?.parse().unwrap_or_default();
        if let Some((Value::Table(alert), receiver)) = report.get_mut("alert").zip(self.receiver.as_deref()) {
            alert.insert("receiver".to_owned(), receiver.into());
        }
        let text = report.to_string();
        let address = |name: &str| self.request.link(&path(Kind::Report, name), &[]);
        if let Some(same) = self.earlier.iter().find(|report| report.text == text) {
            return Ok(html! { span.badge { "unchanged" } " " a href=(address(&same.name)) { (visible(title)) } });
        }
        if self.room == 0 {
            return Err(format!("there are already {RULES_MAX} rules, which is the limit"));
        }
        let rule = Rule::from_translated("", &text).map_err(|error| error.message)?;
        // Check the PromQL by running it, because only the processes that run queries may parse it. An evaluation for
        // 1970 finds any syntax error without reading samples.
        if let Err(error) = alert::rows(self.request, &rule, 0).await
            && !error.is_temporary
        {
            return Err(error.message);
        }
        let saved = self.library.create(Kind::Report, title, &text, Some(&self.origin), &self.request.rights).await;
        let name = saved.map_err(|error| error.to_string())?;
        self.room -= 1;
        Ok(html! {
            span.badge.good { "saved" } " " a href=(address(&name)) { (visible(title)) }
            @for namesake in self.earlier.iter().filter(|report| report.title == *title) {
                ", beside " a href=(address(&namesake.name)) { "an earlier one of this name" }
            }
        })
    }
}

/// Returns the names of the configured *receivers* (destinations of notifications), with the default one first.
pub(super) fn receivers(request: &RequestContext) -> Vec<String> {
    let all = request.site.alerts.iter().flat_map(|alerts| alerts.receivers_for(&request.rights));
    let mut names = Vec::from_iter(all.map(|receiver| receiver.name));
    // The first default receiver stands for them all.
    names.retain(|name| name == DEFAULT_RECEIVER || !metlog_read::receiver::is_default(name));
    names.sort_by_key(|name| name != DEFAULT_RECEIVER);
    names
}

/// Refuses receivers that a rule would not reach. A saved rule must not name one that this server lacks, even if the
/// server has none, since only the configured ones are offered.
pub(super) fn check_receivers(request: &RequestContext, names: &[String]) -> Result<(), RouteError> {
    let configured = receivers(request);
    match names.iter().find(|name| *name != DEFAULT_RECEIVER) {
        Some(name) if configured.is_empty() => Err(RouteError::Unknown(name.clone())),
        _ => metlog_alerts::check_receivers(names, &configured),
    }
}

fn form(request: &RequestContext, library: &Library, fields: &Fields, problem: Option<&str>) -> Page {
    if !request.rights.can_edit() {
        return refusal(request, &Error::NotAnEditor);
    }
    let mut page = request.page("Import rules");
    page.script("import.js");
    if problem.is_some() {
        page.status(StatusCode::UNPROCESSABLE_ENTITY);
    }
    let receivers = receivers(request);
    let mut choices = Vec::from_iter(check_receivers(request, &[]).is_err().then_some(("", "choose a receiver")));
    choices.extend(receivers.iter().map(|name| (name.as_str(), name.as_str())));
    page.now(html! { form.card.draft method="post" data-posted[problem.is_some()] {
        (submission::field())
        @if let Some(why) = problem { div.fault role="alert" { p { strong { "Nothing was saved: " } (visible(why)) } } }
        label { "Rule files of Prometheus" input #rule-files type="file" accept=".yml,.yaml,.rules" multiple; }
        div.code { (fields.area("Or paste their text", "rules", 16)) }
        @if !choices.is_empty() { div.row { (fields.select("Notify", "receiver", &choices)) } }
        (owner::menus(request, library, None, fields))
        div.actions {
            button.primary type="submit" { "Import" }
            a.button.cancel href=(request.link("/alerts", &[])) { "Cancel" }
        }
    } });
    page
}
