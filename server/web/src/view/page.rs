//! Streams a page as a sequence of parts. Each part is sent as soon as that part and all earlier parts are ready.
//!
//! Browsers render incrementally, so the frame appears at once, and no script is needed to fill in the parts. All parts
//! are built concurrently. When the user leaves, unfinished parts are dropped, which cancels their queries.
use crate::part::block;
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::round;
use crate::text::is_blank;
use crate::view::{layout, mesh_presence};
use axum::body::{Body, Bytes};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use futures::future::{BoxFuture, FutureExt, ready};
use futures::stream::{self, BoxStream, FuturesOrdered, StreamExt};
use maud::{Html, html};
use std::convert::Infallible;
use std::sync::Arc;

const CARD_END: &str = "</section>";

/// A page under construction.
pub struct Page {
    request: RequestContext,
    title: String,
    /// The heading, if different from the title.
    section: Option<&'static str>,
    status: StatusCode,
    scripts: Vec<&'static str>,
    refresh_seconds: Option<u32>,
    pub(super) refresh_menu: Option<Html>,
    parts: Vec<Part>,
}

type Pieces = BoxStream<'static, String>;

enum Part {
    Ready(String),
    Later(BoxFuture<'static, String>),
    Stream(Pieces),
}

impl RequestContext {
    /// Starts an empty page for this request.
    pub fn page(&self, title: impl Into<String>) -> Page {
        Page {
            request: self.clone(),
            title: title.into(),
            section: None,
            status: StatusCode::OK,
            scripts: Vec::new(),
            refresh_seconds: None,
            refresh_menu: None,
            parts: Vec::new(),
        }
    }
}

impl Page {
    /// Sets a response status other than 200.
    pub fn status(&mut self, status: StatusCode) {
        self.status = status;
    }

    /// Uses the name of a section, a group of pages with tabs, as the heading. The heading is then the same on all
    /// these pages, so the tabs beside it do not move.
    pub(crate) fn in_section(mut self, name: &'static str) -> Page {
        self.section = Some(name);
        self
    }

    /// Adds a script that this page needs besides the common ones. `name` is the name of an asset.
    pub fn script(&mut self, name: &'static str) {
        self.scripts.push(name);
    }

    /// Makes the browser reload the page's parts periodically.
    pub fn refresh(&mut self, seconds: u32) {
        self.refresh_seconds = Some(seconds);
    }

    /// Adds a part that is already rendered.
    pub fn now(&mut self, markup: Html) {
        self.push(markup.into_string());
    }

    /// Opens a container for side-by-side parts, which lasts until [`Page::end`]. `class` is a CSS class such as
    /// `grid`.
    pub fn begin(&mut self, class: &'static str) {
        self.push(format!("<div class=\"{class}\">"));
    }

    /// Closes the container that [`Page::begin`] opened.
    pub fn end(&mut self) {
        self.push("</div>".to_owned());
    }

    /// Adds a part that takes time to build. The part gets no card or placeholder, so it can turn out to be empty.
    pub(crate) fn when_ready(&mut self, part: impl Future<Output = Html> + Send + 'static) {
        self.parts.push(Part::Later(part.map(Html::into_string).boxed()));
    }

    /// Adds a titled card whose content needs a query. If the query fails, the card shows the error.
    pub fn later(&mut self, title: &str, part: impl Future<Output = Result<Html, ViewError>> + Send + 'static) {
        self.card(title, html! {}, part);
    }

    /// Like [`Page::later`], with extra content beside the title.
    pub fn card(
        &mut self,
        title: &str,
        beside: Html,
        part: impl Future<Output = Result<Html, ViewError>> + Send + 'static,
    ) {
        self.card_with_id(&slug(title), title, beside, part);
    }

    /// Like [`Page::card`], for a card whose ID does not follow from its title.
    pub(crate) fn card_with_id(
        &mut self,
        id: &str,
        title: &str,
        beside: Html,
        part: impl Future<Output = Result<Html, ViewError>> + Send + 'static,
    ) {
        let head = html! {
            div.card-head { h2 { (title) } (beside) }
            (block::loading())
        };
        self.push(format!("<section class=\"card\" id=\"{id}\">{}", head.into_string()));
        let body = block::build(part).map(|part| part.into_string() + CARD_END);
        self.parts.push(Part::Later(body.boxed()));
    }

    /// Like [`Page::later`], but omits the card if the content is blank. If the content is blank but some rows could
    /// not be read, the card is shown with a warning.
    pub(crate) fn if_any(
        &mut self,
        title: &'static str,
        part: impl Future<Output = Result<Html, ViewError>> + Send + 'static,
    ) {
        let card = move |body: Html| if is_blank(&body) { body } else { block::card(&slug(title), title, "", body) };
        self.when_ready(block::build(part).map(card));
    }

    /// Appends `more` to the last card if that card shows the notice for an empty result. The notice is sent without
    /// waiting for `more`.
    pub(crate) fn if_empty(&mut self, more: impl Future<Output = Html> + Send + 'static) {
        let Some(Part::Later(card)) = self.parts.last_mut() else { return };
        // Split the card into two parts: the content without its closing tag, and then `more` with that tag.
        let whole = std::mem::replace(card, ready(String::new()).boxed()).shared();
        *card = whole.clone().map(|text| text.strip_suffix(CARD_END).unwrap_or(&text).to_owned()).boxed();
        let rest = async move { if block::is_empty(&whole.await) { more.await.into_string() } else { String::new() } };
        self.parts.push(Part::Later(rest.map(|text| text + CARD_END).boxed()));
    }

    /// Adds a part that is streamed in chunks into an element with this ID. The stream starts once all earlier parts
    /// are sent.
    pub fn stream(&mut self, id: &'static str, pieces: BoxStream<'static, String>) {
        self.push(format!("<section id=\"{id}\">"));
        self.parts.push(Part::Stream(pieces));
        self.push("</section>".to_owned());
    }

    fn push(&mut self, text: String) {
        match self.parts.last_mut() {
            Some(Part::Ready(before)) => before.push_str(&text),
            _ => self.parts.push(Part::Ready(text)),
        }
    }
}

impl IntoResponse for Page {
    fn into_response(self) -> Response {
        let head = layout::head(&self.request, &self.title, &self.scripts, self.refresh_seconds).into_string();
        let mut chunks: FuturesOrdered<BoxFuture<'static, Pieces>> = FuturesOrdered::new();
        let whole = |text: String| stream::once(ready(text)).boxed();
        let frame = async move {
            mesh_presence::look_for_mesh(&self.request).await;
            let opened =
                layout::open(&self.request, self.section.unwrap_or(&self.title), self.refresh_menu).into_string();
            format!("<!doctype html><html lang=\"en\">{head}{opened}")
        };
        chunks.push_back(frame.map(whole).boxed());
        // The queries of all parts form one `Round`: they share one listing of the stored files, instead of each making
        // its own.
        let round = Arc::default();
        for part in self.parts {
            chunks.push_back(match part {
                Part::Ready(text) => ready(whole(text)).boxed(),
                Part::Later(text) => round::within(Arc::clone(&round), text).map(whole).boxed(),
                Part::Stream(pieces) => ready(pieces).boxed(),
            });
        }
        chunks.push_back(ready(whole("</main></body></html>".to_owned())).boxed());
        let chunks = chunks.flatten();
        let body = Body::from_stream(chunks.map(|chunk| Ok::<_, Infallible>(Bytes::from(chunk))));
        let headers = [
            (header::CONTENT_TYPE, "text/html; charset=utf-8"),
            // Forbid caching: a cached page would show outdated data, and its URL can contain SQL.
            (header::CACHE_CONTROL, "no-store"),
        ];
        (self.status, headers, body).into_response()
    }
}

/// Converts a title into an element ID, for use as a URL fragment.
fn slug(title: &str) -> String {
    let plain = title.chars().map(|c| if c.is_ascii_alphanumeric() { c.to_ascii_lowercase() } else { '-' });
    plain.collect::<String>().trim_matches('-').to_owned()
}
