//! `metlog query --from-files`: runs SQL on log files.
//!
//! Normally each query scans the files directly. With `--data`, or if a scan cannot answer the queries, the lines are
//! first stored as Parquet files in a private warehouse. A listener inside this process does that.
use super::kept::Kept;
use super::recipe::Recipe;
use super::report;
use super::scratch::Scratch;
use super::session::{self, Read, Session};
use super::sources::Sources;
use crate::arguments::QueryOptions;
use crate::commands::replay::progress_bar;
use crate::commands::{is_stdin, query};
use crate::config::Config;
use crate::failure::Failure;
use crate::output::logs;
use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use indicatif::ProgressBar;
use metlog_engine::MessageSource;
use metlog_logs::files::FileTable;
use regex::Regex;
use std::collections::BTreeSet;
use std::io::{IsTerminal, stdin, stdout};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use tokio::runtime::Runtime;
use tokio::signal::unix::SignalKind;

/// Runs the queries on the files.
///
/// # Errors
/// If a query fails, or a file cannot be read. In the latter case, the results from the other files are printed first.
pub(crate) fn query(mut options: QueryOptions) -> Result<(), Failure> {
    let mut files = std::mem::take(&mut options.files.from_files);
    // `--from-files` takes any number of values, so it also swallows a query that follows the file names.
    if options.sql.is_none() && options.file.is_none() && files.len() > 1 {
        let is_query = |last: &mut PathBuf| last.to_string_lossy().contains(char::is_whitespace) && !last.exists();
        options.sql = files.pop_if(is_query).map(|query| query.to_string_lossy().into_owned());
    }
    let asks_stdin = options.file.as_deref().or(options.sql.as_deref().map(Path::new)).is_none_or(is_stdin);
    if asks_stdin && files.iter().any(|file| is_stdin(file)) {
        return Err(Failure::usage("stdin cannot have both the lines and the query: pass SQL, or -f FILE"));
    }
    let scratch = Scratch::new()?;
    let reads_only_messages = query::check(&mut options, scratch.path())?;
    let data = options.files.data.as_deref();
    let mut recipe = Recipe::new(&options.files.template, options.server.config.as_deref())?;
    let sources = Sources::find(&files, &scratch, data, false)?;
    recipe.set_files(&sources);
    // Scan directly only if the queries are known to read just the table `messages`. Log lines may hold counters, and
    // only a listener can turn these into rows of `metrics`. The interactive prompt's queries are not known in advance,
    // so it gets a listener too. Storing and indexing the rows also pays off over several queries.
    if reads_only_messages && data.is_none() && !recipe.needs_listener(&sources) {
        return scan(&options, &sources, &recipe, &scratch);
    }
    let mut kept = data.map(|data| Kept::open(data, scratch.user, &sources, &recipe)).transpose()?;
    let config = session::config(kept.as_ref().map(Kept::path), &scratch, session::ANY_PORT, &recipe)?;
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
    query::run(&options).and(read.outcome)
}

/// Reads the files into the warehouse with a private listener, whose threads and memory are freed before this returns.
fn store(config: Config, sources: &Sources) -> Result<Read, Failure> {
    let runtime = Runtime::new().map_err(Failure::failed)?;
    let session = Session::start(config, &runtime)?;
    runtime.block_on(async {
        match session.read(sources).await {
            Ok(read) => session.store().await.map(|()| read),
            Err(failure) => {
                session.discard().await;
                Err(failure)
            }
        }
    })
}

/// Runs the queries directly on the files. Prints the results, and then the report about each file.
fn scan(options: &QueryOptions, sources: &Sources, recipe: &Recipe, scratch: &Scratch) -> Result<(), Failure> {
    let table = recipe.table()?;
    // If there are no rows at all, and some files could not be read, skip the queries and report only the failures.
    let has_rows = table.scan(&[], None).flatten().any(|rows| rows.num_rows() > 0);
    let mut answered = Ok(());
    if has_rows || table.findings().failures.is_empty() {
        // Show the bar only if stdout is a terminal. A pipe may lead to a pager, which the bar would draw over. Output
        // to a file already shows progress, as a count of rows.
        let bar = if stdout().is_terminal() { progress_bar() } else { ProgressBar::hidden() };
        bar.set_length(sources.bytes());
        let messages = Arc::new(Messages { table: table.clone(), bar: bar.clone() });
        answered = query::run_on(options, scratch.path(), messages, &bar);
        bar.finish_and_clear();
    }
    if (sources.are_small() || recipe.drops_messages()) && !table.findings().is_complete {
        // The query stopped early or skipped lines, so the counts of lines for the report are incomplete. A full scan
        // completes them, which is quick for small files. It is also needed if a privacy rule can drop messages: a
        // dropped message changes the exit status, which must not depend on how far the query has read.
        table.scan(&[], None).for_each(drop);
    }
    let findings = table.findings();
    report::files(sources, &findings.summaries, &findings.failures);
    findings.warnings.iter().for_each(|warning| logs::say(warning));
    if !findings.is_complete && findings.has_skipped {
        logs::say("all lines were searched, but these counts are of the first ones");
    } else if !findings.is_complete {
        logs::say("the query ended before all lines were read, so these counts are of the first ones");
    }
    let refused = findings.refused.iter().map(|(reason, count)| report::rejected(reason, *count));
    answered.and(report::outcome(findings.failures.into_iter().chain(refused)))
}

/// Presents the files to the query engine as the table `messages`, and moves the progress bar as they are read.
struct Messages {
    table: FileTable,
    bar: ProgressBar,
}

impl MessageSource for Messages {
    fn read(
        &self,
        columns: &[usize],
        keys: Option<&BTreeSet<String>>,
        texts: Option<&Regex>,
    ) -> Box<dyn Iterator<Item = Result<RecordBatch, ArrowError>>> {
        let bar = self.bar.clone();
        let table = self.table.clone();
        let rows = match texts {
            Some(texts) => table.search(columns, keys, texts),
            None => table.scan(columns, keys),
        };
        Box::new(rows.inspect(move |_| bar.set_position(table.bytes_read())))
    }
}
