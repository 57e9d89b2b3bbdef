//! The chart kind `list`, which shows chosen columns of the log messages that match a filter, and the order of such a
//! list.
use super::events::{Events, Source};
use super::field::Field;
use super::keys::{InvalidChart, Keys};
use crate::distinct::distinct;
use metlog_model::sql::identifier;
use metlog_model::table::Table;
use metlog_read::filter::Filter;

pub(super) const KEYS: &[&str] = &["filter", "columns", "sort"];
/// The number of rows that a report or a panel shows.
pub(super) const ROWS_SHOWN: u64 = 100;
const TIME: &str = "timestamp";

/// The order of a list of messages. As text, it is the name of a column or field, after a `-` for descending order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Order {
    /// The name of the column or field.
    pub column: String,
    /// True if the largest value comes first.
    pub is_descending: bool,
}

impl Order {
    /// Reads an order. Without a column that can be sorted, the newest messages come first.
    pub fn from_text(text: &str) -> Order {
        let column = text.strip_prefix('-').unwrap_or(text);
        match Order::can_sort(column) {
            true => Order { column: column.to_owned(), is_descending: text.starts_with('-') },
            false => Order { column: TIME.to_owned(), is_descending: true },
        }
    }

    /// Returns false for the columns that have several values in a row.
    pub fn can_sort(column: &str) -> bool {
        !matches!(column.trim(), "" | "details" | "fields" | "token" | "tokens")
    }

    /// Returns true for the default order.
    pub fn is_newest_first(&self) -> bool {
        self.column == TIME && self.is_descending
    }

    /// Returns the SQL that follows `order by`. Messages that lack the value come last in both directions. Ties are
    /// broken, so that a page, a panel and a download agree.
    pub fn sql(&self, filter: &Filter) -> String {
        let direction = if self.is_descending { "desc" } else { "asc" };
        if self.column == TIME {
            return format!("timestamp {direction}, received_at {direction}, payload");
        }
        let keys = Field::from_search(filter, &self.column).sort_keys();
        let keys = String::from_iter(keys.iter().map(|key| format!("{key} {direction} nulls last, ")));
        format!("{keys}timestamp desc, received_at desc, payload")
    }
}

/// The search, the columns and the order of a list of messages.
#[derive(Debug, Clone)]
pub struct List {
    events: Events,
    /// The columns to show, without duplicates. `timestamp` comes first.
    columns: Vec<String>,
    order: Order,
}

impl List {
    /// The columns after the time, unless others are chosen.
    pub const USUAL_COLUMNS: &str = "severity,service,payload,details";

    /// Reads the keys `filter`, `columns` and `sort`, which are as in the URL of the Logs page.
    ///
    /// # Errors
    /// If the filter is invalid.
    pub fn from_keys(keys: &Keys) -> Result<List, InvalidChart> {
        let chosen = keys.all("columns").join(",");
        let chosen = if chosen.is_empty() { List::USUAL_COLUMNS } else { &chosen };
        let names = [TIME].into_iter().chain(chosen.split(',').map(str::trim)).filter(|name| !name.is_empty());
        // On a page, `details` shows some of a message's fields. The query has all of them instead.
        let columns = distinct(names.map(|name| if name == "details" { "fields" } else { name }).map(str::to_owned));
        let filter = keys.filter("filter", Table::Messages)?;
        let events = Events { source: Source::Logs, report: None, filter, reads_timers: false };
        Ok(List { events, columns, order: Order::from_text(keys.get("sort").unwrap_or_default()) })
    }

    pub(super) fn title(&self) -> String {
        let column = &self.order.column;
        match self.order.is_newest_first() {
            true => self.events.titled("Newest logs"),
            false => self.events.titled(&format!("Logs by {}", column.strip_prefix("fields.").unwrap_or(column))),
        }
    }

    /// Returns the query for all messages. `more` is SQL that continues the `where` clause.
    pub fn sql(&self, more: &str) -> String {
        let column = |name: &String| match Table::Messages.schema().index_of(name) {
            Ok(_) => name.clone(),
            Err(_) => format!("{} as {}", Field::from_search(&self.events.filter, name).value(), identifier(name)),
        };
        let columns = Vec::from_iter(self.columns.iter().map(column)).join(", ");
        let from = self.events.since(":from");
        format!("select {columns}\nfrom {from}{more}\norder by {}", self.order.sql(&self.events.filter))
    }

    pub(super) fn alert_sql(&self) -> String {
        format!("select count(*) as messages\nfrom {}", self.events.since(":from"))
    }
}
