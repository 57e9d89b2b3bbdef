//! Lists the pods of a node and then watches them. The pods are listed again if logs are waiting for a pod that the
//! watch has missed.
//!
//! A *watch* is a long response with one line of JSON for each change. Each list and event has a *resource version*,
//! from which the next watch resumes. Logs of an unknown pod *wait* unread, because an annotation of the pod may
//! exclude them.
use super::client::{Client, Failure};
use super::pods::{Metadata, Pods};
use crate::config::KubernetesConfig;
use metlog_runtime::backoff::Backoff;
use metlog_runtime::error::with_causes;
use metlog_runtime::outage::Outage;
use reqwest::{RequestBuilder, Response, header};
use serde::Deserialize;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The shortest and longest time between attempts.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(16);
/// How often to check whether logs are waiting for an unknown pod.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The server ends a watch after this long.
const WATCH: Duration = Duration::from_secs(300);
/// The size limit of a watch event, which is far more than the largest object that Kubernetes stores.
const EVENT_BYTES_MAX: usize = 16 << 20;

/// A pod, reduced to its metadata.
#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Metadata,
}

/// The response to a request for all pods.
#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    items: Option<Vec<Object>>,
}

/// One line of a watch.
#[derive(Deserialize)]
struct Event {
    r#type: String,
    object: Object,
}

/// Keeps `pods` up to date, for as long as this future is polled.
pub(crate) async fn watch(config: KubernetesConfig, pods: Arc<Pods>) {
    tokio::join!(follow(&config, &pods), look_for_unknown(&config, &pods));
}

/// Lists and watches the pods for ever, with a growing delay after failures.
async fn follow(config: &KubernetesConfig, pods: &Arc<Pods>) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let earliest = tokio::time::Instant::now() + RETRY_MIN;
        if let Err(failure) = list_and_watch(config, pods, &mut backoff).await {
            pods.set_failure(Some(with_causes(&*failure)));
            let failed_at = Instant::now();
            let wait = backoff.next_wait();
            // Retry early if logs are waiting: the API may be back, and may say that the new pod's logs are excluded.
            while failed_at.elapsed() < wait && !pods.has_awaited() {
                tokio::time::sleep(CHECK_EVERY).await;
            }
        }
        tokio::time::sleep_until(earliest).await;
    }
}

/// Lists the pods again whenever logs wait for a pod that the watch has missed, and reports pods that stay unknown.
async fn look_for_unknown(config: &KubernetesConfig, pods: &Arc<Pods>) {
    let mut outage = Outage::default();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if pods.needs_list() {
            match list_again(config, pods).await {
                Ok(()) => outage.end("listener.kubernetes: the pods can be listed again"),
                Err(failure) => outage.fail(format_args!("listener.kubernetes: {}", with_causes(&*failure))),
            }
            tokio::time::sleep(RETRY_MIN).await;
        }
        pods.report_unknown(&config.node);
    }
}

/// Fetches a fresh list, and adds the pods in it that logs are waiting for.
async fn list_again(config: &KubernetesConfig, pods: &Arc<Pods>) -> Result<(), Failure> {
    let asked_at = Instant::now();
    let api = Api::new(config)?;
    // Without `resourceVersion`, the server bypasses its cache, so the list has every pod that exists now.
    let list = api.get("PartialObjectMetadataList", &[], LIST_TIMEOUT).await?;
    let List { items, .. } = list.json().await?;
    pods.complete(items.into_iter().flatten().map(|pod| pod.metadata), &config.node, asked_at);
    save(pods).await
}

/// Lists the pods and then watches them. Returns when the pods must be listed again. Resets `backoff` once the watch
/// works.
async fn list_and_watch(config: &KubernetesConfig, pods: &Arc<Pods>, backoff: &mut Backoff) -> Result<(), Failure> {
    let api = Api::new(config)?;
    // Version 0 lets the server answer from its cache, and the watch catches up.
    let list = api.get("PartialObjectMetadataList", &[("resourceVersion", "0")], LIST_TIMEOUT).await?;
    let List { metadata, items } = list.json().await?;
    pods.replace(items.into_iter().flatten().map(|pod| pod.metadata), &config.node);
    save(pods).await?;
    let seconds = WATCH.as_secs().to_string();
    let mut version = metadata.resource_version;
    loop {
        // A proxy that ends each watch at once must not cause a flood of new watches.
        let earliest = tokio::time::Instant::now() + RETRY_MIN;
        let query = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", &version),
            ("timeoutSeconds", &seconds),
        ];
        let events = api.get("PartialObjectMetadata", &query, WATCH + LIST_TIMEOUT).await?;
        pods.set_failure(None);
        backoff.reset();
        if read_events(events, &config.node, pods, &mut version).await?.is_break() {
            return Ok(());
        }
        tokio::time::sleep_until(earliest).await;
    }
}

/// Applies the events of one watch, and advances `version` past them. Returns `Break` if the next watch cannot resume
/// from that version.
async fn read_events(
    mut events: Response,
    node: &str,
    pods: &Arc<Pods>,
    version: &mut String,
) -> Result<ControlFlow<()>, Failure> {
    let mut line = Vec::new();
    while let Some(chunk) = events.chunk().await.map_err(reqwest::Error::without_url)? {
        for part in chunk.split_inclusive(|byte| *byte == b'\n') {
            line.extend_from_slice(part);
            if line.len() > EVENT_BYTES_MAX {
                return Err("an event of the watch is too long".into());
            }
            if line.ends_with(b"\n") {
                let Event { r#type, object } = serde_json::from_slice(&std::mem::take(&mut line))?;
                if !object.metadata.resource_version.is_empty() {
                    version.clone_from(&object.metadata.resource_version);
                }
                match r#type.as_str() {
                    "ADDED" | "MODIFIED" | "DELETED" => pods.update(object.metadata, node, r#type == "DELETED"),
                    // The version has expired.
                    "ERROR" => return Ok(ControlFlow::Break(())),
                    // A bookmark only advances the version.
                    _ => (),
                }
            }
        }
        save(pods).await?;
    }
    Ok(ControlFlow::Continue(()))
}

/// Saves the pods' annotations to disk, on a thread that may block.
async fn save(pods: &Arc<Pods>) -> Result<(), Failure> {
    let pods = Arc::clone(pods);
    Ok(tokio::task::spawn_blocking(move || pods.save()).await?)
}

/// A client for the pods of one node.
struct Api {
    client: Client,
    selector: String,
}

impl Api {
    fn new(config: &KubernetesConfig) -> Result<Api, Failure> {
        Ok(Api { client: Client::new(config)?, selector: format!("spec.nodeName={}", config.node) })
    }

    /// Requests only the pods' metadata, as objects of this `kind`. The rest of a pod is larger, and may hold secrets.
    async fn get(&self, kind: &str, query: &[(&str, &str)], timeout: Duration) -> Result<Response, Failure> {
        let accept = format!("application/json;as={kind};g=meta.k8s.io;v=v1,application/json");
        let customize = |request: RequestBuilder| {
            let request = request.query(&[("fieldSelector", &self.selector)]).query(query);
            request.header(header::ACCEPT, accept).timeout(timeout)
        };
        self.client.get("pods", "list and watch pods", customize).await
    }
}
