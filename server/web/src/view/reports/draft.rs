//! The common part of the forms for reports and dashboards: the fields, saving and deleting. After a failure, the form
//! is shown again with everything that the user typed.
//!
//! Saved items have numbered versions. A form remembers the version that it was opened with, so saving fails if someone
//! else has saved in the meantime. The user then sees what the other changed, and may go on regardless.
use super::{changes, owner};
use crate::cell::to_the_second;
use crate::part::{block, submission};
use crate::request::{RequestContext, pairs, segment};
use crate::text::{visible, visible_plain};
use crate::view::page::Page;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect, Response};
use maud::{Html, html};
use metlog_reports::range::Range;
use metlog_reports::saved::{Error, Item, Kind, Library, Origin};

/// The most characters in a title.
const TITLE_MAX: usize = 200;
/// The action that undoes a deletion.
pub(in crate::view) const RESTORE: &str = "restore";
/// The field that makes a report keep its own time range on dashboards.
pub(in crate::view) const KEEP_RANGE: &str = "keep_range";
/// The URL parameter that fills the form from an earlier version.
const EARLIER: &str = "earlier";
const DELETE: &str = "delete";
/// The field with the action that a conflict has held up.
const HELD_UP: &str = "held-up";

/// A form's fields, in order.
#[derive(Debug, Clone, Default, PartialEq)]
pub(in crate::view) struct Fields(pub(in crate::view) Vec<(String, String)>);

impl Fields {
    /// Parses a posted form, and converts the CRLF line breaks that browsers send.
    pub(in crate::view) fn posted(body: &str) -> Fields {
        Fields(pairs(body).into_iter().map(|(name, value)| (name, value.replace("\r\n", "\n"))).collect())
    }

    pub(in crate::view) fn find(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Returns a field's value, or an empty string if the field is missing.
    pub(in crate::view) fn get(&self, name: &str) -> &str {
        self.find(name).unwrap_or_default()
    }

    /// Returns a field's trimmed value, or `None` if the field is blank.
    pub(in crate::view) fn text(&self, name: &str) -> Option<String> {
        Some(self.get(name).trim().to_owned()).filter(|text| !text.is_empty())
    }

    pub(in crate::view) fn set(&mut self, name: &str, value: impl Into<String>) {
        self.0.retain(|(key, _)| key != name);
        self.0.push((name.to_owned(), value.into()));
    }

    /// Sets the time range that a report or a dashboard opens with.
    pub(in crate::view) fn set_range(&mut self, range: &Range) {
        self.set("from", &range.from);
        self.set("to", if range.to == "now" { "" } else { &range.to });
    }

    pub(super) fn title(&self, has_focus: bool) -> Html {
        let is_chart = self.find("query.kind").is_some();
        html! { label {
            "Title"
            input name="title" value=(self.get("title")) required[!is_chart] placeholder=[is_chart.then_some("automatic")]
                maxlength=(TITLE_MAX) autocomplete="off" autofocus[has_focus];
        } }
    }

    /// Renders the field for the description, and if wanted those for the time range.
    pub(in crate::view) fn description(&self, has_range: bool) -> Html {
        html! { div.row {
            div.grow { (self.input("Description", "answers", "")) }
            @if has_range { (self.input("From", "from", "-1h")) (self.input("To", "to", "now")) }
        } }
    }

    pub(in crate::view) fn input(&self, label: &str, name: &str, placeholder: &str) -> Html {
        // Use a text area for several lines, since a browser removes the line breaks from the value of an `input`.
        if self.get(name).contains('\n') {
            return self.area(label, name, 3);
        }
        html! { label { (label) input name=(name) value=(self.get(name)) placeholder=(placeholder) autocomplete="off" spellcheck="false"; } }
    }

    /// Renders a menu for a field. `options` are pairs of a value and a label.
    pub(in crate::view) fn select(&self, label: &str, name: &str, options: &[(&str, &str)]) -> Html {
        html! { label { (label) select name=(name) {
            @for (value, words) in options { option value=(value) selected[self.get(name) == *value] { (words) } }
        } } }
    }

    pub(in crate::view) fn area(&self, label: &str, name: &str, rows: usize) -> Html {
        html! { label { (label) textarea name=(name) rows=(rows) spellcheck="false" autocapitalize="off" { (self.get(name)) } } }
    }
}

/// Why the form shows an error: its content has problems, or the library of saved items refused the change.
#[derive(Debug)]
enum Failure {
    Invalid(Vec<String>),
    Library(Error),
}

/// A report or dashboard that is being edited. The field `version` names the saved version to replace, and is empty for
/// a new item.
#[derive(Debug)]
pub(in crate::view) struct Draft {
    kind: Kind,
    pub(super) name: Option<String>,
    pub(in crate::view) fields: Fields,
    failure: Option<Failure>,
    /// The kept versions of the saved item, with the oldest first.
    history: Vec<Item>,
    /// The menus for the owner and for sharing.
    owners: Html,
    /// A warning to show beside the delete button.
    pub(super) before_deleting: Html,
    /// For the form of a panel that is not saved by itself: the address of its dashboard's editor, and more inputs.
    pub(in crate::view) editor: Option<(String, Html)>,
}

impl Draft {
    pub(in crate::view) fn new(kind: Kind, name: Option<String>, mut fields: Fields) -> Draft {
        // After a conflict, the main button posts the other person's version number as `replace`. What was asked is
        // then done to that version.
        let replaced = fields.get("replace").to_owned();
        if !replaced.is_empty() {
            fields.set("version", replaced);
            fields.set("action", if fields.get(HELD_UP) == DELETE { DELETE } else { "save" });
        }
        let none = Html::default;
        let history = Vec::new();
        Draft { kind, name, fields, failure: None, history, owners: none(), before_deleting: none(), editor: None }
    }

    /// Opens a saved item for editing. `read` converts the item's text into fields, or lists the problems.
    ///
    /// # Errors
    /// The page to show instead, if the item is missing, cannot be read, or may not be changed by the user.
    pub(in crate::view) async fn open(
        request: &RequestContext,
        library: &Library,
        (kind, name): (Kind, String),
        read: impl FnOnce(&str) -> Result<Fields, Vec<String>>,
    ) -> Result<Draft, Box<Page>> {
        let refused = |error: Error| Box::new(refusal(request, &error));
        let missing = |reasons: Html| Box::new(not_found(request, kind, reasons));
        let item = match library.get_to_change(kind, &name, &request.rights).await {
            Ok(item) => item.ok_or_else(|| missing(html! {}))?,
            Err(error) => {
                let mut page = refused(error);
                if let Ok(Some(_)) = library.get(kind, &name).await {
                    page.now(html! { p { (copy_link(request, kind, &name)) } });
                }
                return Err(page);
            }
        };
        let text = match request.get(EARLIER).and_then(|version| version.parse().ok()) {
            None => item.text,
            Some(version) => {
                let earlier = library.version(kind, &name, version).await.map_err(refused)?;
                earlier
                    .ok_or_else(|| missing(html! { p { "This version is no longer kept, or was another team's." } }))?
                    .text
            }
        };
        let mut draft = Draft::new(kind, Some(name), Fields::default());
        match text.map_err(|damage| vec![format!("The saved file {damage}")]).and_then(|text| read(&text)) {
            Ok(fields) => draft.fields = fields,
            Err(problems) => draft.failure = Some(Failure::Invalid(problems)),
        }
        draft.fields.set("version", item.version.to_string());
        Ok(draft)
    }

    /// Loads the possible owners and the list of earlier versions. Errors are ignored, because the form works without
    /// them.
    pub(in crate::view) async fn read_choices(&mut self, request: &RequestContext, library: &Library) {
        let Ok(before) = self.saved_origin(library).await else { return };
        self.owners = owner::menus(request, library, before.as_ref(), &self.fields);

        let Some((name, _)) = self.base().filter(|_| before.is_some()) else { return };
        self.history = library.kept_versions(self.kind, name).await.unwrap_or_default();
    }

    /// Returns the origin of the saved item that the draft replaces.
    async fn saved_origin(&self, library: &Library) -> Result<Option<Origin>, Error> {
        let Some((name, _)) = self.base() else { return Ok(None) };
        Ok(library.get(self.kind, name).await?.map(|item| item.origin))
    }

    /// Returns the origin that the item would have if the draft were saved.
    pub(super) async fn next_origin(&self, request: &RequestContext, library: &Library) -> Result<Origin, Error> {
        let before = self.saved_origin(library).await?;
        library.next_origin(before.as_ref(), Some(&owner::chosen(&self.fields)), &request.rights)
    }

    /// Returns the name and version of the saved item that the draft replaces.
    pub(in crate::view) fn base(&self) -> Option<(&str, u64)> {
        self.name.as_deref().zip(self.fields.get("version").parse().ok())
    }

    /// Returns the value of the button that submitted the form.
    pub(in crate::view) fn action(&self) -> &str {
        self.fields.get("action")
    }

    /// Returns the text if it can be saved. Otherwise records the problems for the form.
    pub(in crate::view) fn valid(&mut self, mut text: Result<String, Vec<String>>) -> Option<String> {
        if self.fields.get("title").trim().chars().count() > TITLE_MAX {
            text = Err(vec![format!("title: must have at most {TITLE_MAX} characters")]);
        }
        text.map_err(|problems| self.failure = Some(Failure::Invalid(problems))).ok()
    }

    /// Saves the text, and returns the redirect to the item. Returns `None` if the form must be shown again.
    pub(in crate::view) async fn save(
        &mut self,
        request: &RequestContext,
        library: &Library,
        text: Result<String, Vec<String>>,
    ) -> Option<Redirect> {
        let text = self.valid(text)?;
        let title = self.fields.get("title").trim();
        let saved = match self.base() {
            Some((name, base)) => {
                let chosen = owner::chosen(&self.fields);
                let changed = library.change(self.kind, name, base, Some(&text), Some(&chosen), &request.rights).await;
                changed.map(|()| name.to_owned())
            }
            None => match self.next_origin(request, library).await {
                Ok(origin) => library.create(self.kind, title, &text, Some(&origin), &request.rights).await,
                Err(error) => Err(error),
            },
        };
        let target = saved.map(|name| path(self.kind, self.name.insert(name)));
        self.finish(request, target)
    }

    /// Deletes the item, and returns the redirect to the list. Returns `None` if the form must be shown again.
    pub(in crate::view) async fn delete(&mut self, request: &RequestContext, library: &Library) -> Option<Redirect> {
        let (name, base) = self.base()?;
        let deleted = library.change(self.kind, name, base, None, None, &request.rights).await;
        self.finish(request, deleted.map(|()| format!("/{}", self.kind.plural())))
    }

    /// Restores a deleted item, and redirects to the item's page.
    pub(in crate::view) async fn restore(&self, request: &RequestContext, library: &Library) -> Response {
        let name = self.name.as_deref().unwrap_or_default();
        match library.restore(self.kind, name, &request.rights).await {
            Ok(_) => Redirect::to(&request.link(&path(self.kind, name), &[])).into_response(),
            Err(error) => refusal(request, &error).into_response(),
        }
    }

    /// Returns the redirect to the path `target` after a change, or records the failure for the form.
    fn finish(&mut self, request: &RequestContext, target: Result<String, Error>) -> Option<Redirect> {
        let error = match target {
            // Omit the time range, so that the item opens with the range that was saved.
            Ok(path) => return Some(Redirect::to(&request.link(&path, &[("from", ""), ("to", "")]))),
            Err(error) => error,
        };
        // The item is gone, or this user may not change it. Forget its version, so that saving again creates a new
        // item.
        if matches!(error, Error::Deleted | Error::OtherLoggers) {
            self.fields.set("version", "");
        }
        self.failure = Some(Failure::Library(error));
        None
    }

    /// Renders the form, with the title before `body`, and `buttons` after Save.
    pub(in crate::view) fn form(&self, request: &RequestContext, body: Html, buttons: Html) -> Html {
        let is_posted = !self.action().is_empty();
        let back = self.base().map_or_else(|| format!("/{}", self.kind.plural()), |(name, _)| path(self.kind, name));
        let back = if request.path.starts_with("/alerts/") { "/alerts".to_owned() } else { back };
        let editor = self.editor.as_ref().map(|(address, _)| address.as_str());
        let earlier = self.history.iter().filter(|item| self.base().is_some_and(|(_, base)| item.version < base));
        let earlier = Vec::from_iter(earlier.rev());
        html! {
            form.card.draft method="post" action=[editor.map(|_| request.here_with(&[]))] data-posted[is_posted] data-unsaved[is_posted || editor.is_some()] {
                // Pressing Enter in a field triggers the form's first button, so a hidden Save comes first.
                button type="submit" name="action" value="save" hidden {}
                input type="hidden" name="version" value=(self.fields.get("version"));
                @if editor.is_none() { (submission::field()) }
                @if let Some(failure) = &self.failure { div.fault role="alert" tabindex="-1" autofocus { (self.explain(failure)) } }
                @if let Some(version) = request.get(EARLIER).filter(|_| !is_posted) {
                    p.banner.warn { "This is version " (visible(version)) ". Save it to make it the current one." }
                }
                (self.fields.title(!is_posted && self.failure.is_none()))
                (body)
                @match &self.editor { Some((_, inputs)) => (inputs), None => (self.owners) }
                @if !earlier.is_empty() {
                    details.history { summary { "Earlier versions" } ul { @for item in &earlier { li {
                        a href=(request.link(&request.path, &[(EARLIER, &item.version.to_string())])) { "Version " (item.version) }
                        ", " @if let Some(author) = &item.origin.author { "by " (visible_plain(author)) ", " }
                        (to_the_second(item.saved_at))
                    } } } }
                }
                div.actions {
                    @if let Some(Failure::Library(Error::Changed(current))) = &self.failure {
                        input type="hidden" name=(HELD_UP) value=(self.action());
                        @if self.action() == DELETE {
                            button.danger type="submit" name="replace" value=(current.version) formnovalidate { "Delete anyway" }
                        } @else { button.primary type="submit" name="replace" value=(current.version) { "Replace their version" } }
                    } @else { button.primary type="submit" name="action" value="save" { @if editor.is_some() { "Apply" } @else { "Save" } } }
                    (buttons)
                    a.button.cancel href=(editor.unwrap_or(&request.link(&back, &[]))) { "Cancel" }
                    @if self.base().is_some() {
                        details.delete {
                            summary.button { "Delete…" }
                            (self.before_deleting)
                            button.danger type="submit" name="action" value=(DELETE) formnovalidate { "Delete for everyone" }
                        }
                    }
                }
            }
        }
    }

    /// Turns the page with the form into a response, with an HTTP status that reflects any failure.
    pub(in crate::view) fn respond(&self, mut page: Page) -> Response {
        page.script("draft.js");
        match &self.failure {
            Some(Failure::Library(error)) => page.status(status(error)),
            Some(Failure::Invalid(_)) if !self.action().is_empty() => page.status(StatusCode::UNPROCESSABLE_ENTITY),
            _ => {}
        }
        page.into_response()
    }

    fn explain(&self, failure: &Failure) -> Html {
        html! {
            p { strong { @if self.action().is_empty() { "The saved version is invalid. " } @else { "Nothing was changed. " } }
                @if let Failure::Library(error) = failure { (visible(&error.to_string())) }
            }
            @match failure {
                Failure::Invalid(problems) => { ul { @for problem in problems { li { (visible(problem)) } } } }
                Failure::Library(Error::Changed(current)) => (self.their_changes(current)),
                Failure::Library(Error::OtherLoggers) => { p { "Save again to make a copy." } }
                Failure::Library(_) => {}
            }
        }
    }

    /// Renders what others have changed since the form was opened.
    fn their_changes(&self, current: &Item) -> Html {
        let opened = self.history.iter().find(|item| self.base().is_some_and(|(_, base)| item.version == base));
        let [before, after] = [opened, Some(current)].map(|item| item.and_then(|it| it.text.as_deref().ok()));
        html! {
            p { "Your text is in the form below. Their version: " (saved_by(current)) }
            @if opened.is_none() { p { "The version that you opened is no longer kept, so this is all of theirs." } }
            (changes::show(before.unwrap_or_default(), after.unwrap_or_default()))
        }
    }
}

pub(in crate::view) fn status(error: &Error) -> StatusCode {
    match error {
        Error::NotAnEditor | Error::OtherLoggers | Error::OtherOwner => StatusCode::FORBIDDEN,
        Error::Changed(_) | Error::Deleted => StatusCode::CONFLICT,
        Error::TooLarge(_) | Error::TooMany => StatusCode::UNPROCESSABLE_ENTITY,
        Error::Read(_) | Error::Write(_) => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Returns the URL path of a report or dashboard.
pub(in crate::view) fn path(kind: Kind, name: &str) -> String {
    format!("/{}/{}", kind.plural(), segment(name))
}

/// Returns a page that shows only an error.
pub(in crate::view) fn refusal(request: &RequestContext, error: &Error) -> Page {
    let mut page = request.page(if status(error) == StatusCode::FORBIDDEN { "Not allowed" } else { "Not available" });
    page.status(status(error));
    page.now(html! { div.fault role="alert" { p { (visible(&error.to_string())) } } });
    page
}

/// Returns what the user takes an item for. A report with a rule is an alert, and has its page among the alerts.
fn noun(request: &RequestContext, kind: Kind) -> &'static str {
    if request.path.starts_with("/alerts/") { "alert" } else { kind.plural().trim_end_matches('s') }
}

/// Returns the 404 page for a report, alert or dashboard. `reasons` can explain that the item is invalid or deleted.
pub(in crate::view) fn not_found(request: &RequestContext, kind: Kind, reasons: Html) -> Page {
    let noun = noun(request, kind);
    let plural = format!("{noun}s");
    let mut page = request.page(format!("No such {noun}"));
    page.status(StatusCode::NOT_FOUND);
    page.now(html! {
        (reasons)
        (block::empty(&format!("There is no such {noun}."), ""))
        p { a href=(request.link(&format!("/{plural}"), &[])) { "All " (plural) } }
    });
    page
}

/// Renders a link to an item's form, if the user may change the item.
pub(in crate::view) fn edit_link(request: &RequestContext, kind: Kind, item: &Item, label: &str) -> Html {
    let address = request.link(&format!("{}/edit", path(kind, &item.name)), &[]);
    html! { @if item.can_be_changed_by(&request.rights) { a.button href=(address) { (label) } } }
}

/// Renders a link to the form for a copy, if the user can save.
pub(in crate::view) fn copy_link(request: &RequestContext, kind: Kind, name: &str) -> Html {
    let address = match kind {
        Kind::Report => request.link(&format!("{}/copy", path(kind, name)), &[]),
        _ => request.moved_to("/dashboards/-/new", &[("copy", name)]),
    };
    html! { @if request.rights.can_edit() { a.button href=(address) { "Save a copy" } } }
}

/// Renders a notice that an item was deleted, with a Restore button if the user may change the item.
pub(in crate::view) fn deleted(request: &RequestContext, kind: Kind, last: &Item) -> Html {
    html! { form.banner.warn method="post" action=(request.link(&format!("{}/edit", path(kind, &last.name)), &[])) {
        (submission::field())
        "The " (noun(request, kind)) " was deleted. "
        @if last.can_be_changed_by(&request.rights) { button type="submit" name="action" value=(RESTORE) { "Restore" } }
    } }
}

pub(in crate::view) fn saved_by(item: &Item) -> Html {
    html! {
        "Saved " @if let Some(author) = &item.origin.author { "by " (visible_plain(author)) ", " }
        (to_the_second(item.saved_at))
        @if let Some(group) = item.origin.group() { " · Owner: " (visible_plain(&group.to_string())) }
        @if item.origin.is_shared { " · Visible to everyone" }
    }
}
