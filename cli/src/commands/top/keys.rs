//! Maps key presses to the actions of `metlog top`. Both the arrow keys and vi's keys work.
use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyEventKind, KeyModifiers};

/// How many rows the page keys move the selection.
const PAGE_ROWS: isize = 10;
/// A distance larger than any table, for jumping to the first or last row.
const ALL_ROWS: isize = isize::MAX / 2;

/// What a key does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Quit,
    Help,
    Pause,
    /// Moves forward by this many tables.
    Next(usize),
    /// Moves the sort column by this offset.
    Sort(isize),
    /// Reverses the sort order.
    Reverse,
    /// Moves the selection by this many rows.
    Move(isize),
    /// Starts entering a row filter.
    Type,
    /// Adds a character to the filter.
    Letter(char),
    /// Removes the filter's last character.
    Back,
    /// Stops entering the filter, and keeps it.
    Done,
    /// Removes the filter.
    Clear,
}

/// Help text for the key bindings.
pub(super) const HELP: [(&str, &str); 10] = [
    ("Tab, Shift-Tab", "next table: senders, types, names"),
    ("↑ ↓, j k", "one row"),
    ("PgUp PgDn, Ctrl-b Ctrl-f", "ten rows"),
    ("Home End, g G", "first or last row"),
    ("s, → and ←", "sort by the next or previous column"),
    ("r", "reverse the order"),
    ("/", "filter rows by text; Esc clears the filter"),
    ("p, space", "pause or resume"),
    ("?, h", "this help"),
    ("q, Ctrl-c", "quit"),
];

pub(super) fn action(key: KeyEvent, is_typing: bool, shows_help: bool) -> Option<Action> {
    if key.kind == KeyEventKind::Release {
        return None;
    }
    let has_control = key.modifiers.contains(KeyModifiers::CONTROL);
    match key.code {
        KeyCode::Char('c') if has_control => Some(Action::Quit),
        _ if is_typing => typed(key.code, has_control),
        KeyCode::Esc | KeyCode::Char('q' | '?' | 'h') | KeyCode::Enter if shows_help => Some(Action::Help),
        KeyCode::Char('q') => Some(Action::Quit),
        KeyCode::Char('?' | 'h') | KeyCode::F(1) => Some(Action::Help),
        KeyCode::Char('p' | ' ') => Some(Action::Pause),
        KeyCode::Tab => Some(Action::Next(1)),
        KeyCode::BackTab => Some(Action::Next(super::grid::Pane::ALL.len() - 1)),
        KeyCode::Char('s') | KeyCode::Right => Some(Action::Sort(1)),
        KeyCode::Char('S') | KeyCode::Left => Some(Action::Sort(-1)),
        KeyCode::Char('r') => Some(Action::Reverse),
        KeyCode::Char('j') | KeyCode::Down => Some(Action::Move(1)),
        KeyCode::Char('k') | KeyCode::Up => Some(Action::Move(-1)),
        KeyCode::Char('f') if has_control => Some(Action::Move(PAGE_ROWS)),
        KeyCode::Char('b') if has_control => Some(Action::Move(-PAGE_ROWS)),
        KeyCode::PageDown => Some(Action::Move(PAGE_ROWS)),
        KeyCode::PageUp => Some(Action::Move(-PAGE_ROWS)),
        KeyCode::Char('g') | KeyCode::Home => Some(Action::Move(-ALL_ROWS)),
        KeyCode::Char('G') | KeyCode::End => Some(Action::Move(ALL_ROWS)),
        KeyCode::Char('/') => Some(Action::Type),
        KeyCode::Esc => Some(Action::Clear),
        _ => None,
    }
}

fn typed(code: KeyCode, has_control: bool) -> Option<Action> {
    match code {
        KeyCode::Enter => Some(Action::Done),
        KeyCode::Esc => Some(Action::Clear),
        KeyCode::Backspace => Some(Action::Back),
        KeyCode::Char('u') if has_control => Some(Action::Clear),
        KeyCode::Char(letter) if !has_control => Some(Action::Letter(letter)),
        _ => None,
    }
}
