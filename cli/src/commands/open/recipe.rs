//! Collects everything that decides how log lines become rows: the command's options, and the file settings and privacy
//! rules of a configuration.
use super::sources::Sources;
use crate::arguments::TemplateOptions;
use crate::config;
use crate::failure::Failure;
use crate::output::logs;
use metlog_listener::config::Options;
use metlog_logs::files::{self, FileTable, Follower, Input, Naming, Tracked};
use metlog_logs::parse::{Format, Keys};
use metlog_rules::privacy::{Action, Rule, Rules, Target};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::Path;
use std::sync::Arc;

/// The settings and privacy rules with which the files are turned into rows.
pub(super) struct Recipe {
    /// The options for reading the files, in the form that a listener takes.
    ///
    /// All entries of `intake.files` but the last are the configuration's `[[listener.files]]`, overridden by the
    /// command's options. Their paths are not read, but only say to which files their settings apply. The last entry
    /// lists the files to read, and has the settings for files that no other entry matches.
    pub intake: Options,
    pub privacy: Vec<Rule>,
    /// Finds the configured entry of `intake.files` that matches a file.
    naming: Naming,
    hostname: String,
}

impl Recipe {
    /// Combines the options with a configuration file.
    ///
    /// # Errors
    /// If the configuration is invalid.
    pub(super) fn new(template: &TemplateOptions, config: Option<&Path>) -> Result<Recipe, Failure> {
        let config = config::look_into(config)?;
        let configured = config.intake;
        let mut intake = Options::default();
        intake.files = configured.files.into_iter().map(|input| template.override_input(input)).collect();
        intake.file_keys = configured.file_keys.into_iter().map(|keys| template.override_keys(keys)).collect();
        intake.file_services = configured.file_services;
        intake.file_fields = configured.file_fields;
        intake.files_for_settings = intake.files.len();
        let naming = Naming::from_inputs(&intake.files);
        intake.files.push(template.input(Format::Auto));
        intake.file_keys.push(template.keys());
        let hostname = config::look_into(None)?.listener.hostname;
        Ok(Recipe { intake, privacy: config.listener.privacy, naming, hostname })
    }

    /// Sets the files to read.
    ///
    /// A privacy rule can be limited to one logger. So this warns about files whose lines may get another logger than
    /// intended, and would then escape the rule.
    pub(super) fn set_files(&mut self, sources: &Sources) {
        self.intake.files[self.intake.files_for_settings].paths.clone_from(&sources.files);
        let rules = Rules::new(self.privacy.clone());
        for file in &sources.files {
            if let Some(warning) = self.naming.identify(file).privacy_warning(|logger| rules.protects(logger)) {
                logs::say(&warning);
            }
        }
        let unmatched = sources.files.iter().filter(|file| self.naming.identify(file).input.is_none());
        let unmatched = Vec::from_iter(unmatched.map(|file| sources.name_of(file)));
        if let Some((first, more)) = unmatched.split_first()
            && let Some(logger) = self.configured_logger_with_rules()
        {
            let others = if more.is_empty() { String::new() } else { format!(" and {} more", more.len()) };
            logs::say(&format!(
                "{}{others}: in no [[listener.files]], so the privacy rules for the logger {logger} may not apply",
                first.display()
            ));
        }
    }

    /// Finds a logger that the configuration assigns to some files, and that has its own privacy rules.
    fn configured_logger_with_rules(&self) -> Option<&String> {
        let mut loggers = self.intake.files.iter().filter_map(|input| input.parse.logger.as_ref());
        loggers.find(|logger| self.privacy.iter().any(|rule| rule.owner() == Some(logger.as_str())))
    }

    /// The settings with which a file is read.
    pub(super) fn settings(&self, file: &Path) -> (Input, Keys) {
        let at = self.naming.identify(file).input.unwrap_or(self.intake.files_for_settings);
        (self.intake.files[at].clone(), self.intake.file_keys[at].clone())
    }

    /// Whether a privacy rule drops whole messages.
    pub(super) fn drops_messages(&self) -> bool {
        self.privacy.iter().any(|rule| matches!(rule.target, Target::Message))
    }

    /// Whether the configuration adds constant fields to the messages of any of the files. Only a listener can add such
    /// fields, not a scan.
    pub(super) fn needs_listener(&self, sources: &Sources) -> bool {
        let fields = |file: &Path| self.intake.file_fields.get(self.naming.identify(file).input?);
        sources.files.iter().any(|file| fields(file).is_some_and(|it| !it.is_empty()))
    }

    /// Returns a table that scans the files directly. Privacy rules are applied, but constant fields are not added.
    ///
    /// # Errors
    /// If a directory cannot be read.
    pub(super) fn table(&self) -> Result<FileTable, Failure> {
        let options = files::Options { inputs: self.intake.files.clone(), ..files::Options::default() };
        let mut follower = Follower::new(options, Tracked::default());
        follower.set_keys(self.intake.file_keys.clone());
        follower.set_services(self.intake.file_services.clone());
        follower.set_settings_only(self.intake.files_for_settings);
        let now = chrono::Utc::now().timestamp_micros();
        let table = FileTable::from_follower(follower, &self.hostname, now).map_err(Failure::failed)?;
        let rules = Rules::new(self.privacy.clone());
        Ok(if rules.is_empty() { table } else { table.with_redaction(Arc::new(rules)) })
    }

    /// Returns a text that changes whenever the settings or rules change, but does not depend on the list of files.
    /// Values that may be secret are only included as a hash.
    pub(super) fn fingerprint(&self) -> String {
        let Options { files, file_keys, file_services, file_fields, .. } = &self.intake;
        let mut secrets = DefaultHasher::new();
        file_fields.hash(&mut secrets);
        for rule in &self.privacy {
            if let Action::Hash(key) = &rule.action {
                key.hash(&mut secrets);
            }
        }
        let (configured, own) = files.split_at(self.intake.files_for_settings);
        let own = own.first().map(|input| (&input.parse, input.encoding));
        let settings = (configured, own, file_keys, file_services, &self.privacy);
        format!("{settings:?} {:x}", secrets.finish())
    }
}
