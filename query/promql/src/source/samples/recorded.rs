//! Reads the results of metlog's recording rules so that they give way to the same results from a sender.
//!
//! A team that moves in has the same rule files in Prometheus and here. Prometheus's results have other times, and its
//! external labels as well, so every sum would count both. A recorded sample is therefore hidden while a sent series
//! with the same name and all of its labels has samples. Where one takes over, the other gets a staleness marker (`x`):
//!
//! ```text
//! stored   sent        3    13    23                     73
//!          recorded  0   10    20    30   40   50  60  70
//! shown    sent        3    13    23      x              73
//!          recorded                       40   50  60    x
//! ```
//!
//! Deciding this when reading, and not when recording, is also right if the sent samples arrive late or are imported.
use super::Series;
use super::keys::{Pairs, raw_value, split_replica};
use super::replicas::{MARGIN, Replica, merge};
use crate::labels::NAME;
use crate::storage::{STALE, is_stale};
use crate::timing::Millis;
use metlog_engine::Error;
use std::collections::{BTreeSet, HashMap};

/// The label that marks a stored series as metlog's own result. PromQL does not show it.
pub const RECORDED_LABEL: &str = "__recorded__";
/// How late a sender's next sample may be, besides one missed interval. A quicker takeover would make the labels of the
/// present result, and so those of alerts, change back and forth.
const DELAY_MAX: Millis = 10_000;

/// A series' key without the replica label, that label's value, and the series' index among the samples.
type Entry = (Box<[u8]>, Option<String>, usize);

/// Takes [`RECORDED_LABEL`] from the series that have it, and makes those series give way to the others.
pub(super) fn give_way(all: &mut [Entry], samples: &mut [Series]) -> Result<(), Error> {
    let mut is_recorded = vec![false; samples.len()];
    for (key, replica, at) in all.iter_mut() {
        if raw_value(key, RECORDED_LABEL).is_some()
            && let (shorter, Some(_)) = split_replica(key.clone(), &[RECORDED_LABEL])?
        {
            *key = shorter;
            // A sent series with the very same labels is merged with this one as the preferred replica.
            *replica = Some(char::MAX.to_string());
            is_recorded[*at] = true;
        }
    }
    if !is_recorded.contains(&true) {
        return Ok(());
    }
    // Merging leaves out some of a replica's samples, and those must not take over.
    all.sort_unstable();
    for copies in all.chunk_by(|a, b| a.0 == b.0 && !is_recorded[b.2]).filter(|copies| copies.len() > 1) {
        let merged = merge(&Vec::from_iter(copies.iter().map(|(.., at)| take(&mut samples[*at]))));
        samples[copies[0].2] = ended_by(&merged, &[]);
    }
    let parsed = all.iter().map(|(key, _, at)| Ok((Pairs::parse(key)?, *at))).collect::<Result<Vec<_>, Error>>()?;
    let (recorded, sent): (Vec<_>, Vec<_>) = parsed.iter().partition(|(_, at)| is_recorded[*at]);
    let label_names: BTreeSet<Vec<&str>> =
        recorded.iter().map(|(pairs, _)| pairs.iter().map(|(name, _)| name).collect()).collect();
    let mut sent_by_labels = HashMap::<Vec<(&str, &str)>, Vec<usize>>::new();
    for (pairs, at) in sent {
        for names in label_names.iter().filter(|names| !is_of_a_target(pairs, names)) {
            sent_by_labels.entry(names.iter().map(|name| (*name, pairs.get(name))).collect()).or_default().push(*at);
        }
    }
    for (pairs, at) in recorded {
        let places = sent_by_labels.get(&Vec::from_iter(pairs.iter())).map_or(&[][..], Vec::as_slice);
        let sent = Vec::from_iter(places.iter().map(|place| take(&mut samples[*place])));
        let shown = uncovered(&take(&mut samples[*at]), &sent);
        samples[*at] = ended_by(&shown, &sent);
        for (place, series) in places.iter().zip(&sent) {
            samples[*place] = ended_by(series, std::slice::from_ref(&shown));
        }
    }
    Ok(())
}

/// Returns true if a sent series was scraped, and so is not the result of a rule whose results have the labels `names`.
/// It then has both labels of a target, which are no external labels, and not the colon that marks a rule's name.
fn is_of_a_target(sent: &Pairs<'_>, names: &[&str]) -> bool {
    let of_targets = ["job", "instance"];
    of_targets.iter().all(|label| !sent.get(label).is_empty())
        && of_targets.iter().any(|label| !names.contains(label))
        && !sent.get(NAME).contains(':')
}

pub(super) fn take(series: &mut Series) -> Replica {
    let mut unpacked = Replica::default();
    std::mem::take(series).unpack(&mut unpacked);
    unpacked
}

/// Returns the recorded samples for whose times no series of `sent` has a sample of its own.
fn uncovered(recorded: &Replica, sent: &[Replica]) -> Replica {
    let mut shown = Replica::default();
    let newest = recorded.times.last().copied().unwrap_or_default();
    for (place, (&time, &value)) in recorded.times.iter().zip(&recorded.values).enumerate() {
        let covers = |sent: &Replica| {
            let own_interval = recorded.interval(place).unwrap_or(MARGIN);
            let next = sent.times.partition_point(|other| *other <= time);
            // The distance between two lone samples may be an outage.
            let interval = sent.interval(next).unwrap_or(own_interval).min(own_interval.max(MARGIN));
            let sample_time = |at: usize| sent.times.get(at).filter(|_| !is_stale(sent.values[at]));
            let before = next.checked_sub(1).and_then(sample_time);
            let is_last = next == sent.times.len();
            // The sample before `time` may lie outside the range that was read, so the one after it counts too.
            sample_time(next).is_some_and(|after| after - time < interval)
                || before.is_some_and(|before| 2 * (time - before) <= 3 * interval)
                || before.is_some_and(|before| is_last && newest - before <= 2 * interval + DELAY_MAX)
        };
        if !sent.iter().any(covers) {
            shown.times.push(time);
            shown.values.push(value);
        }
    }
    shown
}

/// Returns `series` with a staleness marker wherever one of `others` has the next sample.
fn ended_by(series: &Replica, others: &[Replica]) -> Series {
    let mut ended = Series::default();
    for (place, (&time, &value)) in series.times.iter().zip(&series.values).enumerate() {
        ended.packed.push(time, value);
        let next_sample = |other: &Replica| {
            let next = other.times.partition_point(|it| *it <= time);
            (next..other.times.len()).find(|at| !is_stale(other.values[*at])).map(|at| other.times[at])
        };
        let own_next = series.times.get(place + 1).copied().unwrap_or(i64::MAX);
        if let Some(taken_over) = others.iter().filter_map(next_sample).min().filter(|it| *it < own_next) {
            ended.packed.push(taken_over, STALE);
        }
    }
    ended
}
