//! The options of `metlog query` for PromQL.
use clap::Args;

/// Whether the query is PromQL, and how often it is evaluated.
#[derive(Debug, Args)]
pub(crate) struct PromqlOptions {
    /// The query is one PromQL expression, not SQL.
    #[arg(long = "promql")]
    pub is_promql: bool,
    /// The time between evaluations, such as 1m; the default gives up to about 100 steps.
    #[arg(long, value_name = "DURATION", requires_all = ["is_promql", "from"], value_parser = milliseconds)]
    pub step: Option<i64>,
}

fn milliseconds(text: &str) -> Result<i64, &'static str> {
    metlog_promql::duration(text).ok_or("expected a duration such as 15s or 1h30m")
}
