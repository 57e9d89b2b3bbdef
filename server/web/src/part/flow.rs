//! Draws the stages that data passes through as a row. Below each stage are the counts of what was lost there.
use maud::{Html, html};
use metlog_reports::number::grouped;

/// One stage of a pipeline.
#[derive(Debug, Clone)]
pub(crate) struct Stage {
    /// The stage's heading.
    pub name: &'static str,
    /// How many items reached the stage, or `None` if that cannot be known.
    pub count: Option<u64>,
    /// An explanation of the count, for the reader.
    pub meaning: &'static str,
    /// The items that were lost or are waiting at this stage.
    pub losses: Vec<Loss>,
}

/// A count of the items that did not get past a stage, for one reason.
#[derive(Debug, Clone)]
pub(crate) struct Loss {
    /// A short label for the reason.
    pub name: &'static str,
    /// The number of items, in `unit`.
    pub count: u64,
    /// The unit of `count`, such as messages or datagrams.
    pub unit: &'static str,
    /// An explanation of the reason, for the reader.
    pub meaning: &'static str,
    /// The URL of the details behind the count.
    pub link: String,
    /// True if the items are only waiting or were left out on purpose, so that they are not shown as a loss.
    pub is_wait: bool,
}

/// Renders the stages in order.
pub(crate) fn flow(stages: &[Stage]) -> Html {
    html! {
        ol.flow {
            @for stage in stages {
                li {
                    div.stage title=(stage.meaning) {
                        span.name { (stage.name) }
                        span.count { @match stage.count { Some(count) => { (grouped(count)) } None => { "?" } } }
                        span.note { (stage.meaning) }
                    }
                    @if !stage.losses.is_empty() {
                        ul.losses { @for loss in &stage.losses { li { (drawn(loss)) } } }
                    }
                }
            }
        }
    }
}

fn drawn(loss: &Loss) -> Html {
    let class = match (loss.count, loss.is_wait) {
        (0, _) => "loss none",
        (_, true) => "loss wait",
        (_, false) => "loss some",
    };
    html! {
        a class=(class) href=(loss.link) title=(loss.meaning) {
            span.count { (grouped(loss.count)) } " " span.name { (loss.name) }
            span.sr { " " (loss.unit) ": " (loss.meaning) }
        }
    }
}
