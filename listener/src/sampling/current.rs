//! The sampling strategies in force, which come from the strategies file or from adaptive sampling.
use super::adaptive::{Adaptive, Goal};
use super::file::{Strategies, StrategiesError};
use super::strategy::Strategy;
use parking_lot::Mutex;
use std::path::PathBuf;

/// The file in the data folder that keeps adapted probabilities across restarts.
pub(super) const STATE_FILE: &str = "sampling.json";

/// How clients are told to sample.
#[derive(Debug, Clone, PartialEq)]
pub struct SamplingConfig {
    /// A strategies file in Jaeger's format.
    pub strategies: Option<PathBuf>,
    /// The probability for services not listed in the file.
    pub probability: f64,
    /// If set, the probabilities of services not listed in the file adapt to their traffic.
    pub adaptive: Option<Goal>,
}

impl Default for SamplingConfig {
    fn default() -> Self {
        SamplingConfig { strategies: None, probability: 1.0, adaptive: None }
    }
}

/// The current strategies.
#[derive(Debug)]
pub struct Sampling {
    pub(super) config: SamplingConfig,
    pub(super) state_file: PathBuf,
    pub(super) strategies: Mutex<Strategies>,
    pub(super) adaptive: Option<Mutex<Adaptive>>,
}

impl Sampling {
    /// Reads the strategies file and the state saved in the data folder.
    ///
    /// # Errors
    /// Describes what is wrong with the strategies file.
    pub fn open(config: &SamplingConfig, data: &std::path::Path) -> Result<Sampling, String> {
        let strategies = match &config.strategies {
            Some(file) => read(file, config.probability).map_err(|error| error.to_string())?,
            None => Strategies::of_probability(config.probability),
        };
        for warning in &strategies.warnings {
            tracing::warn!("sampling.strategies: {warning}");
        }
        let state_file = data.join(STATE_FILE);
        let adaptive = config.adaptive.map(|goal| Mutex::new(load(goal, &state_file)));
        if adaptive.is_some() {
            tracing::info!(
                "sampling.adaptive: probabilities are based on this listener's spans only and are not coordinated with \
                 other listeners"
            );
        }
        Ok(Sampling { config: config.clone(), state_file, strategies: Mutex::new(strategies), adaptive })
    }

    /// The strategy for a service's client. An entry for the service in the file takes precedence over adaptive
    /// sampling.
    pub fn strategy(&self, service: &str) -> Strategy {
        let strategies = self.strategies.lock();
        match &self.adaptive {
            Some(adaptive) if !strategies.services.contains_key(service) => adaptive.lock().strategy(service),
            _ => strategies.of(service).clone(),
        }
    }
}

/// A strategies file that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("sampling.strategies: {}: {cause}", file.display())]
pub(super) struct FileError {
    file: PathBuf,
    cause: StrategiesError,
}

/// Reads a strategies file. `probability` applies if the file has no default strategy.
pub(super) fn read(file: &std::path::Path, probability: f64) -> Result<Strategies, FileError> {
    let with_path = |cause: StrategiesError| FileError { file: file.to_owned(), cause };
    let text = std::fs::read_to_string(file).map_err(|error| with_path(error.into()))?;
    Strategies::from_json(&text, probability).map_err(with_path)
}

/// Loads the saved state of adaptive sampling, or starts afresh if that fails.
fn load(goal: Goal, file: &std::path::Path) -> Adaptive {
    let loaded = std::fs::read(file).and_then(|saved| Adaptive::load(goal, &saved).map_err(std::io::Error::other));
    loaded.unwrap_or_else(|error| {
        if error.kind() != std::io::ErrorKind::NotFound {
            tracing::warn!("{}: {error}: sampling probabilities are reset", file.display());
        }
        Adaptive::new(goal)
    })
}
