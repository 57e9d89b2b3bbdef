//! `metlog query-worker`: the process that `metlog up` spawns to run queries. Hidden, since nothing else can use it:
//! its standard input is the channel to the server.
use crate::startup::sinks::open_url;
use metlog_query::{Launch, Opened, run_worker};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

/// What a worker needs to open the warehouse's store. May contain secrets, and is sent over the channel.
#[derive(Debug, Serialize, Deserialize)]
struct Store {
    url: String,
    options: Vec<(String, String)>,
}

/// How the server starts this command.
pub fn launch(url: &str, options: &[(String, String)]) -> Launch {
    let store = Store { url: url.to_owned(), options: options.to_vec() };
    Launch {
        // The running binary itself, even if the file at its path has since been replaced.
        program: PathBuf::from("/proc/self/exe"),
        arguments: vec!["query-worker".into()],
        // The allocator must not commit a gibibyte up front: the worker's memory limit would not see it being used.
        environment: vec![("MIMALLOC_ARENA_EAGER_COMMIT".into(), "0".into())],
        store: serde_json::to_value(store).unwrap_or_default(),
    }
}

/// Runs queries until the server is gone.
pub fn run() -> ExitCode {
    match run_worker(open, Arc::new(metlog_listener::decode_segment)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("query-worker: {error}");
            ExitCode::FAILURE
        }
    }
}

fn open(store: &Value) -> Result<Opened, String> {
    let Store { url, options } = Store::deserialize(store).map_err(|error| error.to_string())?;
    let store = open_url(&url, &options).map_err(|failure| failure.to_string())?;
    Ok(Opened { store: store.objects, prefix: store.prefix })
}
