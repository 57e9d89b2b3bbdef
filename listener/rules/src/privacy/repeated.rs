//! Lets a gateway *repeat* a rule that its host has applied already, without hashing the host's hashes again.
//!
//! A hash cannot be told from a secret of the same form, such as a session's ID. So a host names its rules by their
//! [fingerprints](Rule::fingerprint), and only those rules spare what looks like a hash. They still cover any other
//! value, since the host may have received it before it had the rule.
use super::{Action, HASH_DIGITS, Rule, Rules, Target, keyed_hash};

impl Rule {
    /// A text that is equal for rules which hash the same values with the same key, and does not reveal that key. `None`
    /// for a rule that does not hash. Journals store it, so it must be the same in every build.
    pub fn fingerprint(&self) -> Option<String> {
        let Action::Hash(key) = &self.action else { return None };
        let (target, pattern) = match &self.target {
            Target::Tokens(pattern) => ("tokens", pattern),
            Target::Fields(pattern) => ("fields", pattern),
            Target::Payload(pattern) => ("payload", pattern),
            Target::Message => return None,
        };
        keyed_hash(key, &serde_json::json!([self.r#type, self.owner(), target, pattern.as_str()]).to_string())
    }
}

impl Rules {
    /// The same rules, of which those with these fingerprints are repeated.
    #[must_use]
    pub fn repeating(mut self, fingerprints: &[String]) -> Rules {
        for compiled in &mut self.rules {
            compiled.is_repeated = compiled.rule.fingerprint().is_some_and(|own| fingerprints.contains(&own));
        }
        self
    }
}

/// True if a text has the form of a rule's hash.
pub(super) fn is_hash(text: &str) -> bool {
    text.len() == HASH_DIGITS && text.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}
