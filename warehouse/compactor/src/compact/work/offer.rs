//! The files through which one server shares its merge jobs with other servers.
//!
//! The *planner* is the server that has planned a cycle. The planner lists the jobs in an *offer*, and idle servers
//! help by running some of them. The servers communicate only through these files in the store:
//!
//! | file in `catalog/jobs` | written by | meaning |
//! |---|---|---|
//! | `<deadline>-<random>.offer` | the planner | these jobs may be started until the deadline |
//! | `….<job>.claim` | the first server to start the job | the other servers leave this job alone |
//! | `….<job>.result` | a helping server, after its upload | the job's result |
//!
//! Only the planner commits, and results that arrive too late are left out. The name of an offer is never used again,
//! so a late result cannot be mistaken for the result of another cycle.
use super::job::{Job, JobResult};
use crate::compact::garbage::GRACE_MICROS;
use crate::error::{Error, Result};
use crate::storage::Storage;
use bytes::Bytes;
use metlog_model::table::Table;
use metlog_store::checksum::{decode_json, encode_json};
use object_store::path::Path;
use std::collections::BTreeSet;
use std::time::Duration;

const DIRECTORY: &str = "catalog/jobs";
const OFFER: &str = "offer";
/// The version of the offers' format. Servers ignore offers of other versions. An offer without a number is of version
/// 1, whose jobs produce merged objects without checksums.
const FORMAT: u32 = 2;

/// How long a planner waits for the jobs that other servers have claimed: `polls` listings, with a `pause` after each.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Patience {
    pub(crate) polls: usize,
    pub(crate) pause: Duration,
}

/// The default wait of 30 s, which is several times as long as a job takes.
pub(crate) const PATIENCE: Patience = Patience { polls: 120, pause: Duration::from_millis(250) };

/// A handle to the files of one cycle's jobs, for the planner or for a helping server.
pub(crate) struct Offer {
    storage: Storage,
    name: String,
    /// For another server's offer, the files that existed when the offer was found. `None` for this server's own offer.
    found: Option<BTreeSet<Path>>,
}

impl Offer {
    pub(super) fn name(deadline: i64, random: u64) -> String {
        format!("{deadline}-{random:016x}")
    }

    pub(super) async fn post(storage: &Storage, name: String, table: Table, jobs: &[Job]) -> Result<Offer> {
        let offer = Offer { storage: storage.clone(), name, found: None };
        storage.put(&offer.key(OFFER), encode_json(&(table.name(), jobs, FORMAT))).await?;
        Ok(offer)
    }

    /// Returns the offers whose deadline is after `now`, and whose format this release understands.
    pub(super) async fn open(storage: &Storage, now: i64) -> Result<Vec<(Offer, Table, Vec<Job>)>> {
        let files = list(storage).await?;
        let mut offers = Vec::new();
        for path in files.iter().filter(|path| path.extension() == Some(OFFER)) {
            let name = stem(path).to_owned();
            if deadline(&name) <= now {
                continue;
            }
            let content = storage.get(path).await?.unwrap_or_default();
            let Ok((table, jobs, FORMAT)) = decode_json::<(String, Vec<Job>, u32)>(&content) else { continue };
            let offer = Offer { storage: storage.clone(), name, found: Some(files.clone()) };
            offers.extend(Table::from_name(&table).map(|table| (offer, table, jobs)));
        }
        Ok(offers)
    }

    pub(super) fn is_foreign(&self) -> bool {
        self.found.is_some()
    }

    pub(super) fn deadline(&self) -> i64 {
        deadline(&self.name)
    }

    /// Tries to claim a job, and returns true if the caller got the job.
    pub(super) async fn claim(&self, job: usize) -> Result<bool> {
        let key = self.key(&format!("{job}.claim"));
        // A helping server first checks that the job was unclaimed when it found the offer, and that the planner has
        // not withdrawn the offer since.
        if let Some(found) = &self.found
            && (found.contains(&self.storage.path(&key)) || self.storage.head(&self.key(OFFER)).await?.is_none())
        {
            return Ok(false);
        }
        self.storage.create(&key, Bytes::new()).await
    }

    pub(super) async fn deliver(&self, job: usize, done: &JobResult) -> Result<()> {
        self.storage.put(&self.key(&format!("{job}.result")), encode_json(done)).await
    }

    /// Withdraws the offer, and waits for the jobs that other servers have claimed. Their results are added to
    /// `results`.
    pub(super) async fn collect(&self, results: &mut [Option<JobResult>], patience: Patience) -> Result<()> {
        // A failure is ignored, because the offer ends at its deadline anyway.
        let _ = self.storage.delete(vec![self.storage.path(&self.key(OFFER))]).await;
        for _ in 0..patience.polls {
            let files = list(&self.storage).await?;
            let mut is_complete = true;
            for (job, result) in results.iter_mut().enumerate().filter(|(_, result)| result.is_none()) {
                let [claim, delivered] =
                    ["claim", "result"].map(|kind| self.storage.path(&self.key(&format!("{job}.{kind}"))));
                if files.contains(&delivered) {
                    let content = self.storage.get(&delivered).await?.ok_or(Error::Conflict)?;
                    *result = Some(decode_json(&content).unwrap_or_default());
                } else {
                    is_complete &= !files.contains(&claim);
                }
            }
            if is_complete {
                break;
            }
            if !patience.pause.is_zero() {
                tokio::time::sleep(patience.pause).await;
            }
        }
        Ok(())
    }

    /// Deletes the offer's files. After a failure, the files only take up space until [`remove_expired`] deletes them.
    pub(super) async fn remove(self) {
        let _ = remove_if(&self.storage, |name| name == self.name).await;
    }

    fn key(&self, ending: &str) -> String {
        format!("{DIRECTORY}/{}.{ending}", self.name)
    }
}

/// Deletes the files that killed or late servers have left.
pub(crate) async fn remove_expired(storage: &Storage, now: i64) -> Result<()> {
    remove_if(storage, |name| deadline(name).saturating_add(GRACE_MICROS) <= now).await
}

async fn remove_if(storage: &Storage, is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    storage.delete(list(storage).await?.into_iter().filter(|path| is_wanted(stem(path))).collect()).await
}

async fn list(storage: &Storage) -> Result<BTreeSet<Path>> {
    Ok(storage.list(DIRECTORY).await?.into_iter().map(|meta| meta.location).collect())
}

/// Returns the name of the offer that a file belongs to.
fn stem(path: &Path) -> &str {
    path.filename().and_then(|name| name.split('.').next()).unwrap_or_default()
}

fn deadline(name: &str) -> i64 {
    name.split_once('-').and_then(|(deadline, _)| deadline.parse().ok()).unwrap_or_default()
}
