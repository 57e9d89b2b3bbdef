//! Limits the memory for forwarded segments to half of the budget, so that they cannot stop the gateway's own intake.
use super::refusal::Refusal;
use metlog_runtime::budget::{Budget, Reservation, Use};

/// The gateway's share of the memory budget, which all requests draw on.
#[derive(Debug)]
pub(super) struct Memory {
    gateway_budget: Budget,
    process_budget: Budget,
}

/// One request's memory reservation, in both the gateway's share and the whole budget. Released on drop.
#[derive(Debug)]
pub(crate) struct Room {
    reservations: [Reservation; 2],
    /// The gateway's whole share.
    pub bytes_max: u64,
}

impl Memory {
    pub(super) fn new(process_budget: &Budget) -> Memory {
        Memory { gateway_budget: Budget::new(process_budget.bytes_max() / 2), process_budget: process_budget.clone() }
    }

    /// An empty reservation for a new request.
    pub(super) fn room(&self) -> Room {
        let reservations = [&self.gateway_budget, &self.process_budget].map(|budget| budget.charge(Use::Requests, 0));
        Room { reservations, bytes_max: self.gateway_budget.bytes_max() }
    }
}

impl Room {
    /// Fails if `bytes` exceeds the gateway's whole share, so that waiting cannot help.
    pub(crate) fn check(&self, bytes: u64) -> Result<(), Refusal> {
        if bytes <= self.bytes_max { Ok(()) } else { Err(Refusal::TooLarge(self.bytes_max)) }
    }

    /// Grows the reservation to an estimated size. The estimate is capped, because an estimate is no reason to refuse a
    /// segment as too large. The cap leaves a quarter of the share for bodies that are still arriving; otherwise a
    /// large estimate would never fit.
    pub(crate) fn grow_to_estimate(&mut self, bytes: u64) -> Result<(), Refusal> {
        self.grow_to(bytes.min(self.bytes_max / 4 * 3))
    }

    /// Grows the reservation to at least this size.
    pub(crate) fn grow_to(&mut self, bytes: u64) -> Result<(), Refusal> {
        self.check(bytes)?;
        for reservation in &mut self.reservations {
            if !reservation.grow(bytes) {
                return Err(Refusal::Busy);
            }
        }
        Ok(())
    }
}
