//! Helpers that the tests of the rules share: seeds, random numbers and a short notation for incidents.
mod changes;
mod days;
mod deaths;
mod long;
mod quiet;
mod recording;
mod scenarios;
mod shop;

use super::deploys::Deploy;
use super::figures::{Micros, Minutes};
use super::incidents::{Diagnosis, Trouble};
use super::system::{Operation, System};
use metlog_test_libraries::random_cases;
use recording::Recording;

/// Returns the seeds that `METLOG_SCENARIO_SEEDS` names, as in `1000..1300`. By default, returns the first `few` or
/// `many` seeds, as `random_cases` decides.
fn seeds(few: u64, many: u64) -> std::ops::Range<u64> {
    let Ok(named) = std::env::var("METLOG_SCENARIO_SEEDS") else { return 0..random_cases(few, many) };
    let (first, end) = named.split_once("..").unwrap();
    first.parse().unwrap()..end.parse().unwrap()
}

/// Maps a seed to a second of the minute. Sixty consecutive seeds cover every second, and a few seeds are already
/// spread over the whole minute.
fn second(seed: u64) -> Micros {
    (seed * 23 % 60) as Micros * metlog_model::time::SECOND
}

/// The SplitMix64 generator, so that a seed always gives the same traffic.
#[derive(Clone)]
struct Random(u64);

impl Random {
    /// Returns a uniform number above 0 and below 1.
    fn next(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (((mixed ^ (mixed >> 31)) >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
    }

    fn chance(&mut self, share: f64) -> bool {
        self.next() < share
    }

    /// Returns a log-normally distributed duration around `median`.
    fn ms(&mut self, median: f64, spread: f64) -> f64 {
        let normal = (-2.0 * self.next().ln()).sqrt() * (std::f64::consts::TAU * self.next()).cos();
        median * (spread * normal).exp()
    }

    /// Returns the time to the next request of a Poisson process.
    fn pause(&mut self, per_second: f64) -> Micros {
        (-self.next().ln() / per_second * 1e6) as Micros
    }
}

/// The requests to one operation of the service `api`.
fn requests<'r>(recording: &'r mut Recording, name: &str) -> &'r mut Minutes {
    let operation = Operation { name: name.to_owned(), ..Operation::default() };
    let sent = recording.system.services.entry("api".to_owned()).or_default();
    sent.is_traced = true;
    sent.requests.entry(operation).or_default()
}

fn deploy(service: &str, at: Micros) -> Deploy {
    Deploy { service: service.to_owned(), at, from: "1".to_owned(), to: "2".to_owned(), ..Deploy::default() }
}

/// Returns each incident as `{symptoms} origins > effects + companions`, sorted alphabetically.
fn found(recording: &Recording) -> Vec<String> {
    in_words(&recording.system, &recording.incidents())
}

fn in_words(system: &System, incidents: &[Diagnosis]) -> Vec<String> {
    let names = |troubles: &[Trouble], mark: &str| -> String {
        troubles.iter().map(|trouble| format!(" {mark}{}", system.name(&trouble.node))).collect()
    };
    let words = |incident: &Diagnosis| {
        let origin = &incident.origins[0];
        let deploy = if incident.deploy(system).is_some() { " deployed" } else { "" };
        let over = if incident.until().is_some() { " over" } else { "" };
        let others = names(&incident.effects, "> ") + &names(&incident.companions, "+ ");
        format!("{:?}{}{deploy}{others}{over}", origin.symptoms(), names(&incident.origins, ""))
    };
    let mut all = Vec::from_iter(incidents.iter().map(words));
    all.sort();
    all
}
