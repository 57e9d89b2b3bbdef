//! `metlog recover`: offers the data in the directory `set_aside`, which could not be read or delivered earlier, to the
//! sinks again. The directory holds:
//!
//! - Journal segments (`.mlj`). Each has its start state, and usually a note: a JSON file that says which sinks lack
//!   the segment, and how the ledger has counted its messages.
//! - Records of a newer version of metlog (`.mlj.newer`), which an older version could not read.
//! - Subdirectories with documents that a sink has set aside itself.
//!
//! The receipts hold the ledger's counts of stored and set-aside messages, which a redelivery corrects.
//!
//! A segment is stored under its own number, so any part that is already stored is overwritten. Three kinds of data are
//! instead stored under the listener's name plus `.recovered`: records of a newer version, the rest of a segment whose
//! stored part the compactor has since merged, and a segment whose number a copy of the data directory may have used.
use super::lock;
use crate::config::Config;
use crate::journal::cold::Cold;
use crate::journal::set_aside::Note;
use crate::journal::{self, envelope, receipts, replay, state_file};
use crate::ledger::{Receipts, Totals};
use metlog_model::object_path::recovered_name;
use metlog_runtime::boxed;
use metlog_sink::forward::protocol::Kind;
use metlog_sink::parquet::{History, Unstored};
use metlog_sink::set_aside::Redelivery;
use metlog_sink::{AnySink, Batch, Role, Sink, SinkError};
use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The outcome for one file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Redelivered {
    /// The file in `set_aside`.
    pub file: PathBuf,
    /// The number of messages that are now in the store or, if only other sinks lacked the file, in those sinks.
    pub stored: u64,
    /// Why the file is still set aside; `None` if it was delivered and removed.
    pub left: Option<String>,
}

/// Offers everything in `set_aside` to the sinks that lack it, and reports every file that remains. No other process
/// may use the data folder meanwhile.
///
/// `configured_name` is the listener's name as configured, which may lack the ID that `config.name` has. Older versions
/// stored segments under the configured name.
///
/// # Errors
/// If the folder is in use, or on a disk error.
#[boxed]
pub async fn redeliver(
    config: &Config,
    configured_name: &str,
    store: &mut AnySink,
    others: &mut [AnySink],
) -> io::Result<Vec<Redelivered>> {
    let _lock = lock(&config.data)?;
    let mut outcomes = redeliver_segments(config, configured_name, store, others).await?;
    // Each of the other sinks delivers the documents that it has set aside itself.
    for sink in others.iter_mut().filter_map(AnySink::as_sink_mut) {
        for Redelivery { file, result } in sink.redeliver(&config.name).await.map_err(io::Error::other)? {
            outcomes.push(match result {
                Ok(stored) => Redelivered { file, stored, left: None },
                Err(error) => Redelivered { file, ..undelivered(error) },
            });
        }
    }
    let folder = config.data.join("set_aside");
    // Report the remaining files that have no outcome yet. A segment's note and state, and the file with a document's
    // reason, are covered by the outcome of the file with the same name up to the first dot.
    let stem = |file: &Path| file.with_file_name(file.file_prefix().unwrap_or_default());
    let reported: HashSet<_> =
        outcomes.iter().filter(|outcome| outcome.left.is_some()).map(|outcome| stem(&outcome.file)).collect();
    for file in files(&folder)?.into_iter().filter(|file| !reported.contains(&stem(file))) {
        let reason = if file.parent() == Some(&folder) {
            "it is damaged: inspect it with `metlog decode`, then delete it"
        } else {
            "no configured sink can deliver it"
        };
        outcomes.push(Redelivered { file, ..undelivered(reason) });
    }
    Ok(outcomes)
}

/// The files in a directory and below it, sorted.
fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            found.extend(files(&entry.path())?);
        } else {
            found.push(entry.path());
        }
    }
    found.sort();
    Ok(found)
}

/// Offers each segment in `set_aside`, and each file of records from a newer version, in the order of their names.
async fn redeliver_segments(
    config: &Config,
    configured_name: &str,
    store: &mut AnySink,
    others: &mut [AnySink],
) -> io::Result<Vec<Redelivered>> {
    let folder = config.data.join("set_aside");
    let mut receipts = receipts::read_receipts(&config.data)?.unwrap_or_default();
    let mut offered = Vec::new();
    let mut names: Vec<String> =
        fs::read_dir(&folder)?.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect();
    names.sort();
    for name in names {
        let file = folder.join(&name);
        let done = if let Some(number) = journal::number_of(&name, ".mlj") {
            redeliver_segment(config, configured_name, number, store, others, &mut receipts).await?
        } else if let Some(number) = journal::number_of(&name, ".mlj.newer") {
            redeliver_newer_records(config, number, &file, store, &mut receipts).await?
        } else {
            continue;
        };
        // Both functions leave the path of the outcome empty, so add the path here.
        offered.push(Redelivered { file, ..done });
    }
    Ok(offered)
}

/// The outcome for a file that stays in `set_aside`. The path is left empty, for the caller to fill in.
fn undelivered(reason: impl ToString) -> Redelivered {
    Redelivered { file: PathBuf::new(), stored: 0, left: Some(reason.to_string()) }
}

/// Offers one segment to the sinks that lack it, and deletes its files once all have it. The outcome's path is left
/// empty, for the caller to fill in.
///
/// Take a segment of 100 messages, of which only 70 could be read when the segment was first delivered:
///
/// ```text
/// already_stored    70   the note counts these as stored
/// set_aside         30   the note counts these as set aside
/// readable          90   these can be read now, and are all written to the store
/// recovered         20   these move from set aside to stored; 10 are still unreadable, so the files stay
/// stored            20   the outcome reports these; 0 if an earlier run has counted them
/// ```
async fn redeliver_segment(
    config: &Config,
    configured_name: &str,
    number: u64,
    store: &mut AnySink,
    others: &mut [AnySink],
    receipts: &mut Receipts,
) -> io::Result<Redelivered> {
    let folder = config.data.join("set_aside");
    let note = Note::read(&folder, number);
    // Decode the segment into rows. `sealed` says which statsd windows closed within the segment, and `facts` is the
    // number of accepted messages.
    let mut collected = replay::Collected::default();
    let replayed = match replay::segment(&folder, number, note.as_ref().map(|note| note.sealed), None, &mut collected) {
        Ok(replayed) => replayed,
        Err(error) => return Ok(undelivered(error)),
    };
    let readable = replayed.facts;
    if store.needs_copies() || others.iter().any(|sink| sink.role() != Role::Windows && sink.needs_copies()) {
        collected.expand()?;
    }
    // Use the name that the listener had when the segment was set aside, so that any part that was already stored is
    // overwritten.
    let listener: &str = match &note {
        Some(note) => note.listener.as_deref().unwrap_or(configured_name),
        None => &config.name,
    };
    let batch = Batch { listener: listener.into(), segment: number, rows: collected.rows, windows: collected.windows };
    // A segment without a note was never counted, so its messages do not change the ledger.
    let (set_aside, already_stored) = note.as_ref().map_or((0, 0), |note| (note.messages, note.stored));
    let recovered = readable.saturating_sub(already_stored).min(set_aside);
    let mut stored = 0;
    // `note.sink` is the sink for which the segment was set aside: the store, or another sink.
    let is_for_store = note.as_ref().is_none_or(|note| receipts::is_same_store(&note.sink, store.name()));
    if is_for_store {
        let segment_files = Cold::in_folder(&folder, number, note.as_ref().map(|note| note.sealed));
        if let Err(error) = write_set_aside(config, store, &batch, &segment_files, readable).await {
            return Ok(undelivered(error));
        }
        stored = count_as_stored(config, receipts, number, recovered)?;
    }
    let remainder = set_aside - recovered;
    // Other sinks get a segment only if all of it can be read, since they may not recognise a part that they already
    // have.
    if remainder > rejected_if_intact(&folder, number, &replayed)? {
        return Ok(Redelivered { stored, ..undelivered(format!("{remainder} of its messages cannot be read")) });
    }
    // All items of a record that was left out have counted as accepted, including the invalid ones.
    if remainder > 0 && is_for_store {
        receipts.reject(&journal::file_name(number), remainder);
        receipts::write_receipts(&config.data, receipts)?;
    }
    if let Some(mut note) = note {
        if let Some(failure) = offer_to_other_sinks(&batch, &mut note, &folder, others).await? {
            return Ok(Redelivered { stored, ..undelivered(failure) });
        }
        if !is_for_store {
            if let Some(failure) = offer_to_sink(&batch, &note.sink, others).await {
                return Ok(undelivered(failure));
            }
            stored = recovered;
        }
    }
    remove_segment_files(&folder, number)?;
    Ok(Redelivered { file: PathBuf::new(), stored, left: None })
}

/// The number of messages that the replay of a segment has rejected; 0 if a record of the segment cannot be read.
fn rejected_if_intact(folder: &Path, number: u64, replayed: &replay::Replayed) -> io::Result<u64> {
    if replayed.torn.is_some() || !replayed.corrupt.is_empty() || !replayed.unknown.is_empty() {
        return Ok(0);
    }
    let head = replay::head(&journal::path(folder, number))?;
    let left_out = |totals: &Totals| totals.rejected() + totals.filtered();
    Ok(head.map_or(0, |head| left_out(&replayed.totals).saturating_sub(left_out(&head.begin.totals))))
}

/// Gives the store a set-aside segment that has this many messages. If other rows in the store have taken the segment's
/// number (`Unstored::Reused`), the segment is stored under the name for recovered data.
async fn write_set_aside(
    config: &Config,
    store: &mut AnySink,
    batch: &Batch,
    segment_files: &Cold,
    messages: u64,
) -> Result<(), Unstored> {
    let written = write_to_store(store, batch, segment_files, messages, History::SetAside).await;
    if !matches!(written, Err(Unstored::Reused)) {
        return written;
    }
    let renamed = Batch { listener: recovered_name(&config.name).into(), ..batch.clone() };
    write_to_store(store, &renamed, segment_files, messages, History::Recovered).await
}

/// Offers a segment to each of its note's `other_sinks`. After each success, the note in `folder` is saved without that
/// sink, so that no later run repeats the delivery. Returns `None` if all sinks take the segment, and otherwise
/// describes the first failure.
async fn offer_to_other_sinks(
    batch: &Batch,
    note: &mut Note,
    folder: &Path,
    sinks: &mut [AnySink],
) -> io::Result<Option<String>> {
    while let Some(name) = note.other_sinks.pop() {
        if let Some(failure) = offer_to_sink(batch, &name, sinks).await {
            return Ok(Some(failure));
        }
        note.write(folder, batch.segment)?;
    }
    Ok(None)
}

/// Records in the receipts that `recovered` messages of a set-aside segment are in the store. Returns how many of those
/// messages no earlier run has counted.
fn count_as_stored(config: &Config, receipts: &mut Receipts, number: u64, recovered: u64) -> io::Result<u64> {
    let name = journal::file_name(number);
    let newly_stored = recovered.saturating_sub(receipts.recovered.get(&name).copied().unwrap_or_default());
    receipts.set_aside = receipts.set_aside.saturating_sub(newly_stored);
    receipts.stored += newly_stored;
    receipts.recovered.insert(name, recovered);
    receipts::write_receipts(&config.data, receipts)?;
    Ok(newly_stored)
}

/// Deletes a set-aside segment, its start state and its note.
fn remove_segment_files(folder: &Path, number: u64) -> io::Result<()> {
    journal::remove_files(&[
        journal::path(folder, number),
        state_file::path(folder, number),
        Note::path(folder, number),
    ])
}

/// Gives the store a segment that has this many messages. Gateways get the open `segment_files`; other stores get the
/// rows in `batch`. `history` tells the store whether the segment goes under its usual name or the name for recovered
/// data.
async fn write_to_store(
    store: &mut AnySink,
    batch: &Batch,
    segment_files: &Cold,
    messages: u64,
    history: History,
) -> Result<(), Unstored> {
    match store {
        AnySink::Gateways(gateways) => {
            let envelope =
                envelope::pack(segment_files, &batch.listener, messages, history).map_err(SinkError::retry)?;
            gateways.send(envelope.into(), messages).await.map_err(|refused| {
                if refused.kinds.contains(&Kind::Reused) { Unstored::Reused } else { SinkError::retry(refused).into() }
            })
        }
        AnySink::Parquet(store) => {
            // The origin identifies the segment's content, so that the store can tell a retry from other rows.
            let origin = segment_files.origin(messages, history).map_err(SinkError::retry)?;
            store.store(batch, &origin).await.map(drop)
        }
        AnySink::Graphite(store) => store.write(batch).await.map(drop).map_err(Unstored::from),
        AnySink::Other(store) => store.write(batch).await.map(drop).map_err(Unstored::from),
    }
}

/// Writes a segment to the sink with this name. Returns `None` on success, and otherwise describes the failure.
async fn offer_to_sink(batch: &Batch, name: &str, sinks: &mut [AnySink]) -> Option<String> {
    let reason = match sinks.iter_mut().find(|sink| sink.name() == name).and_then(AnySink::as_sink_mut) {
        Some(sink) => match sink.write(batch).await {
            Ok(_) => return None,
            Err(error) => error.message,
        },
        None => "it is not configured".to_owned(),
    };
    Some(format!("it is stored, but was not delivered to the sink `{name}`: {reason}"))
}

/// Stores a file of records from a newer version, which an older version set aside because it could not read them. The
/// outcome's path is left empty, for the caller to fill in.
async fn redeliver_newer_records(
    config: &Config,
    number: u64,
    file: &Path,
    store: &mut AnySink,
    receipts: &mut Receipts,
) -> io::Result<Redelivered> {
    let segment = fs::File::open(file)?;
    let mut found = replay::Collected::default();
    // The file has no start state and was never sealed, so the replay gets the default state and no seal. `unknown`
    // lists the records that this version cannot read either.
    let replayed = match replay::replay(segment, Default::default(), None, None, &mut found) {
        Ok(mut replayed) if replayed.unknown.is_empty() => {
            // No record follows, so close the open statsd window to get its rows.
            let end = replayed.ordered.aggregator.window_end();
            replayed.close_window(end, &mut found)?;
            replayed
        }
        Ok(replayed) => {
            return Ok(undelivered(format!(
                "{} of its records still need a newer version of metlog",
                replayed.unknown.len()
            )));
        }
        Err(error) => return Ok(undelivered(error)),
    };
    found.expand()?;
    let listener = recovered_name(&config.name).into();
    let batch = Batch { listener, segment: number, rows: found.rows, windows: found.windows };
    // A gateway decodes the file itself, and needs a seal to know which windows closed. Describe the file as sealed at
    // start-up (`by_start`), as for any segment that no running listener has ended.
    let aggregator = &replayed.ordered.aggregator;
    let sealed = replay::Sealed { until: aggregator.window_end(), serial: aggregator.window_serial(), by_start: true };
    let segment_files = Cold::stateless(file, number, sealed)?;
    if let Err(error) = write_to_store(store, &batch, &segment_files, replayed.facts, History::Recovered).await {
        return Ok(undelivered(error));
    }
    // Close the file before it is deleted.
    drop(segment_files);
    let records = replayed.records;
    let key = format!("{}.newer", journal::file_name(number));
    // An earlier run may have counted the file, and then failed to delete it.
    let is_uncounted = receipts.recovered.insert(key, replayed.facts).is_none();
    if is_uncounted {
        // The ledger counted each unreadable record as one message, but a record may hold more.
        receipts.recovered_records += records;
        receipts.recovered_more += replayed.facts.saturating_sub(records);
        receipts.stored += replayed.facts;
        receipts::write_receipts(&config.data, receipts)?;
    }
    fs::remove_file(file)?;
    Ok(Redelivered { file: PathBuf::new(), stored: replayed.facts, left: None })
}
