//! Dates the ledger's losses, so that they stop counting as [recent](metlog_model::losses), and keeps the dates in
//! `losses.json`, with the senders of recently rejected input.
//!
//! A loss is dated when its total is seen to have grown. Whatever the file lacks, because of a kill or because an
//! earlier release wrote none, is therefore dated at the next start: too late rather than never.
use crate::clock;
use crate::intake::remote_write::ActiveSeries;
use crate::ledger::Ledger;
use crate::pipeline::{Pipeline, Rejection, Unnumbered};
use metlog_model::losses::{Kind, Run, is_recent};
use metlog_model::time::MINUTE;
use metlog_runtime::atomic_file;
use metlog_runtime::outage::Outage;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the ledger is looked at while nobody asks for it.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
/// For the log, a lack of room has ended once no value was refused for this long, in µs.
const ROOM_IS_BACK_AFTER: i64 = 5 * MINUTE;

/// The dates of one listener's losses.
pub(crate) struct Losses {
    pipeline: Arc<Pipeline>,
    prometheus: Arc<ActiveSeries>,
    /// The total of [`Kind::Restarts`], including the start of this process.
    restarts: u64,
    /// Held while the ledger is read, so that the totals are seen in order.
    seen: Mutex<Seen>,
    /// Has its own lock, so that a slow disk delays no reader.
    file: Mutex<SavedFile>,
}

struct Seen {
    record: Record,
    lack_of_room: Outage,
}

struct SavedFile {
    path: PathBuf,
    record: Record,
    looked_at: Option<Instant>,
    outage: Outage,
}

/// The content of `losses.json`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// By the name of the [`Kind`].
    kinds: BTreeMap<String, History>,
    /// Why values last found no room; empty if that is unknown.
    no_room_cause: String,
    /// True if the process that wrote the file had senders whose losses go unseen while the listener is down.
    has_unnumbered_senders: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    rejections: Vec<Rejection>,
}

/// How the total of one kind of loss has grown.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct History {
    total: u64,
    /// When `total` last grew, in µs since 1970 UTC.
    last_at: i64,
    /// The part of `total` that was lost before the current [`Run`].
    before_run: u64,
}

impl History {
    /// Takes the current total, and returns true if it has grown. A total falls when a late datagram arrives after
    /// all, or when messages are recovered.
    fn update(&mut self, total: u64, now: i64) -> bool {
        if !is_recent(self.last_at, now) {
            self.before_run = self.total;
        }
        let has_grown = total > self.total;
        // A date in the future, after the clock was set back, would keep a loss recent for too long.
        self.last_at = if has_grown { now } else { self.last_at.min(now) };
        self.total = total;
        self.before_run = self.before_run.min(total);
        has_grown
    }

    fn run(&self) -> Run {
        Run { count: self.total.saturating_sub(self.before_run), last_at: self.last_at }
    }
}

impl Losses {
    /// Reads the dates that earlier processes have saved.
    pub(crate) fn new(pipeline: Arc<Pipeline>, prometheus: Arc<ActiveSeries>) -> Losses {
        let path = pipeline.config.data.join("losses.json");
        let record = read(&path);
        let total = |kind: Kind| record.kinds.get(kind.name()).map_or(0, |history| history.total);
        // Earlier releases kept the kernel's drops only in this file.
        let journaled = pipeline.counters.totals().dropped_by_kernel;
        pipeline.ingest.count_kernel_drops(total(Kind::DroppedByKernel).saturating_sub(journaled));
        pipeline.counters.rejections.restore(&record.rejections);
        Losses {
            pipeline,
            prometheus,
            restarts: total(Kind::Restarts) + u64::from(record.has_unnumbered_senders),
            seen: Mutex::new(Seen { record: record.clone(), lack_of_room: Outage::default() }),
            file: Mutex::new(SavedFile { path, record, looked_at: None, outage: Outage::default() }),
        }
    }

    /// An exact snapshot of the ledger, with the [`Run`] of each kind of loss that it has had.
    pub(crate) fn dated_ledger(&self) -> Ledger {
        let mut seen = self.seen.lock();
        let mut ledger = self.pipeline.ledger();
        let now = clock::wall();
        seen.record.has_unnumbered_senders = self.pipeline.counters.has_unnumbered(Unnumbered::AtOwn);
        for kind in Kind::ALL {
            let total = if kind == Kind::Restarts { self.restarts } else { kind.total(&ledger) };
            if total == 0 {
                seen.record.kinds.remove(kind.name());
                continue;
            }
            let history = seen.record.kinds.entry(kind.name().to_owned()).or_default();
            let is_new_run = !is_recent(history.last_at, now);
            let has_grown = history.update(total, now);
            let run = history.run();
            ledger.recent_losses.insert(kind.name().to_owned(), run);
            if kind == Kind::NoRoom && has_grown {
                self.report_lack_of_room(&mut seen, is_new_run);
            } else if kind == Kind::NoRoom && now - run.last_at >= ROOM_IS_BACK_AFTER {
                seen.lack_of_room.end("metrics have had room for five minutes");
            }
        }
        ledger
    }

    /// Says why values found no room, if that loss was recent when the ledger was last looked at.
    pub(crate) fn lack_of_room(&self) -> Option<String> {
        let record = &self.seen.lock().record;
        let is_lasting = record.kinds.get(Kind::NoRoom.name())?.run().count > 0;
        (is_lasting && !record.no_room_cause.is_empty()).then(|| no_room_warning(&record.no_room_cause))
    }

    /// Calls [`Losses::save`], unless that was done within [`LOOK_INTERVAL`].
    pub(crate) fn save_if_due(&self) {
        let is_due = self.file.lock().looked_at.is_none_or(|at| at.elapsed() >= LOOK_INTERVAL);
        if is_due {
            self.save();
        }
    }

    /// Dates new losses, and saves the dates if they have changed. Blocking.
    pub(crate) fn save(&self) {
        let mut file = self.file.lock();
        file.looked_at = Some(Instant::now());
        self.dated_ledger();
        let rejections = self.pipeline.counters.rejections.recent(clock::wall());
        let record = Record { rejections, ..self.seen.lock().record.clone() };
        if record == file.record {
            return;
        }
        let bytes = serde_json::to_vec_pretty(&record).map_err(std::io::Error::from);
        match bytes.and_then(|bytes| atomic_file::replace(&file.path, &bytes)) {
            Ok(()) => {
                file.record = record;
                file.outage.end("losses.json is written again");
            }
            Err(error) => file.outage.fail(format_args!("losses.json cannot be written, and will be retried: {error}")),
        }
    }

    fn report_lack_of_room(&self, seen: &mut Seen, is_new_run: bool) {
        let mut causes = self.pipeline.active.explain_lack_of_room();
        causes.extend(self.prometheus.explain_lack_of_room());

        // Values that are refused just after a snapshot are explained with it, but counted only in the next one.
        if is_new_run || !causes.is_empty() {
            seen.record.no_room_cause = causes.join("; ");
        }
        seen.lack_of_room.fail(no_room_warning(&seen.record.no_room_cause));
    }
}

fn no_room_warning(cause: &str) -> String {
    let cause = if cause.is_empty() { "the ledger's reasons for rejections name the limit" } else { cause };
    format!("valid values of metrics were lost for lack of room: {cause}")
}

/// Reads the record. Without one, the ledger's losses are only dated anew, so a damaged file is no reason to fail.
fn read(path: &Path) -> Record {
    let read = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            tracing::warn!("{} cannot be read, so all losses count as recent for a day: {error}", path.display());
        }
        Record::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::time::{DAY, HOUR};

    /// The recent count after each pair of an hour and a total.
    fn counts(totals: &[(i64, u64)]) -> Vec<u64> {
        let mut history = History::default();
        let update = |&(hour, total): &(i64, u64)| {
            history.update(total, 1_000 * DAY + hour * HOUR);
            history.run().count
        };
        totals.iter().map(update).collect()
    }

    #[test]
    fn a_run_ends_after_a_day_without_a_loss() {
        assert_eq!(counts(&[(0, 3), (23, 3), (24, 3), (30, 4)]), [3, 3, 0, 1]);
        assert_eq!(counts(&[(0, 3), (20, 5), (43, 5), (44, 5)]), [3, 5, 5, 0]);
        assert_eq!(counts(&[(0, 3), (200, 4)]), [3, 1]);
    }

    #[test]
    fn a_datagram_that_was_only_late_does_not_revive_old_losses() {
        assert_eq!(counts(&[(0, 3), (50, 4), (50, 3), (51, 2), (52, 3)]), [3, 1, 0, 0, 1]);
    }

    #[test]
    fn a_clock_that_is_set_back_does_not_prolong_a_run() {
        assert_eq!(counts(&[(9_000, 3), (0, 3), (24, 3)]), [3, 3, 0]);
    }
}
