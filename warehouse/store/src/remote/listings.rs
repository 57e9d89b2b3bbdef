//! Makes listings mean the same on every store, or fail.
//!
//! Stores differ most in listings from an *offset*, which ask only for the keys that sort after a given key. SeaweedFS
//! skips a directory that the offset names, Google's and Azure's stores may include the offset itself, some stores
//! ignore the offset, and OneLake has returned nothing at all. So a caller's offset is sent only once a probe of the
//! same directory has shown that the store leaves out no later key. The *probe* compares such a listing with a sample
//! from a plain one. It only lists, and so needs no further permissions.
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use object_store::path::{DELIMITER, Path};
use object_store::{ListResult, ObjectMeta, ObjectStore, Result};
use parking_lot::Mutex;
use std::collections::{BTreeSet, HashMap};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A directory with fewer objects is listed whole, which costs no more than a listing from an offset.
const SAMPLE_OBJECTS: usize = 100;
/// The probe fails unless the keys of its sample appear among this many listed objects.
const PROBED_OBJECTS_MAX: usize = 1_000;
/// A failed probe is repeated after this long, because a probe also fails if a key is deleted while it runs.
const DISTRUST_TIME: Duration = Duration::from_secs(10 * 60);

pub(super) type Listing = BoxStream<'static, Result<ObjectMeta>>;

#[derive(Debug, Clone, Copy)]
enum Verdict {
    Trusted,
    Distrusted { until: Instant },
}

/// What the probes of one store have shown, by directory.
#[derive(Debug, Default)]
pub(super) struct Offsets(Mutex<HashMap<Path, Verdict>>);

impl Offsets {
    /// The objects below `directory` whose keys sort after `offset`.
    pub(super) fn list(self: Arc<Self>, client: Arc<dyn ObjectStore>, directory: Path, offset: Path) -> Listing {
        let listing = stream::once(self.list_at_least(client, directory, offset.clone())).try_flatten();
        listing.try_filter(move |object| ready(object.location > offset)).boxed()
    }

    /// Lists the objects after `offset`, and perhaps others. First probes the directory, unless a verdict on it is
    /// known.
    async fn list_at_least(
        self: Arc<Self>,
        client: Arc<dyn ObjectStore>,
        directory: Path,
        offset: Path,
    ) -> Result<Listing> {
        let known = self.0.lock().get(&directory).copied();
        let verdict = match known {
            Some(Verdict::Trusted) => Verdict::Trusted,
            Some(Verdict::Distrusted { until }) if Instant::now() < until => Verdict::Distrusted { until },
            _ => {
                let sample: Vec<ObjectMeta> = client.list(Some(&directory)).take(SAMPLE_OBJECTS).try_collect().await?;
                if sample.len() < SAMPLE_OBJECTS {
                    return Ok(stream::iter(sample).map(Ok).boxed());
                }
                let verdict = probe(&*client, &directory, sample).await;
                self.0.lock().insert(directory.clone(), verdict);
                verdict
            }
        };
        Ok(match verdict {
            Verdict::Trusted => client.list_with_offset(Some(&directory), &just_before(&offset)),
            Verdict::Distrusted { .. } => walk(client, directory, offset),
        })
    }
}

/// Checks whether listings from an offset return the later keys of `sample`, which is from a plain listing. Each kind
/// of offset that callers use is tried: among files, between directories, and inside a directory that does not exist.
async fn probe(client: &dyn ObjectStore, directory: &Path, sample: Vec<ObjectMeta>) -> Verdict {
    let keys: BTreeSet<Path> = sample.into_iter().map(|object| object.location).collect();
    let distrusted = Verdict::Distrusted { until: Instant::now() + DISTRUST_TIME };
    let Some(key) = keys.iter().nth(keys.len() / 4) else { return distrusted };
    let depth = directory.parts().count();
    let ancestor = |parts: usize| just_before(&Path::from_iter(key.parts().take(parts)));
    let offsets = match key.parts().count() {
        parts if parts <= depth + 1 => vec![just_before(key)],
        parts => vec![ancestor(parts - 1), ancestor(depth + 1).join("absent")],
    };
    for offset in offsets {
        let mut expected: BTreeSet<&Path> = keys.iter().filter(|key| **key > offset).collect();
        let mut listing = client.list_with_offset(Some(directory), &offset).take(PROBED_OBJECTS_MAX);
        while !expected.is_empty() {
            // An error counts as a failed probe too: a store may reject the parameter.
            let Some(Ok(object)) = listing.next().await else { return distrusted };
            expected.remove(&object.location);
        }
    }
    Verdict::Trusted
}

/// Returns an offset that sorts just before `offset`: `hour=17~` for `hour=18`. The result is the name of no directory,
/// so a store that skips the directory named by an offset skips nothing.
fn just_before(offset: &Path) -> Path {
    let mut text = offset.to_string();
    match text.pop() {
        // The character before `0` is the delimiter.
        Some('0') => text.push_str(".~"),
        Some(last @ '"'..='~') => text.extend([char::from(last as u8 - 1), '~']),
        _ => (),
    }
    Path::parse(text).unwrap_or_default()
}

/// Lists the objects after `offset` for a store whose offsets are not trusted. Descends the directories, and skips any
/// that lie wholly before the offset.
fn walk(client: Arc<dyn ObjectStore>, directory: Path, offset: Path) -> Listing {
    let listings = async move {
        let ListResult { common_prefixes, objects } = list_level(&*client, Some(&directory)).await?;
        let mut listings = vec![stream::iter(objects).map(Ok).boxed()];
        for child in common_prefixes {
            let start = format!("{child}{DELIMITER}");
            if offset.as_ref().starts_with(&start) {
                listings.push(walk(Arc::clone(&client), child, offset.clone()));
            } else if start.as_str() > offset.as_ref() {
                listings.push(client.list(Some(&child)));
            }
        }
        Result::<_>::Ok(stream::iter(listings).flatten())
    };
    stream::once(listings).try_flatten().boxed()
}

/// The objects and directories directly in `directory`, even on a store that ignores the delimiter.
pub(crate) async fn list_level(client: &dyn ObjectStore, directory: Option<&Path>) -> Result<ListResult> {
    let listing = client.list_with_delimiter(directory).await?;
    let depth = directory.map_or(0, |directory| directory.parts().count());
    let mut directories = BTreeSet::from_iter(listing.common_prefixes);
    let mut objects = Vec::new();
    for object in listing.objects {
        if object.location.parts().count() > depth + 1 {
            directories.insert(Path::from_iter(object.location.parts().take(depth + 1)));
        } else {
            objects.push(object);
        }
    }
    Ok(ListResult { common_prefixes: directories.into_iter().collect(), objects })
}

/// Returns what is wrong with a page of an S3 listing, if the client would miss objects or never finish. `query` is the
/// query string of the request.
pub(crate) fn paging_fault(query: &str, page: &str) -> Option<&'static str> {
    let next = element(page, "NextContinuationToken").filter(|token| !token.is_empty());
    let mut parameters = url::form_urlencoded::parse(query.as_bytes());
    match next {
        None if element(page, "IsTruncated") == Some("true") => {
            Some("the store cuts a listing short without a continuation token; it must support ListObjectsV2")
        }
        Some(next) if parameters.any(|(name, sent)| name == "continuation-token" && sent == next) => {
            Some("the store returns the same page of a listing again")
        }
        _ => None,
    }
}

fn element<'x>(xml: &'x str, name: &str) -> Option<&'x str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0.trim())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offset_that_is_sent_sorts_just_before_the_wanted_one_and_names_no_directory() {
        for (wanted, sent) in [("t/hour=18", "t/hour=17~"), ("t/hour=10", "t/hour=1.~"), ("index/web-", "index/web,~")]
        {
            assert_eq!(just_before(&wanted.into()).as_ref(), sent);
            assert!(sent < wanted);
        }
    }

    #[test]
    fn page_that_cannot_be_continued_is_a_fault() {
        let page = |token: &str| format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{token}</Next");
        assert_eq!(paging_fault("continuation-token=a", &page("b")), None);
        assert_eq!(paging_fault("", "<IsTruncated>false</IsTruncated>"), None);
        assert!(paging_fault("", "<IsTruncated>true</IsTruncated><NextMarker>b</NextMarker>").is_some());
        assert!(paging_fault("continuation-token=a%2Fb", &page("a/b")).is_some());
    }
}
