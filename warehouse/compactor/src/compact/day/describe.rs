//! *Describes* busy hours: records the row count and time range of each object in the manifest, so that queries can
//! skip or count an object without opening it.
//!
//! The counts and times come from the objects' Parquet footers. Many footers have been read already, when
//! `integrity::losses` checked the new objects in the hour's directory for damage. This module reads the footers that
//! are left, in two cases. A merged object may still lie outside the table, in `merged/`. Or an earlier release of
//! metlog may have checked an object without recording its times.
use super::DayJob;
use crate::catalog::{Checked, HourState, Outline, State};
use crate::error::Result;
use crate::read::Resolver;
use crate::storage::{CONCURRENT_REQUESTS, Listed};
use futures::{StreamExt, TryStreamExt, stream};
use metlog_model::time::Hour;

/// A periodic run of the compactor describes no further day of a table once it has read this many footers, so that a
/// long history does not hold up merging.
pub(super) const FOOTERS_MAX: usize = 20_000;

impl DayJob<'_> {
    fn is_busy(&self, objects: u64) -> bool {
        self.compactor.context.reads_footers && objects >= self.compactor.context.limits.busy_objects_min
    }

    /// True for a busy hour that is not described yet. The job lists such an hour even if it needs no other work.
    pub(super) fn is_description_due(&self, outline: &Outline, hour: Hour) -> bool {
        let is_busy = outline.totals(hour).is_some_and(|totals| self.is_busy(totals.objects));
        self.may_describe && is_busy && !outline.head.hour(hour).is_described
    }

    /// Describes an hour's merged objects, and the `staying` objects, which are large enough to stay unmerged.
    pub(super) async fn describe(
        &mut self,
        state: &mut HourState,
        hour: Hour,
        listing: &[Listed],
        staying: &[&Listed],
    ) -> Result<()> {
        state.is_described = false;
        if !self.is_busy((state.merged.len() + staying.len()) as u64) {
            return Ok(());
        }
        let storage = &self.compactor.context.storage.clone();
        let mut objects: Vec<Listed> = staying.iter().copied().cloned().collect();
        for merged in &state.merged {
            if merged.state == State::Replaced {
                objects.extend(merged.replacement_in(listing).cloned());
            } else {
                let copy = Resolver { storage, table: self.table, hot: None }.copy(hour, merged);
                objects.push(Listed { path: copy.path, meta: copy.meta });
            }
        }
        objects.retain(|Listed { meta, .. }| {
            state.contents(storage.key(&meta.location), meta.size).is_none_or(|contents| !contents.is_complete())
        });
        if !objects.is_empty() && !self.may_describe {
            return Ok(());
        }
        self.compactor.pace.described += objects.len();
        let surveyor = self.compactor.surveyor();
        let context = &self.compactor.context;
        let check = async |object| context.skip_refused(surveyor.check_whole(object, false).await);
        let checks: Vec<Option<Option<Checked>>> =
            stream::iter(&objects).map(&check).buffered(CONCURRENT_REQUESTS).try_collect().await?;
        for (object, checked) in objects.iter().zip(checks) {
            let key = storage.key(&object.meta.location);
            // The outer `None` means that the store has refused to deliver the object, and the inner one that its
            // footer is damaged.
            match checked {
                None => (),
                Some(Some(checked)) => drop(state.checked.insert(key.to_owned(), checked)),
                Some(None) => tracing::warn!("warehouse: the footer of {key} is damaged; run `metlog verify --repair`"),
            }
        }
        state.is_described = true;
        Ok(())
    }
}
