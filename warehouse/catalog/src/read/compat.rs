//! Lets a program check for lost objects in sealed hours, whose directories readers do not list.
//!
//! These methods are part of the public API. metlog itself does not call them, because the compactor notices such
//! losses.
use super::{Catalog, TableView};
use crate::catalog::fingerprint;
use crate::error::Result;
use crate::layout;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_runtime::boxed;

impl Catalog {
    /// True if only [`TableView::changed_hours`] can tell that an hour has lost an object since the compactor last
    /// listed it. That is so in a remote store, whereas readers check a local directory by themselves.
    pub fn is_check_due(&self, _table: Table, _hour: Hour, _now: i64) -> bool {
        self.directory.is_none()
    }
}

impl TableView {
    /// Returns the hours whose recorded totals cannot be trusted, so that their objects must be read.
    ///
    /// An hour is returned if a query would list it anyway, or if its listing differs from the manifest. Listing stops
    /// before the hours' objects add up to more than `objects_max`, so a change in a later hour can go unnoticed.
    ///
    /// # Errors
    /// If the store fails, or a manifest cannot be read.
    #[boxed]
    pub async fn changed_hours(&self, hours: &[Hour], objects_max: u64) -> Result<Vec<Hour>> {
        let mut changed = Vec::new();
        let mut listed = 0;
        for hour in hours.iter().copied() {
            let outline = self.outline(hour.into()).await?;
            let sealed = outline.head.hour(hour).listed;
            listed += sealed.objects;
            let directory = layout::directory(self.table.name(), hour);
            if !self.trusts_seal(&outline, hour)
                || (listed <= objects_max && fingerprint(&self.storage.list_objects(&directory).await?) != sealed)
            {
                changed.push(hour);
            }
        }
        Ok(changed)
    }
}
