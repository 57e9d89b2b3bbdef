//! The three tables of `metlog top`: senders, message types, and the largest metric names. Defines their columns, and
//! how cells are formatted, sorted and filtered.
use std::cmp::Ordering;

/// A column's title and layout.
#[derive(Debug, Clone, Copy)]
pub(super) struct Head {
    pub title: &'static str,
    /// Width in terminal columns; `None` for text that shares the remaining space.
    pub width: Option<u16>,
    pub is_number: bool,
}

const fn text(title: &'static str) -> Head {
    Head { title, width: None, is_number: false }
}

const fn word(title: &'static str, width: u16) -> Head {
    Head { title, width: Some(width), is_number: false }
}

const fn number(title: &'static str, width: u16) -> Head {
    Head { title, width: Some(width), is_number: true }
}

const SENDERS: &[Head] = &[
    text("host"),
    text("logger"),
    number("pid", 8),
    number("datagrams", 11),
    number("per s", 8),
    number("lost", 7),
    number("late", 6),
    number("dropped", 8),
    number("seen", 6),
];
const TYPES: &[Head] = &[text("type"), text("logger"), number("last min", 10), number("per s", 9), number("errors", 8)];
const NAMES: &[Head] =
    &[text("metric name"), word("kind", 8), number("series", 8), number("last 10 min", 12), number("per s", 9)];

/// Which table is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Pane {
    Senders,
    Types,
    Names,
}

impl Pane {
    pub(super) const ALL: [Pane; 3] = [Pane::Senders, Pane::Types, Pane::Names];

    pub(super) fn title(self) -> &'static str {
        match self {
            Pane::Senders => "Senders",
            Pane::Types => "Types",
            Pane::Names => "Names",
        }
    }

    pub(super) fn heads(self) -> &'static [Head] {
        match self {
            Pane::Senders => SENDERS,
            Pane::Types => TYPES,
            Pane::Names => NAMES,
        }
    }

    /// The table's default sort column.
    pub(super) fn sorted_by(self) -> usize {
        match self {
            Pane::Senders => 5,
            Pane::Types => 2,
            Pane::Names => 3,
        }
    }
}

/// One value in a table.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Cell {
    Text(String),
    Number(f64),
    /// An identifier such as a process ID, which is shown with all digits.
    Whole(i64),
    /// An age in seconds.
    Ago(f64),
    Unknown,
}

impl Cell {
    /// The displayed text.
    pub(super) fn shown(&self) -> String {
        match self {
            Cell::Text(text) => text.clone(),
            Cell::Number(number) => short(*number),
            Cell::Whole(number) => number.to_string(),
            Cell::Ago(seconds) => span(*seconds),
            Cell::Unknown => "-".to_owned(),
        }
    }

    fn compare(&self, other: &Cell) -> Ordering {
        match (self, other) {
            (Cell::Text(one), Cell::Text(two)) => one.cmp(two),
            (Cell::Whole(one), Cell::Whole(two)) => one.cmp(two),
            (Cell::Number(one) | Cell::Ago(one), Cell::Number(two) | Cell::Ago(two)) => one.total_cmp(two),
            (Cell::Unknown, Cell::Unknown) => Ordering::Equal,
            (Cell::Unknown, _) => Ordering::Less,
            (_, Cell::Unknown) => Ordering::Greater,
            // All cells in a column are of the same kind.
            _ => Ordering::Equal,
        }
    }
}

/// A table's row, with one cell per column.
pub(super) type Row = Vec<Cell>;

/// The sort order of a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Sort {
    pub column: usize,
    pub is_descending: bool,
}

impl Sort {
    pub(super) fn for_pane(pane: Pane) -> Sort {
        Sort::by(pane, pane.sorted_by())
    }

    /// Sorts by `column`: descending for numbers, and ascending for text.
    pub(super) fn by(pane: Pane, column: usize) -> Sort {
        Sort { column, is_descending: pane.heads()[column].is_number }
    }
}

/// Keeps the rows in which a text cell contains `wanted`, ignoring case, and sorts them stably.
pub(super) fn arranged(mut rows: Vec<Row>, sort: Sort, wanted: &str) -> Vec<Row> {
    let wanted = wanted.to_lowercase();
    let is_wanted = |cell: &Cell| matches!(cell, Cell::Text(text) if text.to_lowercase().contains(&wanted));
    rows.retain(|row| wanted.is_empty() || row.iter().any(is_wanted));
    rows.sort_by(|one, two| {
        let order = one[sort.column].compare(&two[sort.column]);
        if sort.is_descending { order.reverse() } else { order }
    });
    rows
}

/// A compact number: `999`, `12.3k`, `4.5M`.
pub(super) fn short(number: f64) -> String {
    let size = number.abs();
    for (unit, sign) in [(1e12, "T"), (1e9, "G"), (1e6, "M"), (1e4, "k")] {
        if size >= unit {
            let unit = if sign == "k" { 1e3 } else { unit };
            let value = number / unit;
            let places = usize::from((size / unit) < 100.0);
            return format!("{value:.places$}{sign}");
        }
    }
    match size {
        size if size == 0.0 || size >= 100.0 || number.fract() == 0.0 => format!("{number:.0}"),
        size if size >= 0.1 => format!("{number:.1}"),
        _ => format!("{number:.2}"),
    }
}

/// Seconds as a compact duration: `0s`, `12s`, `3m`, `5h`, `2d`.
pub(super) fn span(seconds: f64) -> String {
    let seconds = seconds.max(0.0);
    for (unit, sign) in [(86_400.0, "d"), (3_600.0, "h"), (60.0, "m")] {
        if seconds >= 2.0 * unit {
            return format!("{:.0}{sign}", (seconds / unit).floor());
        }
    }
    format!("{seconds:.0}s")
}
