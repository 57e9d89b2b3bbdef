//! Keeps a pass from deleting or hiding rows after something other than metlog has changed the warehouse.
//!
//! The rest of the compactor assumes that objects change only through metlog, and that the clock is right. In practice
//! a disk flips a bit, a bucket's lifecycle rule deletes an object, a restore brings back what was replaced, and a
//! clock leaps. This module checks each assumption against a second source before a pass acts on the assumption.
//!
//! | module | assumption | checked against |
//! |---|---|---|
//! | `compact::clock` | the machine's time is right | the store's time, or the machine's uptime |
//! | `losses`, `unpartitioned` | all objects are listed and undamaged | the manifest, and the objects' footers |
//! | `oldest` | a finished hour still has its objects | a listing of the hours that a lifecycle rule reaches first |
//! | `notes` | a pass has seen every object | the notes that listeners write after storing |
//! | `history`, `moved` | the catalog is complete | lists of objects that are kept outside the catalog |
//! | `leftovers`, `rows` | an input that returns after it was replaced has no new rows | the hashes of the rows |
//! | `heal` | an object marked as damaged has lost rows | the object's checksums |
//! | `indexed` | the trace index is complete | a record of the objects that have been indexed |
//!
//! Each object that a manifest names is in one of these states:
//!
//! | state | found by | ends when the object |
//! |---|---|---|
//! | whole | a listing that has the object | is replaced, expires, or turns out missing or damaged |
//! | missing | a listing that lacks the object | is put back, expires, or is accepted as lost |
//! | damaged | a bad footer, or a failure to decode | is healed, expires, or is accepted as lost |
//!
//! # Invariants
//!
//! - A loss is never just forgotten: it is reported until the object is back, the hour expires, or the operator accepts
//!   the loss.
//! - An object is deleted only if its rows have expired, are being erased, or are known to be in another object.
//! - Retention does not follow a clock that is more than a few minutes ahead of the store's. A warehouse in a local
//!   directory has no second clock, so there retention ignores a leap of the clock for a week.
//!
//! # Example
//!
//! `web-7` and `web-8` were merged and replaced. Then the listener's disk is restored, and `web-8` is stored again,
//! with the old rows and two new ones. By its name, `web-8` is a leftover, a mere repeat of a replaced input, which the
//! pass would delete. But `leftovers` first hashes the rows of the replacement, finds that two rows are not among them,
//! and stores these two as `metlog.kept_…-8`. Only then is `web-8` deleted.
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
