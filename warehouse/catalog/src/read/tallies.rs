//! The busy hours of a day, and the [tallies](crate::tally) from which a query can take message counts without opening
//! those hours' objects.
use super::{Object, TableView};
use crate::catalog::{HourTotals, StoredTally, TalliedHour};
use crate::error::Result;
use crate::layout::Day;
use crate::tally::{BUSY_OBJECTS_MIN, Grouping};
use metlog_model::time::Hour;
use metlog_runtime::boxed;
use std::cmp::Reverse;
use std::sync::Arc;

/// What can be counted of a day without looking at its objects.
#[derive(Debug, Default)]
pub struct BusyHours {
    /// The totals of the busy hours. An hour is left out if the day's manifest may lack some of its objects.
    pub totals: Vec<HourTotals>,
    /// The day's up-to-date tallies, starting with the one that has the most hours. An hour may be in two tallies.
    pub tallies: Vec<Tally>,
}

/// A tally that is up to date.
#[derive(Debug, Clone)]
pub struct Tally {
    /// The tally's file. The partition in its path is the first of `hours`.
    pub object: Arc<Object>,
    /// The hours whose messages were counted.
    pub hours: Vec<Hour>,
    /// The ways in which the tally has grouped the messages before counting them.
    pub groupings: Vec<Grouping>,
}

impl TableView {
    /// Returns the totals and tallies of a day's busy hours.
    ///
    /// # Errors
    /// If the store fails, or the day's manifest cannot be read.
    #[boxed]
    pub async fn busy_hours(&self, day: Day) -> Result<BusyHours> {
        let outline = self.outline(day).await?;
        // In a local directory, `self.totals` makes system calls to check that each hour is unchanged. Skip that cost
        // for a day without busy hours.
        let is_quiet = day.hours().filter_map(|hour| outline.totals(hour)).all(|hour| hour.objects < BUSY_OBJECTS_MIN);
        if is_quiet && outline.head.tallies.is_empty() {
            return Ok(BusyHours::default());
        }
        let mut totals = self.totals(day).await?;
        let trusted = Vec::from_iter(totals.iter().map(|it| TalliedHour::new(it.hour, it.digest)));
        totals.retain(|hour| hour.objects >= BUSY_OBJECTS_MIN);
        let current = outline.head.tallies.iter().filter(|tally| tally.hours.iter().all(|it| trusted.contains(it)));
        let mut tallies: Vec<Tally> = current.filter_map(|stored| self.tally(day, stored)).collect();
        tallies.sort_by_key(|tally| Reverse(tally.hours.len()));
        Ok(BusyHours { totals, tallies })
    }

    fn tally(&self, day: Day, stored: &StoredTally) -> Option<Tally> {
        let hours = Vec::from_iter(stored.hours.iter().map(|it| it.hour()));
        let meta = self.resolver().meta(stored.created_at, &stored.key(day), stored.size);
        let path = stored.id.path(self.table, *hours.first()?);
        let object = Arc::new(Object { path, meta, sides: Vec::new(), is_summary: true });
        let groupings = Grouping::ALL.into_iter().filter(|it| stored.groupings.contains(&(*it as i32))).collect();
        Some(Tally { object, hours, groupings })
    }
}
