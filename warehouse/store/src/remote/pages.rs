//! Requests the pages of a long listing side by side.
//!
//! A store lists 1,000 keys at a time, and each page names the next, so an hour of a hundred hosts would take six round
//! trips. But the first page shows how densely the keys lie. If it runs from `web-00` to `web-16`, further listings
//! start from the offsets `web-32`, `web-48` and so on, while the first listing continues.
//!
//! **Invariant.** The offsets are only guesses, and no key is lost or repeated if they are bad, or if a store ignores,
//! refuses or overshoots one. Each listing ends at the first key that the next listing has really returned, and the
//! last listing runs to the end. This needs a store that lists in order, which the first page must show.
//!
//! As in a plain listing, the first request covers the first keys and the last request the last keys. Readers rely on
//! that to notice a concurrent merge, which leaves a guard at either end of the directory.
use super::listings::Listing;
use futures::future::{join, join_all, ready};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use object_store::path::Path;
use object_store::{ObjectMeta, Result};
use parking_lot::Mutex;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The number of keys in a full page of S3's or Google's store.
const PAGE_KEYS: usize = 1_000;
/// The most offsets for one listing. Each costs up to one request more than listing page by page.
const OFFSETS_MAX: usize = 8;
/// A listing from a guessed offset is given up if its first page takes longer than this, since it is not needed.
const GUESS_WAIT: Duration = Duration::from_secs(1);

/// Lists all objects below `directory`, in no particular order. `list` makes one listing of that directory, from the
/// start or from an offset.
pub(super) fn list(directory: Path, list: impl Fn(Option<&Path>) -> Listing + Send + 'static) -> Listing {
    let objects = async move {
        let mut rest = list(None).fuse();
        let page = rest.by_ref().ready_chunks(PAGE_KEYS).next().await.unwrap_or_default();
        let page: Vec<ObjectMeta> = page.into_iter().collect::<Result<_>>()?;
        let offsets = guess_offsets(&directory, &page).unwrap_or_default();
        // This block runs only if the caller wants more than the first page.
        let later = async move {
            let mut rest = rest.peekable();
            // If the next item needs no request, the listing has ended or the store has larger pages, as Azure's does.
            if offsets.is_empty() || Pin::new(&mut rest).peek().now_or_never().is_some() {
                return rest.boxed();
            }
            list_ranges(rest.boxed(), offsets, list).await
        };
        Result::<_>::Ok(stream::iter(page).map(Ok).chain(later.flatten_stream()))
    };
    stream::once(objects).try_flatten().boxed()
}

/// Guesses the keys at which the third and later pages begin. Returns `None` unless `page` is a full and sorted page of
/// files that are directly in `directory`.
///
/// The two characters at which the page's first and last key begin to differ are read as a number. The offsets continue
/// from the last key in steps of the difference between these two numbers.
fn guess_offsets(directory: &Path, page: &[ObjectMeta]) -> Option<Vec<Path>> {
    let first = page.first()?.location.filename()?;
    let last = page.get(PAGE_KEYS - 1)?.location.filename()?;
    let depth = directory.parts().count() + 1;
    let is_flat = page.iter().all(|object| object.location.parts().count() == depth);
    (is_flat && page.is_sorted_by(|a, b| a.location < b.location)).then_some(())?;
    let ((shared_bytes, _), _) = last.char_indices().zip(first.chars()).find(|((_, a), b)| a != b)?;
    let pair = |name: &str| Vec::from_iter(name[shared_bytes..].chars().take(2));
    let pairs = [pair(first), pair(last)];
    let radix = if pairs.iter().flatten().any(char::is_ascii_alphabetic) { 36 } else { 10 };
    let [from, to] = pairs.map(|pair| {
        let digit = |at: usize| pair.get(at).and_then(|it| it.to_digit(radix)).unwrap_or(0);
        digit(0) * radix + digit(1)
    });
    let step = to.checked_sub(from).filter(|step| *step > 0)?;
    let offset = |number: u32| {
        let high = char::from_digit(number / radix, radix)?;
        let low = char::from_digit(number % radix, radix)?;
        Path::parse(format!("{directory}/{}{high}{low}", &last[..shared_bytes])).ok()
    };
    Some((1..).map_while(|steps| offset(to + steps * step)).take(OFFSETS_MAX).collect())
}

/// Returns the objects of `rest`, the remainder of a plain listing. The later ranges of keys are taken from those
/// listings from `offsets` that turn out to be usable.
async fn list_ranges(
    rest: Listing,
    offsets: Vec<Path>,
    list: impl Fn(Option<&Path>) -> Listing + Send + 'static,
) -> Listing {
    let guessed = join_all(offsets.iter().map(|offset| timeout(GUESS_WAIT, list(Some(offset)).into_future())));
    let ((head, tail), guessed) = join(rest.into_future(), guessed).await;
    let mut current = match head {
        Some(Ok(head)) => (head, tail),
        ended => return stream::iter(ended).boxed(),
    };
    let resume = |(head, tail): (ObjectMeta, Listing)| stream::iter([Ok(head)]).chain(tail);
    let mut ranges = Vec::new();
    for (head, tail) in guessed.into_iter().flatten() {
        // A listing that fails, is empty or does not start after the previous one leaves its range to the previous one.
        let Some(head) = head.and_then(Result::ok).filter(|head| head.location > current.0.location) else { continue };
        let end = head.location.clone();
        let range = resume(current).try_take_while(move |object| ready(Ok(object.location < end)));
        ranges.push(range.boxed());
        current = (head, tail);
    }
    if ranges.is_empty() {
        return resume(current).boxed();
    }
    let last_key = Arc::new(Mutex::new(Path::default()));
    let noted = Arc::clone(&last_key);
    ranges.push(resume(current).inspect_ok(move |object| noted.lock().clone_from(&object.location)).boxed());
    // The last range may end before the others, so look at the end of the directory again when all have ended.
    let added = async move {
        let last_key = last_key.lock().clone();
        list(Some(&last_key)).try_filter(move |object| ready(object.location > last_key))
    };
    stream::select_all(ranges).chain(added.flatten_stream()).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;
    use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::time::{Instant, sleep};

    const ROUND_TRIP: Duration = Duration::from_millis(100);
    const GUARD: &str = "t/h/zzzz.guard";

    #[derive(Debug, Clone, Copy, PartialEq)]
    enum Quirk {
        Plain,
        IgnoresOffsets,
        RefusesOffsets,
        HangsOnOffsets,
        NothingAfterOffsets,
        OvershootsOffsets,
        Unsorted,
        LargePages,
        SmallPages,
        /// Every page but the first of a listing fails.
        FailsLaterPages,
        /// [`GUARD`] appears after three round trips.
        GainsGuard,
    }

    fn hash(value: impl std::hash::Hash) -> u64 {
        BuildHasherDefault::<DefaultHasher>::default().hash_one(value)
    }

    /// Lists up to `wanted` of `keys`. Returns the keys, the time in round trips, and the number of requests.
    async fn listed(keys: &BTreeSet<String>, quirk: Quirk, wanted: usize) -> (Result<Vec<String>>, u128, usize) {
        let mut keys = Vec::from_iter(keys.iter().map(|key| Path::parse(key).unwrap()));
        if quirk == Quirk::Unsorted {
            keys.sort_by_cached_key(|key| hash(key));
        }
        let requests = Arc::new(AtomicUsize::new(0));
        let counted = Arc::clone(&requests);
        let began = Instant::now();
        let one_listing = move |offset: Option<&Path>| {
            let guard = (quirk == Quirk::GainsGuard && began.elapsed() >= 3 * ROUND_TRIP).then(|| Path::from(GUARD));
            let later = keys.iter().filter(|key| Some(*key) > offset).cloned().chain(guard);
            let found: Vec<Path> = match (offset, quirk) {
                (Some(_), Quirk::IgnoresOffsets) => keys.clone(),
                (Some(_), Quirk::NothingAfterOffsets) => Vec::new(),
                (Some(offset), Quirk::OvershootsOffsets) => later.skip(hash(offset) as usize % 2_000).collect(),
                _ => later.collect(),
            };
            let page_keys = match quirk {
                Quirk::LargePages => 5_000,
                Quirk::SmallPages => 300,
                _ => PAGE_KEYS,
            };
            let mut pages = Vec::from_iter(found.chunks(page_keys).map(<[Path]>::to_vec));
            pages.resize(pages.len().max(1), Vec::new());
            let is_refused = offset.is_some() && quirk == Quirk::RefusesOffsets;
            let delay =
                if offset.is_some() && quirk == Quirk::HangsOnOffsets { 1_000 * ROUND_TRIP } else { ROUND_TRIP };
            let counted = Arc::clone(&counted);
            let pages = stream::iter(pages).enumerate().then(move |(number, page)| {
                counted.fetch_add(1, Ordering::Relaxed);
                sleep(delay).map(move |()| {
                    if is_refused || (number > 0 && quirk == Quirk::FailsLaterPages) {
                        return Err(object_store::Error::Generic { store: "test", source: "refused".into() });
                    }
                    Ok(stream::iter(page).map(|location| {
                        let last_modified = std::time::UNIX_EPOCH.into();
                        Result::<_>::Ok(ObjectMeta { location, last_modified, size: 1, e_tag: None, version: None })
                    }))
                })
            });
            pages.try_flatten().boxed()
        };
        let keys = list("t/h".into(), one_listing).take(wanted).map_ok(|object| object.location.to_string());
        let keys = keys.try_collect().await;
        (keys, began.elapsed().as_millis() / ROUND_TRIP.as_millis(), requests.load(Ordering::Relaxed))
    }

    fn fleet(hosts: u64, objects: u64, name: impl Fn(u64) -> String) -> BTreeSet<String> {
        (0..hosts * objects)
            .map(|at| format!("t/h/{}-{:012}.parquet", name(at / objects), 345 + at % objects))
            .collect()
    }

    #[tokio::test(start_paused = true)]
    async fn every_key_is_listed_once_whatever_the_names_and_the_store() {
        use Quirk::*;
        let names: [fn(u64) -> String; 7] = [
            |host| format!("web_{host:04}"),
            |host| format!("web{host}"),
            |host| format!("agent-{:05x}", hash(host) % (1 << 20)),
            |host| format!("ip-10-{}-{}", hash(host) % 3, hash(host) % 256),
            |host| format!("{}{host}", ["Db", "db", "WEB", "é", "_"][hash(host) as usize % 5]),
            |host| format!("{}", char::from_u32(0x4e00 + host as u32).unwrap()),
            |host| format!("{host:02}{}", if host < 20 { "" } else { "/below" }),
        ];
        for seed in 0..21 {
            let hosts = 1 + hash((seed, "hosts")) % 60;
            let keys = fleet(hosts, (900 + hash((seed, "keys")) % 4_000) / hosts, names[seed % names.len()]);
            let of_offsets = [IgnoresOffsets, RefusesOffsets, HangsOnOffsets, NothingAfterOffsets, OvershootsOffsets];
            for quirk in [Plain, Unsorted, LargePages, SmallPages].into_iter().chain(of_offsets) {
                let mut found = listed(&keys, quirk, usize::MAX).await.0.unwrap();
                found.sort_unstable();
                assert!(found.iter().eq(&keys), "seed {seed}, {quirk:?}: {} keys of {}", found.len(), keys.len());
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_hour_of_a_hundred_hosts_takes_three_round_trips_instead_of_six() {
        let (keys, trips, requests) = listed(&fleet(97, 60, |it| format!("web_{it:04}")), Quirk::Plain, 9_999).await;
        assert_eq!((keys.unwrap().len(), trips, requests), (5_820, 3, 8));
    }

    #[tokio::test(start_paused = true)]
    async fn a_guess_that_hangs_costs_a_second() {
        let (keys, trips, _) = listed(&fleet(97, 60, |it| format!("web_{it:04}")), Quirk::HangsOnOffsets, 9_999).await;
        assert_eq!((keys.unwrap().len(), trips), (5_820, 1 + 10 + 4));
    }

    #[tokio::test(start_paused = true)]
    async fn the_end_of_the_directory_is_requested_last() {
        // The first page ends at host 16. Host 20 has several pages, so its range ends after that of the last host.
        let name = |host: u64| match host {
            0..20 => format!("web_{host:04}"),
            20..90 => format!("web_0020_{host}"),
            _ => "web_0040".to_owned(),
        };
        let keys = fleet(91, 60, name);
        let found = listed(&keys, Quirk::GainsGuard, usize::MAX).await.0.unwrap();
        assert_eq!((found.len(), found.last().unwrap().as_str()), (keys.len() + 1, GUARD));
    }

    #[tokio::test(start_paused = true)]
    async fn no_offset_is_tried_if_one_page_is_enough() {
        for (hosts, quirk, wanted) in
            [(20, Quirk::Plain, usize::MAX), (90, Quirk::LargePages, usize::MAX), (90, Quirk::Plain, 100)]
        {
            let (keys, _, requests) = listed(&fleet(hosts, 50, |it| format!("web_{it:04}")), quirk, wanted).await;
            assert_eq!((keys.unwrap().len(), requests), (wanted.min(hosts as usize * 50), 1), "{hosts} {quirk:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_page_that_fails_is_an_error() {
        let (keys, ..) = listed(&fleet(97, 60, |it| format!("web_{it:04}")), Quirk::FailsLaterPages, 9_999).await;
        assert!(keys.unwrap_err().to_string().contains("refused"));
    }
}
