//! Applies what Kubernetes knows about a container to its log: more fields, a format, or exclusion.
use super::inputs::Input;
use super::listing::Log;
use crate::parse::{Format, Keys, Parsed};
use crate::record::Fields;
use crate::relay::Relay;
use regex::Regex;
use std::sync::LazyLock;

/// Identifies a container by the names in the path of its log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContainerName<'n> {
    /// The pod's namespace.
    pub namespace: &'n str,
    /// The pod's name, which a later pod may reuse.
    pub pod: &'n str,
    /// The pod's UID, if the log's path or its link target contains it.
    pub uid: Option<&'n str>,
    /// The container's name within the pod.
    pub container: &'n str,
}

/// The fields and settings that Kubernetes supplies for a container's log.
#[derive(Debug, Clone, Default)]
pub struct Container {
    /// The fields to add to each of the container's messages.
    pub fields: Fields,
    /// Whether the container's lines are skipped.
    pub is_excluded: bool,
    /// The format of the lines inside the runtime's envelope. By default, each line's format is detected.
    pub format: Option<Format>,
    /// The keys of the container's structured lines, which override the input's keys.
    pub keys: Option<Keys>,
    /// Whether the container's details are still unknown, so that its lines must wait for a later scan.
    pub is_pending: bool,
    /// Whether the container's details will never be known, so that its lines are skipped, and counted as lost.
    pub is_given_up: bool,
}

/// The callback that looks up a container by its name.
pub(super) type Describe = Box<dyn Fn(ContainerName<'_>) -> Option<Container> + Send>;

/// Looks up a log's container. `fields` holds the names that were extracted from the log's path.
pub(super) fn find(log: &Log, fields: &Fields, describe: &Describe) -> Option<Container> {
    let namespace = fields.get("namespace")?;
    let pod = fields.get("pod")?;
    let container = fields.get("container")?;
    // The UID is two levels above the file: `/var/log/pods/NAMESPACE_POD_UID/CONTAINER/0.log`. A link in
    // `/var/log/containers` leads to such a path.
    let mut directories = log.paths().into_iter().filter_map(|path| path.ancestors().nth(2)?.file_name()?.to_str());
    let uid = directories.find_map(|name| name.strip_prefix(&format!("{namespace}_{pod}_")));
    describe(ContainerName { namespace, pod, uid, container })
}

/// How the messages of a log are handled.
#[derive(Debug, Default)]
pub(super) enum Treatment {
    /// The messages are passed on as the input's parser has made them.
    #[default]
    Pass,
    /// The messages are dropped.
    Exclude,
    /// The messages are dropped, although they may be wanted.
    Lose,
    /// The input's parser only unwraps and joins the lines, and this relay parses them in the container's format.
    Read(Box<Relay>),
}

impl Treatment {
    pub(crate) fn for_container(container: &Container, keys: &Keys) -> Treatment {
        match container.format {
            _ if container.is_excluded => Treatment::Exclude,
            _ if container.is_given_up => Treatment::Lose,
            None | Some(Format::Auto) => Treatment::Pass,
            Some(format) => Treatment::Read(Box::new(Relay::for_payloads(format).with_keys(keys.clone()))),
        }
    }

    /// The pattern for the input's parser. A pattern without groups makes the parser keep each line as its payload.
    pub(super) fn pattern(&self, input: &Input) -> Option<Regex> {
        static ANY: LazyLock<Regex> = LazyLock::new(|| Regex::new("^").expect("a constant pattern is valid"));
        if matches!(self, Treatment::Pass) { input.parse.pattern.clone() } else { Some(ANY.clone()) }
    }

    /// Passes a message on to `each`, drops it, or counts it in `lost`.
    pub(super) fn apply(&mut self, parsed: Parsed<'_>, lost: &mut u64, each: &mut dyn FnMut(Parsed<'_>)) {
        match (self, parsed) {
            (Treatment::Exclude, _) => (),
            (Treatment::Lose, _) => *lost += 1,
            // Metlog JSON is recognised before any pattern and is already parsed. Only such records have a pid here.
            (Treatment::Read(relay), Parsed::Text(record)) if record.pid.is_none() => each(relay.inside(record)),
            _ => each(parsed),
        }
    }
}
