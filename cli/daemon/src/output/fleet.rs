//! Formats the tables of listeners and servers that `metlog status --fleet` prints.
use super::losses;
use super::plural::grouped;
use metlog_model::fleet::{COUNTS, FleetStatus, ServersStatus};
use metlog_model::losses::recent_in_fleet;
use metlog_model::status::Ledger;
use metlog_model::time::SECOND;
use metlog_read::escape;

const HEADS: [&str; 5] = ["listener", "state", "version", "last_contact", "lag"];
const SERVER_HEADS: [&str; 9] =
    ["server", "address", "state", "version", "coordinated", "assisted", "objects", "bytes", "share"];
/// How many columns at the start of the table of listeners are aligned left. The others are aligned right.
const TEXT_COLUMNS: usize = 3;
/// How many columns at the start of the table of servers are aligned left.
const SERVER_TEXT_COLUMNS: usize = 4;

/// Formats the table of listeners, with a row of totals, followed by warnings and recent losses. `now` is in microseconds.
pub fn describe(status: &FleetStatus, now: i64) -> String {
    let mut lines = vec![HEADS.into_iter().chain(COUNTS.map(|(name, _)| name)).map(str::to_owned).collect::<Vec<_>>()];
    for row in &status.listeners {
        let ago = format!("{} s ago", grouped((now.saturating_sub(row.last_contact) / SECOND).max(0).unsigned_abs()));
        let state = row.state.name().to_owned();
        let lag = format!("{:.0} s", row.report.lag_seconds);
        lines.push(line([escape(&row.name), state, escape(&row.report.version), ago, lag], &row.report.ledger));
    }
    lines.push(line(["total", "", "", "", ""].map(str::to_owned), &status.total));
    let mut text = table(&lines, TEXT_COLUMNS, &status.warnings());
    for (name, loss) in recent_in_fleet(status, now) {
        text += &format!("  {} {}: {}\n", losses::sign(&loss), escape(name), losses::describe(&loss));
    }
    text
}

/// Formats a blank line, the table of servers, and warnings. Returns an empty string unless queries are distributed.
pub(crate) fn describe_servers(status: &ServersStatus) -> String {
    if status.servers.is_empty() {
        return String::new();
    }
    let mut lines = vec![SERVER_HEADS.map(str::to_owned).to_vec()];
    for row in &status.servers {
        let mut line = vec![escape(&row.name), escape(&row.address), row.state().into(), escape(&row.version)];
        line.extend([row.work.coordinated, row.work.assisted, row.work.objects, row.work.bytes].map(grouped));
        line.push(format!("{:.0}%", status.share(row)));
        lines.push(line);
    }
    format!("\n{}", table(&lines, SERVER_TEXT_COLUMNS, &status.warnings()))
}

fn table(lines: &[Vec<String>], text_columns: usize, warnings: &[String]) -> String {
    let width = |at: usize| lines.iter().map(|line| line[at].chars().count()).max().unwrap_or_default();
    let widths: Vec<usize> = (0..lines[0].len()).map(width).collect();
    let mut text = String::new();
    for line in lines {
        let cells = line.iter().zip(&widths).enumerate().map(|(at, (cell, width))| match at < text_columns {
            true => format!("{cell:<width$}"),
            false => format!("{cell:>width$}"),
        });
        text += &(cells.collect::<Vec<_>>().join("  ") + "\n");
    }
    warnings.iter().fold(text, |text, warning| format!("{text}  ! {}\n", escape(warning)))
}

fn line(start: [String; 5], ledger: &Ledger) -> Vec<String> {
    start.into_iter().chain(COUNTS.map(|(_, count)| grouped(count(ledger)))).collect()
}
