//! Keeps a pass from deleting or hiding rows when the world is not as it left it.
//!
//! The rest of the compactor assumes that objects change only through metlog, and that the clock is right. In practice
//! a disk flips a bit, a lifecycle rule deletes an object, a restore brings back what was replaced, and a clock leaps.
//! This module compares each of those assumptions with a second source before a pass acts on it.
//!
//! | module | doubts | and asks |
//! |---|---|---|
//! | `compact::clock` | the machine's time | the store's time, or the machine's uptime |
//! | `losses`, `unpartitioned` | that a listing has all objects, and that they are whole | the manifest, and their footers |
//! | `oldest` | that a sealed hour still has its objects | a listing of those that a lifecycle rule reaches first |
//! | `notes` | that a pass has seen every object | the notes that listeners write after storing |
//! | `history`, `moved` | that the catalog is there | lists of objects that are kept outside it |
//! | `leftovers`, `rows` | that an object with a replaced name has only replaced rows | the hashes of its rows |
//! | `heal` | that an object marked as damaged has lost rows | its checksums |
//! | `indexed` | that the trace index is complete | the segments that it has covered before |
//!
//! An object that a manifest expects is in one of these states:
//!
//! | state | found by | ends when |
//! |---|---|---|
//! | whole | a listing that has it | it is replaced, expires, or turns out missing or damaged |
//! | missing | a listing that lacks it | it is put back, its hour expires, or its loss is accepted |
//! | damaged | its footer, or a failure to decode it | it is healed, its hour expires, or its loss is accepted |
//!
//! # Invariants
//!
//! - An object with rows that should exist and does not is a *loss*.
//!   It is reported until it is back, its hour expires, or its
//!   owner gives it up; it is never just forgotten.
//! - An object is deleted only if its rows have expired, or are known to be in another object.
//! - A clock that is ahead expires nothing early.
//!
//! # Example
//!
//! `web-7` and `web-8` were merged and replaced. Then the listener's disk is restored, and `web-8` is stored again,
//! with the old rows and two new ones. By its name it is a leftover, which the pass would delete. But `leftovers` first
//! hashes the rows of the replacement, finds that two are not among them, and stores those as `metlog.kept_…-8`. Only
//! then does `web-8` go.
pub(super) mod heal;
pub(super) mod history;
pub(super) mod indexed;
pub(super) mod leftovers;
pub(super) mod losses;
pub(super) mod moved;
pub(super) mod notes;
pub(super) mod oldest;
pub(super) mod rows;
pub(super) mod unpartitioned;
