//! Decides whether merged objects replace their originals when `replace_after` is not set.
//!
//! A warehouse that was created to keep each row only once has an empty marker at `ONE_COPY_KEY`. There the default is
//! to replace. In a warehouse without the marker, the originals stay and the merged objects duplicate their rows.
use super::context::Context;
use super::retention::Selection;
use super::settings::{Mode, Settings};
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::{EARLIER_ONE_COPY_KEY, ONE_COPY_KEY};
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::Duration;

/// The default delay between the end of an hour and the replacement of its originals. By then an hour has been merged
/// for the last time, unless rows come late.
pub(super) const REPLACE_AFTER: Duration = Duration::from_secs(30 * 60);

/// What decides whether originals are replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Replacement {
    /// Only [`super::Settings::replace_after`] decides.
    AsSet,
    /// Originals are replaced if the warehouse has the marker, and the store allows deleting. The value says whether
    /// the store allowed deleting when that was last tested, and is `None` before the first test.
    ByDefault(Option<bool>),
    /// The operator has turned replacing off. The marker is deleted, so that other compactors stop replacing too.
    Never,
}

impl Replacement {
    /// Sets `replace_after` for the compactor's next run over the warehouse.
    pub(super) async fn decide(&mut self, context: &mut Context, mode: Mode) -> Result<()> {
        if *self == Replacement::AsSet {
            return Ok(());
        }
        let is_marked = find_marker(&context.storage, mode).await?;
        match *self {
            _ if !is_marked || mode == Mode::DryRun => (),
            Replacement::Never => {
                let markers = [EARLIER_ONE_COPY_KEY, ONE_COPY_KEY].map(|key| context.storage.path(key));
                if let Err(error) = context.storage.delete(markers.into()).await {
                    tracing::warn!("warehouse: cannot delete {ONE_COPY_KEY}, so other compactors may replace: {error}");
                }
            }
            // First test that the store allows deleting. While rows are in the table twice, a replacement keeps guards
            // there, which make other engines fail. If the originals could not be deleted, the guards would stay for
            // good.
            Replacement::ByDefault(last @ (None | Some(false))) => {
                let outcome = context.try_deleting().await;
                if let (Err(error), None) = (&outcome, last) {
                    tracing::warn!("warehouse: originals are kept beside their copies, since deleting fails: {error}");
                }
                *self = Replacement::ByDefault(Some(outcome.is_ok()));
            }
            _ => (),
        }
        let replaces = is_marked && matches!(*self, Replacement::ByDefault(None | Some(true)));
        context.settings.replace_after = replaces.then_some(REPLACE_AFTER);
        Ok(())
    }

    /// Returns a checksum of the settings that make this compactor delete data, or 0 if there are none. A compactor on
    /// an application's host leaves all work to a dedicated server only if its own checksum is 0 or equals the server's
    /// (see `lease`). Otherwise nobody would apply the host's settings.
    pub(super) fn removal_digest(self, settings: &Settings) -> u32 {
        let replace_after = settings.replace_after.filter(|_| self == Replacement::AsSet);
        if !settings.has_retention() && settings.max_bytes.is_none() && replace_after.is_none() {
            return 0;
        }

        let text = serde_json::to_vec(&(digested(settings), settings.max_bytes, replace_after)).unwrap_or_default();
        crc32c::crc32c(&text).max(1)
    }
}

/// A table's retention in the text of [`Replacement::removal_digest`]. Compactors of different releases compare their
/// checksums, so without filters, the text keeps its form.
#[derive(Default, Serialize)]
struct DigestedRetention<'s> {
    default: Option<Duration>,
    owners: BTreeMap<&'s str, Option<Duration>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    filters: Vec<(&'s str, Option<Duration>)>,
}

fn digested(settings: &Settings) -> BTreeMap<&str, DigestedRetention<'_>> {
    let mut all = BTreeMap::<&str, DigestedRetention<'_>>::new();
    for (table, retention) in &settings.retention {
        let table = table.as_str();
        if retention.default.is_some() {
            all.entry(table).or_default().default = retention.default;
        }
        for rule in &retention.rules {
            let (key, name) = match rule.selection() {
                Selection::Service(name) if table == Table::Messages.name() => ("messages by service", name),
                Selection::Logger(name) | Selection::Service(name) => (table, name),
                // It follows from a logger's time.
                Selection::ServiceSinceUpgrade(_) => continue,
                Selection::Filter(text) => {
                    all.entry(table).or_default().filters.push((text.as_str(), rule.keep));
                    continue;
                }
            };
            all.entry(key).or_default().owners.insert(name.as_str(), rule.keep);
        }
    }
    all
}

/// True if the warehouse has the marker. A marker that an earlier release has put into `catalog/` is moved to the
/// current key.
async fn find_marker(storage: &Storage, mode: Mode) -> Result<bool> {
    if storage.head(ONE_COPY_KEY).await?.is_some() {
        return Ok(true);
    }
    let Some(earlier) = storage.head(EARLIER_ONE_COPY_KEY).await? else { return Ok(false) };
    // The marker is valid at either key, so a failed move is ignored. An error would keep retention from making room on
    // a full volume.
    if mode != Mode::DryRun && storage.put(ONE_COPY_KEY, Bytes::new()).await.is_ok() {
        let _ = storage.delete(vec![earlier.location]).await;
    }
    Ok(true)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Retention, RetentionRule};

    #[test]
    fn digest_is_that_of_earlier_releases_until_a_filter_is_added() {
        let keep = Duration::from_secs(3_600);
        let digest = |rules| {
            let retention = [("messages".to_owned(), Retention { default: None, rules })].into();
            Replacement::AsSet.removal_digest(&Settings { retention, ..Settings::default() })
        };
        let of_logger = RetentionRule::of_logger("debug", keep);
        let of_filter = RetentionRule::new(Table::Messages, Selection::Filter("type=a".into()), None).unwrap();

        let earlier = br#"[{"messages":{"default":null,"owners":{"debug":{"secs":3600,"nanos":0}}}},null,null]"#;
        assert_eq!(digest(vec![of_logger.clone()]), crc32c::crc32c(earlier));
        assert_ne!(digest(vec![of_filter, of_logger]), crc32c::crc32c(earlier));
    }
}
