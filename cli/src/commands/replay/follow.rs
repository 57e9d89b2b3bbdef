//! `replay --state`: sends the files' lines window by window, and saves the position after each window that the server
//! has confirmed.
//!
//! The command ends at the end of the files. With `--follow`, it runs forever and reports problems as they appear.
use super::deliver::Delivery;
use super::report::{self, Totals};
use super::{now, origin, parse_options, progress_bar, rate_limit, show_progress, transport};
use crate::arguments::ReplayOptions;
use crate::client::arrival::Arrival;
use crate::commands::{is_stdin, print};
use crate::failure::Failure;
use crate::output::logs;
use indicatif::ProgressBar;
use metlog_logs::files::{self, Follower};
use metlog_logs::parse::{Remark, Throttle};
use metlog_logs::ship::{Error, Now, Shipper};
use metlog_model::wire::limits::DATAGRAM_BYTES_JUMBO;
use std::collections::BTreeSet;
use std::time::Instant;

/// The most log files that are kept open is the process's limit of file descriptors divided by this number.
const DESCRIPTOR_FRACTION: usize = 2;

/// The outcome of shipping, once the server has confirmed everything.
pub(crate) struct Shipped {
    /// The reader of the files, which holds the counts and problems for each file.
    pub follower: Follower,
    /// The number of lines that were counters or timers. They are sent without a sequence number, so the server cannot
    /// confirm them.
    pub unnumbered: u64,
}

/// Ships the files, and reports the lines that were not understood.
///
/// # Errors
/// As for [`ship`], and if a line was truncated or a file was left unread.
pub(super) fn run(options: &ReplayOptions) -> Result<(), Failure> {
    let Shipped { follower, unnumbered } = ship(options)?;
    let finished = report::finish(options, &follower.parsers()[0], unnumbered);
    match Vec::from_iter(follower.problems().iter().map(String::as_str)).as_slice() {
        [] => finished,
        problems => Err(Failure::failed(problems.join("; "))),
    }
}

/// Sends the files until the server has confirmed every window. The positions are kept in the state file, if any.
///
/// # Errors
/// If a file or the state cannot be read or written, or the server accepts nothing for a minute. Running the command
/// again resumes at the saved position.
pub(crate) fn ship(options: &ReplayOptions) -> Result<Shipped, Failure> {
    let origin = origin()?;
    let transport = transport(options)?;
    let Some(arrival) = Arrival::from_options(&options.server, &options.to)? else {
        let who = if options.state.is_some() { "--state" } else { "an import" };
        let hint = "no local server listens there, so --server ADDR is required";
        return Err(Failure::usage(format!("{who} needs to verify delivery to {}: {hint}", options.to)));
    };
    if options.files.iter().any(|file| is_stdin(file)) {
        return Err(Failure::usage("--state works only with files, not with stdin"));
    }
    let paths = options.files.clone();
    let follow = options.follow;
    let encoding = options.template.encoding.unwrap_or_default();
    let inputs = vec![files::Input { paths, exclude: Vec::new(), encoding, parse: parse_options(options) }];
    let open_max = metlog_net::raise_descriptor_limit() / DESCRIPTOR_FRACTION;
    let files = files::Options { inputs, excluded: Vec::new(), follow, open_max };
    let mut shipper = Shipper::open(options.state.as_deref(), files, origin).map_err(failure)?;
    shipper.follower.set_services([options.service.clone()]);
    shipper.follower.set_keys([options.template.keys()]);
    let address = arrival.address().to_owned();
    // Each datagram and each confirmation has a fixed cost, so both cover more lines where that is safe: straight into
    // the server's socket on this host. A limited rate needs small windows to be even.
    let is_unhindered = transport.is_local() && options.rate == 0;
    let receive_buffer = is_unhindered.then(|| arrival.receive_buffer(&options.to)).flatten();
    if receive_buffer.is_some() {
        shipper.set_datagram_bytes(DATAGRAM_BYTES_JUMBO);
    }
    let mut delivery = Delivery::new(options, transport, arrival, &shipper.origin, receive_buffer);
    let started = Instant::now();
    let mut totals = Totals::default();
    let mut reporter = Reporter::default();
    let bar = if follow { ProgressBar::hidden() } else { progress_bar() };
    loop {
        let window = shipper.next_window(Now { wall: now(), monotonic: Instant::now() }).map_err(failure)?;
        let is_idle = window.is_none();
        if let Some(window) = window {
            delivery.deliver(window)?;
            totals.unnumbered += window.unnumbered.len() as u64;
            totals.messages += (window.batches.iter().map(Vec::len).sum::<usize>() + window.unnumbered.len()) as u64;
            totals.datagrams += (window.batches.len() + window.unnumbered.len()) as u64;
            shipper.confirm();
            if !bar.is_hidden() {
                show_progress(&bar, &shipper.follower.lags());
            }
        }
        shipper.follower.take_notices().iter().for_each(|notice| logs::say(notice));
        if follow {
            let parser = &shipper.follower.parsers()[0];
            let problems = shipper.follower.problems().iter().cloned().chain(report::hint(options, parser)).collect();
            reporter.report(problems, report::remarks(parser, totals.unnumbered));
        } else if is_idle {
            break;
        }
        let wait = if is_idle {
            Some(shipper.follower.rest())
        } else {
            rate_limit::wait(options.rate, totals.messages, started.elapsed())
        };
        wait.into_iter().for_each(std::thread::sleep);
    }
    bar.finish_and_clear();
    let parser = &shipper.follower.parsers()[0];
    let summary = report::summary(options, &totals, &parser.counts, started.elapsed().as_secs_f64());
    print(&format!("{summary}; {address} received everything\n"))?;
    Ok(Shipped { follower: shipper.follower, unnumbered: totals.unnumbered })
}

fn failure(error: Error) -> Failure {
    match error {
        Error::State { .. } => Failure::failed(format!("--state: {error}")),
        Error::PartlySent(_) => Failure::usage(format!("--state: {error}")),
        Error::Scan(_) => Failure::failed(error),
    }
}

/// Reports each problem with a file once, when it appears. Remarks about lines recur, and are throttled.
#[derive(Default)]
struct Reporter {
    problems: BTreeSet<String>,
    throttle: Throttle,
}

impl Reporter {
    fn report(&mut self, problems: BTreeSet<String>, remarks: Vec<Remark>) {
        problems.difference(&self.problems).for_each(|problem| logs::say(problem));
        self.problems = problems;
        for remark in remarks.iter().filter(|remark| self.throttle.admits(remark, Instant::now())) {
            logs::say(&remark.to_string());
        }
    }
}
