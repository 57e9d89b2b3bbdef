//! What editors decided about exceptions. A mark is a saved item, so all servers of a warehouse share it. It is named
//! after its exception, so a page reads only the marks of what it shows.
//!
//! A mark belongs to an exception's ID. Earlier releases kept it under the exception's name, and such a mark applies to
//! every exception that has had that name. When it is first read, it is copied to their IDs, and closed to exceptions
//! that begin later: another bug may move to the same line. Of several marks, the latest counts.
//! A mark under an ID from earlier rules of grouping is treated like one under a name.
use super::found::Exception;
use crate::range::Micros;
use crate::saved::{self, Kind, Library};
use metlog_engine::Permissions;
use metlog_model::time::MINUTE;
use metlog_runtime::boxed;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::BTreeMap;

/// How many files one request writes to copy marks of names to IDs. Each takes a listing of the store.
const COPIES_MAX: usize = 10;
/// After this long, an alert on new exceptions has announced one.
const ANNOUNCED_WITHIN: Micros = 15 * MINUTE;

/// What an editor can decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// It should not occur again.
    Resolved,
    /// It may.
    Ignored,
}

/// A decision about one exception.
#[derive(Debug, Clone, PartialEq)]
pub struct Mark {
    /// What was decided.
    pub decision: Decision,
    /// When, µs since 1970 UTC.
    pub at: Micros,
    /// By whom; `None` on a server without users.
    pub author: Option<String>,
}

/// A mark's file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Saved {
    /// `None` if it was reopened. Deleting the file would bring back an earlier mark of one of its names.
    decision: Option<Decision>,
    at: Micros,
    author: Option<String>,
    /// For those who read the file, whose name is a digest.
    service: String,
    exception: String,
    /// Set for a mark under a name once it has been copied to an ID. It does not apply to what first occurs after this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed: Option<Micros>,
    /// True if it was decided under the present rules of grouping, and so is not about what once had the same ID.
    #[serde(default)]
    is_regrouped: bool,
}

/// Why marks were not read or set.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    /// The user may read only a part of the service, or nothing of it.
    #[error("Only editors with access to all of a service can decide about its exceptions.")]
    OtherService,
    /// Holds the exception, and what is wrong.
    #[error("The saved state of {0} {1}. Resolve, ignore or reopen it to replace that.")]
    Damaged(String, String),
    /// The user may not save, or the warehouse failed.
    #[error(transparent)]
    Library(#[from] saved::Error),
}

fn name_of(service: &str, exception: &str) -> String {
    hex::encode(&Sha256::digest(serde_json::json!([service, exception]).to_string())[..16])
}

/// True if the user may resolve and ignore this service's exceptions.
pub fn may_decide(user: &Permissions, service: &str) -> bool {
    user.can_edit() && user.sees_logger(service)
}

/// Gives exceptions their marks.
///
/// # Errors
/// If any cannot be read. The others have theirs nevertheless.
#[boxed]
pub async fn add_marks(library: &Library, all: &mut [Exception]) -> Result<(), MarkError> {
    if all.is_empty() {
        return Ok(());
    }
    let names = all.iter().flat_map(|it| {
        it.names.iter().chain(it.former_ids.keys()).chain([&it.id]).map(|key| name_of(&it.service, key))
    });
    let items = library.select(Kind::Exception, &names.collect()).await?;
    let files: BTreeMap<String, Result<Saved, Unreadable>> =
        items.into_iter().map(|item| (item.name.clone(), read(item))).collect();
    let mut outcome = Ok(());
    let mut copies = Vec::new();
    let newest = all.iter().map(|exception| exception.last).max();
    for exception in all {
        match latest_mark(exception, &files) {
            Ok(Some(latest)) => {
                plan_copies(latest, &exception.id, newest, &mut copies);
                exception.mark =
                    latest.decision.map(|decision| Mark { decision, at: latest.at, author: latest.author.clone() });
            }
            Ok(None) => (),
            Err(error) => outcome = Err(error),
        }
    }
    write_copies(library, &copies).await;
    outcome
}

/// The mark that counts for an exception, among those under its ID and its names. `files` has them by file name.
fn latest_mark<'f>(
    exception: &Exception,
    files: &'f BTreeMap<String, Result<Saved, Unreadable>>,
) -> Result<Option<&'f Saved>, MarkError> {
    let file = |key: &String| files.get(&name_of(&exception.service, key));
    let own = file(&exception.id);
    // Where several groups have become one, resolving one of them did not resolve those that went on. Their known
    // occurrences must not turn into a regression.
    let announced = chrono::Utc::now().timestamp_micros() - ANNOUNCED_WITHIN;
    let undecided = exception.former_ids.iter().filter(|(id, [first, _])| file(id).is_none() && *first < announced);
    let open_until = undecided.map(|(_, [_, last])| *last).max();
    let is_void = |saved: &Saved| {
        saved.is_regrouped || (saved.decision == Some(Decision::Resolved) && open_until > Some(saved.at))
    };
    let former = || exception.former_ids.keys().filter_map(file).filter(|file| !file.as_ref().is_ok_and(is_void));
    let found = || exception.names.iter().filter_map(file).chain(former()).chain(own);
    // A new decision under a name replaces a damaged copy, as one under the ID does.
    let is_replaced = own.is_some_and(Result::is_err) && found().flatten().any(|saved| saved.closed.is_none());
    if !is_replaced && let Some(Err(why)) = own.or_else(|| found().find(|file| file.is_err())) {
        return Err(MarkError::Damaged(format!("`{}`", exception.name), why.to_string()));
    }
    let applies =
        |saved: &&Saved| saved.exception == exception.id || saved.closed.is_none_or(|closed| exception.first <= closed);
    Ok(found().flatten().filter(applies).max_by_key(|saved| saved.at))
}

/// If a mark is under a name, adds the files that copy it to this ID, and close it to what begins after `newest`.
fn plan_copies(mark: &Saved, id: &str, newest: Option<Micros>, copies: &mut Vec<Saved>) {
    if mark.exception == id {
        return;
    }
    copies.push(Saved { exception: id.to_owned(), closed: None, is_regrouped: true, ..mark.clone() });
    if mark.closed.is_none() && !copies.iter().any(|copy| is_same_file(copy, mark)) {
        copies.push(Saved { closed: newest, ..mark.clone() });
    }
}

async fn write_copies(library: &Library, copies: &[Saved]) {
    for copy in copies.iter().take(COPIES_MAX) {
        // The mark applies without its copy too, and a server may have no right to write.
        if let Err(error) = write(library, copy, &Permissions::everything()).await {
            tracing::debug!(%error, "cannot copy the decision about an exception to its ID");
            break;
        }
    }
}

fn is_same_file(one: &Saved, other: &Saved) -> bool {
    one.service == other.service && one.exception == other.exception
}

/// What is wrong with a mark's file. It completes the sentence of [`MarkError::Damaged`].
#[derive(Debug, thiserror::Error)]
enum Unreadable {
    #[error("{0}")]
    Damaged(String),
    #[error("is invalid: {}", .0.message())]
    Invalid(toml::de::Error),
}

fn read(item: saved::Item) -> Result<Saved, Unreadable> {
    let text = item.text.map_err(|damage| Unreadable::Damaged(damage.to_string()))?;
    toml::from_str(&text).map_err(Unreadable::Invalid)
}

async fn write(library: &Library, mark: &Saved, by: &Permissions) -> Result<(), saved::Error> {
    let text = toml::to_string(mark).map_err(|it| saved::Error::Write(it.to_string()))?;
    library.set(Kind::Exception, &name_of(&mark.service, &mark.exception), Some(&text), &mark.service, by).await
}

/// Records a decision about the exception with this ID or name, or reopens it if there is none.
///
/// # Errors
/// [`MarkError`].
#[boxed]
pub async fn set_mark(
    library: &Library,
    (service, exception): (&str, &str),
    decision: Option<Decision>,
    by: &Permissions,
    now: Micros,
) -> Result<(), MarkError> {
    if by.can_edit() && !may_decide(by, service) {
        return Err(MarkError::OtherService);
    }
    let author = by.user().map(str::to_owned);
    let service = service.to_owned();
    let mark =
        Saved { decision, at: now, author, service, exception: exception.to_owned(), closed: None, is_regrouped: true };
    Ok(write(library, &mark, by).await?)
}
