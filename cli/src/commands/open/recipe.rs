//! All that decides which rows the files become.
use super::sources::Sources;
use crate::arguments::TemplateOptions;
use crate::config;
use crate::failure::Failure;
use metlog_listener::privacy::{Action, Rule};
use metlog_logs::files::{FileTable, Input};
use metlog_logs::parse::{Format, Keys};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;

/// How the files are read.
pub struct Recipe {
    template: TemplateOptions,
    hostname: String,
    pub privacy: Vec<Rule>,
}

impl Recipe {
    /// With the privacy rules of a configuration file.
    ///
    /// # Errors
    /// If that is invalid.
    pub fn new(template: &TemplateOptions, config: Option<&Path>) -> Result<Recipe, Failure> {
        let privacy = config::look_into(config)?.listener.privacy;
        let hostname = config::look_into(None)?.listener.hostname;
        Ok(Recipe { template: template.clone(), hostname, privacy })
    }

    pub fn input(&self, sources: &Sources) -> Input {
        Input { paths: sources.files.clone(), ..self.template.input(Format::Auto) }
    }

    pub fn keys(&self) -> Keys {
        self.template.keys()
    }

    /// The rows of the files, before any privacy rule.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub fn table(&self, sources: &Sources) -> Result<FileTable, Failure> {
        let now = chrono::Utc::now().timestamp_micros();
        FileTable::new(self.input(sources), self.keys(), &self.hostname, now).map_err(Failure::failed)
    }

    /// A text that differs for any other recipe, and has no secret.
    pub fn fingerprint(&self) -> String {
        let mut keys = DefaultHasher::new();
        for rule in &self.privacy {
            if let Action::Hash(key) = &rule.action {
                key.hash(&mut keys);
            }
        }
        format!("{:?} {:?} {:x}", self.template, self.privacy, keys.finish())
    }
}
