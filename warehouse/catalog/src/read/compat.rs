//! Methods that programs may call, although metlog itself does not: its passes notice what a sealed hour has lost.
use super::{Catalog, TableView};
use crate::catalog::fingerprint;
use crate::error::Result;
use crate::layout;
use metlog_model::table::Table;
use metlog_model::time::Hour;
use metlog_runtime::boxed;

impl Catalog {
    /// True if only [`TableView::changed_hours`] can tell that an hour has lost an object since the last pass.
    pub fn is_check_due(&self, _table: Table, _hour: Hour, _now: i64) -> bool {
        self.directory.is_none()
    }
}

impl TableView {
    /// Those of these hours that must be read instead of counted. It lists about `objects_max` objects at most.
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
