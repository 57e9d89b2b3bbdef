//! The Kafka sink: rows of any table to a topic, as JSON or Arrow. See `docs/reference/kafka.md`.
//!
//! The configuration is always compiled, so that a build without the feature `kafka` can explain what it lacks.
mod config;
#[cfg(feature = "kafka")]
mod producer;

pub use config::{Config, Format, Topic, check_name};
pub use producer::{check_properties, check_property, open};

#[cfg(not(feature = "kafka"))]
mod producer {
    const MISSING: &str = "this metlog was built without the Cargo feature `kafka`";

    /// # Errors
    /// Always: this build has no Kafka client.
    pub fn open(_: super::Config) -> Result<Box<dyn crate::Sink>, String> {
        Err(MISSING.to_owned())
    }

    /// # Errors
    /// Never: [`check_property`] has refused each property.
    pub fn check_properties(_: &super::Config) -> Result<(), String> {
        Ok(())
    }

    /// # Errors
    /// Always: this build has no Kafka client.
    pub fn check_property(_: &str, _: &str) -> Result<(), String> {
        Err(MISSING.to_owned())
    }
}
