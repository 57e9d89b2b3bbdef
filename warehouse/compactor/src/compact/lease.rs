//! Decides which compactor works in each *interval*, the time from one pass over the warehouse to the next. Leases only
//! save work: overlapping passes are safe.
//!
//! A lease is an object that is named after the end of its interval. Whoever creates the object holds the lease. For
//! example, with an interval of five minutes, compactors that wake at 12:01 and 12:03 both want the lease named for
//! 12:05, and only the first gets it.
//!
//! | lease | taken by | its holder |
//! |---|---|---|
//! | `catalog/leases/<end>` | servers and hosts | runs the pass, applies the size cap and writes the status |
//! | `catalog/leases/<table>/<end>` | servers | works on that table |
//!
//! A *server* is a compactor on a dedicated machine, and a *host* is one on an application's machine (see [`Role`]).
//! With a lease for each table, a server that is held up by a busy table leaves the remaining tables to other servers.
//!
//! Servers *announce* themselves to the hosts in a shared file, which says how long a server counts as alive. A host
//! normally takes no lease while a server is alive. But a host may have settings that delete data, such as retention.
//! If the server's settings differ, that host goes on working, because nobody else would apply its settings.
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
/// A pass that is still running this many µs before the end of an interval claims the next interval. With short
/// intervals, a quarter of the interval is used instead.
const RENEW_AHEAD_MICROS: i64 = 60 * SECOND;
/// In a remote store, where each listing costs money, expired leases are deleted only once in this many passes.
const PASSES_A_CLEANUP: u64 = 12;
/// The object that says until when a server counts as alive. A server announces itself for three of its intervals,
/// within the two limits below.
const SERVER_KEY: &str = "catalog/server.json";
/// The shortest time for which a server announces itself, in µs.
const ALIVE_MICROS_MIN: i64 = 5 * SECOND;
/// The longest time for which a server announces itself, in µs.
const ALIVE_MICROS_MAX: i64 = 3 * HOUR;

/// Where a compactor runs, which decides how it shares the work with other compactors.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Role {
    /// On an application's host. Such a compactor merges only while no server does, or if the host has settings for
    /// deleting data and the server's settings differ.
    #[default]
    Host,
    /// On a machine that is dedicated to metlog. Servers divide the tables among themselves, and share the merge jobs
    /// of a busy table.
    Server,
}

/// One compactor's view of the leases: which it holds, and who won the others.
#[derive(Debug, Default)]
pub(super) struct Lease {
    pub(super) role: Role,
    /// A checksum of the settings that make this compactor delete data (retention, `max_bytes` and `replace_after`), or
    /// 0 if there are none.
    pub(super) removal_digest: u32,
    /// True from a crash or a failed pass until the next commit or successful pass. A failing server does not announce
    /// itself, so that the hosts take over merging.
    pub(super) is_failing: bool,
    /// The time between passes, in µs. 0 while this compactor works without leases, as for `metlog compact`.
    interval_micros: i64,
    /// For the pass (`None`) and for each table: the start of the last interval that this compactor tried to claim, and
    /// who got the lease.
    last: BTreeMap<Option<Table>, (i64, Holder)>,
    /// True if another compactor holds the lease of the current pass, so that this one only works on single tables.
    is_guest: bool,
    /// The table on which this compactor is working under a lease.
    table: Option<Table>,
    /// The number of passes whose lease this compactor has won.
    passes: u64,
    /// When this compactor last made sure that a server counts as alive, in µs.
    announced_at: i64,
    /// True once this host has logged that it goes on working because the server's settings differ.
    has_warned: bool,
}

/// Who has won a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Holder {
    This,
    Server,
    /// A host, or a compactor of an earlier release. Either works on all tables itself.
    Other,
}

impl Lease {
    /// Tries to get the lease of the pass, or else of one of `tables`, for the interval that contains `now`. Returns
    /// true on success.
    pub(super) async fn acquire(
        &mut self,
        storage: &Storage,
        tables: &[Table],
        interval: Duration,
        now: i64,
    ) -> Result<bool> {
        self.interval_micros = micros(interval).max(1);
        if self.role == Role::Host && self.leaves_all_to_server(storage, now).await? {
            return Ok(false);
        }
        self.announce(storage, now).await?;
        let holder = self.claim(storage, None, now).await?;
        self.is_guest = holder != Holder::This;
        if self.is_guest {
            // Only a server leaves tables to others. A host that runs the pass works on all tables itself.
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

    /// True if a server is alive, and this host either deletes no data or has the same settings for that as the server.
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

    /// Stops using the leases that [`Lease::acquire`] has got, so that a later pass without leases works on all tables.
    pub(super) fn end_turn(&mut self, has_succeeded: bool) {
        self.interval_micros = 0;
        self.is_guest = false;
        self.table = None;
        self.is_failing = !has_succeeded;
    }

    pub(super) fn is_guest(&self) -> bool {
        self.is_guest
    }

    /// Tries to get a table's lease. Returns false if another server works on the table.
    pub(super) async fn acquire_table(&mut self, storage: &Storage, table: Table, now: i64) -> Result<bool> {
        if self.interval_micros == 0 || self.role == Role::Host {
            return Ok(true);
        }
        self.table = (self.claim(storage, Some(table), now).await? == Holder::This).then_some(table);
        Ok(self.table.is_some())
    }

    /// Skips a table that needs no work, without taking its lease. The lease's last holder is forgotten, so that
    /// [`Lease::may_have_busy_peers`] no longer expects jobs for this table.
    pub(super) fn skip_table(&mut self, table: Table) {
        self.last.remove(&Some(table));
    }

    /// True if this compactor renewed its table's lease too late, and another server has taken the table.
    pub(super) fn has_lost_table(&self) -> bool {
        self.table.is_some() && self.last.get(&self.table).is_some_and(|(_, holder)| *holder != Holder::This)
    }

    /// Stops renewing the lease of the current table. Returns false if the lease had been lost already.
    pub(super) fn release_table(&mut self) -> bool {
        let has_lost = self.has_lost_table();
        self.table = None;
        !has_lost
    }

    /// True if it is worth looking for merge jobs that a busy server has offered to the others (see `work`). The result
    /// is false on a host, and on a server that won every lease at its last attempt.
    pub(super) fn may_have_busy_peers(&self) -> bool {
        let has_lost = self.last.values().any(|(_, holder)| *holder != Holder::This);
        self.role == Role::Server && (self.last.is_empty() || has_lost)
    }

    /// Claims the next interval in time, so that no other compactor starts while a long pass continues.
    pub(super) async fn renew(&mut self, storage: &Storage, now: i64) -> Result<()> {
        if self.interval_micros > 0 {
            let ahead = now + RENEW_AHEAD_MICROS.min(self.interval_micros / 4);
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

    /// On a server that is not failing, extends the time until which hosts leave the work to servers.
    async fn announce(&mut self, storage: &Storage, now: i64) -> Result<()> {
        let life = self.interval_micros.saturating_mul(3).clamp(ALIVE_MICROS_MIN, ALIVE_MICROS_MAX);
        if self.role == Role::Server && !self.is_failing && now >= self.announced_at + life / 6 {
            // All servers share one announcement, and stores limit how often an object may be rewritten. So write only
            // if no other server has renewed the announcement recently.
            if announcement(storage, now).await?.0 < now + life * 3 / 4 {
                storage.put(SERVER_KEY, encode_json(&(now + life, self.removal_digest))).await?;
            }
            self.announced_at = now;
        }
        Ok(())
    }

    /// Tries to get the lease of a table, or with `None` of the pass, for the interval that contains `time`. Returns
    /// who holds the lease.
    async fn claim(&mut self, storage: &Storage, table: Option<Table>, time: i64) -> Result<Holder> {
        let start = time - time.rem_euclid(self.interval_micros);
        if let Some((_, holder)) = self.last.get(&table).filter(|(last, _)| *last >= start) {
            return Ok(*holder);
        }
        let directory = table.map_or(DIRECTORY.to_owned(), |table| format!("{DIRECTORY}/{}", table.name()));
        let key = format!("{directory}/{}", start.saturating_add(self.interval_micros));
        // Only a server's lease has content, so that the size shows whether a server or a host holds the lease.
        let content = Bytes::from_static(if self.role == Role::Server { b"server" } else { b"" });
        // Look the lease up before trying to create it. Most compactors find it taken, and stores charge about a
        // twelfth as much for a lookup as for a rejected write.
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
    // A failure must not end the pass: this compactor holds the interval's lease, so no other would do the work.
    if let Err(error) = storage.delete(leases.filter(|path| path.filename().is_some_and(is_over)).collect()).await {
        tracing::warn!("warehouse: cannot delete the old leases in {DIRECTORY}: {error}");
    }
    Ok(())
}

/// Returns the time until which a server counts as alive, and that server's `removal_digest`. Both are 0 if no server
/// has announced itself, or if the server's clock is far ahead.
async fn announcement(storage: &Storage, now: i64) -> Result<(i64, u32)> {
    let content = storage.get(&storage.path(SERVER_KEY)).await?;
    let announced: Option<(i64, u32)> = content.and_then(|text| decode_json(&text).ok());
    Ok(announced.filter(|(until, _)| *until <= now + ALIVE_MICROS_MAX + HOUR).unwrap_or_default())
}
