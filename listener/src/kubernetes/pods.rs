//! The known pods, and what their labels, owners and annotations mean for their logs.
//!
//! A pod can have logs before the Kubernetes API has described the pod. The pod is then *awaited*: its logs stay
//! unread, because an annotation may exclude them. The module `api` reports pods in three ways: a full list
//! (`replace`), an event of its watch (`update`), and an extra list for awaited pods that the watch has missed
//! (`complete`).
use super::unknown::{Next, Unknown};
use crate::problems::{Level, Problems, Subject};
use metlog_logs::files::{Container, ContainerName};
use metlog_logs::parse::{Format, Keys};
use metlog_logs::record::Fields;
use metlog_runtime::atomic_file;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The annotations that metlog reads. Each key can be followed by `.` and the name of a container, and then takes
/// precedence for that container.
const EXCLUDE: &str = "metlog/exclude";
const FORMAT: &str = "metlog/format";
const KEYS: [&str; 4] = ["metlog/time_key", "metlog/severity_key", "metlog/message_key", "metlog/type_key"];
/// The annotation on a static pod's mirror in the API that holds the UID which the kubelet uses.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// A deleted pod is remembered for this long, so that the rest of its logs can be described.
const KEEP_GONE: Duration = Duration::from_secs(3_600);

// The subjects under which problems are reported.
const API: Subject = (Level::Failure, "kubernetes api");
const NODE: Subject = (Level::Failure, "kubernetes node");
const UNKNOWN: Subject = (Level::Warning, "kubernetes unknown");
const ANNOTATION: Subject = (Level::Warning, "kubernetes annotation");
const FILE: Subject = (Level::Warning, "kubernetes file");

/// A pod's `metadata`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Metadata {
    namespace: String,
    name: String,
    uid: String,
    labels: BTreeMap<String, String>,
    annotations: BTreeMap<String, String>,
    owner_references: Vec<Owner>,
    pub resource_version: String,
}

/// An object that owns a pod, such as a ReplicaSet. `controller` is true for the one owner that manages the pod.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Owner {
    kind: String,
    name: String,
    controller: bool,
}

impl Metadata {
    fn full_name(&self) -> String {
        format!("{}/{}", self.namespace, self.name)
    }

    /// The UID that appears in the paths of the pod's logs.
    fn uid_on_node(&self) -> &str {
        self.annotations.get(MIRROR).unwrap_or(&self.uid)
    }

    /// The fields for the pod's messages: its node, its owner and its labels.
    fn fields(&self, node: &str) -> Fields {
        let mut fields = Fields::default();
        let owners = &self.owner_references;
        fields.push("node", node);
        if let Some(Owner { kind, name, .. }) = owners.iter().find(|owner| owner.controller).or(owners.first()) {
            // A Deployment names its ReplicaSets after itself plus this hash, so no further request is needed.
            let hash = if kind == "ReplicaSet" { self.labels.get("pod-template-hash") } else { None };
            let deployment = hash.and_then(|hash| name.strip_suffix(hash.as_str())?.strip_suffix('-'));
            fields.push("owner", deployment.unwrap_or(name));
            fields.push("owner.kind", if deployment.is_some() { "Deployment" } else { kind });
        }
        for (key, value) in &self.labels {
            fields.push(&format!("label.{key}"), value);
        }
        fields
    }
}

/// A known pod. Its fields are not saved to disk, because privacy rules may cover them.
#[derive(Debug, Serialize, Deserialize)]
struct Pod {
    /// `namespace/name`
    name: String,
    uid: String,
    annotations: BTreeMap<String, String>,
    /// The fields for the pod's messages; `None` until the API has described the pod to this process.
    #[serde(skip)]
    fields: Option<Fields>,
    /// When the pod was deleted, or was first missing from a list.
    #[serde(skip)]
    gone_since: Option<Instant>,
}

fn parse_exclusion(value: &str) -> Option<bool> {
    value.to_ascii_lowercase().parse().ok()
}

/// Parses a format annotation. The container runtime's own formats are refused, since they cannot occur inside its
/// lines.
fn parse_format(value: &str) -> Option<Format> {
    value.parse().ok().filter(|format| !matches!(format, Format::Docker | Format::Cri))
}

impl Pod {
    /// The annotation for one container, or else the one for the whole pod.
    fn annotation(&self, key: &str, container: &str) -> Option<&str> {
        self.annotations.get(&format!("{key}.{container}")).or(self.annotations.get(key)).map(String::as_str)
    }

    /// Describes the pod's first invalid annotation, if any.
    fn problem(&self) -> Option<String> {
        for (key, value) in &self.annotations {
            let complaint = match key.split('.').next()? {
                EXCLUDE if parse_exclusion(value).is_some() => continue,
                FORMAT if parse_format(value).is_some() => continue,
                key if KEYS.contains(&key) => continue,
                EXCLUDE => "is not true or false",
                FORMAT => "is not auto, lines, json, logfmt, syslog or combined",
                _ => "is unknown",
            };
            let pod = &self.name;
            return Some(format!("listener.kubernetes: pod {pod}: the annotation {key} {complaint}, and is ignored"));
        }
        None
    }
}

/// The pods that the listener knows, in which the pod of each log is looked up.
#[derive(Debug)]
pub(crate) struct Pods {
    /// The pods by `namespace/name`. Among pods with the same name, the latest comes last.
    known: Mutex<BTreeMap<String, Vec<Pod>>>,
    /// The file that keeps the annotations, for a start while the API is unreachable.
    file: PathBuf,
    /// The content that `file` is known to have.
    saved: Mutex<Vec<u8>>,
    /// The pods that have logs but no description from the API, and how long each is still awaited.
    unknown: Mutex<Unknown>,
    problems: Arc<Problems>,
}

impl Pods {
    /// Starts with the annotations that were saved in this data directory.
    pub(crate) fn open(data: &Path, problems: Arc<Problems>) -> Pods {
        let file = data.join("pods.json");
        let mut known = BTreeMap::<_, Vec<_>>::new();
        let saved = std::fs::read(&file).unwrap_or_else(|_| b"[]".to_vec());
        match serde_json::from_slice::<Vec<Pod>>(&saved) {
            Ok(pods) => {
                for pod in pods {
                    known.entry(pod.name.clone()).or_default().push(pod);
                }
            }
            Err(error) => tracing::warn!("{} is ignored: {error}", file.display()),
        }
        Pods { known: known.into(), file, saved: saved.into(), unknown: Mutex::default(), problems }
    }

    /// Describes a container for its log. If the pod is awaited, the result has `is_pending` set, and the log must not
    /// be read yet.
    pub(crate) fn describe(&self, name: ContainerName<'_>, now: Instant) -> Container {
        let full_name = format!("{}/{}", name.namespace, name.pod);
        let known = self.known.lock();
        let pod =
            known.get(&full_name).and_then(|pods| pods.iter().rfind(|pod| name.uid.is_none_or(|uid| uid == pod.uid)));
        let mut container = Container::default();
        let mut unknown = self.unknown.lock();
        match pod.and_then(|pod| pod.fields.as_ref()) {
            Some(fields) => {
                unknown.has_known_a_log = true;
                container.fields = fields.clone();
            }
            // Wait for the API even if annotations were saved: they may be out of date, and come without labels.
            None => match unknown.next(&full_name, name.uid, pod.is_some(), now) {
                Next::Wait => container.is_pending = true,
                Next::Skip => container.is_given_up = true,
                Next::Read => (),
            },
        }
        let Some(pod) = pod else { return container };

        container.is_excluded = pod.annotation(EXCLUDE, name.container).and_then(parse_exclusion) == Some(true);
        container.format = pod.annotation(FORMAT, name.container).and_then(parse_format);
        let keys =
            Keys::from_settings(|key| pod.annotation(&format!("metlog/{key}"), name.container).map(str::to_owned));
        container.keys = if keys == Keys::default() { None } else { Some(keys) };
        container
    }

    /// Records why the API cannot be used, or with `None` that it works.
    pub(super) fn set_failure(&self, failure: Option<String>) {
        self.unknown.lock().set_failing(failure.is_some(), Instant::now());
        let problem = |reason| {
            format!("listener.kubernetes: the logs of new pods wait until their annotations are known: {reason}")
        };
        self.problems.set(API, failure.map(problem));
    }

    /// Applies a full list of the node's pods. Known pods that are not in the list are marked as gone.
    pub(super) fn replace(&self, pods: impl Iterator<Item = Metadata>, node: &str) {
        let now = Instant::now();
        // Mark every pod as gone. `update` clears the mark of the pods in the list.
        for pod in self.known.lock().values_mut().flatten() {
            pod.gone_since.get_or_insert(now);
        }
        for metadata in pods {
            self.update(metadata, node, false);
        }
    }

    /// True if any log is waiting for its pod's metadata.
    pub(super) fn has_awaited(&self) -> bool {
        self.unknown.lock().has_awaited(Instant::now())
    }

    /// True if a log is waiting for a pod that the watch should have reported by now.
    pub(super) fn needs_list(&self) -> bool {
        self.unknown.lock().needs_list(Instant::now())
    }

    /// Adds the awaited pods from a list that was requested at `asked_at`. Other pods are left alone, since the watch
    /// may know newer versions of them.
    pub(super) fn complete(&self, pods: impl Iterator<Item = Metadata>, node: &str, asked_at: Instant) {
        for metadata in pods {
            let is_awaited = self.unknown.lock().found(&metadata.full_name(), metadata.uid_on_node());
            if is_awaited {
                self.update(metadata, node, false);
            }
        }
        self.unknown.lock().listed_at = Some(asked_at);
    }

    /// Reports the pods whose logs are not read, because a working API does not know the pods.
    pub(super) fn report_unknown(&self, node: &str) {
        let mut unknown = self.unknown.lock();
        let names = unknown.missing(Instant::now());
        // The logs of a deleted pod stay for a while, so unknown pods are normal. But if no log has ever belonged to a
        // known pod, the node's name is probably wrong.
        let is_wrong_node = !unknown.has_known_a_log;
        drop(unknown);
        let problem = names.first().map(|first| {
            let others = if names.len() > 1 { format!(" and {} more", names.len() - 1) } else { String::new() };
            let advice = if is_wrong_node { ": is `node` what `kubectl get nodes` calls this node?" } else { "" };
            format!(
                "listener.kubernetes: the logs of {first}{others} are not read, because an annotation may \
                 exclude them, and the API has no such pod on the node `{node}`{advice}"
            )
        });
        let (of_node, of_pods) = if is_wrong_node { (problem, None) } else { (None, problem) };
        self.problems.set(NODE, of_node);
        self.problems.set(UNKNOWN, of_pods);
    }

    /// Adds or replaces a pod. `is_gone` is true if the pod has been deleted.
    pub(super) fn update(&self, mut metadata: Metadata, node: &str, is_gone: bool) {
        let name = metadata.full_name();
        let fields = Some(metadata.fields(node));
        let uid = metadata.uid_on_node().to_owned();
        metadata.annotations.retain(|key, _| key.starts_with("metlog/"));
        let mut known = self.known.lock();
        // The pod is no longer awaited.
        self.unknown.lock().found(&name, &uid);
        let pods = known.entry(name.clone()).or_default();
        pods.retain(|pod| pod.uid != uid);
        pods.push(Pod { name, uid, annotations: metadata.annotations, fields, gone_since: is_gone.then(Instant::now) });
    }

    /// Forgets old pods, reports an invalid annotation, and saves the annotations if they have changed. Blocking.
    pub(super) fn save(&self) {
        let mut saved = self.saved.lock();
        let mut known = self.known.lock();
        known.retain(|_, pods| {
            pods.retain(|pod| pod.gone_since.is_none_or(|since| since.elapsed() < KEEP_GONE));
            !pods.is_empty()
        });
        // Pods without annotations are saved too: the next process must know that nothing excludes them.
        let pods = Vec::from_iter(known.values().flatten());
        let problem = pods.iter().filter(|pod| pod.gone_since.is_none()).find_map(|pod| pod.problem());
        let bytes = serde_json::to_vec(&pods).unwrap_or_default();
        drop(known);
        self.problems.set(ANNOTATION, problem);
        if bytes != *saved {
            let written = atomic_file::replace(&self.file, &bytes);
            if written.is_ok() {
                *saved = bytes;
            }
            self.problems.set(FILE, written.err().map(|error| format!("{}: {error}", self.file.display())));
        }
    }
}
