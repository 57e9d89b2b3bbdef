//! The layer's data for each open `tracing` span, by the span's id.
//!
//! The layer stores this data itself, so that the subscriber need not support span extensions.
use crate::lock::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tracing_core::span::Id;

/// The map is split into this many shards, each with its own lock, to reduce contention between threads.
const SHARDS: usize = 16;

/// A value for each open span.
#[derive(Debug)]
pub(super) struct Open<T> {
    shards: [Mutex<HashMap<u64, Arc<T>>>; SHARDS],
}

impl<T> Default for Open<T> {
    fn default() -> Self {
        Open { shards: Default::default() }
    }
}

impl<T> Open<T> {
    fn shard(&self, id: &Id) -> MutexGuard<'_, HashMap<u64, Arc<T>>> {
        let number = id.into_u64();
        lock(&self.shards[number as usize % SHARDS])
    }

    pub(super) fn insert(&self, id: &Id, value: T) {
        self.shard(id).insert(id.into_u64(), Arc::new(value));
    }

    pub(super) fn get(&self, id: &Id) -> Option<Arc<T>> {
        self.shard(id).get(&id.into_u64()).cloned()
    }

    /// Removes a span's value, and drops it after the shard is unlocked.
    pub(super) fn remove(&self, id: &Id) {
        let removed = self.shard(id).remove(&id.into_u64());
        drop(removed);
    }
}
