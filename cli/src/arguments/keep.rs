//! The options of `metlog keep`.
use super::ServerOptions;
use clap::Args;

pub(super) const KEEP_HELP: &str = "Examples:\n  metlog keep revenue --from 2026-01-01\n  metlog keep revenue --send\n\n\
    Dates are in the schedule's zone. A period whose rows have begun to expire stays as it is, and the exit code is 1.";

/// The options of `metlog keep`.
#[derive(Debug, Args)]
pub(crate) struct KeepOptions {
    /// The name of a report that has a schedule.
    #[arg(value_name = "REPORT")]
    pub report: String,
    #[command(flatten)]
    pub server: ServerOptions,
    /// Begin with the period that contains this time. Without it, only the last finished period runs.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub from: Option<String>,
    /// Leave out the periods that begin at or after this time.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub to: Option<String>,
    /// Also send each result to the schedule's receivers, even if they have had it before.
    #[arg(long)]
    pub send: bool,
}
