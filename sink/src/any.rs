//! A listener's sink of any kind. Most sinks only take batches; the others can do more than [`Sink`] says.
use crate::forward::{self, Forward};
use crate::graphite::Graphite;
use crate::parquet::Parquet;
use crate::{PROBE_TIMEOUT, Role, Sink, SinkError};
use futures::future::join_all;

/// A sink, by what the listener must know of it.
pub enum AnySink {
    /// The store of a data directory, which checks each segment against those already stored under its name.
    Parquet(Box<Parquet>),
    /// A store that takes segments in the journal's encoding, instead of batches.
    Gateways(Box<Forward>),
    /// Graphite, which keeps a queue in the data directory.
    Graphite(Box<Graphite>),
    /// A sink that only needs batches.
    Other(Box<dyn Sink>),
}

impl AnySink {
    /// Wraps a sink that only needs batches.
    pub fn other(sink: impl Sink + 'static) -> AnySink {
        AnySink::Other(Box::new(sink))
    }

    /// See [`Sink::name`].
    pub fn name(&self) -> &'static str {
        self.as_sink().map_or(forward::NAME, Sink::name)
    }

    /// See [`Sink::role`].
    pub fn role(&self) -> Role {
        self.as_sink().map_or(Role::Store, Sink::role)
    }

    /// True if the sink needs each row with its own copy of the fields that rows share.
    pub fn needs_copies(&self) -> bool {
        match self {
            AnySink::Parquet(_) | AnySink::Gateways(_) => false,
            AnySink::Graphite(sink) => !sink.takes_compact_rows(),
            AnySink::Other(sink) => !sink.takes_compact_rows(),
        }
    }

    /// The sink as a taker of batches; `None` for gateways.
    pub fn as_sink_mut(&mut self) -> Option<&mut (dyn Sink + 'static)> {
        match self {
            AnySink::Parquet(sink) => Some(&mut **sink),
            AnySink::Gateways(_) => None,
            AnySink::Graphite(sink) => Some(&mut **sink),
            AnySink::Other(sink) => Some(&mut **sink),
        }
    }

    fn as_sink(&self) -> Option<&(dyn Sink + 'static)> {
        match self {
            AnySink::Parquet(sink) => Some(&**sink),
            AnySink::Gateways(_) => None,
            AnySink::Graphite(sink) => Some(&**sink),
            AnySink::Other(sink) => Some(&**sink),
        }
    }

    /// Checks the destination, for `PROBE_TIMEOUT` at most.
    ///
    /// # Errors
    /// A description of the problem, for an operator.
    pub async fn probe(&mut self) -> Result<(), SinkError> {
        let check = match self {
            AnySink::Parquet(sink) => sink.probe(),
            AnySink::Gateways(gateways) => gateways.probe(),
            AnySink::Graphite(sink) => sink.probe(),
            AnySink::Other(sink) => sink.probe(),
        };
        let timed_out = |_| SinkError::retry(format!("no response within {PROBE_TIMEOUT:?}"));
        tokio::time::timeout(PROBE_TIMEOUT, check).await.map_err(timed_out)?
    }

    /// Checks all sinks concurrently. Returns named results in the same order.
    pub async fn probe_all(sinks: &mut [AnySink]) -> Vec<(&'static str, Result<(), SinkError>)> {
        join_all(sinks.iter_mut().map(|sink| async { (sink.name(), sink.probe().await) })).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fail::Memory;
    use crate::{Batch, Receipt};
    use futures::future::BoxFuture;

    /// A destination that never responds.
    struct Silent;

    impl Sink for Silent {
        fn name(&self) -> &'static str {
            "silent"
        }

        fn write<'a>(&'a mut self, _: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
            Box::pin(std::future::pending())
        }

        fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
            Box::pin(std::future::pending())
        }
    }

    /// Guarantees: an unresponsive destination is reported in bounded time and does not delay the others.
    #[tokio::test(start_paused = true)]
    async fn each_place_is_tried_within_its_time() {
        let started = tokio::time::Instant::now();
        let found = AnySink::probe_all(&mut [
            AnySink::other(Silent),
            AnySink::other(Memory::default()),
            AnySink::other(Silent),
        ])
        .await;
        let said = |(name, result): &(&'static str, Result<(), SinkError>)| {
            format!("{name}: {}", result.as_ref().map_or_else(ToString::to_string, |()| "ok".to_owned()))
        };
        let expected = ["silent: no response within 10s", "memory: ok", "silent: no response within 10s"];
        assert_eq!(found.iter().map(said).collect::<Vec<_>>(), expected);
        assert_eq!(started.elapsed(), PROBE_TIMEOUT, "on the paused clock");
    }
}
