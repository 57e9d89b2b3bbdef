//! The commands that take log files as they are: `metlog open`, `metlog query --from-files` and `metlog import`.
//!
//! `sources` finds the files, and `report` says what became of them. The first two commands run a listener of their own
//! (`session`), which has no sockets, in a directory that `scratch` removes, or one that is `kept`. The third ships as
//! `replay --state` does.
mod kept;
mod report;
mod scratch;
mod session;
mod sources;

use super::{print, query_worker, replay};
use crate::arguments::{ImportOptions, OpenOptions, QueryOptions, ReplayOptions, ServerOptions};
use crate::client::ApiClient;
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use crate::startup::server;
use crate::startup::signals::Signals;
use kept::Kept;
use metlog_daemon::startup::port_owner::account_of_client;
use metlog_daemon::startup::reload::Reloader;
use metlog_logs::parse::Format;
use metlog_server::Server;
use scratch::Scratch;
use serde_json::{Value, json};
use session::{Read, Session};
use sources::Sources;
use std::io::{IsTerminal, stdin};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::signal::unix::SignalKind;

/// The whole seconds around all messages.
const RANGE: &str = "select to_char(min(timestamp), '%Y-%m-%dT%H:%M:%SZ') as first, \
                     to_char(max(timestamp) + interval '1 second', '%Y-%m-%dT%H:%M:%SZ') as last from messages";

/// Reads the files, and serves the web UI until it is stopped.
///
/// # Errors
/// If none of the files can be read, or the address is in use.
pub fn run(options: &OpenOptions) -> Result<(), Failure> {
    let scratch = Scratch::new()?;
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let data = options.data.as_deref();
    let sources = Sources::find(&options.files, &scratch, data, options.follow)?;
    let mut kept = data.map(|data| Kept::open(data, scratch.user, &sources, &options.template)).transpose()?;
    let config = session::config(kept.as_ref().map(Kept::path), &scratch, options.http, &sources, &options.template)?;
    // An address that is in use must not cost the time of reading.
    let mut server = runtime.block_on(server::bind(&config))?;
    let accounts = served_accounts(scratch.user);
    server.ports().check_accounts(move |from, to| account_of_client(from, to).is_some_and(|it| accounts.contains(&it)));
    let session = Session::start(config, &runtime)?;
    let Read { messages, files, outcome } = runtime.block_on(session.read(&sources))?;
    let served = runtime.block_on(async {
        if let Err(failure) = outcome {
            if messages == 0 {
                return Err(failure);
            }
            failure.report();
        }
        if options.follow {
            kept.as_mut().map(Kept::follow).transpose()?;
            session.follow(&sources);
        }
        serve(server, &session, &scratch, options).await
    });
    let Some(mut kept) = kept else {
        runtime.block_on(session.discard());
        return served;
    };
    runtime.block_on(session.store())?;
    let has_read_on = session.listener.ledger().received > messages;
    served.and(kept.finish((!has_read_on).then_some(files.as_slice())))
}

/// The user, root, who can read the files anyway, and under `sudo` the user whose browser will open the link.
fn served_accounts(user: u32) -> Vec<u32> {
    let behind_sudo = std::env::var("SUDO_UID").ok().and_then(|id| id.parse().ok());
    [user, 0].into_iter().chain(behind_sudo).collect()
}

async fn serve(server: Server, session: &Session, scratch: &Scratch, options: &OpenOptions) -> Result<(), Failure> {
    let Session { config, listener, warehouse } = session;
    let address = server.addresses().first().copied().unwrap_or(options.http);
    let hot = metlog_server::hot_rows(listener);
    let pool = query_worker::pool(config, warehouse.folder.clone(), Some(hot), None)?;
    let _servers =
        server::serve(server, config, Some(listener), Some(pool), warehouse.clone(), &Reloader::new(config)?)?;
    let range = range(address, options.follow).await.unwrap_or_else(|failure| {
        logs::say(&format!("the web UI starts on the last hour: {failure}"));
        String::new()
    });
    let mut signals = Signals::new().map_err(Failure::failed)?;
    scratch.leave_to_caller(&[SignalKind::interrupt(), SignalKind::terminate()]);
    let ending = if options.data.is_some() { "" } else { ", and leaves nothing behind" };
    // Stdout may be closed; that is no reason to exit.
    let _ = print(&format!(
        "Open http://{address}/messages{range}\n\
         or run: metlog query --server {address} \"select count(*) from messages\"\n\
         Ctrl-C stops it{ending}.\n"
    ));
    tokio::select! {
        () = signals.next() => Ok(()),
        failure = session.failure(Duration::from_millis(250)) => Err(failure),
    }
}

/// The parameters that put the web UI on the time of the messages, also of those that an earlier run has read.
async fn range(address: SocketAddr, is_open_ended: bool) -> Result<String, Failure> {
    let client = ApiClient::new(&ServerOptions { server: Some(address.to_string()), ..ServerOptions::default() })?;
    let response = client.post("/api/sql", &json!({ "query": RANGE }), "application/x-ndjson").await?;
    if !response.status().is_success() {
        return Err(client.error(response).await);
    }
    let row: Value = response.json().await.map_err(Failure::failed)?;
    Ok(match (row["first"].as_str(), row["last"].as_str()) {
        (Some(first), Some(last)) if !is_open_ended => format!("?from={first}&to={last}"),
        (Some(first), _) => format!("?from={first}"),
        _ => String::new(),
    })
}

/// Stores the files, and runs the queries on that warehouse.
///
/// # Errors
/// If a query fails. If a file cannot be read, the results are printed first.
pub fn query(mut options: QueryOptions) -> Result<(), Failure> {
    let mut files = std::mem::take(&mut options.files.from_files);
    // `--from-files` takes all the words that a shell makes of a pattern, and so the query after them too.
    if options.sql.is_none() && options.file.is_none() && files.len() > 1 {
        let is_query = |last: &mut PathBuf| last.to_string_lossy().contains(char::is_whitespace) && !last.exists();
        options.sql = files.pop_if(is_query).map(|query| query.to_string_lossy().into_owned());
    }
    let asks_stdin = options.file.as_deref().or(options.sql.as_deref().map(Path::new)).is_none_or(super::is_stdin);
    if asks_stdin && files.iter().any(|file| super::is_stdin(file)) {
        return Err(Failure::usage("stdin cannot have both the lines and the query: pass SQL, or -f FILE"));
    }
    let scratch = Scratch::new()?;
    super::query::check(&mut options, scratch.path())?;
    let data = options.files.data.as_deref();
    let sources = Sources::find(&files, &scratch, data, false)?;
    let mut kept = data.map(|data| Kept::open(data, scratch.user, &sources, &options.files.template)).transpose()?;
    let data = kept.as_ref().map(Kept::path);
    let config = session::config(data, &scratch, session::ANY_PORT, &sources, &options.files.template)?;
    options.warehouse = Some(config.sinks.parquet.require_url()?.to_owned());
    let read = store(config, &sources)?;
    if let Some(kept) = &mut kept {
        kept.finish(Some(&read.files))?;
    }
    if read.messages == 0 && read.outcome.is_err() {
        return read.outcome;
    }
    if asks_stdin && stdin().is_terminal() {
        // At the prompt, Ctrl-C cancels a query.
        scratch.leave_to_caller(&[SignalKind::interrupt()]);
    }
    super::query::run(&options).and(read.outcome)
}

/// The listener's threads and memory are free when this returns.
fn store(config: Config, sources: &Sources) -> Result<Read, Failure> {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let session = Session::start(config, &runtime)?;
    runtime.block_on(async {
        let read = session.read(sources).await?;
        session.store().await.map(|()| read)
    })
}

/// Sends the files to a running server, until it has confirmed every line.
///
/// # Errors
/// If a file cannot be read, or the server accepts nothing for a minute.
pub fn import(options: ImportOptions) -> Result<(), Failure> {
    let ImportOptions { to, server, logger, service, mut template, state, files } = options;
    let scratch = Scratch::new()?;
    let sources = Sources::find(&files, &scratch, None, false)?;
    template.input_format.get_or_insert(Format::Auto);
    let r#type = template.input(Format::Auto).parse.r#type;
    let files = sources.files.clone();
    let options = ReplayOptions {
        to,
        server,
        rate: 0,
        r#type,
        logger,
        service,
        template,
        dry_run: false,
        follow: false,
        state,
        files,
    };
    let temporary = scratch.path().join("state");
    let shipped = replay::ship(&options, options.state.as_deref().unwrap_or(&temporary))?;
    report::files(&sources, &shipped.follower.summaries(), &Vec::from_iter(shipped.follower.problems().clone()));
    replay::unverified(shipped.unnumbered).iter().for_each(|remark| logs::say(&remark.to_string()));
    report::outcome(shipped.follower.problems().iter().cloned())
}
