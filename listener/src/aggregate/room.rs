//! Explains to the operator why the aggregator has no room for values, and which metrics take it.
use super::portion::{Data, MEMBER_BYTES, SLOT_BYTES};
use super::{Aggregator, Refused};
use crate::crowding::{SHOWN_MAX, describe, sample};

/// How many exploded metrics an explanation names.
const EXPLOSIONS_NAMED_MAX: usize = 10;

impl Aggregator {
    /// Returns the reason for a refusal of the metric `name`. Explains the refusal at once if that is impossible later.
    #[cold]
    pub(crate) fn note_refusal(&mut self, refused: Refused, name: &[u8]) -> &'static str {
        if self.lack_of_room.is_none() {
            self.lack_of_room = match refused {
                Refused::WindowFull => Some(self.explain_full_window()),
                Refused::TooManyTags => {
                    let name = String::from_utf8_lossy(name).escape_debug().to_string();
                    Some(format!("`{name:.SHOWN_MAX$}` has more tags than statsd.tags_max allows"))
                }
                Refused::Name(_) | Refused::NameTooLong | Refused::TooManySeries => None,
            };
        }
        refused.reason()
    }

    /// Explains the refusals for lack of room since the last call. Scans all series if they are near their limit.
    pub(crate) fn explain_lack_of_room(&mut self) -> Vec<String> {
        let mut causes = Vec::from_iter(self.lack_of_room.take());
        if self.index.is_nearly_full() {
            let series = sample(self.index.alive_identities().map(|identity| (identity, 1)));
            let names = Vec::from_iter(series.iter().map(|identity| &*identity.name));
            let limit = self.series_limit();
            causes.push(format!(
                "{} of the room for {} series: remove IDs from those names and tags, or raise {limit}",
                describe(&names),
                self.series()
            ));
        }
        causes.extend(self.explosion_warnings().into_iter().take(EXPLOSIONS_NAMED_MAX));
        causes
    }

    /// The setting that limits the series.
    pub(super) fn series_limit(&self) -> &'static str {
        if self.index.is_limited_by_number() { "statsd.series_max" } else { "limits.memory" }
    }

    fn explain_full_window(&self) -> String {
        let slots = self.earlier_portions.iter().flat_map(|portion| &portion.slots).chain(&self.portion.slots);
        let series = sample(slots.map(|(identity, data)| (identity, SLOT_BYTES + least_bytes(data))));
        let names = Vec::from_iter(series.iter().map(|identity| &*identity.name));
        format!("{} of the open window: send fewer distinct values, or raise limits.memory", describe(&names))
    }
}

/// A lower bound on the memory of an aggregate's values.
fn least_bytes(data: &Data) -> usize {
    match data {
        Data::Counter(_) | Data::Gauge(_) => 0,
        Data::Timer(samples) => samples.kept() * size_of::<f64>(),
        Data::Set(members) => members.len() * MEMBER_BYTES,
    }
}
