//! Runs a scan for the messages whose payload contains some text, and parses only the lines that may contain that text.
//!
//! Each file's *head*, its first lines, is parsed as usual, which gives the file's plan. Every later line must be empty
//! or [`lone`]: a JSON object or a request, which is one whole message. For example, in a search for `refused`:
//!
//! ```text
//! {"time":"2025-03-04T05:06:07Z","msg":"paid"}       skipped, and only counted
//! {"time":"2025-03-04T05:06:08Z","msg":"refused"}    parsed on its own
//!     at shop.Cart.pay(Cart.java)                    not lone, so the search gives up
//! ```
//!
//! The search gives up whenever it cannot be sure of a row. An ordinary scan then starts from the beginning, and leaves
//! out as many rows as the search has already returned.
//!
//! **Invariant.** The rows are those of the ordinary scan, in every column.
//!
//! A [`Cutter`] reads a file in blocks of lines, a [`LoneParser`] parses a line without the lines before it, and a
//! [`Collector`] turns messages into rows. Skipped messages are counted too, because a row's `received_at` grows by 1
//! µs with each message.
#[cfg(test)]
mod tests;

use super::batches::Batches;
use super::block::{Block, Content, Piece, State};
use super::columns::{Collector, Selection, received_from};
use super::cutter::Cutter;
use super::files::Files;
use crate::parse::Parsed;
use crate::parse::lone::{self, LoneParser};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::rows::MessageRows;
use regex::Regex;
use std::collections::VecDeque;
use std::sync::Arc;

/// The size of a file's head is that of a block divided by this, which is more than a sample for a plan. The rest of
/// the file is read in parts of the same size, which stay in the processor's cache while they are searched.
const PART_FRACTION: usize = 4;
/// How many parts make a batch of rows. A batch has a cost even if it is empty.
const PARTS_PER_BATCH: usize = 16;
/// Once the search has parsed this many lines, and more than one in [`PARSED_FRACTION`], the ordinary scan is faster,
/// because it runs on all cores.
const PARSED_LINES_MIN: u64 = 4_000;
const PARSED_FRACTION: u64 = 16;

type Rows = Result<RecordBatch, ArrowError>;

/// The rows of a search.
pub(super) struct Search {
    files: Arc<Files>,
    selection: Arc<Selection>,
    block_bytes: usize,
    /// `None` once the search has ended or given up.
    skipper: Option<Skipper>,
    /// The rows of the skipper's last step. These wait for the next step, whose first line may continue the last
    /// message.
    waiting: Vec<Rows>,
    /// The rows that are certain, and can be returned.
    ready: VecDeque<Rows>,
    /// The ordinary scan, once the search has given up.
    fallback: Option<Batches>,
    /// How many rows the search has returned that the ordinary scan has yet to leave out.
    rows_ahead: usize,
}

impl Search {
    /// Creates a search. `texts` must be the same pattern as [`Selection::search`].
    pub(super) fn new(files: Arc<Files>, selection: Arc<Selection>, texts: Regex, block_bytes: usize) -> Search {
        let skipper = Skipper {
            files: Arc::clone(&files),
            texts,
            part_bytes: block_bytes.div_ceil(PART_FRACTION),
            unopened: files.entries.clone().into_iter(),
            open: None,
            now: files.started_at,
            received_at: files.started_at,
            bytes_done: 0,
            lines: 0,
            parsed_lines: 0,
        };
        Search {
            files,
            selection,
            block_bytes,
            skipper: Some(skipper),
            waiting: Vec::new(),
            ready: VecDeque::new(),
            fallback: None,
            rows_ahead: 0,
        }
    }

    /// Lets the skipper read some more. Starts the ordinary scan if the skipper gives up.
    fn step(&mut self, mut skipper: Skipper) {
        // With no file left, this step reads nothing, and only confirms the last rows.
        let is_at_end = skipper.open.is_none() && skipper.unopened.as_slice().is_empty();
        let Some(found) = skipper.step(&self.selection) else {
            self.fallback = Some(Batches::new(Arc::clone(&self.files), Arc::clone(&self.selection), self.block_bytes));
            return;
        };
        // This step has confirmed the rows of the step before.
        let confirmed = std::mem::replace(&mut self.waiting, found);
        self.ready.extend(confirmed);
        if is_at_end {
            self.files.lock().has_skipped = true;
        } else {
            self.skipper = Some(skipper);
        }
    }
}

impl Iterator for Search {
    type Item = Rows;

    fn next(&mut self) -> Option<Rows> {
        while self.ready.is_empty() {
            let Some(skipper) = self.skipper.take() else { break };
            self.step(skipper);
        }
        if let Some(rows) = self.ready.pop_front() {
            self.rows_ahead += rows.as_ref().map_or(0, RecordBatch::num_rows);
            return Some(rows);
        }
        // Either the search has ended, or the ordinary scan has taken over and repeats the rows returned so far.
        let rows = match self.fallback.as_mut()?.next()? {
            Ok(rows) => rows,
            Err(error) => return Some(Err(error)),
        };
        let repeated = self.rows_ahead.min(rows.num_rows());
        self.rows_ahead -= repeated;
        Some(Ok(rows.slice(repeated, rows.num_rows() - repeated)))
    }
}

/// Reads the files, and skips the lines without the texts. Its methods return `None` to give up.
struct Skipper {
    files: Arc<Files>,
    texts: Regex,
    part_bytes: usize,
    /// The entries of the files that are still to be read.
    unopened: std::vec::IntoIter<usize>,
    open: Option<(Cutter, LoneParser)>,
    /// The time of reading of the next line, and the `received_at` of the next message.
    now: i64,
    received_at: i64,
    /// The bytes read from disk for the files before the open one.
    bytes_done: u64,
    /// How many lines were searched, and how many of those were parsed.
    lines: u64,
    parsed_lines: u64,
}

impl Skipper {
    /// Reads some more of the open file, or else the head of the next one.
    fn step(&mut self, selection: &Selection) -> Option<Vec<Rows>> {
        let Some((mut cutter, mut parser)) = self.open.take() else {
            let opened = self.unopened.next().and_then(|entry| Cutter::open(&self.files, entry));
            let Some((cutter, start)) = opened else { return Some(Vec::new()) };
            return self.read_head(cutter, start, selection);
        };
        let mut rows = MessageRows::default();
        let mut collector = Collector::new(selection, &mut rows);
        let mut is_at_end = false;
        let mut parts = 0;
        // Empty lines alone do not show that the message before them has ended.
        while !is_at_end && (parts < PARTS_PER_BATCH || collector.messages == 0) {
            let part = cutter.cut(&self.files, self.part_bytes, &mut self.now);
            self.search_block(&part, &mut parser, &mut collector)?;
            is_at_end = part.is_last();
            parts += 1;
        }
        self.continue_with(cutter, parser, is_at_end);
        Some(vec![self.with_received_at(collector.messages, collector.finish())])
    }

    /// Parses the head of a file, and gives up unless the head shows that the file's lines can be lone.
    fn read_head(&mut self, mut cutter: Cutter, start: State, selection: &Selection) -> Option<Vec<Rows>> {
        let entry = cutter.entry;
        let parser = self.files.parser(entry);
        // Whether each lone line after this state of the parser would be a message of its own.
        let takes_lone_lines = |state: &State| state.planner.joiner.takes_lone_lines(&parser, &state.previous);
        let mut rows = MessageRows::default();
        let head = cutter.cut(&self.files, self.part_bytes, &mut self.now);
        if head.lines == 0 {
            return Some(Vec::new());
        }
        let mut parsed = head.parse(start, &self.files, selection, &mut rows);
        let ends_between_messages = takes_lone_lines(&parsed.end);
        // Parse an empty last block, which makes the joiner pass on the message that it still holds.
        let pieces = vec![Arc::new(Piece { content: Content::End, now: self.now })];
        let empty_block = Block { entry, lead_in: Vec::new(), pieces, lines: 0 };
        let held = empty_block.parse(parsed.end, &self.files, selection, &mut rows);
        parsed.counted.add(held.counted);
        if !takes_lone_lines(&held.end) || parsed.counted.rejected > 0 {
            return None;
        }
        let planner = &held.end.planner;
        let is_at_end = false;
        self.files.record(entry, &parsed.counted, planner.plan(), is_at_end);
        let mut parser = LoneParser::new(parser, &planner.joiner.source);
        // The plan is incomplete if a sample reaches beyond the head, or if lines of an earlier file were skipped.
        let has_true_plan = planner.first_open_sample().is_none() && !self.files.has_predecessor(entry);
        let found = if ends_between_messages && has_true_plan {
            // Keep the rows of the ordinary parse. Their lines need not be lone, so a file may begin with a banner.
            vec![self.with_received_at(parsed.messages, parsed.rows), self.with_received_at(held.messages, held.rows)]
        } else {
            let mut collector = Collector::new(selection, &mut rows);
            // The rows of the ordinary parse may be wrong, so search the head as lone lines instead.
            self.search_block(&head, &mut parser, &mut collector)?;
            vec![self.with_received_at(collector.messages, collector.finish())]
        };
        self.continue_with(cutter, parser, head.is_last());
        Some(found)
    }

    /// Notes the progress, and keeps the file open unless it has ended.
    fn continue_with(&mut self, cutter: Cutter, parser: LoneParser, is_at_end: bool) {
        self.files.lock().bytes_read = self.bytes_done + cutter.fetched_bytes();
        if is_at_end {
            self.bytes_done += cutter.fetched_bytes();
        } else {
            self.open = Some((cutter, parser));
        }
    }

    /// Gives the rows of the next `messages` their `received_at`.
    fn with_received_at(&mut self, messages: i64, rows: Rows) -> Rows {
        let start = self.received_at;
        self.received_at += messages;
        received_from(start, rows?)
    }

    /// Searches a block's lines. Also gives up if so many lines match that the ordinary scan would be faster.
    fn search_block(&mut self, block: &Block, parser: &mut LoneParser, collector: &mut Collector<'_>) -> Option<()> {
        for piece in &block.pieces {
            match &piece.content {
                Content::Run(run) => self.search_lines(&run.text, run.lines(), piece.now, parser, collector)?,
                Content::Line(line, _) => self.search_lines(&line.text, [&*line.text], piece.now, parser, collector)?,
                Content::End => (),
            }
        }
        self.lines += block.lines;
        let is_slow = self.parsed_lines >= PARSED_LINES_MIN && self.parsed_lines * PARSED_FRACTION > self.lines;
        if is_slow || collector.rejected > 0 {
            return None;
        }
        Some(())
    }

    /// Searches the `lines` of a `text`, the first of which is read at `now`.
    fn search_lines<'t>(
        &mut self,
        text: &str,
        lines: impl IntoIterator<Item = &'t str>,
        now: i64,
        parser: &mut LoneParser,
        collector: &mut Collector<'_>,
    ) -> Option<()> {
        // An escape, a colour code or a template can give a payload a text that its line lacks.
        let may_match = |text: &str| self.texts.is_match(text) || lone::may_change_text(text);
        // One check of the whole text usually spares the checks of its single lines.
        let any_may_match = may_match(text);
        for (line, now) in lines.into_iter().zip(now..).filter(|(line, _)| !line.is_empty()) {
            if !lone::is_lone(line) {
                return None;
            }
            let mut record = None;
            if any_may_match && may_match(line) {
                self.parsed_lines += 1;
                // Give up if the message depends on earlier lines. A counter or timer gives no record.
                record = parser.parse(line, now).ok()?;
            }
            match record {
                Some(record) => collector.push(Parsed::Text(&record)),
                None => collector.messages += 1,
            }
        }
        Some(())
    }
}
