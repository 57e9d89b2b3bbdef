//! Renders the grid of a dashboard's panels.
use super::variables::{Filled, Variables};
use super::{arrange, filter};
use crate::part::block;
use crate::part::save::described::{self, borrowed};
use crate::query::ViewError;
use crate::request::RequestContext;
use crate::text::visible_plain;
use crate::view::layout::range_title;
use crate::view::page::Page;
use crate::view::reports;
use crate::view::reports::draft::{deleted, path};
use futures::future::join_all;
use maud::{Html, html};
use metlog_reports::catalog::ReportCatalog;
use metlog_reports::dashboard::{Panel, Picked};
use metlog_reports::report::Report;
use metlog_reports::saved::{Item, Kind, Library};

/// What all panels of a page share.
pub(super) struct Panels<'p> {
    pub(super) request: &'p RequestContext,
    pub(super) library: &'p Library,
    pub(super) catalog: &'p ReportCatalog,
    /// The values of the parameters that the user sets once for the whole dashboard.
    pub(super) variables: Variables,
    pub(super) picked: Vec<Picked>,
    pub(super) is_editing: bool,
}

/// A panel's report, with its time range, its variables and the dashboard's filter applied.
struct Prepared {
    report: Report,
    request: RequestContext,
    /// The report's query with its parameters filled in, or the error to show in the panel.
    filled: Result<Filled, ViewError>,
    /// The texts of the "not filtered" badges.
    unfiltered: Vec<String>,
}

impl Panels<'_> {
    /// Adds the grid of panels to the page. `version` is the saved version of the dashboard.
    pub(super) async fn add_all(&self, page: &mut Page, panels: &[Panel], version: u64) {
        // These tags are raw HTML because they stay open while the cards are streamed. Only numbers and constants go
        // into them.
        page.now(Html::from_already_escaped(format!("<div class=\"panels\" data-version=\"{version}\">")));
        // Prepare the panels concurrently, because each may need a query. To apply the dashboard's search, a panel must
        // find out which fields its rows have.
        let prepared = join_all(Vec::from_iter(panels.iter().map(|panel| self.prepare(panel)))).await;
        for (at, (panel, prepared)) in panels.iter().zip(prepared).enumerate() {
            let (width, height) = panel.size();
            page.now(Html::from_already_escaped(format!(
                "<div class=\"panel\" data-width=\"{width}\" data-height=\"{height}\">"
            )));
            let title = visible_plain(&panel.title(prepared.as_ref().map(|it| &it.report)));
            let tools = self.is_editing.then(|| arrange::tools(self.request, at, panel, &title));
            match prepared {
                Some(prepared) => self.add_report(page, &title, tools, prepared),
                None => self.add_missing(page, panel, tools.unwrap_or_default()).await,
            }
            page.end();
        }
        page.end();
    }

    async fn prepare(&self, panel: &Panel) -> Option<Prepared> {
        let report = panel.shown(&self.catalog.reports)?;
        let mut request = reports::owner::for_chart(self.request, self.library, &report);
        if report.keeps_range {
            request.parameters.retain(|(key, _)| key != "from" && key != "to");
            request.range_error = None;
            request.open_saved(report.from.as_deref(), report.to.as_deref());
        }
        let mut filled = self.variables.for_panel(&request, panel, &report).await.fill(&report);
        let mut unfiltered = Vec::new();
        if let Ok(query) = &mut filled {
            match filter::apply(&request, &self.picked, &report, query).await {
                Ok(words) => unfiltered = words,
                Err(error) => filled = Err(error),
            }
        }
        Some(Prepared { report, request, filled, unfiltered })
    }

    fn add_report(&self, page: &mut Page, title: &str, tools: Option<Html>, prepared: Prepared) {
        let Prepared { report, request, filled, unfiltered } = prepared;
        let own_path = path(Kind::Report, &report.name);
        // "Open" leads to the query, or to the page of a shared report if that can show the same result.
        let link = match &filled {
            Ok(filled) if filled.differs_from_report || report.name.is_empty() => match &filled.query.chart {
                Some(chart) => described::address(&request, &chart.keys),
                None => request.link_with_range("/explore", &[filled.query.statement.pair()]),
            },
            Ok(filled) => request.link_with_range(&own_path, &borrowed(&filled.input)),
            Err(_) if report.name.is_empty() => self.request.here_with(&[]),
            Err(_) => request.link_with_range(&own_path, &[]),
        };
        let beside = html! {
            @if report.keeps_range { span.badge.own-range { (range_title(&request)) } }
            @if request.rights.loggers() != self.request.rights.loggers() {
                span.badge title="The panel shows what its alert counts." { "owner's loggers" }
            }
            @if let Some(tools) = tools { (tools) }
            @else { a.note.open href=(link) { "Open" span.sr { " " (title) } } (block::extras(title)) }
        };
        page.card(title, beside, async move {
            if let Some(why) = request.range_error.as_ref().filter(|_| report.keeps_range) {
                return Err(ViewError::new(why));
            }
            let drawn = reports::panel(&report, &request, &filled?.query).await?;
            Ok(html! {
                @for words in unfiltered { div { span.badge.warn.unfiltered { (visible_plain(&words)) } } }
                (drawn)
            })
        });
    }

    /// Adds a card that says why a panel's report cannot be found, and offers to restore a deleted report.
    async fn add_missing(&self, page: &mut Page, panel: &Panel, tools: Html) {
        let last_version = match &self.catalog.error {
            Some(error) => Err(error.clone()),
            None => self.library.deleted(Kind::Report, &panel.report).await,
        };
        let (title, body) = match last_version {
            Ok(Some(item)) => (saved_title(&item), Ok(deleted(self.request, Kind::Report, &item))),
            // The name of a report is made from its title, so it is hidden too.
            Ok(None) if self.request.rights.is_restricted() => {
                let why = "The report was deleted, is invalid, or is visible only to another team.";
                (Some("Missing report".to_owned()), Err(ViewError::new(why)))
            }
            Ok(None) => (None, Err(ViewError::new("The report was deleted, or is invalid."))),
            Err(error) => (None, Err(ViewError::new(error.to_string()))),
        };
        page.card(&visible_plain(title.as_ref().unwrap_or(&panel.report)), tools, std::future::ready(body));
    }
}

fn saved_title(item: &Item) -> Option<String> {
    let file: toml::Table = item.text.as_ref().ok()?.parse().ok()?;
    Some(file.get("title")?.as_str()?.to_owned())
}
