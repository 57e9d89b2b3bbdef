//! Reads systemd's journal, and yields each entry once.
//!
//! Clocks cannot order the entries of several hosts or boots, but each file numbers its own entries. So `reader` keeps
//! a `position` in each file that `directory` lists, and reads one file at a time from `journalctl`, whose output
//! `export` decodes. `writers` joins the lines that a program has printed, and `messages` parses and filters them.
mod directory;
mod entries;
mod export;
mod messages;
mod position;
mod reader;
#[cfg(test)]
mod tests;
mod tracked;
mod writers;

pub use entries::Entries;
pub use messages::Selection;
pub use reader::{Journal, Unread};
