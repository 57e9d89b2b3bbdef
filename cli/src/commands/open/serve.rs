//! `metlog open`: serves the web UI while the files are read and indexed.
//!
//! The files are read by a listener. Here it runs inside this process, and stores the rows in a private warehouse that
//! the web UI queries.
use super::kept::Kept;
use super::recipe::Recipe;
use super::scratch::Scratch;
use super::session::{self, Read, Session};
use super::sources::Sources;
use crate::arguments::{OpenOptions, ServerOptions};
use crate::client::ApiClient;
use crate::commands::{print, query_worker};
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::server;
use crate::startup::signals::Signals;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use chrono::DateTime;
use futures::future::BoxFuture;
use metlog_daemon::startup::port_owner::account_of_client;
use metlog_daemon::startup::reload::Reloader;
use metlog_engine::{Hot, HotRows};
use metlog_listener::Listener;
use metlog_logs::files::Lag;
use metlog_model::time::SECOND;
use metlog_server::Server;
use serde::Deserialize;
use serde_json::json;
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::signal::unix::SignalKind;
use tokio::sync::SetOnce;

const RANGE: &str = "select min(timestamp)::bigint as first, max(timestamp)::bigint as last from messages";
/// After all files have been read, how often to check that rows can still be stored.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The row of [`RANGE`].
#[derive(Deserialize)]
struct RangeRow {
    first: Option<i64>,
    last: Option<i64>,
}

/// Reads the files, and serves the web UI until a signal stops the command.
///
/// # Errors
/// If none of the files can be read, or the address is in use.
pub(crate) fn run(options: &OpenOptions) -> Result<(), Failure> {
    let scratch = Scratch::new()?;
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let data = options.data.as_deref();
    let mut recipe = Recipe::new(&options.template, options.config.as_deref())?;
    let sources = Sources::find(&options.files, &scratch, data, options.follow)?;
    recipe.set_files(&sources);
    let kept = data.map(|data| Kept::open(data, scratch.user, &sources, &recipe)).transpose()?;
    let config = session::config(kept.as_ref().map(Kept::path), &scratch, options.http, &recipe)?;
    let mut server = runtime.block_on(server::bind(&config))?;
    let accounts = served_accounts(scratch.user);
    server.ports().check_accounts(move |from, to| account_of_client(from, to).is_some_and(|it| accounts.contains(&it)));
    let address = server.addresses().first().copied().unwrap_or(options.http);
    let session = Session::start(config, &runtime)?;
    let listener = session.listener.clone();
    let rows = Arc::new(Rows { hot: metlog_http::hot_rows(&listener), listener, read: SetOnce::new() });
    let awaited = Arc::clone(&rows);
    server.ports().hold_queries_until(async move {
        awaited.read.wait().await;
    });
    let mut opened = Opened { options, address, sources, session, rows, kept };
    runtime.block_on(async {
        let served = opened.serve(server, &recipe, &scratch).await;
        served.and(opened.close().await)
    })
}

/// Returns the IDs of the local users who may connect: `user`, root (who can read the files anyway), and under `sudo`
/// the invoking user, whose browser will open the link.
fn served_accounts(user: u32) -> Vec<u32> {
    let behind_sudo = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
    [user, 0].into_iter().chain(behind_sudo).collect()
}

/// The state of a running `metlog open`: the files, and the listener that reads them.
struct Opened<'o> {
    options: &'o OpenOptions,
    address: SocketAddr,
    sources: Sources,
    session: Session,
    rows: Arc<Rows>,
    /// The directory given as `--data`, if any.
    kept: Option<Kept>,
}

impl Opened<'_> {
    async fn serve(&mut self, server: Server, recipe: &Recipe, scratch: &Scratch) -> Result<(), Failure> {
        let Session { config, listener, warehouse } = &self.session;
        let pool = query_worker::pool(config, warehouse.folder.clone(), Some(self.rows.clone()), None, None)?;
        let reloader = Reloader::new(config)?;
        let _servers =
            server::serve(server, config, server::Role::Listener(listener), Some(pool), warehouse.clone(), &reloader)?;
        // The link to the web UI has the time range of the messages. Large files get an early link with estimated
        // times. Small files are read first, so their link is exact.
        let link = if !self.sources.are_small() && self.session.has_rows_before_the_end().await {
            self.link(recipe.table()?.estimated_times())
        } else {
            self.read_all().await?
        };
        let mut signals = Signals::new().map_err(Failure::failed)?;
        scratch.leave_to_caller(&[SignalKind::interrupt(), SignalKind::terminate()]);
        let ending = if self.kept.is_some() { "" } else { ", and leaves nothing behind" };
        // Stdout may be closed; that is no reason to exit.
        let _ = print(&format!(
            "Open {link}\n\
             or run: metlog query --server {} \"select count(*) from messages\"\n\
             Ctrl-C stops it{ending}.\n",
            self.address
        ));
        tokio::select! {
            () = signals.next() => Ok(()),
            failed = self.go_on() => failed,
        }
    }

    /// Finishes reading if necessary, and then keeps checking that rows can be stored. Returns only on failure.
    async fn go_on(&mut self) -> Result<(), Failure> {
        if !self.rows.read.initialized() {
            logs::say("until all lines are read, pages are partial and the API waits");
            logs::say(&format!("all lines are read: {}", self.read_all().await?));
        }
        Err(self.session.failure(CHECK_INTERVAL).await)
    }

    /// Waits until all files are read, and starts following them if `--follow` is given. Returns a link whose time
    /// range covers all messages, even from earlier runs.
    async fn read_all(&mut self) -> Result<String, Failure> {
        let Read { messages, files, outcome } = self.session.read(&self.sources).await?;
        // This function runs only once, so setting the value cannot fail.
        let _ = self.rows.read.set((messages, files));
        if let Err(failure) = outcome {
            if messages == 0 {
                return Err(failure);
            }
            _ = failure.report();
        }
        if self.options.follow {
            self.kept.as_mut().map(Kept::follow).transpose()?;
            self.session.follow(&self.sources);
        }
        let times = stored_times(self.address).await.unwrap_or_else(|failure| {
            logs::say(&format!("the web UI starts on the last hour: {failure}"));
            None
        });
        Ok(self.link(times))
    }

    /// Returns the URL of the messages page for these times, rounded outwards to whole seconds. The range has no end
    /// with `--follow`, or if the last time is not a valid date.
    fn link(&self, times: Option<RangeInclusive<i64>>) -> String {
        let page = format!("http://{}/messages", self.address);
        let Some(times) = times else { return page };
        let text = |micros: i64| DateTime::from_timestamp_micros(micros).map(|time| time.format("%FT%TZ"));
        match (text(*times.start()), text(times.end().saturating_add(SECOND))) {
            (Some(first), Some(last)) if !self.options.follow => format!("{page}?from={first}&to={last}"),
            (Some(first), _) => format!("{page}?from={first}"),
            (None, _) => page,
        }
    }

    /// Stops the listener. With `--data`, first stores all rows if the reading has finished. An unfinished reading is
    /// resumed by a later run on the same files.
    async fn close(self) -> Result<(), Failure> {
        let Some((mut kept, (messages, files))) = self.kept.zip(self.rows.read.get()) else {
            self.session.discard().await;
            return Ok(());
        };
        self.session.store().await?;
        // If lines were received after the first reading, as with `--follow`, the positions in `files` are outdated,
        // and must not be recorded.
        let has_read_on = self.session.listener.ledger().received > *messages;
        kept.finish((!has_read_on).then_some(files.as_slice()))
    }
}

async fn stored_times(address: SocketAddr) -> Result<Option<RangeInclusive<i64>>, Failure> {
    let client = ApiClient::new(&ServerOptions { server: Some(address.to_string()), ..ServerOptions::default() })?;
    let response = client.post("/api/sql", &json!({ "query": RANGE }), "application/x-ndjson").await?;
    let RangeRow { first, last } = client.successful(response).await?.json().await.map_err(Failure::failed)?;
    Ok(first.zip(last).map(|(first, last)| first..=last))
}

/// The listener's unstored rows, as queries see them. Marks results as partial until all files have been read.
struct Rows {
    /// Reads the rows that the listener has received, but not yet stored in the warehouse.
    hot: Arc<dyn Hot>,
    listener: Listener,
    /// The number of messages and the position in each file. Set once all files have been read.
    read: SetOnce<(u64, Vec<Lag>)>,
}

impl Hot for Rows {
    fn rows(&self) -> BoxFuture<'_, Result<HotRows, ArrowError>> {
        self.hot.rows()
    }

    fn senders(&self) -> Result<RecordBatch, ArrowError> {
        self.hot.senders()
    }

    fn backlog(&self) -> Option<String> {
        if self.read.initialized() {
            return None;
        }
        let files = self.listener.files().files;
        let bytes: u64 = files.iter().map(|file| file.bytes).sum();
        let unread: u64 = files.iter().map(|file| file.lag_bytes).sum();
        Some(format!("the files are still being read ({} % so far)", 100 * (bytes - unread) / bytes.max(1)))
    }
}
