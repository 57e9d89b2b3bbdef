//! Confines an *explosion*, a metric that gets ever more series from an ID in its name or tags, to that metric.
//!
//! When a new series finds no room, the largest [`Family`] *gives way*: its longest idle series are *evicted*, until an
//! eighth of the room is free. If it is too small for that, names of a similar size follow. That eighth is kept for
//! other metrics. While no more is free, the values of a family's new series go to its overflow series, so that its
//! total stays right. A gauge has no total, and is refused.
//!
//! An evicted series keeps the values that it has in the open window, and ends with that window.
//!
//! All of this follows from the journal alone, so a replay gives the same rows.
use super::census::Load;
use super::family::{FAMILIES_MAX, Family};
use super::identity::{Identity, is_too_long};
use super::{Aggregator, Refused, count_overflow};
use crate::crowding::SHOWN_MAX;
use metlog_formats::Revision;
use metlog_formats::statsd::MetricKind;
use serde::{Deserialize, Serialize};

/// The families that have given way. Kept in a section of its own in the state file.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Explosions {
    /// Each family, with the end of the last window in which it lacked room. Sorted by family.
    families: Vec<(Family, i64)>,
    /// The serial number of the last window in which no family was found. A search takes too long to repeat it for
    /// every refused value.
    searched_in_vain: Option<u64>,
    /// The indices of the evicted series in a saved state. While the aggregator runs, its index knows them.
    pub(super) evicted: Vec<u32>,
}

impl Explosions {
    /// Forgets the families that have not lacked room since this time.
    pub(super) fn expire(&mut self, expired_until: i64) {
        self.families.retain(|(_, last_window)| *last_window > expired_until);
    }

    /// The positions of the families of exactly this name.
    fn of_name(&self, name: &str) -> impl Iterator<Item = usize> {
        let first = self.families.partition_point(|(family, _)| family.exact_name().is_some_and(|it| it < name));
        (first..self.families.len()).take_while(move |nth| self.families[*nth].0.exact_name() == Some(name))
    }

    /// The positions of the families that a series of this name may belong to.
    fn candidates(&self, name: &str) -> impl Iterator<Item = usize> {
        let first_prefix = self.families.partition_point(|(family, _)| family.exact_name().is_some());
        self.of_name(name).chain(first_prefix..self.families.len())
    }

    /// Notes that these families have given way in the window that ends at `end`. Forgets the longest quiet ones if
    /// there are too many.
    fn add(&mut self, mut added: Vec<Family>, end: i64) {
        added.sort_unstable();
        self.families.retain(|(known, _)| added.binary_search(known).is_err());
        self.families.extend(added.into_iter().map(|family| (family, end)));

        self.families.sort_by_key(|(_, last_window)| *last_window);
        self.families.drain(..self.families.len().saturating_sub(FAMILIES_MAX));
        self.families.sort_unstable();
    }
}

impl Aggregator {
    /// Finds or creates the series for the values of `identity`, whose `spelling` is not in the index's cache.
    pub(super) fn place(
        &mut self,
        revision: Revision,
        identity: Identity,
        spelling: (&[u8], &[u8]),
    ) -> Result<u32, Refused> {
        let is_contested = revision >= Revision::Sixth
            && !self.index.has_spare_room(Load::from_identity(&identity))
            && !is_too_long(&identity.name, &identity.tags)
            && self.index.find_alive(&identity).is_none();
        if is_contested && let Some(at) = self.find_overflow(&identity)? {
            return Ok(at);
        }

        let name = identity.name.clone();
        let admitted = self.index.admit(identity, spelling);
        if admitted == Err(Refused::TooManySeries) {
            count_overflow(&mut self.overflow, &name);
        }
        admitted
    }

    /// Returns the overflow series for a new series, or `None` if its family has not given way. Makes room for either.
    fn find_overflow(&mut self, identity: &Identity) -> Result<Option<u32>, Refused> {
        let overflow = self.overflow_of(identity).map(|(_, overflow)| overflow);
        let wanted = overflow.as_ref().unwrap_or(identity);
        let is_refused = overflow.is_some() && identity.kind == MetricKind::Gauge;
        let load = Load::from_identity(wanted);
        if !is_refused && !self.index.has_room(load) && self.index.find_alive(wanted).is_none() {
            self.give_way(load);
        }

        let Some((nth, overflow)) = self.overflow_of(identity) else { return Ok(None) };
        let (family, last_window) = &mut self.explosions.families[nth];
        *last_window = self.open.end;
        count_overflow(&mut self.overflow, &family.pattern());
        if identity.kind == MetricKind::Gauge {
            return Err(Refused::TooManySeries);
        }
        self.index.find_or_create(overflow).map(Some).map_err(|_| Refused::TooManySeries)
    }

    /// The position and the overflow series of the closest family that has this series, and has given way.
    fn overflow_of(&self, identity: &Identity) -> Option<(usize, Identity)> {
        let families = self.explosions.candidates(&identity.name).map(|nth| (nth, &self.explosions.families[nth].0));
        let (nth, family) = families.filter(|(_, it)| it.has(identity)).max_by_key(|(_, it)| it.closeness())?;
        Some((nth, family.overflow(identity.kind)))
    }

    /// Evicts series of the largest families, until there is spare room beside `load`. Scans all series.
    #[cold]
    fn give_way(&mut self, load: Load) {
        if self.explosions.searched_in_vain == Some(self.open.serial) {
            return;
        }
        let largest = Family::largest(self.index.members(), |name| self.explosions.of_name(name).next().is_some());
        if largest.is_empty() {
            self.explosions.searched_in_vain = Some(self.open.serial);
            return;
        }
        let largest = Vec::from_iter(largest.into_iter().map(|(family, mut members)| {
            members.sort_unstable_by_key(|it| {
                (it.last_value, &it.identity.name, &it.identity.tags, it.identity.kind as u8)
            });
            (family, Vec::from_iter(members.iter().map(|member| member.at)))
        }));

        // An evicted series may come back within the window, and a portion has only one slot for each series.
        self.end_portion();
        let mut given_way = Vec::new();
        for (family, positions) in largest {
            if self.index.has_spare_room(load) {
                break;
            }
            given_way.push(family);
            for at in positions {
                if self.index.has_spare_room(load) {
                    break;
                }
                self.evict(at);
            }
        }
        self.explosions.add(given_way, self.open.end);
    }

    fn evict(&mut self, at: u32) {
        self.save_gauge(at);
        let series = self.index.at(at);
        // Only the window holds the series' text from now on, so its limit must cover that.
        if series.last_value == self.open.end {
            self.open.bytes += series.identity.text_bytes();
        }
        self.index.evict(at);
    }

    /// A warning for each family that has lacked room within `idle_after`.
    pub(crate) fn explosion_warnings(&self) -> Vec<String> {
        let warning = |(family, _): &(Family, i64)| {
            format!(
                "`{:.SHOWN_MAX$}` has too many series, so the further ones are added up in its overflow series, or \
                 rejected if they are gauges: remove IDs from its name and tags, or raise {}",
                family.pattern(),
                self.series_limit()
            )
        };
        self.explosions.families.iter().map(warning).collect()
    }
}

#[cfg(test)]
mod tests;
