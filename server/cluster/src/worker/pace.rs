//! Finds a server that slows a distributed query down, by comparing it with the coordinator.
//!
//! Suppose that three servers share a scan, and the coordinator finishes its share in 2 s. Alone, the coordinator would
//! have needed about 6 s. If the coordinator is still waiting for another server's rows after 9 s, that server lags by
//! the difference, 3 s.
//!
//! Each server runs the same stage as its own task. A task's output has several partitions, and each is compared with
//! the same partition of the coordinator's task.
use super::protocol::Task;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

#[derive(Default)]
pub(super) struct Pace {
    /// For each partition that this worker has finished itself: when it began, and how long it took. The key is the
    /// stage and the partition.
    finished: HashMap<(usize, usize), (Instant, Duration)>,
    /// This worker's latest request for rows from each task and partition of the other servers. The reference is alive
    /// for as long as the request waits for its reply.
    calls: HashMap<(Task, usize), Weak<()>>,
}

impl Pace {
    pub(super) fn note_own_end(&mut self, task: Task, partition: usize, began: Instant) {
        self.finished.insert((task.stage, partition), (began, began.elapsed()));
    }

    /// Records that this worker waits for another server's rows until the returned value is dropped.
    pub(super) fn note_call(&mut self, task: Task, partition: usize) -> Arc<()> {
        let waiting = Arc::new(());
        self.calls.insert((task, partition), Arc::downgrade(&waiting));
        waiting
    }

    /// Returns the indexes of the servers that lag by at least `peer_wait_max`. `servers` is the number of servers
    /// in the query.
    pub(super) fn lagging(&self, servers: usize, peer_wait_max: Duration) -> impl Iterator<Item = usize> {
        self.calls.iter().filter_map(move |((task, partition), waiting)| {
            let (began, own_time) = self.finished.get(&(task.stage, *partition))?;
            let lag = began.elapsed().saturating_sub(*own_time * servers as u32);
            (waiting.strong_count() > 0 && lag >= peer_wait_max).then_some(task.server)
        })
    }
}
