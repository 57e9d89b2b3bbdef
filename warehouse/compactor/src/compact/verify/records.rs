//! Verifies the records that a warehouse holds besides rows: the items that users have saved (`saved/`), the claims on
//! listeners' names (`_owners/`), and the history of partitions (`history/`).
use super::remedy::{Fix, move_aside};
use super::{Event, Finding, FindingOutcome, Inspector, Problem, Scope};
use crate::catalog::Defect;
use crate::compact::context::Context;
use crate::compact::integrity::history;
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::object_path::Partition;
use metlog_store::checksum::check_json;
use object_store::ObjectMeta;

const SAVED: &str = "saved";
const OWNERS: &str = "_owners";

/// Checks `saved/` and `_owners/`. Damaged files are repaired or moved aside, as far as `scope` allows.
pub(super) async fn verify_records(context: &Context, scope: &Scope, on_event: &mut dyn FnMut(Event)) -> Result<()> {
    let storage = &context.storage;
    let mut objects = storage.list(SAVED).await?;
    objects.retain(|meta| meta.location.extension() == Some("toml"));
    let is_json = |meta: &ObjectMeta| matches!(meta.location.extension(), Some("json" | "claim"));
    objects.extend(storage.list(OWNERS).await?.into_iter().filter(is_json));
    for meta in objects {
        let key = storage.key(&meta.location);
        let Some(content) = context.get_unless_refused(&meta.location).await? else { continue };
        let damage = match key.starts_with(SAVED) {
            true => (scope.damage_of_saved)(&content),
            false => check_json(&content).err().map(|damage| damage.to_string()),
        };
        let Some(reason) = damage else { continue };
        let outcome = match twin_of(storage, key).await? {
            Some(twin) if scope.repairs => storage.put(key, twin).await.map(|()| FindingOutcome::Repaired)?,
            Some(_) => FindingOutcome::Repairable,
            None if scope.accepts_losses => move_aside(storage, key).await.map(|()| FindingOutcome::Accepted)?,
            None => FindingOutcome::Lost,
        };
        let key = key.to_owned();
        on_event(Event::Finding(Finding { key, defect: Defect::Damaged, reason, hours: None, rows: None, outcome }));
    }
    Ok(())
}

/// Returns the content of a damaged object's undamaged twin, if there is one. In `_owners/`, each listener's name has
/// two objects with the same content: the claim, and `owner.json`.
async fn twin_of(storage: &Storage, key: &str) -> Result<Option<Bytes>> {
    let [OWNERS, name, _] = key.split('/').collect::<Vec<_>>()[..] else { return Ok(None) };
    let mut others = storage.list(&format!("{OWNERS}/{name}")).await?;
    others.retain(|meta| storage.key(&meta.location) != key);
    let [twin] = &others[..] else { return Ok(None) };
    Ok(storage.get(&twin.location).await?.filter(|content| check_json(content).is_ok()))
}

impl Inspector<'_> {
    pub(super) async fn look_at_history(&self, partition: Partition) -> Result<Vec<Problem>> {
        let storage = &self.context.storage;
        let mut problems = Vec::new();
        for meta in storage.list(&history::directory(self.table, partition)).await? {
            let Some(content) = self.context.get_unless_refused(&meta.location).await? else { continue };
            if history::is_damaged(meta.location.filename().unwrap_or_default(), &content) {
                let reason = "it does not match its checksum";
                let hours = partition.hour().map(super::partition::only);
                problems.push(Problem::new(storage.key(&meta.location), Defect::Damaged, reason, hours, Fix::Delete));
            }
        }
        Ok(problems)
    }
}
