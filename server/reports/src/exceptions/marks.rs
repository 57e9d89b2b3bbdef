//! Stores *marks*: the decisions of users to resolve or ignore an exception.
//!
//! A mark is a small file, stored like a saved report in the warehouse. The file is named after the exception, so a
//! page reads only the marks of the exceptions that it shows. Of several marks for one exception, the latest counts.
//!
//! A mark belongs to an exception's ID, but a warehouse may also have marks in two older forms:
//!
//! - A mark under an exception's name applies to every exception that has had that name. When first read, such a mark
//!   is copied to these exceptions' IDs. The original is then closed: it no longer applies to exceptions that begin
//!   later, since another bug may move to the same line of code.
//! - Earlier releases grouped exceptions by other rules, and so gave them other IDs. A mark under such a *former ID* is
//!   treated like a mark under a name.
//!
//! Errors without a stack trace had one ID for each type. A mark under that ID hid every later error of the type, so it
//! is closed a little before it is first read: an error that has only just begun is new.
use super::found::Exception;
use crate::range::Micros;
use crate::saved::{self, Kind, Library};
use metlog_engine::Permissions;
use metlog_model::time::MINUTE;
use metlog_runtime::boxed;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// The most files that one request writes to copy marks from names to IDs. Each file takes a listing of the store.
const COPIES_MAX: usize = 10;
/// An alert on new exceptions is assumed to have reported an exception within this time of its first occurrence.
const ANNOUNCED_WITHIN: Micros = 15 * MINUTE;

/// What an editor can decide.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Decision {
    /// The exception is fixed. Another occurrence is a regression.
    Resolved,
    /// The exception may occur again without being reported as new or regressed.
    Ignored,
}

/// A decision about one exception.
#[derive(Debug, Clone, PartialEq)]
pub struct Mark {
    /// Whether the exception was resolved or ignored.
    pub decision: Decision,
    /// The time of the decision, in µs since 1970 UTC.
    pub at: Micros,
    /// The user who decided, or `None` on a server without users.
    pub author: Option<String>,
}

/// A mark's file.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Saved {
    /// `None` if the exception was reopened. Deleting the file instead would bring back an earlier mark under a name.
    decision: Option<Decision>,
    at: Micros,
    author: Option<String>,
    /// The service and the exception are spelled out for people who read the file, since the file's name is a digest.
    service: String,
    exception: String,
    /// Set once a mark under a name has been copied to an ID. The mark does not apply to exceptions that first occur
    /// after this time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    closed: Option<Micros>,
    /// True if the decision was made under the current rules for grouping stack traces. The mark is then not for an
    /// exception that has a stack trace, and this ID as a former one.
    #[serde(default)]
    is_regrouped: bool,
    /// Likewise for exceptions without a stack trace.
    #[serde(default)]
    is_by_message: bool,
}

/// Why marks were not read or set.
#[derive(Debug, thiserror::Error)]
pub enum MarkError {
    /// The user may read only a part of the service's rows, or none.
    #[error("Only editors with access to all of a service can decide about its exceptions.")]
    OtherService,
    /// A mark's file is damaged. Holds the exception's name and a description of the damage.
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
    user.can_edit() && user.for_editing().sees_logger(service)
}

/// Loads the mark of each exception in `all`. Also copies a few marks in the older forms to the exceptions' IDs.
///
/// # Errors
/// If any mark cannot be read. The other exceptions still get their marks.
#[boxed]
pub async fn add_marks(library: &Library, all: &mut [Exception]) -> Result<(), MarkError> {
    if all.is_empty() {
        return Ok(());
    }
    let names = all.iter().flat_map(|it| {
        it.names.iter().chain(it.former_ids.keys()).chain([&it.id]).map(|key| name_of(&it.service, key))
    });
    let items = library.current(Kind::Exception, Some(&BTreeSet::from_iter(names))).await?;
    let mut files: BTreeMap<String, Result<Saved, String>> =
        items.into_iter().map(|item| (item.name.clone(), read(item))).collect();
    let mut outcome = Ok(());
    let mut copies = close_marks_of_types(all, &mut files);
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

/// Closes the marks that stand for all errors of a type without a stack trace, and returns those to write again.
fn close_marks_of_types(all: &[Exception], files: &mut BTreeMap<String, Result<Saved, String>>) -> Vec<Saved> {
    let mut closed = Vec::new();
    for exception in all.iter().filter(|exception| exception.lacks_stack) {
        for id in exception.former_ids.keys() {
            if let Some(Ok(saved)) = files.get_mut(&name_of(&exception.service, id))
                && !saved.is_by_message
                && saved.closed.is_none()
            {
                saved.closed = Some(saved.at.max(announced_until()));
                closed.push(saved.clone());
            }
        }
    }
    closed
}

/// Returns the time up to which an alert is assumed to have reported the exceptions that began.
fn announced_until() -> Micros {
    chrono::Utc::now().timestamp_micros() - ANNOUNCED_WITHIN
}

/// Returns the mark that counts for an exception, among the marks under its ID, names and former IDs. `files` has the
/// marks by file name.
fn latest_mark<'f>(
    exception: &Exception,
    files: &'f BTreeMap<String, Result<Saved, String>>,
) -> Result<Option<&'f Saved>, MarkError> {
    let file = |key: &String| files.get(&name_of(&exception.service, key));
    let own = file(&exception.id);
    // Earlier releases may have split this exception into several groups, each with its own ID (`former_ids`). Suppose
    // that a user resolved group A, but made no decision about group B, which occurred later. If A's mark applied to
    // the merged exception, B's known occurrences would look like a regression, so A's mark is ignored.
    //
    // But if B is very new, an alert may not have reported it yet. A's mark then still applies, so that B counts as a
    // regression and raises an alert.
    let announced = announced_until();
    let undecided = exception.former_ids.iter().filter(|(id, [first, _])| file(id).is_none() && *first < announced);
    let open_until = undecided.map(|(_, [_, last])| *last).max();
    let is_void = |saved: &Saved| {
        let is_of_other_group = if exception.lacks_stack { saved.is_by_message } else { saved.is_regrouped };
        is_of_other_group || (saved.decision == Some(Decision::Resolved) && open_until > Some(saved.at))
    };
    let former = || exception.former_ids.keys().filter_map(file).filter(|file| !file.as_ref().is_ok_and(is_void));
    let found = || exception.names.iter().filter_map(file).chain(former()).chain(own);
    // A damaged mark is an error, which the user clears by deciding again. If the new decision is stored under a name,
    // it does not overwrite a damaged file under the ID. So that damage is ignored if a readable mark is not closed
    // yet, which shows that the mark is new.
    let is_replaced = own.is_some_and(Result::is_err) && found().flatten().any(|saved| saved.closed.is_none());
    if !is_replaced && let Some(Err(why)) = own.or_else(|| found().find(|file| file.is_err())) {
        return Err(MarkError::Damaged(format!("`{}`", exception.name), why.clone()));
    }
    let applies =
        |saved: &&Saved| saved.exception == exception.id || saved.closed.is_none_or(|closed| exception.first <= closed);
    Ok(found().flatten().filter(applies).max_by_key(|saved| saved.at))
}

/// If `mark` is stored under a name or a former ID, adds two files to `copies`. One is the mark under `id`. The other
/// is the original, closed so that it does not apply to exceptions that begin after `newest`.
fn plan_copies(mark: &Saved, id: &str, newest: Option<Micros>, copies: &mut Vec<Saved>) {
    if mark.exception == id {
        return;
    }
    copies.push(Saved {
        exception: id.to_owned(),
        closed: None,
        is_regrouped: true,
        is_by_message: true,
        ..mark.clone()
    });
    let is_same_file = |copy: &Saved| copy.service == mark.service && copy.exception == mark.exception;
    if mark.closed.is_none() && !copies.iter().any(is_same_file) {
        copies.push(Saved { closed: newest, ..mark.clone() });
    }
}

async fn write_copies(library: &Library, copies: &[Saved]) {
    for copy in copies.iter().take(COPIES_MAX) {
        // A failure is harmless, since the mark applies without the copy too. A server may have no right to write.
        if let Err(error) = write(library, copy, &Permissions::everything()).await {
            tracing::debug!(%error, "cannot copy the decision about an exception to its ID");
            break;
        }
    }
}

/// Parses a mark's file. An error says what is wrong with it, and completes the sentence of [`MarkError::Damaged`].
fn read(item: saved::Item) -> Result<Saved, String> {
    let text = item.text.map_err(|damage| damage.to_string())?;
    toml::from_str(&text).map_err(|error| format!("is invalid: {}", error.message()))
}

async fn write(library: &Library, mark: &Saved, by: &Permissions) -> Result<(), saved::Error> {
    let text = toml::to_string(mark).map_err(|it| saved::Error::Write(it.to_string()))?;
    library.set(Kind::Exception, &name_of(&mark.service, &mark.exception), &text, &mark.service, by).await
}

/// Records a decision about the exception with this ID or name. A `decision` of `None` reopens the exception.
///
/// # Errors
/// If the user may not decide about the service, or the warehouse fails.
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
    let mark = Saved {
        decision,
        at: now,
        author,
        service,
        exception: exception.to_owned(),
        closed: None,
        is_regrouped: true,
        is_by_message: true,
    };
    Ok(write(library, &mark, by).await?)
}
