//! The options of `metlog query` for PromQL.
use clap::Args;

/// Whether the query is PromQL, and when it is evaluated.
#[derive(Debug, Args)]
pub(crate) struct PromqlOptions {
    /// The query is one PromQL expression, not SQL.
    #[arg(long = "promql")]
    pub is_promql: bool,
    /// Evaluate it at each step from this time on, such as -1h or 2026-01-02T03:04:05Z; otherwise only at --to.
    #[arg(long, value_name = "TIME", requires = "is_promql", allow_hyphen_values = true)]
    pub from: Option<String>,
    /// Evaluate it at, or up to, this time; defaults to now.
    #[arg(long, value_name = "TIME", requires = "is_promql", allow_hyphen_values = true)]
    pub to: Option<String>,
    /// The time between evaluations, such as 1m; the default gives up to about 100 steps.
    #[arg(long, value_name = "DURATION", requires = "from", value_parser = milliseconds)]
    pub step: Option<i64>,
}

fn milliseconds(text: &str) -> Result<i64, &'static str> {
    metlog_promql::duration(text).ok_or("expected a duration such as 15s or 1h30m")
}
