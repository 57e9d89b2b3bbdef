//! The chart kind `list`, which shows chosen columns of the newest log messages that match a filter.
use super::events::{Events, Source};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use metlog_model::sql::identifier;
use metlog_model::table::Table;

pub(super) const KEYS: &[&str] = &["filter", "columns"];
/// The number of rows that a report or a panel shows.
pub(super) const ROWS_SHOWN: u64 = 100;

/// The search and the columns of a list of messages.
#[derive(Debug, Clone)]
pub struct List {
    events: Events,
    /// The columns to show, without duplicates. `timestamp` comes first.
    columns: Vec<String>,
}

impl List {
    /// The columns after the time, unless others are chosen.
    pub const USUAL_COLUMNS: &str = "severity,service,payload,details";

    /// Reads the keys `filter` and `columns`. The columns are separated by commas, as in the URL of the Logs page.
    ///
    /// # Errors
    /// If the filter is invalid.
    pub fn from_keys(keys: &Keys) -> Result<List, InvalidChart> {
        let chosen = keys.all("columns").join(",");
        let chosen = if chosen.is_empty() { List::USUAL_COLUMNS } else { &chosen };
        let mut columns = vec!["timestamp".to_owned()];
        for name in chosen.split(',').map(str::trim) {
            // `details` is a column only on the Logs page, where it shows some of a message's fields. A list shows all
            // of them instead.
            let name = if name == "details" { "fields" } else { name };
            if !name.is_empty() && columns.iter().all(|known| known != name) {
                columns.push(name.to_owned());
            }
        }
        Ok(List { events: Events { source: Source::Logs, filter: keys.filter("filter", Table::Messages)? }, columns })
    }

    pub(super) fn title(&self) -> String {
        self.events.titled("Newest messages")
    }

    /// Returns the query for the newest `limit` messages.
    pub fn sql(&self, limit: u64) -> String {
        let column = |name: &String| match Table::Messages.schema().index_of(name) {
            Ok(_) => name.clone(),
            Err(_) => format!("{} as {}", Field::new(Table::Messages, name).value(), identifier(name)),
        };
        let columns = Vec::from_iter(self.columns.iter().map(column)).join(", ");
        format!("select {columns}\nfrom {}\norder by timestamp desc\nlimit {limit}", self.events.since(":from"))
    }

    pub(super) fn alert_sql(&self) -> String {
        format!("select count(*) as messages\nfrom {}", self.events.since(":from"))
    }
}
