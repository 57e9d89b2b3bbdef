//! Counters of the messages that clients have lost. The listener adds these counters to the open statsd window itself,
//! so that losses can be charted over time.
//!
//! The counts follow from the journal's datagrams, so a replay makes the same rows. No client sent these counters, so
//! the ledger does not count them. Otherwise the counters are ordinary series, within the same limits.
use super::identity::Identity;
use super::{Aggregator, Refused, count_overflow};
use metlog_formats::Revision;
use metlog_formats::statsd::MetricKind;
use metlog_model::window::LOSS_COUNTERS;

impl Aggregator {
    /// Adds `counts` to a logger's [`LOSS_COUNTERS`]. Both arrays have the same order.
    #[cold]
    pub(crate) fn add_losses(&mut self, revision: Revision, logger: &str, counts: [f64; 2]) {
        // A segment of the first revision was written, and perhaps delivered, without these counters.
        if revision == Revision::First {
            return;
        }
        for (name, count) in LOSS_COUNTERS.into_iter().zip(counts).filter(|(_, count)| *count != 0.0) {
            // Ignore a refusal: it has been counted under the counter's name, and the ledger still records the loss.
            let _ = self.add_loss(name, logger, count);
        }
    }

    fn add_loss(&mut self, name: &str, logger: &str, count: f64) -> Result<(), Refused> {
        let tags = vec![("logger".to_owned(), logger.to_owned())];
        let identity = Identity { kind: MetricKind::Counter, name: name.into(), tags: tags.into() };
        let at = self.index.find_or_create(identity).inspect_err(|_| count_overflow(&mut self.overflow, name))?;
        // A series with another epoch has no entry in the current portion of the window yet.
        if self.index.at(at).epoch != self.epoch {
            self.add_slot(at)?;
        }
        let slot = self.index.at(at).slot as usize;
        let (_, data) = &mut self.portion.slots[slot];
        let sample_rate = 1.0;
        data.number(count, sample_rate);
        Ok(())
    }
}
