//! Records which submissions of forms have taken effect, so that a repeated one takes none, on any server.
//!
//! A *submission* is what one user sends once from one copy of a form. Its version 1 is a claim, which the store lets
//! only one request create. Version 2 follows the effect, and has the address of the page that shows it. A request that
//! had no effect removes its claim.
use super::versions::Versions;
use super::{Error, Kind, Library, Origin};
use metlog_engine::Permissions;
use metlog_runtime::boxed;
use sha2::{Digest, Sha256};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};

const CLAIM: u64 = 1;
const OUTCOME: u64 = 2;
/// How long a repeated submission waits for the first.
const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// What a request is to do with its submission.
#[derive(Debug)]
pub enum Turn {
    /// Act, and then [finish](Submission::finish).
    First(Submission),
    /// Lead to this address, since an earlier request has acted.
    Repeated(String),
    /// An earlier request has not finished, and may have acted. The next request will be the first again.
    Unknown,
}

/// A submission that this request has claimed.
#[derive(Debug)]
pub struct Submission {
    versions: Arc<Versions>,
    name: String,
}

impl Submission {
    /// Returns a random text, which tells one copy of a form from all others.
    pub fn new_key() -> String {
        format!("{:032x}", rand::random::<u128>())
    }

    /// Records the address that shows the effect, or with `None` that there was no effect.
    #[boxed]
    pub async fn finish(&self, address: Option<&str>) -> Result<(), Error> {
        let Some(address) = address else { return self.versions.remove(Kind::Submission, &self.name, CLAIM).await };
        let file = Origin::default().file(address)?;
        self.versions.create(Kind::Submission, &self.name, OUTCOME, Some(file)).await.map(drop)
    }
}

impl Library {
    /// Claims the submission of a form to `address`, or waits for the request that has claimed it. `form` has a
    /// [key](Submission::new_key) among its fields.
    #[boxed]
    pub async fn submit(&self, address: &str, form: &[(String, String)], by: &Permissions) -> Result<Turn, Error> {
        let versions = Arc::clone(self.writable(by)?);
        // Enter and a click press different buttons that mean the same, so a field's position must not count.
        let mut fields = form.to_vec();
        fields.sort_by(|(one, _), (other, _)| one.cmp(other));
        let name = hex::encode(&Sha256::digest(serde_json::json!([by.user(), address, fields]).to_string())[..16]);
        // After a lost response, the store's client knows its own write by the content.
        let claim = Origin::default().file(&Submission::new_key())?;

        let end = Instant::now() + WAIT_MAX;
        while Instant::now() < end {
            if versions.create(Kind::Submission, &name, CLAIM, Some(claim.clone())).await? {
                return Ok(Turn::First(Submission { versions, name }));
            }
            // The claim shows that this is a repetition, so an outcome that cannot be read is no reason to act.
            if let Ok(Some(outcome)) = versions.get(Kind::Submission, &name, OUTCOME).await
                && let Ok(address) = outcome.text
            {
                return Ok(Turn::Repeated(address));
            }
            sleep(POLL_INTERVAL).await;
        }

        versions.remove(Kind::Submission, &name, CLAIM).await?;
        Ok(Turn::Unknown)
    }
}
