//! A buffer from which a [`super::Writer`]'s output can be taken while the writer still runs.
use parking_lot::Mutex;
use std::io;
use std::sync::Arc;

/// Collects a writer's output until the output is taken. Clones share their bytes.
#[derive(Debug, Clone, Default)]
pub struct OutputBuffer(Arc<Mutex<Vec<u8>>>);

impl OutputBuffer {
    /// Creates a buffer whose output begins with `start`.
    pub fn starting_with(start: &str) -> OutputBuffer {
        OutputBuffer(Arc::new(Mutex::new(start.into())))
    }

    /// Removes and returns what has been written since the last call.
    pub fn take(&self) -> Vec<u8> {
        std::mem::take(&mut *self.0.lock())
    }
}

impl io::Write for OutputBuffer {
    fn write(&mut self, more: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(more);
        Ok(more.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
