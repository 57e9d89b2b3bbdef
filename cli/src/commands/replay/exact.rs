//! Shipping that neither skips nor duplicates anything, even if the shipper or server is killed.
//!
//! Datagrams are sent in windows. A window is recorded first, then sent until the server's count for this sender shows
//! that all of it arrived; then the positions advance. After a kill, the recorded window is rebuilt from the same bytes
//! with the same sequence numbers, so the server rejects whatever it already has as duplicates. It remembers a sender's
//! last 1,024 numbers, and a window has far fewer. The only acknowledgement is the server's count, which grows by one
//! per sequence number.
use super::follow::{Follower, Turn};
use super::metlog_line::is_metlog_json;
use super::outgoing::{Counts, Outgoing};
use super::pack::{Origin, Packed, Packer};
use super::rate_limit::RateLimit;
use super::source::Line;
use super::state::{Part, Position, State, StateFile};
use super::template::Template;
use super::{logger_of, now};
use crate::arguments::ReplayOptions;
use crate::client::arrival::{Arrival, Row};
use crate::client::transport::Transport;
use crate::failure::Failure;
use crate::output::logs;
use metlog_schemas::metlog_json::{Decoder, kind_of};
use metlog_schemas::rows::MessageRows;
use std::path::Path;
use std::time::{Duration, Instant};

/// Maximum datagrams in flight: few enough for Linux's default receive buffer of 208 KiB, and far fewer than the 1,024
/// sequence numbers that a listener remembers.
const WINDOW_DATAGRAMS: usize = 64;
/// How often idle files are polled.
const POLL: Duration = Duration::from_millis(200);
/// Datagrams in flight are considered lost once the server's count has not changed for this long.
const QUIET: Duration = Duration::from_millis(300);
/// The same timeout, for when a late datagram does no harm.
const QUIET_NEW: Duration = Duration::from_millis(50);
/// Rounds without progress after which the count can no longer be trusted.
const ROUNDS_IDLE_MAX: u32 = 5;
/// Each round starts this many datagrams further into the window.
const TURN: usize = 7;
/// Initial and maximum delay between attempts.
const AGAIN_FIRST: Duration = Duration::from_millis(50);
const AGAIN_MOST: Duration = Duration::from_secs(5);
/// After this long, warn that the server is not accepting anything.
const SAY_AFTER: Duration = Duration::from_secs(5);
/// Unless it is following files, a replay gives up after this long without success.
const GIVE_UP_AFTER: Duration = Duration::from_secs(60);

/// Ships the files.
///
/// # Errors
/// If a file or the state cannot be read or written, or the server accepts nothing for a minute; rerunning the command
/// resumes where it left off.
pub fn run(
    options: &ReplayOptions,
    state: &Path,
    transport: Transport,
    arrival: Arrival,
    origin: Origin,
) -> Result<Shipped, Failure> {
    let mut shipping = Shipping::start(options, state, transport, arrival, origin)?;
    shipping.resume()?;
    while shipping.step()? {}
    let heartbeat = shipping.packer.heartbeat(now());
    shipping.send(&heartbeat);
    Ok(Shipped { counts: shipping.counts, datagrams: shipping.datagrams })
}

/// What was sent, and is known to have arrived.
#[derive(Debug, Clone, Copy)]
pub struct Shipped {
    /// Line counts.
    pub counts: Counts,
    /// Includes those without a sequence number.
    pub datagrams: u64,
}

struct Shipping<'o> {
    options: &'o ReplayOptions,
    transport: Transport,
    arrival: Arrival,
    origin: Origin,
    packer: Packer,
    template: Template,
    file: StateFile,
    state: State,
    /// The state on disk is out of date.
    is_dirty: bool,
    /// Each with its index in the state.
    followers: Vec<(usize, String, Follower)>,
    json: Decoder,
    rate_limit: RateLimit,
    counts: Counts,
    datagrams: u64,
    started: Instant,
}

/// Datagrams that are sent together.
#[derive(Default)]
struct Window {
    packed: Vec<(usize, Packed)>,
    /// Datagrams without a sequence number; sent only once.
    raw: Vec<Vec<u8>>,
}

impl<'o> Shipping<'o> {
    fn start(
        options: &'o ReplayOptions,
        path: &Path,
        transport: Transport,
        arrival: Arrival,
        mut origin: Origin,
    ) -> Result<Shipping<'o>, Failure> {
        let refused = |error: std::io::Error| Failure::failed(format!("--state: {}: {error}", path.display()));
        let (file, state) = StateFile::open(path, origin.sender).map_err(refused)?;
        origin.sender = state.sender().map_err(refused)?;
        let mut followers = Vec::new();
        for named in &options.files {
            if named.as_os_str() == "-" {
                return Err(Failure::usage("--state works only with files, not with stdin"));
            }
            let known = state.files.iter().position(|position| position.path == *named);
            let position = known.map(|at| &state.files[at]);
            let follower =
                Follower::resume(named, position, options.follow).map_err(|error| unreadable(named, &error))?;
            let logger = options.logger.clone().unwrap_or_else(|| logger_of(named));
            followers.push((known.unwrap_or(usize::MAX), logger, follower));
        }
        let packer = Packer::new(&origin, state.sequence);
        let (template, rate_limit) = (Template::new(&options.template, &options.r#type), RateLimit::new(options.rate));
        let mut shipping = Shipping {
            options,
            transport,
            arrival,
            origin,
            packer,
            template,
            file,
            state,
            is_dirty: false,
            followers,
            json: Decoder::default(),
            rate_limit,
            counts: Counts::default(),
            datagrams: 0,
            started: Instant::now(),
        };
        shipping.place_new_files();
        Ok(shipping)
    }

    /// Adds new files to the state.
    fn place_new_files(&mut self) {
        for (at, (place, _, follower)) in self.followers.iter_mut().enumerate() {
            if *place == usize::MAX {
                let path = &self.options.files[at];
                let position = follower.position();
                *place = self.state.files.len();
                self.state.files.push(position.unwrap_or_else(|| Position {
                    path: path.clone(),
                    device: 0,
                    inode: 0,
                    offset: 0,
                    head: Default::default(),
                    tail: Default::default(),
                }));
            }
        }
    }

    /// Resends whatever may have been sent before this process started.
    fn resume(&mut self) -> Result<(), Failure> {
        let parts = self.state.sent.clone();
        let mut window = Window::default();
        for part in &parts {
            let Some(at) = self.followers.iter().position(|(place, ..)| *place == part.file) else {
                let path =
                    self.state.files.get(part.file).map_or_else(String::new, |file| file.path.display().to_string());
                return Err(Failure::usage(format!("--state: {path} is partly sent: include it in the file list")));
            };
            self.packer.begin(part.start);
            let (mut line, mut out) = (Line::default(), Vec::new());
            while self.followers[at].2.offset() < part.end {
                let next = self.followers[at].2.next(&mut line, Some(part.end));
                let Some(end) = next.map_err(|error| unreadable(&self.options.files[at], &error))? else { break };
                match self.outgoing(at, &line) {
                    Some(outgoing) => {
                        let fits = self.packer.push_into_one(now(), &outgoing, end);
                        self.counts.too_large += u64::from(!fits);
                    }
                    None => window.raw.extend(self.raw(&line)),
                }
            }
            self.packer.pass(part.end);
            self.packer.close(&mut out);
            window.packed.extend(out.into_iter().map(|packed| (at, packed)));
        }
        if window.packed.is_empty() {
            return Ok(());
        }
        self.deliver(&window, false)?;
        self.confirm(&window);
        Ok(())
    }

    /// Ships one window or waits for one. Returns false when there is nothing left.
    fn step(&mut self) -> Result<bool, Failure> {
        let bases = self.positions();
        let window = self.gather()?;
        if window.packed.is_empty() {
            self.save_if_dirty()?;
            return self.turn();
        }
        // A file is identified by the bytes read from it, which may not have been there before.
        for (at, (base, now)) in bases.into_iter().zip(self.positions()).enumerate() {
            if let (Some(base), Some(now)) = (base, now) {
                let place = self.followers[at].0;
                self.state.files[place] = Position { head: now.head, ..base };
            }
        }
        let part =
            |(at, packed): &(usize, Packed)| Part { file: self.followers[*at].0, start: packed.start, end: packed.end };
        self.state.sent = window.packed.iter().map(part).collect();
        self.save()?;
        let messages = self.counts.messages();
        self.deliver(&window, true)?;
        self.confirm(&window);
        self.rate_limit.wait(messages, self.started.elapsed()).into_iter().for_each(std::thread::sleep);
        Ok(true)
    }

    fn positions(&self) -> Vec<Option<Position>> {
        self.followers.iter().map(|(.., follower)| follower.position()).collect()
    }

    /// Collects lines until the window is full or none are left.
    fn gather(&mut self) -> Result<Window, Failure> {
        let mut window = Window::default();
        let (mut line, mut out) = (Line::default(), Vec::new());
        for at in 0..self.followers.len() {
            let path = &self.options.files[at];
            if !self.followers[at].2.is_intact().map_err(|error| unreadable(path, &error))? {
                continue;
            }
            self.packer.begin(self.followers[at].2.offset());
            while window.packed.len() < WINDOW_DATAGRAMS {
                let next = self.followers[at].2.next(&mut line, None);
                let Some(end) = next.map_err(|error| unreadable(path, &error))? else { break };
                match self.outgoing(at, &line) {
                    Some(outgoing) => {
                        let fits = self.packer.push(now(), &outgoing, end, &mut out);
                        self.counts.too_large += u64::from(!fits);
                    }
                    None => {
                        window.raw.extend(self.raw(&line));
                        self.packer.pass(end);
                    }
                }
                window.packed.extend(out.drain(..).map(|packed| (at, packed)));
            }
            self.packer.close(&mut out);
            window.packed.extend(out.drain(..).map(|packed| (at, packed)));
        }
        Ok(window)
    }

    /// The message for a line; `None` if the line is sent as is, without a sequence number.
    fn outgoing(&mut self, at: usize, line: &Line) -> Option<Outgoing> {
        let text = line.bytes.trim_ascii_end();
        if line.is_cut() || !is_metlog_json(text) {
            let logger = self.followers[at].1.clone();
            return Some(self.template.message(&line.bytes, &logger, now(), &mut self.counts));
        }
        self.counts.json += 1;
        let mut rows = MessageRows::default();
        let row = self.json.decode(text, &mut rows).ok().filter(|row| kind_of(row).is_none());
        self.counts.statistics += u64::from(row.is_none());
        row.map(|row| Outgoing { message: row.to_message(now()), has_origin: true, is_json: true })
    }

    fn raw(&self, line: &Line) -> Option<Vec<u8>> {
        Some(line.bytes.trim_ascii_end().to_vec())
    }

    /// Decides what to do when no file has a line.
    fn turn(&mut self) -> Result<bool, Failure> {
        let (mut waits, mut goes_on) = (false, false);
        for ((.., follower), path) in self.followers.iter_mut().zip(&self.options.files) {
            let failed = |error| unreadable(path, &error);
            match follower.turn().map_err(failed)? {
                Turn::Again => goes_on = true,
                Turn::Switch => {
                    follower.switch().map_err(failed)?;
                    goes_on = true;
                }
                Turn::Wait => waits = true,
                Turn::Done => (),
            }
        }
        if waits && !goes_on {
            std::thread::sleep(POLL);
        }
        Ok(waits || goes_on)
    }

    /// Sends a window until the server has accepted all its datagrams. `is_new`: none of it was sent before.
    ///
    /// Each sequence number is accepted once, so when the count has grown by the window's size, all of it has arrived.
    fn deliver(&mut self, window: &Window, is_new: bool) -> Result<(), Failure> {
        let mut patience = Patience::new(self.options.follow);
        let (base, all) = (self.row(&mut patience)?, window.packed.len() as u64);
        let due = if is_new { base.datagrams } else { self.state.sequence } + all;
        for raw in &window.raw {
            self.send(raw);
        }
        let (mut has, mut idle) = (base.datagrams, 0);
        let (mut last, mut silence) = (base, Patience::new(self.options.follow));
        for round in 0.. {
            // If the count cannot reach the expected value, the server lacks earlier datagrams or has forgotten us.
            if has + all < due || has > due || idle >= ROUNDS_IDLE_MAX {
                break;
            }
            // Vary the order each round, since network loss may follow a pattern.
            let turn = round * TURN % window.packed.len();
            let (later, first) = window.packed.split_at(turn);
            first.iter().chain(later).for_each(|(_, packed)| self.send(&packed.bytes));
            let row = self.settle(&mut patience, QUIET_NEW, |row| row.datagrams >= due)?;
            if row.datagrams == due {
                return Ok(());
            }
            // Nothing arrived, so it may all be in flight, and `deliver_anew` would count it as its own.
            if row == last {
                silence.again(&self.untaken())?;
                continue;
            }
            (last, silence) = (row, Patience::new(self.options.follow));
            idle = if row.datagrams == has { idle + 1 } else { 0 };
            has = row.datagrams;
        }
        self.deliver_anew(window)
    }

    /// Sends a window that the server may already have any part of: every datagram must arrive, if only as a duplicate.
    fn deliver_anew(&mut self, window: &Window) -> Result<(), Failure> {
        // Datagrams still in flight must not be mistaken for those sent now.
        std::thread::sleep(QUIET);
        let mut patience = Patience::new(self.options.follow);
        let (mut at, mut chunk) = (0, window.packed.len());
        while at < window.packed.len() {
            let part = &window.packed[at..(at + chunk).min(window.packed.len())];
            let base = self.row(&mut patience)?;
            let (had, all) = (base.datagrams + base.duplicates, part.len() as u64);
            part.iter().for_each(|(_, packed)| self.send(&packed.bytes));
            let row = self.settle(&mut patience, QUIET, |row| row.datagrams + row.duplicates >= had + all)?;
            match (row.datagrams + row.duplicates).saturating_sub(had) {
                0 => patience.again(&self.untaken())?,
                come if come < all => patience = Patience::new(self.options.follow),
                _ => {
                    patience = Patience::new(self.options.follow);
                    at += part.len();
                    continue;
                }
            }
            chunk = (chunk / 2).max(1);
        }
        Ok(())
    }

    /// Send errors do not matter: the server's count shows what has arrived.
    fn send(&mut self, datagram: &[u8]) {
        if self.transport.send(datagram).is_err()
            && let Ok(transport) = Transport::open(&self.options.to)
        {
            self.transport = transport;
            let _ = self.transport.send(datagram);
        }
    }

    fn untaken(&self) -> String {
        let (address, to) = (self.arrival.address(), &self.options.to);
        format!(
            "{address} is not receiving the data sent to {to}: check that it listens there and that the signing keys match"
        )
    }

    /// The server's count, as soon as it is available.
    fn row(&self, patience: &mut Patience) -> Result<Row, Failure> {
        loop {
            match self.arrival.row(self.origin.sender) {
                Ok(row) => return Ok(row),
                Err(failure) => patience.again(&failure.to_string())?,
            }
        }
    }

    /// The server's count, once it is as expected or has not changed for a while.
    fn settle(
        &self,
        patience: &mut Patience,
        quiet: Duration,
        is_enough: impl Fn(&Row) -> bool,
    ) -> Result<Row, Failure> {
        let (mut last, mut changed) = (Row::default(), Instant::now());
        let mut wait = Duration::from_millis(1);
        loop {
            let row = self.row(patience)?;
            if is_enough(&row) || (row == last && changed.elapsed() > quiet) {
                return Ok(row);
            }
            if row != last {
                (last, changed) = (row, Instant::now());
            }
            std::thread::sleep(wait);
            wait = (wait * 2).min(Duration::from_millis(20));
        }
    }

    /// Advances the positions once the server has the window.
    fn confirm(&mut self, window: &Window) {
        self.state.sequence += window.packed.len() as u64;
        self.datagrams += (window.packed.len() + window.raw.len()) as u64;
        self.state.sent.clear();
        for (at, position) in self.positions().into_iter().enumerate() {
            if let Some(position) = position.filter(|_| window.packed.iter().any(|(of, _)| *of == at)) {
                self.state.files[self.followers[at].0] = position;
            }
        }
        self.is_dirty = true;
    }

    fn save_if_dirty(&mut self) -> Result<(), Failure> {
        if self.is_dirty { self.save() } else { Ok(()) }
    }

    fn save(&mut self) -> Result<(), Failure> {
        self.is_dirty = false;
        self.file.save(&self.state).map_err(|error| Failure::failed(format!("--state: cannot be written: {error}")))
    }
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("{}: {error}", path.display()))
}

/// How long to keep trying without success.
struct Patience {
    follows: bool,
    began: Instant,
    wait: Duration,
    has_spoken: bool,
}

impl Patience {
    fn new(follows: bool) -> Patience {
        Patience { follows, began: Instant::now(), wait: AGAIN_FIRST, has_spoken: false }
    }

    fn again(&mut self, why: &str) -> Result<(), Failure> {
        let elapsed = self.began.elapsed();
        if !self.follows && elapsed > GIVE_UP_AFTER {
            let hint = "progress is saved in the state file; run the same command to resume";
            return Err(Failure::failed(format!("{why}; {hint}")));
        }
        if elapsed > SAY_AFTER && !self.has_spoken {
            self.has_spoken = true;
            logs::say(&format!("{why}; retrying"));
        }
        std::thread::sleep(self.wait);
        self.wait = (self.wait * 2).min(AGAIN_MOST);
        Ok(())
    }
}
