//! Reads the name, image and Compose labels of a log's container. Docker keeps them in `ID/config.v2.json`, beside the
//! log `ID/ID-json.log`.
//!
//! That file also has the container's environment and command line, which hold secrets. Those parts are skipped without
//! being decoded, and no error message quotes the file.
use crate::record::Fields;
use serde::Deserialize;
use std::collections::HashMap;
use std::fs::{self, File};
use std::io::{self, BufReader, ErrorKind};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// The field for the container's service in Docker Compose.
pub(crate) const SERVICE: &str = "compose.service";
const CONFIG_FILE: &str = "config.v2.json";
const HOST_CONFIG_FILE: &str = "hostconfig.json";
const LOG_SUFFIX: &str = "-json.log";
const ID_DIGITS: usize = 64;
/// The length of an ID as `docker ps` shows it.
const SHORT_ID_DIGITS: usize = 12;

/// The parts of [`CONFIG_FILE`] that are read.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Document {
    name: String,
    config: Option<Config>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Config {
    /// The image as the user named it. The top-level `Image` key only has a digest.
    image: Option<String>,
    labels: Option<Labels>,
}

#[derive(Default, Deserialize)]
struct Labels {
    #[serde(rename = "com.docker.compose.project")]
    project: Option<String>,
    #[serde(rename = "com.docker.compose.service")]
    service: Option<String>,
}

/// The part of [`HOST_CONFIG_FILE`] that is read.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct HostConfig {
    log_config: LogConfig,
}

#[derive(Deserialize)]
struct LogConfig {
    #[serde(rename = "Type")]
    driver: String,
}

/// Why a container has no readable log. Each variant holds a message for the user.
pub(crate) enum Unread {
    Denied(String),
    OtherDriver(String),
}

/// The metadata that shows whether a configuration file has changed. Docker replaces the file on updates.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Stamp {
    inode: u64,
    bytes: u64,
    /// The change time, in seconds and nanoseconds.
    changed_at: (i64, i64),
}

/// What is known about a container.
#[derive(Debug, Default)]
struct Container {
    /// The stamp of the configuration file when it was last read, or `None` if it has never been read.
    stamp: Option<Stamp>,
    fields: Fields,
    /// Why the container's name is not known.
    problem: Option<String>,
}

/// The containers of the logs that are being read, by their directories.
#[derive(Debug, Default)]
pub(crate) struct Containers(HashMap<PathBuf, Container>);

impl Containers {
    /// The fields for a log's messages, or `None` if the log is not Docker's. A removed container keeps its last
    /// fields.
    pub(crate) fn fields(&mut self, log: &Path) -> Option<&Fields> {
        let (directory, id) = container_of(log)?;
        let container = self.0.entry(directory.to_owned()).or_default();
        let path = directory.join(CONFIG_FILE);
        let refreshed = container.refresh(&path, id);
        if let Err(error) = refreshed
            && container.stamp.is_none()
        {
            container.fields = fields(id, id, Config::default());
            container.problem = Some(format!("{}: {error}: the container is named by its ID, {id}", path.display()));
        }
        Some(&container.fields)
    }

    /// Forgets every container except those of `logs`, and reads the configuration of unknown containers while they
    /// still exist. Returns the problems of the containers that are new.
    pub(crate) fn keep<'l>(&mut self, logs: impl Iterator<Item = &'l Path>) -> Vec<String> {
        let mut before = std::mem::take(&mut self.0);
        let mut problems = Vec::new();
        for log in logs {
            let Some((directory, _)) = container_of(log) else { continue };
            if let Some((directory, container)) = before.remove_entry(directory) {
                self.0.insert(directory, container);
            }
            let known = self.0.get(directory);
            let is_new = known.is_none();
            if known.is_none_or(|container| container.stamp.is_none()) {
                // Asking for the fields reads and caches the configuration.
                self.fields(log);
            }
            if is_new {
                problems.extend(self.0.get(directory).and_then(|container| container.problem.clone()));
            }
        }
        problems
    }

    /// Why some containers are named by their IDs.
    pub(crate) fn problems(&self) -> impl Iterator<Item = &String> {
        self.0.values().filter_map(|container| container.problem.as_ref())
    }
}

impl Container {
    /// Reads the configuration file at `path` again, if it has changed.
    fn refresh(&mut self, path: &Path, id: &str) -> io::Result<()> {
        let metadata = fs::metadata(path)?;
        let changed_at = (metadata.ctime(), metadata.ctime_nsec());
        let stamp = Some(Stamp { inode: metadata.ino(), bytes: metadata.len(), changed_at });
        if stamp == self.stamp {
            return Ok(());
        }
        let invalid = || io::Error::other("it is not a container's configuration");
        if !metadata.is_file() {
            return Err(invalid());
        }
        let file = File::open(path)?;
        let Document { name, config } = serde_json::from_reader(BufReader::new(file)).map_err(|_| invalid())?;
        let name = name.trim_start_matches('/');
        if name.is_empty() {
            return Err(invalid());
        }
        *self = Container { stamp, fields: fields(name, id, config.unwrap_or_default()), problem: None };
        Ok(())
    }
}

fn fields(name: &str, id: &str, Config { image, labels }: Config) -> Fields {
    let Labels { project, service } = labels.unwrap_or_default();
    let mut fields = Fields::default();
    fields.push("container", name);
    fields.push("container.id", id);
    for (key, value) in [("image", image), ("compose.project", project), (SERVICE, service)] {
        if let Some(value) = value {
            fields.push(key, &value);
        }
    }
    fields
}

/// The container's directory and short ID, if the path is a Docker log or a rotation of one.
fn container_of(log: &Path) -> Option<(&Path, &str)> {
    let (id, rest) = log.file_name()?.to_str()?.split_at_checked(ID_DIGITS)?;
    let is_dockers = rest.starts_with(LOG_SUFFIX) && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_dockers { Some((log.parent()?, &id[..SHORT_ID_DIGITS])) } else { None }
}

/// The expected log path of each container, if the pattern is meant for Docker's logs.
pub(crate) fn expected_logs(pattern: &str) -> impl Iterator<Item = PathBuf> {
    let directories = match pattern.rsplit_once('/') {
        Some((directories, name)) if name.contains(LOG_SUFFIX) || directories.ends_with("containers/*") => {
            glob::glob(directories).ok()
        }
        _ => None,
    };
    // Errors are ignored here, because expanding the pattern itself reports directories that cannot be listed.
    directories.into_iter().flatten().filter_map(Result::ok).filter_map(|directory| {
        let log = directory.join(format!("{}{LOG_SUFFIX}", directory.file_name()?.to_str()?));
        container_of(&log).is_some().then_some(log)
    })
}

/// Explains why one of the [`expected_logs`] is missing. Returns `None` if the log exists, may still appear, or was
/// turned off on purpose.
pub(crate) fn why_unread(log: &Path) -> Option<Unread> {
    let error = log.metadata().err()?;
    let (directory, id) = container_of(log)?;
    if error.kind() == ErrorKind::PermissionDenied {
        let advice = "Docker lets only root read a container's log";
        return Some(Unread::Denied(format!("{}: {error}: {advice}", log.display())));
    }
    let host_config = File::open(directory.join(HOST_CONFIG_FILE)).ok();
    let host_config = host_config.and_then(|file| serde_json::from_reader::<_, HostConfig>(BufReader::new(file)).ok());
    let driver = host_config.map(|config| config.log_config.driver);
    // Without a readable configuration, the directory of the `local` driver still reveals that driver.
    let driver = driver.or_else(|| directory.join("local-logs").is_dir().then(|| "local".to_owned()))?;
    if matches!(driver.as_str(), "" | "json-file" | "none") {
        return None;
    }
    let mut container = Container::default();
    let is_named = container.refresh(&directory.join(CONFIG_FILE), id).is_ok();
    let name = if is_named { container.fields.get("container").unwrap_or(id) } else { id };
    Some(Unread::OtherDriver(format!(
        "the container {name} is not read, because its logging driver is {driver}: use json-file, or exclude \"{id}*\""
    )))
}
