//! Lists the pods of a node and then watches them. It lists them again if logs wait for a pod that the watch has missed.
use super::pods::{Metadata, Pods};
use crate::config::KubernetesConfig;
use metlog_model::error::with_causes;
use reqwest::{Certificate, Client, Response, header};
use serde::Deserialize;
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const SERVICE_ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// The least and the most time between attempts.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(16);
/// How often the unknown pods are looked at.
const CHECK_EVERY: Duration = Duration::from_millis(500);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const LIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The server ends a watch after this long.
const WATCH: Duration = Duration::from_secs(300);
/// Far more than the largest object that Kubernetes stores.
const EVENT_BYTES_MAX: usize = 16 << 20;

type Failure = Box<dyn std::error::Error + Send + Sync>;

#[derive(Deserialize)]
struct Object {
    #[serde(default)]
    metadata: Metadata,
}

#[derive(Deserialize)]
struct List {
    metadata: Metadata,
    items: Option<Vec<Object>>,
}

#[derive(Deserialize)]
struct Event {
    r#type: String,
    object: Object,
}

/// Keeps `pods` up to date, for as long as it is polled.
pub async fn watch(config: KubernetesConfig, pods: Arc<Pods>) {
    tokio::join!(follow(&config, &pods), look_for_unknown(&config, &pods));
}

async fn follow(config: &KubernetesConfig, pods: &Arc<Pods>) {
    let mut wait = RETRY_MIN;
    loop {
        let earliest = tokio::time::Instant::now() + RETRY_MIN;
        if let Err(failure) = list_and_watch(config, pods, &mut wait).await {
            pods.set_failure(Some(with_causes(&*failure)));
            let failed_at = Instant::now();
            // The API may be back, and know that a new pod is excluded.
            while failed_at.elapsed() < wait && !pods.has_awaited() {
                tokio::time::sleep(CHECK_EVERY).await;
            }
            wait = (2 * wait).min(RETRY_MAX);
        }
        tokio::time::sleep_until(earliest).await;
    }
}

async fn look_for_unknown(config: &KubernetesConfig, pods: &Arc<Pods>) {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if pods.needs_list() {
            if let Err(failure) = list_again(config, pods).await {
                tracing::warn!("listener.kubernetes: {}", with_causes(&*failure));
            }
            tokio::time::sleep(RETRY_MIN).await;
        }
        pods.report_unknown(&config.node);
    }
}

async fn list_again(config: &KubernetesConfig, pods: &Arc<Pods>) -> Result<(), Failure> {
    let asked_at = Instant::now();
    let api = Api::new(config)?;
    // Without a version, the list has every pod that exists now.
    let list = api.get("PartialObjectMetadataList", &[], LIST_TIMEOUT).await?;
    let List { items, .. } = list.json().await?;
    pods.complete(items.into_iter().flatten().map(|pod| pod.metadata), &config.node, asked_at);
    save(pods).await
}

/// Returns when the pods must be listed again. Resets `wait` once the watch works.
async fn list_and_watch(config: &KubernetesConfig, pods: &Arc<Pods>, wait: &mut Duration) -> Result<(), Failure> {
    let api = Api::new(config)?;
    // Version 0 lets the server answer from its cache, and the watch catches up.
    let list = api.get("PartialObjectMetadataList", &[("resourceVersion", "0")], LIST_TIMEOUT).await?;
    let List { metadata, items } = list.json().await?;
    pods.replace(items.into_iter().flatten().map(|pod| pod.metadata), &config.node);
    save(pods).await?;
    let seconds = WATCH.as_secs().to_string();
    let mut version = metadata.resource_version;
    loop {
        // A proxy that ends each watch at once must not cause a flood of them.
        let earliest = tokio::time::Instant::now() + RETRY_MIN;
        let query = [
            ("watch", "true"),
            ("allowWatchBookmarks", "true"),
            ("resourceVersion", &version),
            ("timeoutSeconds", &seconds),
        ];
        let events = api.get("PartialObjectMetadata", &query, WATCH + LIST_TIMEOUT).await?;
        pods.set_failure(None);
        *wait = RETRY_MIN;
        if read_events(events, &config.node, pods, &mut version).await?.is_break() {
            return Ok(());
        }
        tokio::time::sleep_until(earliest).await;
    }
}

/// Reads one watch, and moves `version` past its events. Breaks if another cannot resume from there.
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
                    _ => (),
                }
            }
        }
        save(pods).await?;
    }
    Ok(ControlFlow::Continue(()))
}

async fn save(pods: &Arc<Pods>) -> Result<(), Failure> {
    let pods = Arc::clone(pods);
    Ok(tokio::task::spawn_blocking(move || pods.save()).await?)
}

struct Api {
    client: Client,
    url: String,
    selector: String,
    token_file: Option<PathBuf>,
}

impl Api {
    fn new(config: &KubernetesConfig) -> Result<Api, Failure> {
        // The service account's token goes to no other server.
        let own = |name: &str| config.url.is_none().then(|| Path::new(SERVICE_ACCOUNT).join(name));
        let server = config.url.clone().map_or_else(own_server, Ok)?;
        let mut client = Client::builder().no_proxy().connect_timeout(CONNECT_TIMEOUT);
        if let Some(path) = config.ca_file.clone().or_else(|| own("ca.crt")) {
            let authorities = Certificate::from_pem_bundle(read(&path)?.as_bytes())?.into_iter();
            client =
                authorities.fold(client.tls_built_in_root_certs(false), |client, it| client.add_root_certificate(it));
        }
        Ok(Api {
            client: client.redirect(reqwest::redirect::Policy::none()).build()?,
            url: format!("{}/api/v1/pods", server.trim_end_matches('/')),
            selector: format!("spec.nodeName={}", config.node),
            token_file: config.token_file.clone().or_else(|| own("token")),
        })
    }

    /// Asks only for metadata, as objects of this `kind`: the rest of a pod is larger, and may hold secrets.
    async fn get(&self, kind: &str, query: &[(&str, &str)], timeout: Duration) -> Result<Response, Failure> {
        let accept = format!("application/json;as={kind};g=meta.k8s.io;v=v1,application/json");
        let mut request = self.client.get(&self.url).query(&[("fieldSelector", &self.selector)]).query(query);
        if let Some(path) = &self.token_file {
            request = request.bearer_auth(read(path)?.trim());
        }
        let response = request.header(header::ACCEPT, accept).timeout(timeout).send().await;
        match response.map_err(|error| format!("{}: {}", self.url, with_causes(&error.without_url())))? {
            response if response.status().is_success() => Ok(response),
            response => {
                let advice =
                    if response.status() == 403 { ": the account must be allowed to list and watch pods" } else { "" };
                Err(format!("{}: {}{advice}", self.url, response.status()).into())
            }
        }
    }
}

/// The API server of the pod that this process runs in.
fn own_server() -> Result<String, String> {
    let variable = |name| std::env::var(name).map_err(|_| format!("{name} is not set: outside a pod, set `url`"));
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let port = variable("KUBERNETES_SERVICE_PORT")?;
    Ok(if host.contains(':') { format!("https://[{host}]:{port}") } else { format!("https://{host}:{port}") })
}

fn read(path: &Path) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))
}
