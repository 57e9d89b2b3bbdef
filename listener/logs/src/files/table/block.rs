//! Parses one block of a file, from a start state that is known or guessed.
//!
//! A *block* is the unit of work of a thread. It consists of *pieces*, each of which one read of the file has returned.
use super::columns::{Collector, Selection};
use super::files::{Counted, Files};
use crate::files::content::Position;
use crate::files::run::Run;
use crate::lines::Line;
use crate::parse::{Parsed, Parser, Planner, Previous, Settled};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::rows::MessageRows;
use std::sync::Arc;

/// All the state that earlier lines pass to later ones.
#[derive(Clone, PartialEq)]
pub(super) struct State {
    pub planner: Planner<Position>,
    pub previous: Previous,
}

/// The lines that one read returned.
pub(super) struct Piece {
    pub content: Content,
    /// The time of reading of the piece's first line.
    pub now: i64,
}

/// The lines of a piece.
pub(super) enum Content {
    Run(Run),
    /// A line that is not part of a run, and the offset of its end.
    Line(Line, u64),
    /// The file ends here.
    End,
}

impl Piece {
    pub(super) fn bytes(&self) -> usize {
        match &self.content {
            Content::Run(run) => run.text.len(),
            Content::Line(line, _) => line.text.len() + 1,
            Content::End => 0,
        }
    }

    pub(super) fn parse(&self, state: &mut State, parser: &mut Parser, each: &mut dyn FnMut(Parsed<'_>)) {
        let State { planner, previous } = state;
        let mut now = self.now;
        // A scan is never resumed, so it needs no real positions.
        let start = Position::default();
        match &self.content {
            Content::Run(run) => run.parse(planner, |_| start, parser, previous, &mut now, each),
            Content::Line(line, end) => {
                planner.push(line.clone(), start, *end, &mut parser.output(previous, now, each))
            }
            Content::End => planner.flush(Settled::ALL, &mut parser.output(previous, now, each)),
        }
    }
}

/// Consecutive lines of one file.
pub(super) struct Block {
    /// The index of the follower's entry for the file.
    pub entry: usize,
    /// The last pieces of the previous block, which are parsed to guess this block's start state.
    pub lead_in: Vec<Arc<Piece>>,
    pub pieces: Vec<Arc<Piece>>,
    pub lines: u64,
}

/// The result of parsing a block: the messages that it completes, their counts, and the state at its end.
pub(super) struct Outcome {
    pub rows: Result<RecordBatch, ArrowError>,
    /// The number of messages, including those without a row.
    pub messages: i64,
    pub counted: Counted,
    pub end: State,
}

impl Block {
    pub(super) fn is_last(&self) -> bool {
        self.pieces.last().is_some_and(|piece| matches!(piece.content, Content::End))
    }

    /// Guesses the block's start state by parsing the lead-in. `earlier` is the state at any earlier point in the file,
    /// and supplies facts such as a table's header.
    pub(crate) fn guess_start(&self, mut earlier: State, files: &Files) -> State {
        let mut parser = files.parser(self.entry);
        for piece in &self.lead_in {
            piece.parse(&mut earlier, &mut parser, &mut |_| ());
        }
        earlier
    }

    /// Parses the block from `state`. `rows` only lends its buffers, and is empty before and after the call.
    pub(super) fn parse(
        &self,
        mut state: State,
        files: &Files,
        selection: &Selection,
        rows: &mut MessageRows,
    ) -> Outcome {
        let mut parser = files.parser(self.entry);
        let mut collector = Collector::new(selection, rows);
        for piece in &self.pieces {
            piece.parse(&mut state, &mut parser, &mut |parsed| collector.push(parsed));
        }
        let rows = collector.finish();
        let Collector { messages, rejected, refused, .. } = collector;
        let counted = Counted { lines: self.lines, tally: parser.tally(), seen: parser.seen, rejected, refused };
        Outcome { rows, messages, counted, end: state }
    }
}
