//! Reads one source from its start to its end, without keeping positions.
use crate::lines::{Encoding, Line, Lines};
use crate::parse::{Joiner, Parsed, Parser, Plan, Previous, Sample, Settled};
use metlog_formats::metlog_json::as_json;
use metlog_model::time::SECOND;
use std::collections::VecDeque;
use std::io::{self, Cursor, Read};
use std::ops::ControlFlow;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// Reads the messages of one source. The name is part of the released API, and has nothing to do with a *stream* of
/// fields that many messages share.
pub struct Stream {
    lines: Lines,
    joiner: Joiner<()>,
    previous: Previous,
    number: u64,
    path: PathBuf,
    /// The source's first lines, kept until there are enough of them for a final plan.
    sample: Option<Sample>,
    /// The lines that were read for the sample, and have not been parsed yet.
    ahead: VecDeque<io::Result<Option<Line>>>,
    /// When the source was last written, if it is a regular file.
    written_at: Option<i64>,
}

impl Stream {
    /// Opens a source. The file name in `path` becomes the default logger.
    ///
    /// # Errors
    /// As for [`Lines::open`].
    pub fn open(source: impl Read + Send + 'static, path: &Path, encoding: Encoding) -> io::Result<Stream> {
        let lines = Lines::open(source, encoding)?;
        let joiner = Joiner::new(path);
        // A request has no path, and gets no plan: it holds a few arbitrary lines of a log, which must be read in the
        // same way as the lines of the next request.
        let sample = (!path.as_os_str().is_empty()).then(Sample::default);
        Ok(Stream {
            lines,
            joiner,
            previous: Previous::default(),
            number: 0,
            path: path.to_owned(),
            sample,
            ahead: VecDeque::new(),
            written_at: None,
        })
    }

    /// Makes each message carry the path of its file, in the field `log.file.path`.
    pub fn add_path(&mut self, path: &Path) {
        let path = crate::files::resolved(path);
        self.written_at = path.metadata().ok().filter(|it| it.is_file()).and_then(|it| it.mtime().checked_mul(SECOND));
        self.joiner.add_path(&path);
        self.joiner.source.add_docker(&mut Default::default(), &path);
    }

    /// True if the next step may block.
    pub fn is_drained(&self) -> bool {
        self.ahead.is_empty() && self.lines.is_drained()
    }

    /// Adds the next line to the sample, with any further lines that can be read without blocking, and makes a new
    /// plan.
    fn plan(&mut self, parser: &Parser, now: i64) {
        let Some(sample) = &mut self.sample else { return };
        let mut has_more = true;
        while has_more {
            let read = self.lines.read(|_| ());
            has_more = false;
            if let Ok(Some(line)) = &read {
                sample.push(&line.text);
                has_more = !sample.is_full() && (self.written_at.is_some() || self.lines.has_buffered_line());
            }
            self.ahead.push_back(read);
        }
        self.joiner.set_plan(&parser.survey(sample, &self.path, &Plan::default(), now).plan);
        self.sample.take_if(|sample| sample.is_full());
    }

    /// Reads a line, and passes on the messages that it completes. Returns false at the end of the source. `now` is in
    /// µs since 1970 UTC.
    ///
    /// # Errors
    /// If the source cannot be read or decompressed. All messages before the error have been passed on.
    pub fn step(&mut self, parser: &mut Parser, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> io::Result<bool> {
        if parser.reads_json() {
            self.lines.split_array();
            self.joiner.source.list = self.lines.framing.list();
        }
        parser.times.written_at = self.written_at;
        if self.ahead.is_empty() {
            self.plan(parser, now);
        }
        let mut output = parser.output(&mut self.previous, now, each);
        match self.ahead.pop_front().unwrap_or_else(|| self.lines.read(|_| ())) {
            Ok(Some(line)) => {
                self.number += 1;
                self.joiner.push(line, (), self.number, &mut output);
                Ok(true)
            }
            end => {
                self.joiner.flush(Settled::ALL, &mut output);
                end.map(|_| false)
            }
        }
    }
}

/// Passes on each message of a text in memory as Metlog JSON, until `each` breaks.
///
/// # Errors
/// If the text is compressed in a way that is invalid or not supported.
pub fn to_metlog_json(
    text: Vec<u8>,
    parser: &mut Parser,
    now: i64,
    mut each: impl FnMut(Vec<u8>) -> ControlFlow<()>,
) -> io::Result<()> {
    let mut stream = Stream::open(Cursor::new(text), Path::new(""), Encoding::Utf8)?;
    let mut items = Vec::new();
    let mut has_more = true;
    while has_more {
        has_more = stream.step(parser, now, &mut |parsed| {
            items.push(match parsed {
                Parsed::Text(record) => as_json(&record.to_message(), Some(record.timestamp)),
                Parsed::Json(_, text) | Parsed::Statistic(text) => text.into(),
            });
        })?;
        for item in items.drain(..) {
            if each(item).is_break() {
                return Ok(());
            }
        }
    }
    Ok(())
}
