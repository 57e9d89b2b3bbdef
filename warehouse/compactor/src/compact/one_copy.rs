//! The default of `replace_after`, which depends on whether the warehouse was created to keep each row once.
use super::{Compactor, Mode};
use crate::error::Result;
use metlog_store::ONE_COPY_KEY;
use std::time::Duration;

/// By then an hour has been merged for the last time, unless rows come late.
const REPLACE_AFTER: Duration = Duration::from_secs(30 * 60);
/// No such object exists. Deleting it shows whether originals could be deleted.
const PROBE_KEY: &str = "messages/delete-check";

/// What decides whether originals are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    /// [`super::Settings::replace_after`] alone.
    AsSet,
    /// The warehouse. With the outcome of the last attempt to delete, if there was one.
    ByDefault(Option<bool>),
    /// The owner has opted out.
    Never,
}

impl Compactor {
    /// Unless `replace_after` is set, replaces originals after half an hour in a warehouse that was created to keep each
    /// row once.
    #[must_use]
    pub fn with_default_replacement(self) -> Compactor {
        let is_set = self.settings.replace_after.is_some();
        Compactor { replacement: if is_set { Replacement::AsSet } else { Replacement::ByDefault(None) }, ..self }
    }

    /// Keeps originals, and makes that the warehouse's default, so that a compactor without this setting keeps them too.
    #[must_use]
    pub fn without_replacement(mut self) -> Compactor {
        self.replacement = Replacement::Never;
        self.settings.replace_after = None;
        self
    }

    /// Sets `replace_after` for the coming pass.
    pub(super) async fn decide_replacement(&mut self, mode: Mode) -> Result<()> {
        if self.replacement == Replacement::AsSet {
            return Ok(());
        }
        let is_marked = self.storage.head(ONE_COPY_KEY).await?.is_some();
        let delete = async |key| self.storage.delete(vec![self.storage.path(key)]).await;
        match self.replacement {
            _ if !is_marked || mode == Mode::DryRun => (),
            Replacement::Never => {
                if let Err(error) = delete(ONE_COPY_KEY).await {
                    tracing::warn!("warehouse: cannot delete {ONE_COPY_KEY}, so other compactors may replace: {error}");
                }
            }
            // A replacement that cannot finish would make other engines fail for good.
            Replacement::ByDefault(last @ (None | Some(false))) => {
                let outcome = delete(PROBE_KEY).await;
                if let (Err(error), None) = (&outcome, last) {
                    tracing::warn!("warehouse: originals are kept beside their copies, since deleting fails: {error}");
                }
                self.replacement = Replacement::ByDefault(Some(outcome.is_ok()));
            }
            _ => (),
        }
        let replaces = is_marked && matches!(self.replacement, Replacement::ByDefault(None | Some(true)));
        self.settings.replace_after = replaces.then_some(REPLACE_AFTER);
        Ok(())
    }

    /// Identifies what this compactor is set to delete; 0 if nothing.
    pub(super) fn removal_digest(&self) -> u32 {
        let settings = &self.settings;
        let replace_after = settings.replace_after.filter(|_| self.replacement == Replacement::AsSet);
        if settings.retention.is_empty() && settings.max_bytes.is_none() && replace_after.is_none() {
            return 0;
        }
        let text = serde_json::to_vec(&(&settings.retention, settings.max_bytes, replace_after)).unwrap_or_default();
        crc32c::crc32c(&text).max(1)
    }
}
