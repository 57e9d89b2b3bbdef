//! The known pods, and what their labels, owners and annotations mean for their logs.
use crate::problems::Problems;
use crate::{atomic_file, lock};
use metlog_logs::files::{Container, ContainerName};
use metlog_logs::parse::Format;
use metlog_logs::record::Fields;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Condvar, Mutex};
use std::time::{Duration, Instant};

/// The annotations. Each can be followed by `.` and the name of a container, and then wins for that one.
const EXCLUDE: &str = "metlog/exclude";
const FORMAT: &str = "metlog/format";
/// On the copy of a static pod in the API, the UID that the kubelet uses.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// A pod is remembered for this long after it is gone, for the rest of its logs.
const KEEP_GONE: Duration = Duration::from_secs(3_600);
/// At the start, log files wait this long for an API server that neither responds nor refuses.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(2);
/// The subjects of problems.
const API: &str = "kubernetes api";
const ANNOTATION: &str = "kubernetes annotation";
const FILE: &str = "kubernetes file";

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

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Owner {
    kind: String,
    name: String,
    controller: bool,
}

impl Metadata {
    fn fields(&self, node: &str) -> Fields {
        let mut fields = Fields::default();
        let owners = &self.owner_references;
        fields.push("node", node);
        if let Some(Owner { kind, name, .. }) = owners.iter().find(|owner| owner.controller).or(owners.first()) {
            // A Deployment names its ReplicaSets after itself and this hash, which saves asking for them.
            let hash = self.labels.get("pod-template-hash").filter(|_| kind == "ReplicaSet");
            let deployment = hash.and_then(|hash| name.strip_suffix(hash.as_str())?.strip_suffix('-'));
            fields.push("owner", deployment.unwrap_or(name));
            fields.push("owner.kind", if deployment.is_some() { "Deployment" } else { kind });
        }
        self.labels.iter().for_each(|(key, value)| fields.push(&format!("label.{key}"), value));
        fields
    }
}

/// Only the annotations are saved: privacy rules may cover the fields.
#[derive(Debug, Serialize, Deserialize)]
struct Pod {
    /// `namespace/name`
    name: String,
    uid: String,
    annotations: BTreeMap<String, String>,
    #[serde(skip)]
    fields: Fields,
    #[serde(skip)]
    gone_since: Option<Instant>,
}

fn exclusion(value: &str) -> Option<bool> {
    value.to_ascii_lowercase().parse().ok()
}

/// A runtime's own formats cannot be inside its lines.
fn format(value: &str) -> Option<Format> {
    value.parse().ok().filter(|format| !matches!(format, Format::Docker | Format::Cri))
}

impl Pod {
    fn annotation(&self, key: &str, container: &str) -> Option<&str> {
        self.annotations.get(&format!("{key}.{container}")).or(self.annotations.get(key)).map(String::as_str)
    }

    fn problem(&self) -> Option<String> {
        self.annotations.iter().find_map(|(key, value)| {
            let expected = match key.split('.').next()? {
                EXCLUDE if exclusion(value).is_some() => return None,
                FORMAT if format(value).is_some() => return None,
                EXCLUDE => "is not true or false",
                FORMAT => "is not auto, lines, json, logfmt, syslog or combined",
                _ => "is unknown",
            };
            Some(format!("listener.kubernetes: pod {}: the annotation {key} {expected}, and is ignored", self.name))
        })
    }
}

/// See the module documentation.
#[derive(Debug)]
pub struct Pods {
    /// By name; of those with one name, the latest comes last.
    known: Mutex<BTreeMap<String, Vec<Pod>>>,
    /// Keeps the annotations for a start while the API is away.
    file: PathBuf,
    saved: Mutex<Vec<u8>>,
    was_asked: (Mutex<bool>, Condvar),
    problems: Arc<Problems>,
}

impl Pods {
    /// With the annotations that were saved in this data directory.
    pub fn open(data: &Path, problems: Arc<Problems>) -> Pods {
        let file = data.join("pods.json");
        let mut known = BTreeMap::<_, Vec<_>>::new();
        let saved = std::fs::read(&file).unwrap_or_else(|_| b"[]".to_vec());
        match serde_json::from_slice::<Vec<Pod>>(&saved) {
            Ok(pods) => pods.into_iter().for_each(|pod| known.entry(pod.name.clone()).or_default().push(pod)),
            Err(error) => tracing::warn!("{} is ignored: {error}", file.display()),
        }
        Pods { known: known.into(), file, saved: saved.into(), was_asked: Default::default(), problems }
    }

    /// Returns once the API has responded or failed, so that a backlog of lines is not read without it.
    pub fn wait_for_first_list(&self) {
        let (was_asked, changed) = &self.was_asked;
        drop(changed.wait_timeout_while(lock(was_asked), FIRST_LIST_WAIT, |was_asked| !*was_asked));
    }

    /// `None` if its pod is not known.
    pub fn describe(&self, name: ContainerName<'_>) -> Option<Container> {
        let known = lock(&self.known);
        let pods = known.get(&format!("{}/{}", name.namespace, name.pod))?;
        let pod = pods.iter().rfind(|pod| name.uid.is_none_or(|uid| uid == pod.uid))?;
        let mut container = Container::default();
        container.fields = pod.fields.clone();
        container.is_excluded = pod.annotation(EXCLUDE, name.container).and_then(exclusion) == Some(true);
        container.format = pod.annotation(FORMAT, name.container).and_then(format);
        Some(container)
    }

    /// Notes how asking the API went.
    pub(super) fn set_failure(&self, failure: Option<String>) {
        let problem = |why| format!("listener.kubernetes: the logs of new pods get no labels or annotations: {why}");
        self.problems.set(API, failure.map(problem));
        *lock(&self.was_asked.0) = true;
        self.was_asked.1.notify_all();
    }

    /// Takes the list of all pods that exist.
    pub(super) fn replace(&self, all: impl Iterator<Item = Metadata>, node: &str) {
        let now = Instant::now();
        lock(&self.known).retain(|_, pods| {
            pods.retain_mut(|pod| now.duration_since(*pod.gone_since.get_or_insert(now)) < KEEP_GONE);
            !pods.is_empty()
        });
        all.for_each(|metadata| self.update(metadata, node, false));
    }

    pub(super) fn update(&self, mut metadata: Metadata, node: &str, is_gone: bool) {
        let name = format!("{}/{}", metadata.namespace, metadata.name);
        let fields = metadata.fields(node);
        let uid = metadata.annotations.remove(MIRROR).unwrap_or(metadata.uid);
        metadata.annotations.retain(|key, _| key.starts_with("metlog/"));
        let mut known = lock(&self.known);
        let pods = known.entry(name.clone()).or_default();
        pods.retain(|pod| pod.uid != uid);
        pods.push(Pod { name, uid, annotations: metadata.annotations, fields, gone_since: is_gone.then(Instant::now) });
    }

    /// Reports an invalid annotation, and saves the annotations if they have changed. This blocks.
    pub(super) fn save(&self) {
        let known = lock(&self.known);
        let mut saved = lock(&self.saved);
        let annotated: Vec<&Pod> = known.values().flatten().filter(|pod| !pod.annotations.is_empty()).collect();
        let problem = annotated.iter().filter(|pod| pod.gone_since.is_none()).find_map(|pod| pod.problem());
        let bytes = serde_json::to_vec(&annotated).unwrap_or_default();
        drop(known);
        self.problems.set(ANNOTATION, problem);
        if bytes != *saved {
            let written = atomic_file::replace(&self.file, &bytes).map(|()| *saved = bytes);
            self.problems.set(FILE, written.err().map(|error| format!("{}: {error}", self.file.display())));
        }
    }
}
