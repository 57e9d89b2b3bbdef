//! `metlog top`: the threads that poll the server, handle keys and signals, and draw.
//!
//! Events update a single model ([`model`]), and the screen is redrawn from scratch afterwards ([`screen`]). Only
//! [`poll`] and this file touch the terminal or the network.
//!
//! **Invariant.** No escape sequence from the server reaches the terminal. Senders choose their own names, so
//! [`mod@sample`] and [`poll`] sanitise every string as it is read.
mod grid;
mod keys;
mod model;
mod once;
mod poll;
mod sample;
mod screen;
#[cfg(test)]
mod tests;

use super::print;
use crate::arguments::TopOptions;
use crate::client::{ApiClient, runtime};
use crate::failure::Failure;
use model::{Event, Model};
use poll::{SAMPLE_EVERY, follow, rows, sample};
use ratatui::crossterm::event::{self, Event as Input};
use std::io::{IsTerminal, stdout};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};
use tokio::signal::unix::{SignalKind, signal};

/// How often the keyboard thread checks whether it is still needed.
const KEYS_WAIT: Duration = Duration::from_millis(200);

/// Shows the live screen until the user quits, or prints the tables once with `--once`.
///
/// # Errors
/// If there is no terminal or, with `--once`, no server.
pub(crate) fn run(options: &TopOptions) -> Result<(), Failure> {
    let server = ApiClient::new(&options.server)?;
    if options.once {
        return print_once(&server);
    }
    if !stdout().is_terminal() {
        return Err(Failure::usage("stdout is not a terminal; use `metlog top --once`"));
    }
    let has_colour = std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let mut model = Model::new(server.address(), has_colour);
    let (sender, events) = channel();
    spawn("ask", {
        let sender = sender.clone();
        move || ask(server, &sender)
    })?;
    // From here on, a panic in any thread restores the terminal first.
    let mut terminal = ratatui::try_init().map_err(Failure::failed)?;
    let outcome = spawn("keys", move || keys(&sender)).and_then(|()| show(&mut terminal, &mut model, &events));
    let restored = ratatui::try_restore().map_err(Failure::failed);
    outcome.and(restored)
}

fn spawn(name: &str, work: impl FnOnce() + Send + 'static) -> Result<(), Failure> {
    thread::Builder::new().name(name.to_owned()).spawn(work).map(drop).map_err(Failure::failed)
}

fn show(terminal: &mut ratatui::DefaultTerminal, model: &mut Model, events: &Receiver<Event>) -> Result<(), Failure> {
    loop {
        terminal.draw(|frame| screen::draw(frame, model)).map_err(Failure::failed)?;
        // Apply all pending events before drawing again.
        let Ok(first) = events.recv() else { return Ok(()) };
        for event in std::iter::once(first).chain(events.try_iter()) {
            if model.update(event) {
                return Ok(());
            }
        }
    }
}

/// Forwards key and resize events until the receiver is gone.
fn keys(events: &Sender<Event>) {
    loop {
        let event = match event::poll(KEYS_WAIT).and_then(|is_there| is_there.then(event::read).transpose()) {
            Ok(None) | Ok(Some(Input::FocusGained | Input::FocusLost | Input::Mouse(_) | Input::Paste(_))) => continue,
            Ok(Some(Input::Key(key))) => Event::Key(key),
            Ok(Some(Input::Resize(..))) => Event::Resized,
            // The terminal is gone.
            Err(_) => Event::Told,
        };
        let is_end = matches!(event, Event::Told);
        if events.send(event).is_err() || is_end {
            return;
        }
    }
}

/// Polls the server, and turns signals into an event. An uncaught signal would leave the terminal in raw mode.
fn ask(server: ApiClient, events: &Sender<Event>) {
    let Ok(runtime) = runtime() else { return };
    runtime.block_on(async {
        let told = async {
            let kinds = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup(), SignalKind::quit()];
            let signals = kinds.into_iter().filter_map(|kind| signal(kind).ok());
            let waits = signals.map(|mut signal| Box::pin(async move { signal.recv().await }));
            futures::future::select_all(waits).await;
        };
        tokio::select! {
            () = told => drop(events.send(Event::Told)),
            () = follow(server, events.clone()) => (),
        }
    });
}

/// Takes two samples to get rates, and prints each table once.
fn print_once(server: &ApiClient) -> Result<(), Failure> {
    let (sender, events) = channel();
    let mut model = Model::new(server.address(), false);
    runtime()?.block_on(async {
        let started = Instant::now();
        let first = sample(server, started).await?;
        model.update(Event::Sample(Box::new(first)));
        tokio::join!(rows(server, &sender), tokio::time::sleep(2 * SAMPLE_EVERY));
        let second = sample(server, started).await?;
        model.update(Event::Sample(Box::new(second)));
        Ok::<(), Failure>(())
    })?;
    for event in events.try_iter() {
        model.update(event);
    }
    print(&once::written(&model))
}
