//! Splits a stream into runs of whole lines, and skips each line that is too long.
use memchr::{memchr, memrchr};
use metlog_formats::syslog::{Flow, Frame};

/// The longest line, without its newline.
pub(super) const LINE_BYTES_MAX: usize = 64 * 1024;

/// Finds the lines of one connection.
#[derive(Debug, Default)]
pub(super) struct LineFramer {
    /// True within a line that is too long.
    is_skipping: bool,
}

impl LineFramer {
    /// Removes the next frame from the start of `rest`; `None` if that needs more input. A message is as many whole
    /// lines as the limit of one line has room for, so that the lines need not be measured one by one.
    pub(super) fn take<'b>(&mut self, rest: &mut &'b [u8], flow: Flow) -> Option<Frame<'b>> {
        let bytes = *rest;
        if bytes.is_empty() {
            return None;
        }

        let window = &bytes[..bytes.len().min(LINE_BYTES_MAX + 1)];
        let (frame, length) = if self.is_skipping {
            let end = memchr(b'\n', bytes);
            self.is_skipping = end.is_none();
            (Frame::Skipped, end.map_or(bytes.len(), |at| at + 1))
        } else if let Some(at) = memrchr(b'\n', window) {
            (Frame::Message(&bytes[..=at]), at + 1)
        } else if window.len() > LINE_BYTES_MAX {
            self.is_skipping = true;
            (Frame::TooLong(window), window.len())
        } else if flow == Flow::Closed {
            (Frame::Message(bytes), bytes.len())
        } else {
            return None;
        };
        *rest = &bytes[length..];
        Some(frame)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_line_costs_only_itself_however_the_stream_is_cut() {
        let lengths = [3, LINE_BYTES_MAX, LINE_BYTES_MAX + 1, 0, 5, 5 * LINE_BYTES_MAX, 70_000, 7];
        for (last, expected_too_long) in [(9, 3), (LINE_BYTES_MAX, 3), (LINE_BYTES_MAX + 1, 4)] {
            let lines: Vec<Vec<u8>> = lengths.iter().chain([&last]).map(|&length| vec![b'x'; length]).collect();
            let stream = lines.join(&b'\n');
            let short =
                stream.split_inclusive(|&byte| byte == b'\n').filter(|line| line.trim_ascii().len() <= LINE_BYTES_MAX);
            let expected = short.collect::<Vec<_>>().concat();

            for read_bytes in [997, LINE_BYTES_MAX, LINE_BYTES_MAX + 1, 2 * LINE_BYTES_MAX, stream.len()] {
                let mut framer = LineFramer::default();
                let mut pending = Vec::new();
                let mut kept = Vec::new();
                let mut too_long = 0;
                let reads = stream.chunks(read_bytes).map(|read| (read, Flow::Running));
                for (read, flow) in reads.chain([(&[][..], Flow::Closed)]) {
                    pending.extend_from_slice(read);
                    let mut rest = &pending[..];
                    while let Some(frame) = framer.take(&mut rest, flow) {
                        match frame {
                            Frame::Message(lines) => kept.extend_from_slice(lines),
                            Frame::TooLong(_) => too_long += 1,
                            Frame::Skipped => (),
                        }
                    }
                    pending = rest.to_vec();
                    assert!(pending.len() <= LINE_BYTES_MAX);
                }
                assert!(kept == expected && pending.is_empty(), "reads of {read_bytes}, and a last line of {last}");
                assert_eq!(too_long, expected_too_long);
            }
        }
    }
}
