//! A table of result rows. The header stays visible, and wide tables scroll independently of the page.
use crate::cell::Cell;
use crate::part::bars::link_to;
use crate::part::block;
use crate::part::colour::severity_label;
use crate::part::scroll::ScrollTable;
use crate::query::ResultSet;
use crate::text::visible;
use arrow::datatypes::{DataType, Field};
use maud::{Html, html};
use metlog_engine::trace::TraceId;

/// A builder for the HTML table of a result.
pub struct Table<'r> {
    rows: &'r ResultSet,
    caption: String,
    rows_max: usize,
    link: Option<Box<Link<'r>>>,
    /// A unit, and the names of the columns whose headings show the unit.
    unit: (&'r str, &'r [String]),
}

/// Returns the URL that a cell links to, given the column's name and the row.
type Link<'r> = dyn Fn(&str, &[Cell]) -> Option<String> + Send + Sync + 'r;

/// The default row limit for a table in a page.
pub const ROWS_MAX: usize = 500;

impl<'r> Table<'r> {
    /// Creates a table of all columns. The caption is for screen readers.
    pub fn new(rows: &'r ResultSet, caption: impl Into<String>) -> Table<'r> {
        Table { rows, caption: caption.into(), rows_max: ROWS_MAX, link: None, unit: ("", &[]) }
    }

    /// Shows at most `rows_max` rows.
    pub fn rows_max(mut self, rows_max: usize) -> Table<'r> {
        self.rows_max = rows_max;
        self
    }

    /// Adds a unit to the headings of the named columns. An empty unit adds nothing.
    pub(crate) fn unit(mut self, unit: &'r str, columns: &'r [String]) -> Table<'r> {
        self.unit = (unit, if unit.is_empty() { &[] } else { columns });
        self
    }

    /// Turns cells into links. `link` gets the column's name and the row, and returns the URL or `None` for no link.
    pub fn link(mut self, link: impl Fn(&str, &[Cell]) -> Option<String> + Send + Sync + 'r) -> Table<'r> {
        self.link = Some(Box::new(link));
        self
    }

    /// Renders the table, or a notice if there are no rows.
    pub fn show(&self) -> Html {
        let fields = self.rows.schema.fields();
        let count = self.rows.len();
        if count == 0 {
            return html! { (block::partial(self.rows.partial.as_deref())) (block::empty("No rows.", "")) };
        }
        let headings = html! { @for field in fields {
            th scope="col" class=[field.data_type().is_numeric().then_some("n")] title=(kind(field.data_type())) {
                (visible(field.name())) @if self.unit.1.contains(field.name()) { " (" (visible(self.unit.0)) ")" }
            }
        } };
        html! {
            (block::partial(self.rows.partial.as_deref()))
            @let table = ScrollTable::new(&self.caption, "data").caption(&self.caption).cells(headings);
            (table.show(html! { @for row in self.rows.iter().take(self.rows_max) { tr {
                @for (field, cell) in fields.iter().zip(&row) { (self.cell(field, cell, &row)) }
            } } }))
            @if count > self.rows_max { (block::truncated(self.rows_max, Some(count as u64))) }
        }
    }

    fn cell(&self, field: &Field, cell: &Cell, row: &[Cell]) -> Html {
        let link = self.link.as_ref().and_then(|link| link(field.name(), row));
        let link = link.or_else(|| trace_link(field.name(), cell));
        let class = match cell {
            Cell::Number(..) => Some("n"),
            Cell::Null if field.data_type().is_numeric() => Some("n"),
            Cell::Time(_) => Some("t"),
            _ => None,
        };
        let shown = match cell {
            Cell::Number(number, _) if field.name() == "severity" => {
                html! { span title=(number) { (severity_label(number)) } }
            }
            _ => cell.show_rounded(),
        };
        html! { td class=[class] { (link_to(link, shown)) } }
    }
}

/// Returns the URL of a trace, if the cell holds a valid ID in a column called `trace_id`.
pub(crate) fn trace_link(column: &str, cell: &Cell) -> Option<String> {
    let Cell::Text(text) = cell else { return None };
    let id = (column == "trace_id").then(|| TraceId::parse(text))??;
    Some(format!("/traces/{}", id.short()))
}

/// Returns the SQL name of an Arrow type, such as `bigint`, as written in `schemas/tables.md`.
pub fn kind(kind: &DataType) -> String {
    match kind {
        DataType::Utf8 | DataType::LargeUtf8 | DataType::Utf8View => "string".to_owned(),
        DataType::Int64 => "bigint".to_owned(),
        DataType::Int32 => "int".to_owned(),
        DataType::Float64 => "double".to_owned(),
        DataType::Boolean => "boolean".to_owned(),
        DataType::Timestamp(..) => "timestamp".to_owned(),
        DataType::Binary | DataType::LargeBinary => "binary".to_owned(),
        DataType::List(item) | DataType::LargeList(item) => format!("array<{}>", self::kind(item.data_type())),
        DataType::Map(entries, _) => match entries.data_type() {
            DataType::Struct(fields) => {
                let parts: Vec<String> = fields.iter().map(|field| self::kind(field.data_type())).collect();
                format!("map<{}>", parts.join(","))
            }
            _ => "map".to_owned(),
        },
        other => other.to_string().to_lowercase(),
    }
}
