//! Limits the memory of unfinished request bodies per client address, so that one stalled client cannot take all
//! memory.
use parking_lot::Mutex;
use std::collections::HashMap;
use std::net::IpAddr;

/// The bytes of unfinished bodies by client address. An address with no bytes has no entry.
#[derive(Debug)]
pub(crate) struct Uploads {
    bytes: Mutex<HashMap<Option<IpAddr>, usize>>,
    address_bytes_max: usize,
}

/// One unfinished body, whose bytes count against its address until this value is dropped.
#[derive(Debug)]
pub(crate) struct Upload<'u> {
    uploads: &'u Uploads,
    address: Option<IpAddr>,
    bytes: usize,
}

impl Uploads {
    /// Creates the tracker. One address may use half of `requests_bytes`, which is more than the largest request.
    pub(crate) fn new(requests_bytes: usize) -> Uploads {
        Uploads { bytes: Mutex::default(), address_bytes_max: requests_bytes / 2 }
    }

    pub(crate) fn begin(&self, address: Option<IpAddr>) -> Upload<'_> {
        Upload { uploads: self, address, bytes: 0 }
    }
}

impl Upload<'_> {
    /// Sets the body's size. Returns false, and changes nothing, if the address would exceed its limit.
    pub(crate) fn resize(&mut self, bytes: usize) -> bool {
        let mut by_address = self.uploads.bytes.lock();
        let total = by_address.get(&self.address).copied().unwrap_or(0) - self.bytes + bytes;
        if total > self.uploads.address_bytes_max {
            return false;
        }
        if total == 0 {
            by_address.remove(&self.address);
        } else {
            by_address.insert(self.address, total);
        }
        self.bytes = bytes;
        true
    }
}

impl Drop for Upload<'_> {
    fn drop(&mut self) {
        self.resize(0);
    }
}
