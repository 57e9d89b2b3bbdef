//! Keeps constant fields out of Graphite's paths.
//!
//! A row does not say which of its tags were constant fields, so paths leave out every tag that equals one. Stored rows
//! and waiting windows still have the fields that the file had earlier, such as the last `release`. A listener therefore
//! remembers those in its data directory.
use super::reload::Reloader;
use crate::config::Config;
use metlog_runtime::atomic_file;
use serde::{Deserialize, Serialize};
use std::io::{self, ErrorKind};
use std::path::Path;

const FILE: &str = "constant_fields.json";
/// How many former fields are remembered. Each costs a comparison for every tag.
const FORMER_MAX: usize = 500;

/// The content of [`FILE`].
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Remembered {
    /// Keys and values, the oldest first.
    fields: Vec<(String, String)>,
}

/// Whether a process adds its fields to those that the data directory remembers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It owns the directory.
    Listener,
    /// It only reads rows.
    Reader,
}

/// Sets the tags that paths leave out.
pub fn set(config: &Config, role: Role) {
    let fields = fields(config, &config.listener.data, role);
    config.sinks.graphite.omitted_tags.send_replace(config.sinks.graphite.tags_to_omit(&fields));
}

/// Sets the tags that paths leave out, now and at each reload. Call this before a listener follows reloads, so that a
/// new field is left out before any row has it.
pub fn follow(config: &Config, reloader: &Reloader, role: Role) {
    set(config, role);
    let omitted_tags = config.sinks.graphite.omitted_tags.clone();
    let data = config.listener.data.clone();
    reloader.add(move |change| {
        let config = change.config.clone();
        let omitted_tags = omitted_tags.clone();
        let data = data.clone();
        Ok(Some(Box::new(move || {
            omitted_tags.send_replace(config.sinks.graphite.tags_to_omit(&fields(&config, &data, role)));
        })))
    });
}

/// The former and the present constant fields of metrics.
fn fields(config: &Config, data: &Path, role: Role) -> Vec<(String, String)> {
    let constants = &config.intake.rules;
    let of_inputs = constants.input_fields.iter().filter(|(input, _)| may_have_metrics(input));
    let mut present = Vec::from_iter(constants.fields.iter().chain(of_inputs.flat_map(|(_, fields)| fields)).cloned());
    present.sort_unstable();
    present.dedup();

    let path = data.join(FILE);
    let before = read(&path);
    let mut fields = Vec::from_iter(before.fields.iter().filter(|field| !present.contains(field)).cloned());
    fields.drain(..fields.len().saturating_sub(FORMER_MAX));
    fields.extend(present);

    let now = Remembered { fields };
    if role == Role::Listener
        && now != before
        && let Err(error) = write(&path, &now)
    {
        tracing::warn!(
            "{} cannot be written, so fields that change will be in older rows' paths: {error}",
            path.display()
        );
    }
    now.fields
}

fn read(path: &Path) -> Remembered {
    let read = std::fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?));
    read.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            tracing::warn!("{} cannot be read, so former fields are in older rows' paths: {error}", path.display());
        }
        Remembered::default()
    })
}

fn write(path: &Path, remembered: &Remembered) -> io::Result<()> {
    atomic_file::replace(path, &serde_json::to_vec(remembered)?)
}

/// False for the inputs that carry only messages or spans.
fn may_have_metrics(input: &str) -> bool {
    !["syslog", "journald", "jaeger", "zipkin"].iter().any(|protocol| input.starts_with(protocol))
}
