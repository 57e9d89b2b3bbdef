//! The options of `metlog query` that name a report, and that give it or a query a time range, a zone and values.
use clap::Args;
use metlog_reports::arguments::Arguments;

/// The report to run, and the arguments of a report or a query.
#[derive(Debug, Args)]
pub(crate) struct ReportOptions {
    /// Run the server's report of this name, instead of a query.
    #[arg(long, value_name = "NAME", conflicts_with_all = ["sql", "file", "is_promql", "warehouse", "from_files"])]
    pub report: Option<String>,
    /// The start of the time range, `:from` in SQL: -1h, "last month", 2026-01-02 or a time. Without it, PromQL is
    /// evaluated only at --to.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub from: Option<String>,
    /// The end of the time range, `:to` in SQL; defaults to now.
    #[arg(long, value_name = "TIME", allow_hyphen_values = true)]
    pub to: Option<String>,
    /// The zone in which days begin, `:time_zone` in SQL, such as Europe/Berlin; defaults to UTC.
    #[arg(long, value_name = "ZONE")]
    pub zone: Option<String>,
    /// The value of a parameter, `:NAME` in SQL. Repeat it for other parameters, or for several values.
    #[arg(long = "set", value_name = "NAME=VALUE", value_parser = pair, conflicts_with = "is_promql")]
    pub values: Vec<(String, String)>,
}

impl ReportOptions {
    pub(crate) fn arguments(&self) -> Arguments {
        Arguments { from: self.from.clone(), to: self.to.clone(), zone: self.zone.clone(), values: self.values.clone() }
    }
}

fn pair(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("expected NAME=VALUE, such as currency=USD")?;
    Ok((name.to_owned(), value.to_owned()))
}
