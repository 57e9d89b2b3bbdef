//! A *run* is a block of consecutive lines in one buffer. Parsing a run needs no allocation or checksum per line.
use crate::parse::{Parsed, Parser, Planner, Previous};

/// Whole lines of valid text, each with its newline.
#[derive(Debug)]
pub(super) struct Run {
    pub text: String,
    /// The offset in the file at which the run starts.
    pub start: u64,
}

impl Run {
    /// How many of the run's lines end after `offset`.
    pub(crate) fn lines_after(&self, offset: u64) -> u64 {
        let rest = self.text.as_bytes().get(offset.saturating_sub(self.start) as usize..);
        memchr::memchr_iter(b'\n', rest.unwrap_or_default()).count() as u64
    }

    /// The offset at which the run's last line starts.
    pub(crate) fn last_start(&self) -> u64 {
        let second_last_newline = memchr::memrchr_iter(b'\n', self.text.as_bytes()).nth(1);
        self.start + second_last_newline.map_or(0, |at| at as u64 + 1)
    }

    /// The run's lines, as a planner gets them.
    pub(super) fn lines(&self) -> impl Iterator<Item = &str> {
        let mut from = 0;
        let newlines = memchr::memchr_iter(b'\n', self.text.as_bytes());
        newlines.map(move |newline| {
            let line = &self.text[from..newline];
            from = newline + 1;
            trimmed(line)
        })
    }

    /// Feeds the run's lines to a planner. `position` converts each line's offset to the planner's type of position.
    /// `now` advances by 1 µs for each line, so that lines without a time keep their order.
    pub(super) fn parse<P: Copy>(
        &self,
        planner: &mut Planner<P>,
        position: impl Fn(u64) -> P,
        parser: &mut Parser,
        previous: &mut Previous,
        now: &mut i64,
        each: &mut dyn FnMut(Parsed<'_>),
    ) {
        let mut from = 0;
        for newline in memchr::memchr_iter(b'\n', self.text.as_bytes()) {
            let line = trimmed(&self.text[from..newline]);
            let start = position(self.start + from as u64);
            from = newline + 1;
            planner.push_str(line, start, self.start + from as u64, &mut parser.output(previous, *now, each));
            *now += 1;
        }
    }
}

/// Strips what [`crate::lines::Lines::read`] strips: leading NULs, a byte order mark and a final carriage return.
fn trimmed(line: &str) -> &str {
    let line = line.trim_start_matches('\0');
    let line = line.strip_prefix('\u{feff}').unwrap_or(line);
    line.strip_suffix('\r').unwrap_or(line)
}
