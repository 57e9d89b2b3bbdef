//! Gives the listener its scrape targets: at the start, after a reload, and when a file of targets changes.
use super::Reloader;
use crate::config::scrape::{Job, TargetFiles};
use crate::failure::Failure;
use metlog_listener::Listener;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The time between two readings of the files. Unlike a watch by the kernel, reading works on any file system.
const READING_INTERVAL: Duration = Duration::from_secs(1);

struct Scraping {
    listener: Listener,
    jobs: Vec<Job>,
    files: TargetFiles,
}

impl Scraping {
    fn apply(&self) {
        let (targets, problems) = self.files.targets(&self.jobs);
        self.listener.set_scrape_jobs(targets.jobs);
        self.listener.set_target_file_problems(problems);
    }

    fn set_jobs(&mut self, jobs: Vec<Job>) {
        self.files.read_new(&jobs);
        self.jobs = jobs;
        self.apply();
    }
}

/// Starts scraping. Must be called after the rules were added to `reloader`, so that a new target never runs without
/// the privacy rules from the same reload.
///
/// # Errors
/// If no thread can be started.
pub(crate) fn follow_targets(reloader: &Reloader, listener: Listener, jobs: Vec<Job>) -> std::io::Result<()> {
    let scraping = Arc::new(Mutex::new(Scraping { listener, jobs: Vec::new(), files: TargetFiles::default() }));
    scraping.lock().set_jobs(jobs);
    let watched = Arc::downgrade(&scraping);
    reloader.add(move |change| {
        // Check the jobs' tokens and certificates at every reload, since they can change while the configuration does not.
        let problems = change.config.scrape_file_problems();
        if !problems.is_empty() {
            return Err(Failure::usage(problems.join("\n")));
        }
        if !change.has("listener.scrape") {
            return Ok(None);
        }
        let scraping = Arc::clone(&scraping);
        let jobs = change.config.scrape.clone();
        Ok(Some(Box::new(move || scraping.lock().set_jobs(jobs))))
    });
    std::thread::Builder::new().name("target-files".to_owned()).spawn(move || watch(&watched)).map(drop)
}

fn watch(scraping: &Weak<Mutex<Scraping>>) {
    loop {
        std::thread::sleep(READING_INTERVAL);
        let Some(scraping) = scraping.upgrade() else { return };
        let mut scraping = scraping.lock();
        if scraping.files.refresh() {
            scraping.apply();
        }
    }
}
