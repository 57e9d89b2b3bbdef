//! Runs one scan of a table. Worker threads parse blocks from a guessed start state, and the rows are returned in file
//! order. A block whose guess was wrong is parsed again from the true state. A worker guesses by parsing the block's
//! *lead-in*: the last lines of the block before.
//!
//! A [`State`] is everything that earlier lines hand to later ones, such as an unfinished message, and the plan. A file
//! may inherit its plan from its *predecessor*, the file that was written before it.
use super::block::{Block, Outcome, State};
use super::columns::{Selection, received_from};
use super::cutter::{Cutter, RUN_BYTES};
use super::files::{Counted, Files};
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use metlog_model::rows::MessageRows;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

/// The single thread that reads the files cannot keep more workers busy.
const WORKERS_MAX: usize = 16;
/// How many blocks may be in flight for each worker.
const BLOCKS_PER_WORKER: usize = 3;
/// After this many wrong guesses in a row, only one block in this many goes to a worker, so that few are parsed twice.
const MISSES_MAX: usize = 16;

/// A block for a worker.
struct Job {
    block: Arc<Block>,
    /// The state at some earlier point in the file, from which the worker guesses the block's start state.
    earlier: State,
    reply: Sender<Guess>,
}

/// A worker's result: the start state that the worker guessed, and the outcome of parsing the block from that state.
struct Guess {
    start: State,
    outcome: Outcome,
}

/// Whether and how a pending block has been parsed.
enum Progress {
    /// The first block of a file is parsed at once, because the guesses for later blocks build on its end state.
    Parsed(Box<Outcome>),
    /// A worker has the block, and will send its result here.
    Guessed(Receiver<Guess>),
    /// The block was not given to a worker, because too many guesses have been wrong.
    Unparsed,
}

/// The rows of a scan. The worker threads end when this is dropped.
pub(super) struct Batches {
    files: Arc<Files>,
    selection: Arc<Selection>,
    block_bytes: usize,
    /// The entries of the files that are still to be read.
    unopened: std::vec::IntoIter<usize>,
    /// The file that is being cut, and the latest parser state in that file that is known to be right.
    open: Option<(Cutter, State)>,
    /// The time of reading to assign to the next line.
    now: i64,
    /// The bytes read from disk for the files before the open one.
    bytes_done: u64,
    workers: Vec<Sender<Job>>,
    workers_max: usize,
    blocks_cut: usize,
    /// The blocks that have been cut but not returned, in file order.
    pending: VecDeque<(Arc<Block>, Progress)>,
    /// How many blocks may be pending. The limit starts low, because a query may want only the first rows.
    pending_max: usize,
    /// How many blocks in a row were not guessed right.
    misses: usize,
    /// The parser state after the last block that was returned.
    state: Option<State>,
    /// The counts so far for the file of the last block that was returned.
    counted: Counted,
    /// The `received_at` of the next message.
    received_at: i64,
    /// Reusable buffers for the blocks that this thread parses.
    rows: MessageRows,
}

impl Batches {
    pub(super) fn new(files: Arc<Files>, selection: Arc<Selection>, block_bytes: usize) -> Batches {
        Batches {
            selection,
            block_bytes,
            unopened: files.entries.clone().into_iter(),
            open: None,
            now: files.started_at,
            bytes_done: 0,
            workers: Vec::new(),
            workers_max: std::thread::available_parallelism().map_or(1, usize::from).min(WORKERS_MAX),
            blocks_cut: 0,
            pending: VecDeque::new(),
            pending_max: 1,
            misses: 0,
            state: None,
            counted: Counted::default(),
            received_at: files.started_at,
            rows: MessageRows::default(),
            files,
        }
    }

    /// Cuts the next block and adds it to `pending`. Returns false if there is no block for now.
    fn cut_block(&mut self) -> bool {
        let is_first = self.open.is_none();
        let opened = if is_first { self.open_next() } else { self.open.take() };
        let Some((mut cutter, mut latest)) = opened else { return false };
        // A file's first block is small, because no worker can start until this thread has parsed it.
        let bytes = if is_first { RUN_BYTES.min(self.block_bytes) } else { self.block_bytes };
        let mut block = cutter.cut(&self.files, bytes, &mut self.now);
        // If all earlier blocks are parsed, `latest` is exactly this block's start state, and no lead-in is needed.
        if matches!(self.pending.back(), None | Some((_, Progress::Parsed(_)))) {
            block.lead_in.clear();
        }
        let block = Arc::new(block);
        self.blocks_cut += 1;
        let progress = if is_first {
            let outcome = block.parse(latest, &self.files, &self.selection, &mut self.rows);
            latest = outcome.end.clone();
            Progress::Parsed(Box::new(outcome))
        } else if self.misses < MISSES_MAX || self.blocks_cut.is_multiple_of(MISSES_MAX) {
            Progress::Guessed(self.hand_out(Arc::clone(&block), latest.clone()))
        } else {
            Progress::Unparsed
        };
        self.files.lock().bytes_read = self.bytes_done + cutter.fetched_bytes();
        if block.is_last() {
            self.bytes_done += cutter.fetched_bytes();
        } else {
            self.open = Some((cutter, latest));
        }
        self.pending.push_back((block, progress));
        true
    }

    /// Opens the next file. Returns `None` if there is none, or if its plan depends on blocks that are still pending.
    fn open_next(&mut self) -> Option<(Cutter, State)> {
        loop {
            let entry = *self.unopened.as_slice().first()?;
            if !self.pending.is_empty() && self.files.has_predecessor(entry) {
                return None;
            }
            self.unopened.next();
            if let Some(opened) = Cutter::open(&self.files, entry) {
                return Some(opened);
            }
        }
    }

    /// Sends a block to the next worker in turn. If that worker's thread could not start, the receiver yields nothing.
    fn hand_out(&mut self, block: Arc<Block>, earlier: State) -> Receiver<Guess> {
        if self.workers.len() < self.workers_max {
            let (worker, jobs) = mpsc::channel();
            let files = Arc::clone(&self.files);
            let selection = Arc::clone(&self.selection);
            let _ = std::thread::Builder::new().name("parser".into()).spawn(move || work(jobs, &files, &selection));
            self.workers.push(worker);
        }
        // Bring the next worker in turn to the front.
        self.workers.rotate_right(1);
        let (reply, guess) = mpsc::channel();
        let _ = self.workers[0].send(Job { block, earlier, reply });
        guess
    }

    /// Returns the correct outcome of the next block. Parses the block here unless a worker guessed its start state
    /// right.
    fn settle(&mut self, block: &Block, progress: Progress) -> Outcome {
        let guess = match progress {
            Progress::Parsed(outcome) => return *outcome,
            Progress::Guessed(guess) => guess.recv().ok(),
            Progress::Unparsed => None,
        };
        let start = self.state.take().expect("the first block of a file is parsed, and leaves a state");
        if let Some(guess) = guess.filter(|guess| guess.start == start) {
            self.misses = 0;
            return guess.outcome;
        }
        self.misses += 1;
        block.parse(start, &self.files, &self.selection, &mut self.rows)
    }
}

impl Iterator for Batches {
    type Item = Result<RecordBatch, ArrowError>;

    fn next(&mut self) -> Option<Self::Item> {
        while self.pending.len() < self.pending_max {
            let has_block = self.cut_block();
            if !has_block {
                break;
            }
        }
        // Read one block further ahead with each block that the query takes.
        self.pending_max = (self.pending_max + 1).min(self.workers_max * BLOCKS_PER_WORKER);
        let Some((block, progress)) = self.pending.pop_front() else {
            self.files.lock().is_complete = true;
            return None;
        };
        let Outcome { rows, messages, counted, end } = self.settle(&block, progress);
        self.counted.add(counted);
        self.files.record(block.entry, &self.counted, end.planner.plan(), block.is_last());
        if block.is_last() {
            self.counted = Counted::default();
        }
        // If the same file is still being cut, later guesses start from this newer state.
        if let Some((cutter, latest)) = &mut self.open
            && cutter.entry == block.entry
        {
            latest.clone_from(&end);
        }
        self.state = Some(end);
        let start = self.received_at;
        self.received_at += messages;
        Some(rows.and_then(|rows| received_from(start, rows)))
    }
}

/// The loop of a worker thread.
fn work(jobs: Receiver<Job>, files: &Files, selection: &Selection) {
    let mut rows = MessageRows::default();
    for Job { block, earlier, reply } in jobs {
        let start = block.guess_start(earlier, files);
        let outcome = block.parse(start.clone(), files, selection, &mut rows);
        if reply.send(Guess { start, outcome }).is_err() {
            return;
        }
    }
}
