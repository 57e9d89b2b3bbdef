//! Lists the series of targets that name their metric and choose by tag, without the index of names.
//!
//! The index reads all series of its recent hours again every few seconds. A scan that is narrowed to a name and its
//! tags costs the same however many other series there are.
use super::{Listed, Names, SERIES_MAX, SeriesIndex, kind_of};
use crate::rows::{OfEngine, column};
use crate::tags::Tagged;
use crate::tree::Tree;
use arrow::array::{AsArray, Float64Array, MapArray, RecordBatch, TimestampMicrosecondArray};
use metlog_engine::{Detail, SeriesKey, SeriesScan, TextCondition, Values, series_runs};
use metlog_model::carbon::Naming;
use metlog_model::sent::{self, idle};
use metlog_model::time::HOUR;
use metlog_model::window::MetricKind;
use metlog_read::error::{Error, ErrorKind};
use std::collections::{BTreeSet, HashMap};
use std::ops::RangeInclusive;

/// With more targets than this, the index is cheaper than a scan for each.
const TARGETS_MAX: usize = 16;
/// The most dotted parts of a name that a scan is narrowed to.
const PARTS_MAX: usize = 32;

/// What the rows of one series say.
#[derive(Default)]
struct Seen {
    /// The latest hour, and its longest window in seconds.
    latest: Option<(i64, f64)>,
    percentiles: Vec<String>,
}

impl Names {
    /// Returns a tree with at least the series of `paths` that have values in the `hours`, and the kept gauges that have
    /// values from the hour `gauges_since` on. Returns `None` unless each path names its metric.
    ///
    /// # Errors
    /// Those of the scans, and [`ErrorKind::Limit`] if there are more than [`SERIES_MAX`] series.
    pub(crate) async fn narrowed_tree(
        &self,
        engine: &OfEngine,
        paths: &[String],
        hours: RangeInclusive<i64>,
        gauges_since: i64,
    ) -> Result<Option<Tree>, Error> {
        let each = paths.iter().map(|path| self.scans(path, &hours, gauges_since));
        let scans = if paths.len() <= TARGETS_MAX { each.collect::<Option<Vec<_>>>() } else { None };
        let Some(scans) = scans else { return Ok(None) };
        let found = engine.gather(&scans.concat(), HashMap::new, add).await?;

        let mut index = SeriesIndex::default();
        for (key, Seen { latest, percentiles }) in found {
            let key = SeriesKey::new(&key);
            let (Some(kind), Some((hour, seconds))) = (kind_of(key.kind()), latest) else { continue };
            if hours.contains(&hour) || idle::is_kept(key.kind(), key.hostname(), key.tags()) {
                let tags = key.tags().collect();
                let listed = Listed { name: key.name(), kind, host: key.hostname(), tags, hour, seconds, percentiles };
                self.note(&mut index, listed);
            }
        }
        Ok(Some(Tree::new(&self.naming, index.series.into_iter())))
    }

    fn scans(&self, path: &str, hours: &RangeInclusive<i64>, gauges_since: i64) -> Option<Vec<SeriesScan>> {
        let tagged = Tagged::of_call(path).ok().or_else(|| Tagged::of_path(path))?;
        let name = tagged.name()?;
        let scan = |kinds: &[MetricKind], first: i64, end: i64| SeriesScan {
            conditions: vec![stored_names(&self.naming, name, kinds), of_kinds(kinds)],
            tags: tagged.of_stored_tags(),
            detail: Detail::Listing,
            ..SeriesScan::of_metrics(&["window_seconds", "percentiles"], (first * HOUR, end * HOUR - 1))
        };

        let kinds = [MetricKind::Counter, MetricKind::Gauge, MetricKind::Timer, MetricKind::Set];
        let kinds = Vec::from_iter(kinds.into_iter().filter(|kind| !candidates(&self.naming, name, *kind).is_empty()));
        let own = (!kinds.is_empty()).then(|| scan(&kinds, *hours.start(), hours.end() + 1));
        let earlier =
            kinds.contains(&MetricKind::Gauge).then(|| scan(&[MetricKind::Gauge], gauges_since, *hours.start()));
        (name.split('.').count() <= PARTS_MAX).then(|| own.into_iter().chain(earlier).collect())
    }
}

fn of_kinds(kinds: &[MetricKind]) -> TextCondition {
    TextCondition::new("kind", kinds.iter().map(|kind| Values::Exactly(kind.name().to_owned())).collect())
}

/// Returns the parts of `path` that can be the name of a metric of this kind: what follows a namespace, with or without
/// the last node, which may be the statistic.
fn candidates<'p>(naming: &Naming, path: &'p str, kind: MetricKind) -> BTreeSet<&'p str> {
    let mut names = BTreeSet::new();
    for statistic in naming.statistics(kind) {
        let starts = path.match_indices('.').map(|(at, _)| at + 1).chain([path.len()]);
        let namespace = statistic.namespace.trim_end_matches('.');
        for start in starts.filter(|start| path[..*start].trim_end_matches('.').ends_with(namespace)) {
            let rest = &path[start..];
            names.extend([rest, rest.rsplit_once('.').map_or("", |(name, _)| name)]);
        }
    }
    names
}

/// Returns a condition that keeps at least the stored names which can have this path. A path lacks the empty parts of a
/// name such as `a..b`, and ends at a `;`.
fn stored_names(naming: &Naming, path: &str, kinds: &[MetricKind]) -> TextCondition {
    let names = BTreeSet::from_iter(kinds.iter().flat_map(|kind| candidates(naming, path, *kind)));
    let mut starts = BTreeSet::from([".".to_owned(), ";".to_owned()]);
    for name in names.iter().filter(|name| !name.is_empty()) {
        starts.extend(name.match_indices('.').map(|(at, _)| format!("{}..", &name[..at])));
        starts.insert((*name).to_owned());
    }

    let values = starts.into_iter().map(Values::StartingWith).chain([Values::Exactly(String::new())]);
    let patterns = names.iter().map(|name| Vec::from_iter(name.split('.').map(regex::escape)).join(r"\.+"));
    let pattern = format!(r"^\.*(?:{})\.*(?:;|$)", Vec::from_iter(patterns).join("|"));
    TextCondition::new("name", values.collect()).matching(pattern)
}

fn add(found: &mut HashMap<Box<[u8]>, Seen>, rows: &RecordBatch) -> Result<(), Error> {
    let times = column::<TimestampMicrosecondArray>(rows, "timestamp")?.values();
    let windows = column::<Float64Array>(rows, "window_seconds")?.values();
    let percentiles = column::<MapArray>(rows, "percentiles")?;
    let names = percentiles.keys().as_string::<i32>();
    let offsets = percentiles.value_offsets();

    for (key, run) in series_runs(rows)? {
        let seen = match found.get_mut(key.bytes()) {
            Some(seen) => seen,
            None => found.entry(key.bytes().into()).or_default(),
        };
        for latest in run.clone().map(|row| Some((times[row].div_euclid(HOUR), windows[row]))) {
            seen.latest = if latest > seen.latest { latest } else { seen.latest };
        }
        for name in (offsets[run.start]..offsets[run.end]).map(|entry| names.value(entry as usize)) {
            if !name.starts_with(sent::PREFIX) && !seen.percentiles.iter().any(|known| known == name) {
                seen.percentiles.push(name.to_owned());
            }
        }
    }

    if found.len() > SERIES_MAX {
        let message = format!("there are more than {SERIES_MAX} series; choose a shorter time range");
        return Err(Error::new(ErrorKind::Limit, message));
    }
    Ok(())
}
