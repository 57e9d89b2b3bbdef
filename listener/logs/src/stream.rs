//! Reads one source from its start to its end, without keeping positions. The source is a log, such as a file or a
//! pipe, or the body of a request.
//!
//! Each line goes to a planner, whose joiner groups the lines into messages. For a log, the planner also holds back
//! samples of lines to make a plan. If the lines have only times of day, a calendar finds their dates by reading the
//! file a second time.
use crate::files::{Examined, Extent, Identity};
use crate::lines::{Encoding, Lines};
use crate::parse::{Joiner, Parsed, Parser, Plan, Planner, Previous, Progress, Settled, ShownZone, ZoneEvidence};
use metlog_model::time::SECOND;
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;

/// Reads the messages of one source. The name has nothing to do with a stream of
/// fields that many messages share.
pub struct Stream {
    lines: Lines,
    encoding: Encoding,
    /// The positions of lines are `()`, because reading never resumes.
    planner: Planner<()>,
    /// What the next line inherits from the earlier lines, such as their time.
    previous: Previous,
    /// How far the source has been read: in bytes for a log, and in lines for a request.
    offset: u64,
    /// Whether the source is a log. A request gets no plan: it holds a few arbitrary lines of a log, which must be read
    /// in the same way as the lines of the next request.
    is_log: bool,
    /// The source if it is a regular file. The file is read a second time if its lines need a calendar.
    file: Option<Arc<File>>,
    /// When the source was last written, if it is a regular file.
    written_at: Option<i64>,
    /// The zone that the file has shown for times that name none.
    zone: Option<ShownZone>,
}

impl Stream {
    /// Opens a source. The file name in `path` becomes the default logger; a request has an empty path.
    ///
    /// # Errors
    /// As for [`Lines::open`].
    pub fn open(source: impl Read + Send + 'static, path: &Path, encoding: Encoding) -> io::Result<Stream> {
        Ok(Stream {
            lines: Lines::open(source, encoding)?,
            encoding,
            planner: Planner::new(Joiner::new(path)),
            previous: Previous::default(),
            offset: 0,
            is_log: !path.as_os_str().is_empty(),
            file: None,
            written_at: None,
            zone: None,
        })
    }

    /// Makes each message carry the path of its file, in the field `log.file.path`.
    pub fn add_path(&mut self, path: &Path) {
        let path = crate::files::resolved(path);
        if let Some(metadata) = path.metadata().ok().filter(|metadata| metadata.is_file()) {
            self.written_at = metadata.mtime().checked_mul(SECOND);
            self.file = File::open(&path).ok().map(Arc::new);
        }
        self.planner.joiner.add_path(&path);
        self.planner.joiner.source.add_docker(&mut Default::default(), &path);
    }

    /// Makes the identity's name the default logger.
    pub fn set_identity(&mut self, identity: &Identity) {
        self.planner.joiner.source.set_name(&identity.name, &identity.similar_loggers);
        self.planner.joiner.source.is_name_configured = identity.is_name_configured;
    }

    /// True if the next step may block.
    pub fn is_drained(&self) -> bool {
        self.lines.is_drained()
    }

    /// Starts with an empty plan at offset 0. For a regular file, also finds its zone, and prepares a calendar, which
    /// reads the file only if a line needs a date.
    fn start_planning(&mut self, parser: &mut Parser, now: i64) {
        let plan = &Plan::default();
        let extent = self.file.take().map(|file| Extent { file, encoding: self.encoding, end: u64::MAX });
        if let (Some(extent), Some(written_at), false) = (&extent, self.written_at, parser.is_zone_given) {
            let file = Examined { extent, position: 0, changed_at: written_at / SECOND, plan, earlier: None };
            if let ZoneEvidence::Shown(zone) = file.evidence(parser, &self.planner.joiner.source, now) {
                self.zone = Some(zone);
                parser.set_file(self.written_at, self.zone);
            }
        }

        self.planner.activate(parser, 0, plan, &Progress::default());
        if let Some(extent) = extent {
            let calendar = extent.calendar(0, &self.planner, (), parser, &self.previous, now);
            self.planner.joiner.source.calendar = Some(calendar);
        }
    }

    /// Reads a line, and passes on the messages that are complete. Returns false at the end of the source. `now` is in
    /// µs since 1970 UTC.
    ///
    /// # Errors
    /// If the source cannot be read or decompressed. All messages before the error have been passed on.
    pub fn step(&mut self, parser: &mut Parser, now: i64, each: &mut dyn FnMut(Parsed<'_>)) -> io::Result<bool> {
        // If the source is a JSON array, each of its objects counts as a line.
        if parser.reads_json() {
            self.lines.split_array();
            self.planner.joiner.source.list = self.lines.framing.list();
        }
        parser.set_file(self.written_at, self.zone);
        if self.is_log && self.offset == 0 {
            self.start_planning(parser, now);
        }
        let mut output = parser.output(&mut self.previous, now, each);
        let mut bytes = 0;
        match self.lines.read(|consumed| bytes += consumed.len() as u64) {
            Ok(Some(line)) => {
                self.offset += if self.is_log { bytes } else { 1 };
                self.planner.push(line, (), self.offset, &mut output);
                // No line may wait for a sample while a pipe is silent.
                if self.is_log && self.written_at.is_none() && !self.lines.has_buffered_line() {
                    self.planner.release(&mut output);
                }
                Ok(true)
            }
            end_or_error => {
                self.planner.flush(Settled::ALL, &mut output);
                end_or_error.map(|_| false)
            }
        }
    }
}
