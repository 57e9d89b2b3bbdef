//! What the commands write for people: logs, counts in words, and text that is safe for a terminal.
pub mod files;
pub mod fleet;
pub mod logs;
pub mod losses;
pub mod plural;
pub mod terminal;
pub mod warehouse;
