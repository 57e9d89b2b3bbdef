//! `metlog query`: runs SQL, PromQL or a report on the running server, or directly on a warehouse. Results are printed
//! as they arrive.
mod prompt;
mod promql;
mod report;
mod statements;

use super::read_all;
use crate::arguments::QueryOptions;
use crate::client::{ApiClient, TextOffset, root_cause, runtime};
use crate::config;
use crate::failure::Failure;
use crate::output::logs;
use crate::output::terminal::Escaping;
use crate::startup::server::{engine_config, spill};
use crate::startup::sinks::open_url;
use arrow::array::{AsArray, RecordBatch};
use arrow::buffer::Buffer;
use arrow::datatypes::SchemaRef;
use arrow::error::ArrowError;
use arrow::ipc::reader::StreamDecoder;
use console::Term;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use metlog_engine::output::{Format, Options as Layout, Writer};
use metlog_engine::{Engine, MessageSource, Permissions};
use metlog_reports::arguments::Arguments;
use metlog_reports::parameter::Filled;
use metlog_reports::saved::Library;
use metlog_reports::tables::ReportTables;
use reqwest::{Response, StatusCode};
use serde_json::json;
use statements::{Statement, statements};
use std::collections::BTreeMap;
use std::io::{BufWriter, IsTerminal, Write, stdin, stdout};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Runtime;

/// The header with which the server marks a result that omits unreadable data.
const PARTIAL: &str = "metlog-partial";

/// The time limit for queries on log files, which is practically unlimited. Such a query takes time in proportion to
/// the files' size, and holds up no other user.
const FILES_TIME_MAX: Duration = Duration::from_secs(7 * 86_400);

/// How often progress is drawn.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(200);

/// How much output is collected for one write to a terminal, and to a file or a pipe.
const TERMINAL_BUFFER_BYTES: usize = 8 << 10;
const FILE_BUFFER_BYTES: usize = 64 << 10;

/// The first bytes of the JSON error line with which the server ends a response if the query fails after rows were
/// sent.
const ERROR_START: &[u8] = br#"{"error":{"#;
/// The maximum length of the server's error line.
const ERROR_BYTES_MAX: usize = 8 << 10;

/// Runs the queries and prints their results, or prompts for queries.
///
/// # Errors
/// If a query fails. The message has the error's line and column in the SQL, if they are known.
pub(crate) fn run(options: &QueryOptions) -> Result<(), Failure> {
    require_readable_output(options)?;
    run_with(options, &runtime()?, &Source::from_options(options)?, &|| printer(options))
}

/// Like [`run`], but the table `messages` is read from `messages`.
///
/// The engine needs a warehouse anyway, so `empty_directory` serves as an empty one. `reading` is the progress bar of
/// the input, which is removed before the first row is printed.
///
/// # Errors
/// If a query fails.
pub(crate) fn run_on(
    options: &QueryOptions,
    empty_directory: &Path,
    messages: Arc<dyn MessageSource>,
    reading: &ProgressBar,
) -> Result<(), Failure> {
    let engine = without_rows(empty_directory, options)?.with_messages(messages);
    let source =
        Source { place: Place::Warehouse(Box::new(engine)), is_strict: true, arguments: options.report.arguments() };
    let runtime = Runtime::new().map_err(Failure::failed)?;
    run_with(options, &runtime, &source, &|| Printer { reading: reading.clone(), ..printer(options) })
}

fn require_readable_output(options: &QueryOptions) -> Result<(), Failure> {
    if !options.format.is_text() && stdout().is_terminal() {
        let name = options.format.name();
        return Err(Failure::usage(format!("{name} is a binary format: redirect stdout to a file")));
    }
    Ok(())
}

fn run_with(
    options: &QueryOptions,
    runtime: &Runtime,
    source: &Source,
    printer: &dyn Fn() -> Printer,
) -> Result<(), Failure> {
    if let Some(name) = &options.report.report {
        let mut printer = printer();
        runtime.block_on(report::run(source, name, &mut printer))?;
        return printer.finish();
    }

    let text = match (&options.sql, &options.file) {
        (Some(sql), _) if sql != "-" => sql.clone(),
        (None, Some(file)) => text_of(file)?,
        (None, None) if stdin().is_terminal() && options.promql.is_promql => {
            return Err(Failure::usage("no expression given: pass PromQL, -f FILE, or `-` for stdin"));
        }
        (None, None) if stdin().is_terminal() => return prompt::run(runtime, source, printer),
        _ => text_of(Path::new("-"))?,
    };
    if options.promql.is_promql {
        let mut printer = printer();
        promql::run(source, &text, &options.promql, &mut printer)?;
        return printer.finish();
    }
    let queries = statements(&text);
    if queries.is_empty() {
        return Err(Failure::usage("no query given: pass SQL, -f FILE, or `-` for stdin"));
    }
    source.arguments.check(&text, now()).map_err(misused)?;
    for query in &queries {
        let mut printer = printer();
        runtime.block_on(source.run(query, &mut printer))?;
        printer.finish()?;
    }
    Ok(())
}

/// Plans the queries on an empty warehouse, so that a mistake is reported before any log file is read. Returns true if
/// the queries are known not to read metrics.
///
/// Queries from a file or a pipe are moved into `options.sql`, since a pipe can be read only once.
///
/// # Errors
/// The errors that running the queries would give.
pub(crate) fn check(options: &mut QueryOptions, empty_directory: &Path) -> Result<bool, Failure> {
    require_readable_output(options)?;
    let text = match (&options.sql, &options.file) {
        _ if options.promql.is_promql => return Ok(false),
        (Some(sql), _) if sql != "-" => sql.clone(),
        (None, Some(file)) => text_of(file)?,
        (None, None) if stdin().is_terminal() => return Ok(false),
        _ => text_of(Path::new("-"))?,
    };
    let runtime = runtime()?;
    let engine = without_rows(empty_directory, options)?;
    let arguments = options.report.arguments();
    arguments.check(&text, now()).map_err(misused)?;
    let mut reads_metrics = false;
    for query in statements(&text) {
        let (filled, frame) = arguments.fill(query.text, now()).map_err(misused)?;
        let engine = engine.clone().with_frame(frame);
        // Only plan the query, with `explain`: running it on an empty warehouse could fail although it is valid. If
        // planning fails, the prefix has shifted the error's position. So start the query without it, to get the true
        // position.
        let explained = format!("explain format indent {}", filled.sql);
        match runtime.block_on(async { engine.query(&explained).await?.collect().await }) {
            Ok(plans) => reads_metrics |= plans.iter().any(scans_metrics),
            Err(_) => {
                let started = runtime.block_on(async { engine.query(&filled.sql).await.map(drop) });
                started.map_err(|error| refused(&as_written(error, &filled), query.place))?;
            }
        }
    }
    options.sql = Some(text);
    Ok(!reads_metrics)
}

/// Whether the output of `explain` scans the table `metrics`, or the table that lists the metrics' series.
fn scans_metrics(plans: &RecordBatch) -> bool {
    let texts = plans.columns().iter().filter_map(|column| column.as_string_opt::<i32>()).flatten().flatten();
    let mut tables = texts.flat_map(|text| text.split("TableScan: ").skip(1)).filter_map(|it| it.split(' ').next());
    tables.any(|table| table.contains("metric"))
}

/// Creates an engine over an empty warehouse, for queries on log files.
fn without_rows(empty_directory: &Path, options: &QueryOptions) -> Result<Engine, Failure> {
    let url = reqwest::Url::from_directory_path(empty_directory);
    let url = url.map_err(|()| Failure::failed(format!("{} is no absolute path", empty_directory.display())))?;
    warehouse(url.as_str(), options, Some(FILES_TIME_MAX))
}

/// Creates the printer for one result.
fn printer(options: &QueryOptions) -> Printer {
    Printer {
        format: options.format,
        layout: layout(options),
        writer: None,
        progress: progress(),
        reading: ProgressBar::hidden(),
    }
}

/// Returns a spinner that counts the rows written. The spinner is hidden if the rows themselves go to the terminal.
fn progress() -> ProgressBar {
    let style = ProgressStyle::with_template("{spinner} {human_pos} rows in {elapsed}");
    let Some(style) = style.ok().filter(|_| !stdout().is_terminal()) else { return ProgressBar::hidden() };
    let bar = ProgressBar::new_spinner().with_style(style).with_finish(ProgressFinish::AndClear);
    // Redraw on a timer only if stdout is a file. A pipe may lead to a pager, which must not be drawn over.
    if std::fs::metadata("/proc/self/fd/1").is_ok_and(|out| out.is_file()) {
        bar.enable_steady_tick(PROGRESS_INTERVAL);
    }
    bar
}

fn text_of(file: &Path) -> Result<String, Failure> {
    let failed = |error: &dyn std::fmt::Display| Failure::failed(format!("{}: {error}", file.display()));
    let bytes = read_all(file).map_err(|error| failed(&error))?;
    String::from_utf8(bytes).map_err(|error| failed(&error))
}

/// Returns the layout of tables, which are as wide as `--width` says, or else as the terminal. Without either, as in a
/// file or a pipe, the width is unlimited.
fn layout(options: &QueryOptions) -> Layout {
    let terminal = Term::stdout();
    let columns = || terminal.size_checked().map(|(_, columns)| usize::from(columns)).filter(|columns| *columns > 0);
    let width = options.width.or_else(|| terminal.is_term().then(columns).flatten());
    Layout { width, ..Layout::default() }
}

/// Consumes a result.
pub(crate) trait Take {
    /// Receives the result's schema, before any rows.
    ///
    /// # Errors
    /// If the consumer fails, as when the output cannot be written.
    fn begin(&mut self, schema: &SchemaRef) -> Result<(), Failure>;
    /// Receives a batch of rows.
    ///
    /// # Errors
    /// If the consumer fails, as when the output cannot be written.
    fn rows(&mut self, batch: &RecordBatch) -> Result<(), Failure>;
}

/// Runs the queries of one command.
pub(crate) struct Source {
    place: Place,
    /// True if a partial result is a failure.
    is_strict: bool,
    arguments: Arguments,
}

/// Where queries run.
enum Place {
    /// On a running server.
    Server(ApiClient),
    /// In this process, on a warehouse or on log files.
    Warehouse(Box<Engine>),
}

impl Source {
    fn from_options(options: &QueryOptions) -> Result<Source, Failure> {
        let place = match &options.warehouse {
            Some(url) => Place::Warehouse(Box::new(warehouse(url, options, None)?)),
            None => Place::Server(ApiClient::new(&options.server)?),
        };
        // Only a person at the prompt is sure to see that a result is partial.
        let has_query = options.sql.is_some() || options.file.is_some() || options.report.report.is_some();
        let is_prompt = !has_query && stdin().is_terminal();
        let is_strict = options.strict || !(options.partial || is_prompt);
        Ok(Source { place, is_strict, arguments: options.report.arguments() })
    }

    /// Runs one query, and passes the result to `take`.
    ///
    /// # Errors
    /// If the query fails or its result is incomplete.
    pub(crate) async fn run(&self, query: &Statement<'_>, take: &mut impl Take) -> Result<(), Failure> {
        // An argument may be meant for another of the command's queries.
        let arguments = self.arguments.used_by(query.text);
        let engine = match &self.place {
            Place::Server(server) => return on_server(server, self.is_strict, query, &arguments, take).await,
            Place::Warehouse(engine) => engine,
        };
        let (filled, frame) = arguments.fill(query.text, now()).map_err(misused)?;
        let engine = Engine::clone(engine).with_frame(frame);
        let refused = |error| refused(&as_written(error, &filled), query.place);
        let everything = Permissions::everything();
        let started = engine.query_within(&filled.sql, &everything, engine.config().time_max, self.is_strict);
        let mut answer = started.await.map_err(refused)?.into_export();

        take.begin(&answer.schema())?;
        while let Some(batch) = answer.next().await {
            take.rows(&batch.map_err(refused)?)?;
        }
        if let Some(reason) = answer.partial() {
            say_partial(&reason);
        }
        Ok(())
    }
}

/// Runs a query on a server. The rows are transferred as Arrow, which is lossless and leaves all formatting to the
/// client.
async fn on_server(
    server: &ApiClient,
    is_strict: bool,
    query: &Statement<'_>,
    arguments: &Arguments,
    take: &mut impl Take,
) -> Result<(), Failure> {
    let mut body = body_of(arguments, is_strict);
    body["query"] = json!(query.text);
    let response = server.post("/api/sql", &body, Format::Arrow.media_type()).await?;
    received(server, is_strict, response, query.place, take).await
}

/// Returns the body of a request for rows. It has only the keys that are needed, since an older server refuses them.
fn body_of(arguments: &Arguments, is_strict: bool) -> serde_json::Value {
    let mut body = json!({ "strict": is_strict });
    for (key, text) in [("from", &arguments.from), ("to", &arguments.to), ("zone", &arguments.zone)] {
        if let Some(text) = text {
            body[key] = json!(text);
        }
    }

    let mut values: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for (name, value) in &arguments.values {
        values.entry(name).or_default().push(value);
    }
    if !values.is_empty() {
        body["values"] = json!(values);
    }
    body
}

/// Passes on the rows of a response, or fails with its error. `place` is where the query starts.
async fn received(
    server: &ApiClient,
    is_strict: bool,
    response: Response,
    place: TextOffset,
    take: &mut impl Take,
) -> Result<(), Failure> {
    if !response.status().is_success() {
        let lacks_rows = is_strict && response.status() == StatusCode::SERVICE_UNAVAILABLE;
        let failure = server.error_at(response, place).await;
        let advice = "For the rows at hand, add --partial";
        return Err(if lacks_rows { Failure::failed(format!("{failure}. {advice}")) } else { failure });
    }
    if let Some(reason) = response.headers().get(PARTIAL) {
        say_partial(&String::from_utf8_lossy(reason.as_bytes()));
    }
    stream(response, take).await.map_err(|failed| match failed {
        Cut::Taking(failure) => failure,
        Cut::Short(why) => Failure::failed(format!("{}: the result is truncated: {why}", server.address())),
    })
}

fn say_partial(reason: &str) {
    logs::say(&format!("partial result: {reason}"));
}

/// Why a streamed result ended early.
enum Cut {
    /// The consumer of the rows failed.
    Taking(Failure),
    /// The response broke off or was invalid, for this reason.
    Short(String),
}

/// Passes rows to `take` as they arrive, buffering at most one batch. The last `ERROR_BYTES_MAX` bytes are held back
/// until more arrive, since they may be the server's error line instead of Arrow data.
async fn stream(mut response: Response, take: &mut impl Take) -> Result<(), Cut> {
    let mut rows = Decoding { decoder: StreamDecoder::new(), has_begun: false };
    let mut bytes = Vec::new();
    loop {
        match response.chunk().await {
            Ok(Some(chunk)) => bytes.extend_from_slice(&chunk),
            Ok(None) => break,
            Err(error) => return Err(Cut::Short(reason(&bytes).unwrap_or_else(|| root_cause(&error)))),
        }
        let last = bytes.split_off(bytes.len().saturating_sub(ERROR_BYTES_MAX));
        rows.add(std::mem::replace(&mut bytes, last), take)?;
    }
    rows.add(bytes, take)?;
    rows.decoder.finish().map_err(|error| Cut::Short(error.to_string()))?;
    if rows.has_begun { Ok(()) } else { Err(Cut::Short("it is empty".to_owned())) }
}

/// Extracts the error message from the last bytes of a result that the server has cut short.
fn reason(bytes: &[u8]) -> Option<String> {
    let start = bytes.windows(ERROR_START.len()).rposition(|window| window == ERROR_START)?;
    let line: serde_json::Value = serde_json::from_slice(&bytes[start..]).ok()?;
    line["error"]["message"].as_str().map(str::to_owned)
}

/// An Arrow stream that is being received.
struct Decoding {
    decoder: StreamDecoder,
    has_begun: bool,
}

impl Decoding {
    fn add(&mut self, bytes: Vec<u8>, take: &mut impl Take) -> Result<(), Cut> {
        let mut buffer = Buffer::from_vec(bytes);
        while !buffer.is_empty() {
            let batch = self.decoder.decode(&mut buffer).map_err(|error| Cut::Short(error.to_string()))?;
            if let Some(schema) = self.decoder.schema().filter(|_| !self.has_begun) {
                self.has_begun = true;
                take.begin(&schema).map_err(Cut::Taking)?;
            }
            if let Some(batch) = batch {
                take.rows(&batch).map_err(Cut::Taking)?;
            }
        }
        Ok(())
    }
}

fn warehouse(url: &str, options: &QueryOptions, time_max: Option<Duration>) -> Result<Engine, Failure> {
    let config = config::look_into(options.server.config.as_deref())?;
    if let Some(folder) = config::local_directory(url)
        && !folder.is_dir()
    {
        return Err(Failure::failed(format!("--warehouse: no such directory: {}", folder.display())));
    }
    super::query_worker::promql_settings(&config).install();
    let mut limits = engine_config(&config);
    limits.time_max = time_max.unwrap_or(limits.time_max);
    let spill = spill(&config);
    // Use the configured store options only if `url` has the same scheme as the configured warehouse, since S3's
    // options do not fit Azure.
    let parquet = config.sinks.parquet;
    let scheme = |url: &str| url.split(':').next().map(str::to_owned);
    let meant = if scheme(url) == parquet.url.as_deref().and_then(scheme) { parquet.options } else { Vec::new() };
    let store = open_url(url, &meant)?;
    let library = Library::new(Arc::clone(&store.objects), store.prefix.clone(), store.folder.clone());
    let reports = Arc::new(ReportTables::new(config.web.reports, library));
    let engine = Engine::new(limits, store.objects, store.prefix, None).map_err(Failure::failed)?;
    let engine = engine.with_reports(reports, Some(metlog_promql::evaluate));
    Ok(store.folder.into_iter().fold(engine.with_spill(Some(spill)), Engine::with_directory))
}

fn now() -> i64 {
    chrono::Utc::now().timestamp_micros()
}

/// Converts the error for an invalid argument.
fn misused(error: metlog_engine::Error) -> Failure {
    Failure::usage(error.message)
}

/// Moves an error's position from the filled-in query to the one that was written.
fn as_written(mut error: metlog_engine::Error, filled: &Filled) -> metlog_engine::Error {
    error.position = error.position.map(|(line, column)| filled.place(line, column));
    error
}

fn refused(error: &metlog_engine::Error, place: TextOffset) -> Failure {
    match error.position {
        Some((line, column)) => Failure::failed(format!("{}: {}", place.plus(line, column), error.message)),
        None => Failure::failed(&error.message),
    }
}

/// Writes a result to stdout.
pub(crate) struct Printer {
    format: Format,
    layout: Layout,
    writer: Option<Writer<BufWriter<Box<dyn Write>>>>,
    progress: ProgressBar,
    /// The progress bar of the query's input, which is cleared before rows are printed.
    reading: ProgressBar,
}

impl Printer {
    /// Writes the end of the result, and flushes stdout.
    ///
    /// # Errors
    /// If stdout cannot be written to.
    pub(crate) fn finish(self) -> Result<(), Failure> {
        self.reading.finish_and_clear();
        self.progress.finish_and_clear();
        let Some(writer) = self.writer else { return Ok(()) };
        let mut out = writer.finish().map_err(unprintable)?;
        let newline = if self.format == Format::Json { "\n" } else { "" };
        out.write_all(newline.as_bytes()).and_then(|()| out.flush()).map_err(|error| Failure::output(&error))
    }
}

impl Take for Printer {
    fn begin(&mut self, schema: &SchemaRef) -> Result<(), Failure> {
        metlog_engine::notes(schema).for_each(logs::say);
        // Escape control characters only for a terminal. Files and pipes get the exact bytes.
        let out = stdout().lock();
        let buffer_bytes = if out.is_terminal() { TERMINAL_BUFFER_BYTES } else { FILE_BUFFER_BYTES };
        let out: Box<dyn Write> = if out.is_terminal() { Box::new(Escaping::new(out)) } else { Box::new(out) };
        let out = BufWriter::with_capacity(buffer_bytes, out);
        self.writer = Some(Writer::with_options(self.format, schema, out, self.layout).map_err(unprintable)?);
        Ok(())
    }

    fn rows(&mut self, batch: &RecordBatch) -> Result<(), Failure> {
        if !self.reading.is_finished() {
            self.reading.finish_and_clear();
        }
        self.progress.inc(batch.num_rows() as u64);
        self.writer.as_mut().map_or(Ok(()), |writer| writer.write(batch)).map_err(unprintable)
    }
}

fn unprintable(error: ArrowError) -> Failure {
    // The CSV and Parquet writers keep only the text of an I/O error, so a closed pipe is recognised by its message.
    let closed = std::io::Error::from(nix::errno::Errno::EPIPE);
    if error.to_string().contains(&closed.to_string()) { Failure::output(&closed) } else { Failure::failed(error) }
}
