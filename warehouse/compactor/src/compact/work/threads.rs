//! The pool of threads on which merge jobs run.
//!
//! Threads are reused until all jobs that were started together have ended. Every thread that ends leaves several KiB
//! behind in the allocator, so a thread for each job would exhaust the memory in a pass over a year of small jobs.
use crate::error::{Error, Result};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Sender, channel};

type Work = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct Threads {
    idle: RefCell<Vec<Sender<Work>>>,
}

impl Threads {
    /// Runs `work` on an idle thread, or on a new thread if none is idle. A panic in `work` is resumed in the caller.
    pub(super) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> Result<T> + Send + 'static) -> Result<T> {
        let thread = self.idle.borrow_mut().pop().map_or_else(start, Ok)?;
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let reporting = move || drop(sender.send(catch_unwind(AssertUnwindSafe(work))));
        thread.send(Box::new(reporting)).map_err(|_| Error::ThreadEnded)?;
        let outcome = receiver.await.map_err(|_| Error::ThreadEnded)?;
        self.idle.borrow_mut().push(thread);
        outcome.unwrap_or_else(|panic| resume_unwind(panic))
    }
}

fn start() -> Result<Sender<Work>> {
    let (sender, receiver) = channel::<Work>();
    let serve = move || receiver.into_iter().for_each(|work| work());
    std::thread::Builder::new().name("merge".to_owned()).spawn(serve).map_err(Error::Thread)?;
    Ok(sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_thread_is_started_only_while_all_others_are_busy() {
        let threads = Threads::default();
        let first = threads.run(|| Ok(std::thread::current().id())).await.unwrap();
        let (release, released) = channel();
        let waiting = threads.run(move || Ok(released.recv().map(|()| std::thread::current().id()).unwrap()));
        let releasing = threads.run(move || Ok(release.send(()).map(|()| std::thread::current().id()).unwrap()));
        let (waiting, releasing) = futures::try_join!(waiting, releasing).unwrap();
        assert_eq!(waiting, first);
        assert_ne!(releasing, first);
    }
}
