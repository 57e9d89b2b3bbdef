//! Admission: decides what may be journaled. Signatures are checked and privacy rules applied here, before any byte
//! reaches the disk. If neither is configured, datagrams pass unchanged.
use crate::config::Config;
use crate::dry_run;
use crate::privacy::Rules;
use metlog_model::wire::v1::SigningKey;
use std::hash::{BuildHasher, RandomState};

/// The configured checks.
#[derive(Debug)]
pub struct Admission {
    keys: Vec<SigningKey>,
    rules: Rules,
    hasher: RandomState,
}

/// How a sender is known to be allowed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Trust {
    /// By a signature, if keys are configured.
    Signature,
    /// Its intake has authorised it.
    Authorised,
}

/// The outcome for a datagram.
#[derive(Debug)]
pub enum Admitted {
    /// It is journaled.
    AsItIs,
    /// The remainder is journaled, along with any messages moved to other formats, identified by code.
    Rewritten {
        /// The remainder, in the original format.
        datagram: Option<Vec<u8>>,
        /// What is journaled in other formats.
        moved: Vec<(u8, Vec<u8>)>,
        /// The refused parts: reason and message count.
        rejected: Vec<(&'static str, u64)>,
    },
    /// Nothing is journaled: reason and message count.
    Refused(Vec<(&'static str, u64)>),
}

impl Admission {
    /// Builds the checks from the configuration.
    pub fn new(config: &Config) -> Admission {
        Admission { keys: config.keys.clone(), rules: Rules::new(config.privacy.clone()), hasher: RandomState::new() }
    }

    pub fn rules(&self) -> &Rules {
        &self.rules
    }

    /// The rejected bytes that are safe to show: none from a message that privacy rules were not applied to.
    pub fn shown<'b>(&self, bytes: &'b [u8]) -> &'b [u8] {
        if self.rules.is_empty() { bytes } else { b"" }
    }

    /// A hash of input that privacy rules may change, for as long as the process runs; `None` without rules.
    pub fn hash_original(&self, bytes: &[u8]) -> Option<u64> {
        (!self.rules.is_empty()).then(|| self.hasher.hash_one(bytes))
    }

    /// Decides on a datagram. `is_tight`: the journal is low on space, so anything that would be rejected later is
    /// refused now.
    pub fn admit(&self, code: u8, datagram: &[u8], trust: Trust, is_tight: bool) -> Admitted {
        if !self.keys.is_empty()
            && trust == Trust::Signature
            && let Err(reason) = metlog_formats::verify(code, datagram, &self.keys)
        {
            return Admitted::Refused(vec![(reason, metlog_formats::count(code, datagram))]);
        }
        // Requests are validated on arrival, and decoding a large one twice would slow an already slow path.
        if is_tight
            && !metlog_formats::is_whole(code)
            && let Some(reasons) = dry_run::rejections(code, datagram)
        {
            return Admitted::Refused(reasons);
        }
        if self.rules.is_empty() {
            return Admitted::AsItIs;
        }
        let left = metlog_formats::redact(code, datagram, &self.rules);
        if left.datagram.is_none() && left.moved.is_empty() {
            return Admitted::Refused(left.rejected);
        }
        Admitted::Rewritten { datagram: left.datagram, moved: left.moved, rejected: left.rejected }
    }
}
