//! When an exception occurred in each environment, and which of these occurrences decide its status.
//!
//! Environments for testing decide only for an exception that no other has. A bug that is fixed in production thus does
//! not regress in staging, and one that staging has had for days is new when it reaches production.
use crate::range::Micros;
use std::collections::BTreeMap;

/// An environment with one of these words in its name is for testing. Any other name may be that of production.
const FOR_TESTING: [&str; 15] = [
    "staging",
    "stage",
    "stg",
    "test",
    "testing",
    "qa",
    "uat",
    "dev",
    "development",
    "local",
    "preview",
    "sandbox",
    "pre",
    "preprod",
    "nonprod",
];

/// The first and last of some occurrences, by their own time and by when metlog received them.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Times {
    pub(super) first: Micros,
    pub(super) last: Micros,
    pub(super) first_arrival: Micros,
    pub(super) last_arrival: Micros,
}

impl Times {
    fn with(self, other: Times) -> Times {
        Times {
            first: self.first.min(other.first),
            last: self.last.max(other.last),
            first_arrival: self.first_arrival.min(other.first_arrival),
            last_arrival: self.last_arrival.max(other.last_arrival),
        }
    }
}

/// The occurrences that were read, by the environment's name. The name is empty for rows that give none.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Environments(pub(super) BTreeMap<String, Times>);

impl Environments {
    pub(super) fn add(&mut self, other: &Environments) {
        for (name, times) in &other.0 {
            self.0.entry(name.clone()).and_modify(|known| *known = known.with(*times)).or_insert(*times);
        }
    }

    /// Returns the times of the occurrences that decide the exception's status.
    pub(super) fn deciding(&self) -> Times {
        let of = |are_tests: bool| {
            let chosen = self.0.iter().filter(|(name, _)| is_for_testing(name) == are_tests);
            chosen.map(|(_, times)| *times).reduce(Times::with)
        };
        of(false).or_else(|| of(true)).unwrap_or_default()
    }
}

fn is_for_testing(name: &str) -> bool {
    name.to_ascii_lowercase()
        .split(|letter: char| !letter.is_ascii_alphabetic())
        .any(|word| FOR_TESTING.contains(&word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn environments_for_testing_decide_only_if_there_is_no_other() {
        let last = |names: &[&str]| {
            let at = |(last, name): (Micros, &&str)| ((*name).to_owned(), Times { last, ..Times::default() });
            Environments((0..).zip(names).map(at).collect()).deciding().last
        };
        assert_eq!(last(&["production", "Staging", "shop-qa2", "pre-prod"]), 0);
        assert_eq!(last(&["dev", "staging"]), 1);
        assert_eq!([last(&["prod", ""]), last(&["prod", "devices"]), last(&["prod", "eu-1"])], [1, 1, 1]);
    }
}
