//! Reads systemd's journal, each entry once.
//!
//! Clocks cannot order the entries of several hosts or boots, but a file numbers its own. So `reader` keeps a `position`
//! in each file that `directory` lists, and has `journalctl` `export` one file at a time. `writers` joins the lines
//! that a program has printed, and `messages` parses and selects them.
mod directory;
mod entries;
mod export;
mod messages;
mod position;
mod reader;
#[cfg(test)]
mod tests;
mod writers;

pub use entries::Entries;
pub use messages::Selection;
pub use reader::{Journal, Unread};
