//! Keeps escape sequences in stored data away from the user's terminal.
use metlog_read::escape;
use std::io::{self, Write};

/// Escapes control and bidirectional characters, but keeps line breaks.
pub(crate) fn escape_lines(text: &str) -> String {
    text.split('\n').map(escape).collect::<Vec<_>>().join("\n")
}

/// A writer that applies [`escape_lines`] to UTF-8 text before passing the text on.
pub struct Escaping<W> {
    out: W,
    /// The start of a character that was split between two writes.
    pending: Vec<u8>,
}

impl<W> Escaping<W> {
    /// Wraps `out`.
    pub fn new(out: W) -> Escaping<W> {
        Escaping { out, pending: Vec::new() }
    }
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.pending.extend_from_slice(bytes);
        let complete = match std::str::from_utf8(&self.pending) {
            Err(error) if error.error_len().is_none() => error.valid_up_to(),
            _ => self.pending.len(),
        };
        self.out.write_all(escape_lines(&String::from_utf8_lossy(&self.pending[..complete])).as_bytes())?;
        self.pending.drain(..complete);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn characters_may_be_split_between_writes() {
        let mut escaping = Escaping::new(Vec::new());
        "é\u{9b}\n\u{202e}".bytes().for_each(|byte| escaping.write_all(&[byte]).unwrap());
        assert_eq!(escaping.out, "é\\u{9b}\n\\u{202e}".as_bytes());
    }
}
