//! Finds the calling process's pipe.
//!
//! A forked child inherits the parent's queue but not the sender thread. So the child's first call starts a new pipe.
//! Each pipe records the generation in which it was made (see `fork.rs`), which shows whether it is inherited.
use super::{Pipe, fork};
use crate::config::Settings;
use crate::slot::Slot;
use std::sync::Arc;
use std::time::Duration;

/// Gives each process its own pipe.
#[derive(Debug)]
pub(crate) struct Pipes {
    settings: Arc<Settings>,
    newest: Slot<Pipe>,
}

impl Pipes {
    pub(crate) fn start(settings: Arc<Settings>) -> Pipes {
        fork::watch();
        let newest = Slot::empty();
        newest.replace(None, Some(Pipe::start(&settings, fork::generation())));
        Pipes { settings, newest }
    }

    /// This process's pipe.
    #[inline]
    pub(crate) fn current(&self) -> &Pipe {
        self.started().unwrap_or_else(|| self.renew())
    }

    /// Starts a forked child's own pipe. The inherited pipe is not touched, because a thread of the parent may have
    /// held its mutex during the fork, and the child would then wait for ever.
    #[cold]
    fn renew(&self) -> &Pipe {
        loop {
            if let Some(pipe) = self.started() {
                return pipe;
            }
            // If another thread has just installed this child's pipe, `inherited` is `None`, and `replace` fails.
            let inherited = self.newest.get().filter(|pipe| pipe.generation != fork::generation());
            let pipe = Pipe::start(&self.settings, fork::generation());
            let is_installed = self.newest.replace(inherited, Some(pipe.clone()));
            if !is_installed {
                pipe.close(Duration::ZERO); // another thread of this child installed its pipe first
            }
        }
    }

    /// Flushes with the configured timeout.
    pub(crate) fn flush(&self) -> bool {
        self.flush_timeout(self.settings.flush_timeout)
    }

    /// Waits up to `limit` until this process's pipe, if there is one, is empty.
    pub(crate) fn flush_timeout(&self, limit: Duration) -> bool {
        self.started().is_none_or(|pipe| pipe.flush(limit))
    }

    /// Closes this process's pipe, if there is one.
    pub(crate) fn close(&self, limit: Duration) -> bool {
        self.started().is_none_or(|pipe| pipe.close(limit))
    }

    /// This process's pipe; `None` in a forked child that has sent nothing yet.
    #[inline]
    fn started(&self) -> Option<&Pipe> {
        self.newest.get().filter(|pipe| pipe.generation == fork::generation())
    }
}

impl Drop for Pipes {
    fn drop(&mut self) {
        match self.newest.take() {
            // An inherited pipe is leaked, because the fork may have caught its state half written.
            Some(pipe) if pipe.generation != fork::generation() => std::mem::forget(pipe),
            pipe => drop(pipe),
        }
    }
}
