//! The *state file* next to a journal segment, which holds the segment's *start state*: all that decoding the segment
//! needs from earlier segments. The state has the statsd series, idle gauges and the open window, the positions in log
//! files, and the senders with their running totals and recent requests.
//!
//! The file begins with `METLOGS1`, followed by sections. All numbers are little-endian:
//!
//! ```text
//! name length u8, name, version u32, content length u64, crc32c u32, content
//! ```
//!
//! A reader skips unknown sections, and reads only known versions of the sections that it needs. The file is written in
//! the background after its segment has started, and is replaced as a whole.
use crate::aggregate::cumulative::{Histories, Totals};
use crate::aggregate::{Explosions, Gauges, State};
use crate::positions::Positions;
use crate::senders::{Senders, StoredCauses};
use metlog_model::sent::TimerTypes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const MAGIC: [u8; 8] = *b"METLOGS1";

// The name and version of each section.
const AGGREGATE: (&str, u32) = ("aggregate", 1);
const SENDERS: (&str, u32) = ("senders", 1);
const CAUSES: (&str, u32) = ("causes", 1);
const TOTALS: (&str, u32) = ("totals", 1);
const HISTORIES: (&str, u32) = ("histories", 2);
const TIMER_TYPES: (&str, u32) = ("timer_types", 1);
const TIMER_WEIGHTS: (&str, u32) = ("timer_weights", 1);
const GAUGES: (&str, u32) = ("gauges", 1);
const RELATIVE_GAUGES: (&str, u32) = ("relative_gauges", 1);
const AMBIGUOUS_GAUGES: (&str, u32) = ("ambiguous_gauges", 1);
const EXPLOSIONS: (&str, u32) = ("explosions", 1);
const REQUESTS: (&str, u32) = ("requests", 1);
const POSITIONS: (&str, u32) = ("positions", 1);

/// All state that depends on journal order.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct StateAt {
    /// Series and the open window.
    pub aggregate: State,
    /// The senders, with their running totals and recent requests, and the positions in logs.
    pub senders: Senders,
}

/// The path of a segment's state file.
pub(crate) fn path(folder: &Path, segment: u64) -> PathBuf {
    folder.join(format!("segment-{segment:012}.state"))
}

/// Writes and syncs the state; returns its size in bytes.
///
/// # Errors
/// On a disk error; no partial file is left.
pub(crate) fn write(folder: &Path, segment: u64, state: &StateAt) -> io::Result<u64> {
    let bytes = encode(state)?;
    super::replace(&path(folder, segment), &bytes)?;
    Ok(bytes.len() as u64)
}

/// Encodes the state file.
///
/// # Errors
/// If serialisation fails, for which there is no known cause.
pub(crate) fn encode(state: &StateAt) -> io::Result<Vec<u8>> {
    let mut bytes = MAGIC.to_vec();
    let StateAt { aggregate, senders } = state;
    push_serialized(&mut bytes, AGGREGATE, aggregate)?;
    push_serialized(&mut bytes, SENDERS, senders)?;
    // The other sections hold fields that the encodings of `aggregate` and `senders` leave out. These sections are
    // optional, and are omitted if they would be empty.
    if let Some(causes) = senders.stored_causes() {
        push_serialized(&mut bytes, CAUSES, &causes)?;
    }
    if !senders.totals.is_empty() {
        push_serialized(&mut bytes, TOTALS, &senders.totals)?;
    }
    if !senders.totals.histories.is_empty() {
        push_serialized(&mut bytes, HISTORIES, &*senders.totals.histories)?;
    }
    let timer_types = aggregate.timer_types();
    if !timer_types.is_empty() {
        push_serialized(&mut bytes, TIMER_TYPES, &timer_types)?;
    }
    let timer_weights = aggregate.timer_weights();
    if !timer_weights.is_empty() {
        push_serialized(&mut bytes, TIMER_WEIGHTS, &timer_weights)?;
    }
    if aggregate.gauges != Gauges::default() {
        push_serialized(&mut bytes, GAUGES, &aggregate.gauges)?;
    }
    if !aggregate.gauges.relative.is_empty() {
        push_serialized(&mut bytes, RELATIVE_GAUGES, &aggregate.gauges.relative)?;
    }
    if !aggregate.gauges.ambiguous.is_empty() {
        push_serialized(&mut bytes, AMBIGUOUS_GAUGES, &aggregate.gauges.ambiguous)?;
    }
    if aggregate.explosions != Explosions::default() {
        push_serialized(&mut bytes, EXPLOSIONS, &aggregate.explosions)?;
    }
    if !senders.requests.is_empty() {
        push_serialized(&mut bytes, REQUESTS, &senders.requests)?;
    }
    if !senders.positions.is_empty() {
        push_serialized(&mut bytes, POSITIONS, &senders.positions)?;
    }
    Ok(bytes)
}

/// Reads a segment's start state; `None` if the file is missing or this version cannot read it.
pub(crate) fn read(folder: &Path, segment: u64) -> Option<StateAt> {
    decode(&fs::read(path(folder, segment)).ok()?)
}

/// Decodes a state file; `None` if it is not intact.
pub(crate) fn decode(bytes: &[u8]) -> Option<StateAt> {
    let mut rest = bytes.strip_prefix(&MAGIC)?;
    // A section that ends up as `None` makes the file unreadable. Required sections start as `None`, and optional ones
    // with their default. Only `requests` may also be invalid, and is then empty.
    let mut aggregate = None::<State>;
    let mut senders = None::<Senders>;
    let mut causes = Some(StoredCauses::default());
    let mut totals = Some(Totals::default());
    let mut histories = Some(Histories::default());
    let mut timer_types = Some(Vec::<TimerTypes>::new());
    let mut timer_weights = Some(BTreeMap::new());
    let mut gauges = Some(Gauges::default());
    let mut relative_gauges = Some(Default::default());
    let mut ambiguous_gauges = Some(Default::default());
    let mut explosions = Some(Explosions::default());
    let mut requests = None;
    let mut positions = Some(Positions::default());
    while !rest.is_empty() {
        let Section { name, version, content, rest: after } = split_section(rest)?;
        // A name that is not UTF-8 matches no known section.
        match (str::from_utf8(name).unwrap_or_default(), version) {
            AGGREGATE => aggregate = deserialize(content),
            SENDERS => senders = deserialize(content),
            CAUSES => causes = deserialize(content),
            TOTALS => totals = deserialize(content),
            HISTORIES => histories = deserialize(content),
            TIMER_TYPES => timer_types = deserialize(content),
            TIMER_WEIGHTS => timer_weights = deserialize(content),
            GAUGES => gauges = deserialize(content),
            RELATIVE_GAUGES => relative_gauges = deserialize(content),
            AMBIGUOUS_GAUGES => ambiguous_gauges = deserialize(content),
            EXPLOSIONS => explosions = deserialize(content),
            REQUESTS => requests = deserialize(content),
            POSITIONS => positions = deserialize(content),
            // Skip a section, or a version of one, that this release does not know.
            _ => (),
        }
        rest = after;
    }
    // Put the content of the optional sections back into the two structures that it came from.
    let mut aggregate = aggregate?;
    aggregate.set_timer_types(timer_types?);
    aggregate.set_timer_weights(timer_weights?);
    aggregate.gauges = gauges?;
    aggregate.explosions = explosions?;
    aggregate.gauges.relative = relative_gauges?;
    aggregate.gauges.ambiguous = ambiguous_gauges?;
    let mut totals = totals?;
    totals.histories = histories?.into();
    let mut senders = Senders { totals, requests: requests.unwrap_or_default(), positions: positions?, ..senders? };
    senders.restore_causes(causes?);
    Some(StateAt { aggregate, senders })
}

fn deserialize<T: DeserializeOwned>(content: &[u8]) -> Option<T> {
    postcard::from_bytes(content).ok()
}

/// Appends a section whose content is `value` in postcard's encoding.
fn push_serialized(bytes: &mut Vec<u8>, section: (&str, u32), value: &impl Serialize) -> io::Result<()> {
    push_section(bytes, section, &postcard::to_vec(value).map_err(io::Error::other)?);
    Ok(())
}

fn push_section(bytes: &mut Vec<u8>, (name, version): (&str, u32), content: &[u8]) {
    bytes.push(name.len() as u8);
    bytes.extend_from_slice(name.as_bytes());
    bytes.extend_from_slice(&version.to_le_bytes());
    bytes.extend_from_slice(&(content.len() as u64).to_le_bytes());
    bytes.extend_from_slice(&crc32c::crc32c(content).to_le_bytes());
    bytes.extend_from_slice(content);
}

/// A parsed section, and the bytes that follow it.
struct Section<'b> {
    name: &'b [u8],
    version: u32,
    content: &'b [u8],
    rest: &'b [u8],
}

/// Parses the section at the start of `bytes`; `None` if the section is not intact.
fn split_section(bytes: &[u8]) -> Option<Section<'_>> {
    let (length, rest) = bytes.split_first()?;
    let (name, rest) = rest.split_at_checked(usize::from(*length))?;
    let (version, rest) = rest.split_first_chunk::<4>()?;
    let (length, rest) = rest.split_first_chunk::<8>()?;
    let (crc, rest) = rest.split_first_chunk::<4>()?;
    let (content, rest) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*length)).ok()?)?;
    let version = u32::from_le_bytes(*version);
    (crc32c::crc32c(content) == u32::from_le_bytes(*crc)).then_some(Section { name, version, content, rest })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_open_window_keeps_the_types_of_its_timers() {
        use crate::aggregate::Windows;
        use metlog_formats::statsd::{MetricKind, Sample, Value};
        use metlog_model::window::MetricData;
        let config = crate::config::WindowConfig {
            flush_interval: std::time::Duration::from_secs(10),
            percentiles: Vec::new(),
            idle_after: std::time::Duration::from_secs(300),
            series_max: 10,
            tags_max: 10,
            memory_bytes: None,
        };
        let mut windows = Windows::new(config.clone(), "h".into(), State::default(), 1);
        let sent = [
            (b"a", MetricKind::Timer, TimerTypes::HISTOGRAM),
            (b"b", MetricKind::Counter, TimerTypes::UNKNOWN),
            (b"c", MetricKind::Timer, TimerTypes::MILLISECONDS),
        ];
        for (name, kind, types) in sent {
            let sample = Sample { name, tags: b"", kind, value: Value::Number(1.0), rate: 1.0, is_dogstatsd: false };
            windows.aggregator.add_in(Default::default(), &sample, types).unwrap();
        }
        let state = decode(&encode(&StateAt { aggregate: windows.state(), ..StateAt::default() }).unwrap()).unwrap();
        let rows = Windows::new(config, "h".into(), state.aggregate, 2).close(10_000_000).unwrap().rows;
        let types = rows.iter().map(|row| match &row.data {
            MetricData::Timer(Some(timer)) => TimerTypes::of(&timer.sketch),
            _ => TimerTypes::UNKNOWN,
        });
        assert!(types.eq(sent.map(|(.., types)| types)));
    }

    #[test]
    fn it_comes_back_whole_or_not_at_all() {
        let folder = tempfile::tempdir().unwrap();
        let written = write(folder.path(), 7, &StateAt::default()).unwrap();
        let path = path(folder.path(), 7);
        let bytes = fs::read(&path).unwrap();
        assert_eq!((read(folder.path(), 7), written), (Some(StateAt::default()), bytes.len() as u64));
        let mut newer = bytes.clone();
        push_section(&mut newer, ("spans", 3), b"whatever");
        assert_eq!(decode(&newer), Some(StateAt::default()), "a section that is not known is passed over");
        for at in 0..bytes.len() {
            assert_eq!(decode(&bytes[..at]), None, "cut at {at}");
            let mut changed = bytes.clone();
            changed[at] ^= 0x40;
            assert_eq!(decode(&changed), None, "changed at {at}");
        }
        assert_eq!(read(folder.path(), 8), None);
    }
}
