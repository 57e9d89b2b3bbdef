//! Decides which compactor works in each interval. This only saves work: overlapping passes are safe.
//!
//! One lease is for the pass, whose holder also applies the size cap and writes the status. Servers take another for each
//! table, so one that is held up by a busy table leaves the rest to others. Hosts take no lease while a server is
//! alive that deletes what they would.
use super::settings::micros;
use crate::error::Result;
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_model::time::{HOUR, SECOND};
use metlog_store::checksum::{decode_json, encode_json};
use std::collections::BTreeMap;
use std::time::Duration;

const DIRECTORY: &str = "catalog/leases";
/// A pass that is still running this many µs before the end of an interval claims the next one.
const RENEW_AHEAD_MICROS: i64 = 60 * SECOND;
/// In a remote store, where a listing is paid for, the leases that are over are deleted in one of this many passes.
const PASSES_A_CLEANUP: u64 = 12;
/// The object that says until when a server counts as alive: for three of its intervals, within the bounds in µs that
/// follow.
const SERVER_KEY: &str = "catalog/server.json";
const ALIVE_MICROS_MIN: i64 = 5 * SECOND;
const ALIVE_MICROS_MAX: i64 = 3 * HOUR;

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
    /// Identifies what this compactor is set to delete; 0 if nothing.
    pub(super) removal_digest: u32,
    /// True from a crash or a failed pass until the next commit. Such a server must not keep the hosts from merging.
    pub(super) is_failing: bool,
    /// The time between passes, in µs; 0 if this compactor does not take turns.
    interval: i64,
    /// For the pass and each table, the start of the last interval that it tried to claim, and who got it.
    last: BTreeMap<Option<Table>, (i64, Holder)>,
    /// True if the current pass is another compactor's.
    is_guest: bool,
    /// The table that it works on under a lease.
    table: Option<Table>,
    /// How many passes it has had.
    passes: u64,
    /// When it last made sure that a server counts as alive.
    announced_at: i64,
    has_warned: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    This,
    Server,
    /// A host, or a compactor of an earlier release. Neither leaves any table to others.
    Other,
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
        if self.role == Role::Host && self.leaves_all_to_server(storage, now).await? {
            return Ok(false);
        }
        self.announce(storage, now).await?;
        let holder = self.claim(storage, None, now).await?;
        self.is_guest = holder != Holder::This;
        if self.is_guest {
            for table in if self.role == Role::Server && holder == Holder::Server { tables } else { &[] } {
                if self.claim(storage, Some(*table), now).await? == Holder::This {
                    return Ok(true);
                }
            }
            return Ok(false);
        }
        if storage.directory.is_some() || self.passes.is_multiple_of(PASSES_A_CLEANUP) {
            delete_old_leases(storage, now).await?;
        }
        self.passes += 1;
        Ok(true)
    }

    async fn leaves_all_to_server(&mut self, storage: &Storage, now: i64) -> Result<bool> {
        let (until, digest) = announcement(storage, now).await?;
        let is_covered = [0, digest].contains(&self.removal_digest);
        if until > now && !is_covered && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "warehouse: this host goes on merging, since the server lacks its retention, `max_bytes` or `replace_after`"
            );
        }
        Ok(until > now && is_covered)
    }

    /// Ends what [`Lease::acquire`] began, so that a pass outside any turn does all the work.
    pub(super) fn end_turn(&mut self, has_succeeded: bool) {
        self.interval = 0;
        self.is_guest = false;
        self.table = None;
        self.is_failing = !has_succeeded;
    }

    pub(super) fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// False if another server works on the table.
    pub(super) async fn acquire_table(&mut self, storage: &Storage, table: Table, now: i64) -> Result<bool> {
        if self.interval == 0 || self.role == Role::Host {
            return Ok(true);
        }
        self.table = (self.claim(storage, Some(table), now).await? == Holder::This).then_some(table);
        Ok(self.table.is_some())
    }

    /// Takes no lease for a table that needs no work, and forgets who had it last, who is no longer a sign of a busy
    /// peer.
    pub(super) fn skip_table(&mut self, table: Table) {
        self.last.remove(&Some(table));
    }

    /// True if it renewed the lease of its table too late.
    pub(super) fn has_lost_table(&self) -> bool {
        self.table.is_some() && self.last.get(&self.table).is_some_and(|(_, holder)| *holder != Holder::This)
    }

    /// Stops renewing the lease of its table. Returns false if it had lost it.
    pub(super) fn release_table(&mut self) -> bool {
        let has_lost = self.has_lost_table();
        self.table = None;
        !has_lost
    }

    /// False for a host, and for a server that got every lease when it last tried.
    pub(super) fn may_have_busy_peers(&self) -> bool {
        let has_lost = self.last.values().any(|(_, holder)| *holder != Holder::This);
        self.role == Role::Server && (self.last.is_empty() || has_lost)
    }

    /// Keeps others out while a long pass continues.
    pub(super) async fn renew(&mut self, storage: &Storage, now: i64) -> Result<()> {
        if self.interval > 0 {
            let ahead = now + RENEW_AHEAD_MICROS.min(self.interval / 4);
            self.announce(storage, now).await?;
            if self.table.is_some() && !self.has_lost_table() {
                self.claim(storage, self.table, ahead).await?;
            }
            if !self.is_guest {
                self.claim(storage, None, ahead).await?;
            }
        }
        Ok(())
    }

    async fn announce(&mut self, storage: &Storage, now: i64) -> Result<()> {
        let life = self.interval.saturating_mul(3).clamp(ALIVE_MICROS_MIN, ALIVE_MICROS_MAX);
        if self.role == Role::Server && !self.is_failing && now >= self.announced_at + life / 6 {
            // Looking first keeps many servers within the rate at which stores let one object be rewritten.
            if announcement(storage, now).await?.0 < now + life * 3 / 4 {
                storage.put(SERVER_KEY, encode_json(&(now + life, self.removal_digest))).await?;
            }
            self.announced_at = now;
        }
        Ok(())
    }

    async fn claim(&mut self, storage: &Storage, table: Option<Table>, time: i64) -> Result<Holder> {
        let start = time - time.rem_euclid(self.interval);
        if let Some((_, holder)) = self.last.get(&table).filter(|(last, _)| *last >= start) {
            return Ok(*holder);
        }
        let directory = table.map_or(DIRECTORY.to_owned(), |table| format!("{DIRECTORY}/{}", table.name()));
        let key = format!("{directory}/{}", start.saturating_add(self.interval));
        let content = Bytes::from_static(if self.role == Role::Server { b"server" } else { b"" });
        // The lease is looked up first, which costs a twelfth of what a rejected write does.
        let holder = match storage.head(&key).await? {
            Some(lease) if lease.size > 0 => Holder::Server,
            None if storage.create(&key, content).await? => Holder::This,
            _ => Holder::Other,
        };
        self.last.insert(table, (start, holder));
        Ok(holder)
    }
}

async fn delete_old_leases(storage: &Storage, now: i64) -> Result<()> {
    let is_over = |name: &str| name.parse::<i64>().is_ok_and(|end| end <= now);
    let leases = storage.list(DIRECTORY).await?.into_iter().map(|meta| meta.location);
    // A failure here must not end the pass: the interval is taken, so nobody else would do its work.
    if let Err(error) = storage.delete(leases.filter(|path| path.filename().is_some_and(is_over)).collect()).await {
        tracing::warn!("warehouse: cannot delete the old leases in {DIRECTORY}: {error}");
    }
    Ok(())
}

/// Until when a server counts as alive, and its `removal_digest`; zeros if there is none, or its clock is far ahead.
async fn announcement(storage: &Storage, now: i64) -> Result<(i64, u32)> {
    let content = storage.get(&storage.path(SERVER_KEY)).await?;
    let announced: Option<(i64, u32)> = content.and_then(|text| decode_json(&text).ok());
    Ok(announced.filter(|(until, _)| *until <= now + ALIVE_MICROS_MAX + HOUR).unwrap_or_default())
}
