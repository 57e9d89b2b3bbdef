//! Decides which compactor works in each interval. This only saves work: overlapping passes are safe.
//!
//! One lease is for the pass, whose holder also applies the size cap and writes the status. Servers take another for each
//! table, so one that is held up by a busy table leaves the rest to others. Hosts take no lease while a server is alive.
use super::settings::micros;
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use metlog_schemas::table::Table;
use metlog_schemas::time::{HOUR, SECOND};
use std::collections::BTreeMap;
use std::time::Duration;

const DIRECTORY: &str = "catalog/leases";
/// A pass that is still running this many µs before the end of an interval claims the next one.
const RENEW_AHEAD_MICROS: i64 = 60 * SECOND;
/// Holds the time until which a server counts as alive, in µs: three of its intervals, within these bounds.
const SERVER_KEY: &str = "catalog/server-alive-until";
const ALIVE_MICROS: (i64, i64) = (5 * SECOND, 3 * HOUR);

/// Where a compactor that takes turns runs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// Beside an application. It merges only while no server does.
    #[default]
    Host,
    /// On a machine of metlog's own. Servers share the tables, and the merging of a busy one.
    Server,
}

#[derive(Debug, Default)]
pub(super) struct Lease {
    pub(super) role: Role,
    /// In µs; 0 if this compactor does not take turns.
    interval: i64,
    /// For the pass and each table, the start of the last interval that it tried to claim, and whether it succeeded.
    last: BTreeMap<Option<Table>, (i64, bool)>,
    /// True if the current pass is another compactor's.
    is_guest: bool,
    /// When it last made sure that a server counts as alive.
    announced_at: i64,
}

impl Lease {
    /// True if this compactor has the pass, or one of `tables`, in the interval that contains `now`.
    pub(super) async fn acquire(
        &mut self,
        storage: &Storage,
        tables: &[Table],
        interval: Duration,
        now: i64,
    ) -> Result<bool> {
        self.interval = micros(interval).max(1);
        if self.role == Role::Host && alive_until(storage, now).await? > now {
            return Ok(false);
        }
        self.announce(storage, now).await?;
        self.is_guest = !self.claim(storage, None, now).await?;
        if self.is_guest {
            for table in tables.iter().filter(|_| self.role == Role::Server).collect::<Vec<_>>() {
                if self.claim(storage, Some(*table), now).await? {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        let is_over = |name: &str| name.parse::<i64>().is_ok_and(|end| end <= now);
        let leases = storage.list(DIRECTORY).await?.into_iter().map(|meta| meta.location);
        // The interval is taken, so nobody else would do its work.
        if let Err(error) = storage.delete(leases.filter(|path| path.filename().is_some_and(is_over)).collect()).await {
            tracing::warn!("warehouse: cannot delete the old leases in {DIRECTORY}: {error}");
        }
        Ok(true)
    }

    /// Ends a pass that [`Lease::acquire`] allowed, so that one outside any turn does all the work.
    pub(super) fn end_turn(&mut self) {
        (self.interval, self.is_guest) = (0, false);
    }

    pub(super) fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// False if another server works on the table.
    pub(super) async fn acquire_table(&mut self, storage: &Storage, table: Table, now: i64) -> Result<bool> {
        Ok(self.interval == 0 || self.role == Role::Host || self.claim(storage, Some(table), now).await?)
    }

    /// False for a host, and for a server that got every lease that it last tried for.
    pub(super) fn may_have_busy_peers(&self) -> bool {
        self.role == Role::Server && (self.last.is_empty() || self.last.values().any(|(_, is_ours)| !is_ours))
    }

    /// Keeps others out while a long pass continues with this table.
    pub(super) async fn renew(&mut self, storage: &Storage, table: Table, now: i64) -> Result<()> {
        if self.interval > 0 {
            let ahead = now + RENEW_AHEAD_MICROS.min(self.interval / 4);
            self.announce(storage, now).await?;
            self.acquire_table(storage, table, ahead).await?;
            if !self.is_guest {
                self.claim(storage, None, ahead).await?;
            }
        }
        Ok(())
    }

    async fn announce(&mut self, storage: &Storage, now: i64) -> Result<()> {
        let life = self.interval.saturating_mul(3).clamp(ALIVE_MICROS.0, ALIVE_MICROS.1);
        if self.role == Role::Server && now >= self.announced_at + life / 6 {
            // Looking first keeps many servers within the rate at which stores let one object be rewritten.
            if alive_until(storage, now).await? < now + life * 3 / 4 {
                storage.put(SERVER_KEY, (now + life).to_string().into()).await?;
            }
            self.announced_at = now;
        }
        Ok(())
    }

    async fn claim(&mut self, storage: &Storage, table: Option<Table>, time: i64) -> Result<bool> {
        let start = time - time.rem_euclid(self.interval);
        if let Some((_, is_ours)) = self.last.get(&table).filter(|(last, _)| *last >= start) {
            return Ok(*is_ours);
        }
        let directory = table.map_or(DIRECTORY.to_owned(), |table| format!("{DIRECTORY}/{}", table.name()));
        let key = format!("{directory}/{}", start.saturating_add(self.interval));
        // Looking costs a twelfth of what a rejected write does.
        let is_ours = storage.head(&key).await?.is_none() && storage.create(&key, Bytes::new()).await?;
        self.last.insert(table, (start, is_ours));
        Ok(is_ours)
    }
}

/// 0 if no server has said so, or its clock is far ahead.
async fn alive_until(storage: &Storage, now: i64) -> Result<i64> {
    let until = storage.get(&storage.path(SERVER_KEY)).await?.and_then(|text| serde_json::from_slice(&text).ok());
    Ok(until.filter(|until| *until <= now + ALIVE_MICROS.1 + HOUR).unwrap_or(0))
}
