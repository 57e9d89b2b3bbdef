//! The simulated object store, in which every request can wait for any time, fail, or take effect and lose its
//! response.
//!
//! [`World`] holds the objects and the clock, and each process makes its requests through a [`Client`]. The store also
//! plants many [`Bug`]s, by dropping or editing certain writes.
use super::Bug;
use super::rows::{Damage, damaged};
use super::watch::Watch;
use async_trait::async_trait;
use bytes::Bytes;
use chrono::DateTime;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use metlog_model::time::SECOND;
use metlog_store::checksum::add_to_json;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::{Mutex, MutexGuard};
use rand::RngExt;
use rand::rngs::SmallRng;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::sync::Arc;
use std::task::Poll;

/// A listing that takes longer than this many µs times out.
const LISTING_MICROS_MAX: i64 = 30 * 60 * SECOND;

/// The state that all simulated processes share.
#[derive(Debug)]
pub(super) struct World {
    pub(super) now: i64,
    pub(super) random: SmallRng,
    /// The probability that a request fails before taking effect, and again that it fails afterwards.
    pub(super) failure_rate: f64,
    /// True if the store damages some uploads of copies, and some objects that are copied into the table.
    pub(super) damages_writes: bool,
    /// True if the injected failures say that the volume is full.
    pub(super) runs_full: bool,
    /// Listings are not atomic: they come in pages of this many objects.
    pub(super) page_size: usize,
    pub(super) bug: Option<Bug>,
    pub(super) objects: BTreeMap<String, (ObjectMeta, Bytes)>,
    /// Counts the writes to the table's directory.
    pub(super) table_changes: u64,
    pub(super) requests: u64,
    pub(super) writes: u64,
    /// Counts the reads of splits.
    pub(super) split_reads: u64,
    pub(super) deleted: BTreeSet<Path>,
    pub(super) watch: Watch,
}

impl World {
    pub(super) fn below<'w>(&'w self, prefix: &'w str) -> impl Iterator<Item = &'w (ObjectMeta, Bytes)> {
        self.after(prefix, prefix)
    }

    fn after<'w>(&'w self, prefix: &'w str, key: &str) -> impl Iterator<Item = &'w (ObjectMeta, Bytes)> + use<'w> {
        let later = self.objects.range::<str, _>((Bound::Excluded(key), Bound::Unbounded));
        later.take_while(move |(key, _)| key.starts_with(prefix)).map(|(_, object)| object)
    }

    /// Turns off all faults. This also deletes the damaged copies, as `metlog verify` advises. They would otherwise
    /// stay, because no pass reads a copy back before the copy is due to replace its inputs.
    pub(super) fn stop_faults(&mut self) {
        self.failure_rate = 0.0;
        self.damages_writes = false;
        self.objects.retain(|key, (_, bytes)| !is_copy(key) || bytes[0] == 0);
    }

    fn perhaps_damaged(&self, bytes: Bytes, damage: Damage) -> Bytes {
        if self.damages_writes && self.writes.is_multiple_of(4) { damaged(&bytes, damage) } else { bytes }
    }

    /// Stores an object, or deletes it if `bytes` is `None`.
    pub(super) fn write(&mut self, path: &Path, bytes: Option<Bytes>) {
        let key = path.to_string();
        let is_in_table = path.as_ref().starts_with("messages/");
        self.writes += 1;
        self.table_changes += u64::from(is_in_table);
        // Two bugs falsify modification times. An object that seems eight days old may be replaced although its
        // listener could store it again. A manifest that seems two hours newer hides that its compactor's clock was
        // fast.
        let age = if is_in_table && self.bug == Some(Bug::ReplacesUnsettled) { 8 * 86_400 * SECOND } else { 0 };
        let is_late = self.bug == Some(Bug::KeepsEarlySeals) && key.starts_with("catalog/messages/");
        let age = if is_late { -7_200 * SECOND } else { age };
        let bytes = bytes.map(|it| if is_copy(&key) { self.perhaps_damaged(it, Damage::Upload) } else { it });
        self.watch.see(&self.objects, &key, bytes.as_ref());
        match bytes.map(|bytes| tamper(self.bug, &key, bytes)) {
            Some(_) if self.bug == Some(Bug::UnannouncedGuards) && key.contains("_metlog.merged") => (),
            Some(_) if self.bug == Some(Bug::UnannouncedFirstExport) && key.contains("first-export") => (),
            Some(_) if self.bug == Some(Bug::NoGuards) && key.contains("guard") => (),
            None if self.bug == Some(Bug::KeepsCopies) && key.starts_with("merged/") => (),
            None if self.bug == Some(Bug::KeepsDailyObjects) && key.contains(".daily-") => (),
            None if self.bug == Some(Bug::KeepsJobs) && key.starts_with("catalog/jobs/") => (),
            None => self.deleted.extend(self.objects.remove(&key).map(|(meta, _)| meta.location)),
            Some(bytes) => {
                let meta = ObjectMeta {
                    location: path.clone(),
                    last_modified: DateTime::from_timestamp_micros(self.now - age).unwrap(),
                    size: bytes.len() as u64,
                    e_tag: Some(self.writes.to_string()),
                    version: None,
                };
                self.objects.insert(key, (meta, bytes));
            }
        }
    }

    fn get(&self, path: &Path) -> Result<(ObjectMeta, Bytes)> {
        let missing = || Error::NotFound { path: path.to_string(), source: "no such object".into() };
        let key = path.as_ref();
        let found = match self.bug {
            Some(Bug::ImmortalServers) if key == "catalog/server.json" => self.objects.get(key).map(|(meta, bytes)| {
                let (_, digest): (i64, u32) = serde_json::from_slice(bytes).unwrap();
                (meta.clone(), format!("[{},{digest}]", self.now + SECOND).into())
            }),
            Some(Bug::EternalTableLeases) if key.starts_with("catalog/leases/messages/") => {
                self.below("catalog/leases/").next().cloned()
            }
            _ => self.objects.get(key).cloned(),
        };
        found.ok_or_else(missing)
    }

    fn fail(&mut self) -> Result<()> {
        match self.random.random_bool(self.failure_rate) {
            true if self.runs_full => {
                Err(Error::Generic { store: "simulation", source: io::Error::from(ErrorKind::StorageFull).into() })
            }
            true => Err(failure()),
            false => Ok(()),
        }
    }
}

fn is_copy(key: &str) -> bool {
    key.starts_with("merged/messages/") && key.contains("hour=")
}

/// Plants the bugs that consist of a wrong manifest, by editing the manifest as it is stored.
fn tamper_with_manifest(bug: Bug, bytes: &[u8]) -> Bytes {
    let mut manifest: Value = serde_json::from_slice(bytes).unwrap();
    let hours = manifest["hours"].as_array_mut().unwrap().iter_mut();
    if bug == Bug::UnmarkedExpiry {
        hours.for_each(|hour| drop(hour.as_object_mut().unwrap().remove("is_expired")));
        return add_to_json(manifest.to_string());
    }
    if bug == Bug::SealsTooLittle {
        hours.filter_map(|hour| hour.get_mut("sealed_objects")?.as_array_mut()).for_each(|sealed| drop(sealed.pop()));
        return add_to_json(manifest.to_string());
    }
    for entries in hours.filter_map(|hour| hour.get_mut("merged")?.as_array_mut()) {
        for entry in entries {
            entry["cover"].as_object_mut().unwrap().remove("metlog.merged");
        }
    }
    add_to_json(manifest.to_string())
}

/// Plants the bugs that consist of a wrong offer, job result or manifest, by editing the object as it is stored.
fn tamper(bug: Option<Bug>, key: &str, bytes: Bytes) -> Bytes {
    let mut content: Value = match (bug, key.rsplit('.').next()) {
        (Some(Bug::OverlappingJobs), Some("offer")) | (Some(Bug::OverstatedResults), Some("result")) => {
            serde_json::from_slice(&bytes).unwrap()
        }
        (Some(bug @ (Bug::ForgetsJoined | Bug::UnmarkedExpiry | Bug::SealsTooLittle)), _)
            if key.starts_with("catalog/messages/") =>
        {
            return tamper_with_manifest(bug, &bytes);
        }
        _ => return bytes,
    };
    if bug == Some(Bug::OverstatedResults) {
        content["left"] = 0.into();
    } else {
        let jobs = content[1].as_array_mut().unwrap();
        for at in 1..jobs.len() {
            let shared = jobs[at - 1]["inputs"][0].clone();
            jobs[at]["inputs"].as_array_mut().unwrap().insert(0, shared);
        }
    }
    content.to_string().into()
}

fn failure() -> Error {
    Error::Generic { store: "simulation", source: "injected failure".into() }
}

/// An `ObjectStore` whose requests go to the shared [`World`].
#[derive(Debug, Clone)]
pub(super) struct Client {
    world: Arc<Mutex<World>>,
    /// The first listing of the catalog, which a client with [`Bug::NoSecondLook`] returns for ever.
    first_catalog: Option<Arc<Mutex<Option<Vec<ObjectMeta>>>>>,
}

impl Client {
    pub(super) fn new(world: World) -> Client {
        Client { world: Arc::new(Mutex::new(world)), first_catalog: None }
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// Returns a client that lists the catalog only once, and then repeats that listing.
    pub(super) fn caching(&self) -> Client {
        Client { first_catalog: Some(Arc::default()), ..self.clone() }
    }

    async fn request<T>(&self, effect: impl FnOnce(&mut World) -> Result<T>) -> Result<T> {
        pause().await;
        let mut world = self.world();
        world.requests += 1;
        world.fail()?;
        let response = effect(&mut world);
        world.fail().and(response)
    }

    async fn list_all(&self, prefix: String) -> Result<Vec<ObjectMeta>> {
        let cache = self.first_catalog.as_ref().filter(|_| prefix == "catalog/messages/");
        if let Some(cached) = cache.and_then(|cache| cache.lock().clone()) {
            return Ok(cached);
        }
        let mut listed = Vec::<ObjectMeta>::new();
        let mut started = None;
        loop {
            let page = self.request(|world| {
                if world.now > *started.get_or_insert(world.now) + LISTING_MICROS_MAX {
                    return Err(failure());
                }
                let last = listed.last().map_or(prefix.clone(), |it| it.location.to_string());
                let before = listed.len();
                listed.extend(world.after(&prefix, &last).take(world.page_size).map(|(meta, _)| meta.clone()));
                Ok(listed.len() - before == world.page_size)
            });
            if !page.await? {
                cache.inspect(|cache| *cache.lock() = Some(listed.clone()));
                return Ok(listed);
            }
        }
    }
}

/// Yields once, so that the scheduler can run, stall or kill the caller.
pub(super) async fn pause() {
    let mut has_paused = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_paused, true) { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
}

impl std::fmt::Display for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("simulation")
    }
}

#[async_trait]
impl ObjectStore for Client {
    async fn put_opts(&self, path: &Path, payload: PutPayload, options: PutOptions) -> Result<PutResult> {
        self.request(|world| {
            let current = world.objects.get(path.as_ref()).map(|(meta, _)| meta.e_tag.clone());
            let exists = || Error::AlreadyExists { path: path.to_string(), source: "it exists".into() };
            let overwrites = world.bug == Some(Bug::UnconditionalCommit) && path.as_ref().ends_with(".json");
            match &options.mode {
                PutMode::Create if current.is_some() && !overwrites => return Err(exists()),
                PutMode::Update(expected) if current != Some(expected.e_tag.clone()) => {
                    return Err(Error::Precondition { path: path.to_string(), source: "it has changed".into() });
                }
                _ => world.write(path, Some(payload.into())),
            }
            // Imitate a client that retries a create after a lost response, and fails on its own object.
            if options.mode == PutMode::Create {
                world.fail().map_err(|_| exists())?;
            }
            Ok(PutResult { e_tag: None, version: None })
        })
        .await
    }

    async fn put_multipart_opts(&self, _: &Path, _: PutMultipartOptions) -> Result<Box<dyn MultipartUpload>> {
        Err(failure())
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let (meta, bytes) = self.request(|world| world.get(path)).await?;
        self.world().split_reads += u64::from(path.extension() == Some("split"));
        let size = bytes.len() as u64;
        let range = options.range.and_then(|range| range.as_range(size).ok()).unwrap_or(0..size);
        let bytes = bytes.slice(range.start as usize..range.end as usize);
        let payload = GetResultPayload::Stream(stream::iter([Ok(bytes)]).boxed());
        Ok(GetResult { payload, range, meta, attributes: Default::default() })
    }

    fn delete_stream(&self, paths: BoxStream<'static, Result<Path>>) -> BoxStream<'static, Result<Path>> {
        let client = self.clone();
        let delete = move |path: Path| {
            let client = client.clone();
            let delete = move |world: &mut World| {
                world.write(&path, None);
                Ok(path)
            };
            async move { client.request(delete).await }
        };
        paths.and_then(delete).boxed()
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let client = self.clone();
        let prefix = format!("{}/", prefix.unwrap());
        let listed = stream::once(async move { client.list_all(prefix).await });
        listed.map_ok(|listed| stream::iter(listed).map(Ok)).try_flatten().boxed()
    }

    async fn list_with_delimiter(&self, prefix: Option<&Path>) -> Result<ListResult> {
        let prefix = format!("{}/", prefix.unwrap());
        self.request(|world| {
            let keys = world.below(&prefix).map(|(meta, _)| meta.location.as_ref());
            let found: BTreeSet<_> =
                keys.filter_map(|key| Some(&key[..prefix.len() + key[prefix.len()..].find('/')?])).collect();
            Ok(ListResult { common_prefixes: found.into_iter().map(Path::from).collect(), objects: Vec::new() })
        })
        .await
    }

    async fn copy_opts(&self, from: &Path, to: &Path, _: CopyOptions) -> Result<()> {
        self.request(|world| {
            let (_, bytes) = world.get(from)?;
            // Only the first copy to a path can be damaged. No protocol survives a store that damages an object which
            // has been read back already.
            let bytes = if world.get(to).is_ok() { bytes } else { world.perhaps_damaged(bytes, Damage::CopyToTable) };
            world.write(to, Some(bytes));
            Ok(())
        })
        .await
    }
}
