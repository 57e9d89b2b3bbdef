//! Starts a listener: opens the data directory and the sockets, builds the pipeline, and starts the threads and tasks.
//!
//! - The pipeline writes input to the journal, and turns the input into rows. Its outbox holds the finished segments
//!   until the sinks have them.
//! - Exactly one sink is the store. A *delivery* is the task that feeds one sink.
//! - The pipeline keeps buffers for each worker, by number.
//! - [`Inner`] is the running listener's state, which all clones of the [`Listener`] share.
use crate::clock::{self, SystemClock};
use crate::config::{Config, Options};
use crate::delivery::{self, Reports, SinkStates};
use crate::gateway::Gateway;
use crate::inputs::{self, Inputs};
use crate::intake::ending::Barrier;
use crate::intake::scrape::Scrapers;
use crate::intake::server::BoundServer;
use crate::intake::submit::Submit;
use crate::losses::Losses;
use crate::pipeline::Pipeline;
use crate::problems::Problems;
use crate::recovery::{self, Damage};
use crate::sampling::Sampling;
use crate::scheduling::Urgency;
use crate::threads::Threads;
use crate::{Inner, Listener, StartError, TICK, intake};
use metlog_net::PortTls;
use metlog_net::inherited::unused_sockets;
use metlog_sink::{AnySink, Role};
use parking_lot::Mutex;
use std::fs::File;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

impl Listener {
    /// Reads the data folder, binds the sockets and starts accepting messages. Sinks run on `runtime`.
    ///
    /// # Errors
    /// [`StartError`]; nothing is left running.
    pub fn start(
        config: Config,
        options: Options,
        mut sinks: Vec<AnySink>,
        runtime: &Handle,
    ) -> Result<Listener, StartError> {
        let store = find_store(&sinks)?;
        // A gateway needs an HTTP port, and a store that can take other listeners' data. The gateway
        // starts without tokens; `replace_tokens` sets them below.
        let gateway = match store {
            AnySink::Parquet(store) if !config.http.is_empty() => {
                let gateway = Gateway::new(store.relay(), Vec::new(), &config.budget);
                gateway.replace_rules(&config.privacy);
                Some(gateway)
            }
            _ => None,
        };
        let store_name = store.name();
        let sink_names: Vec<&'static str> = sinks.iter().map(AnySink::name).collect();
        let data_error = |source| StartError::Data { folder: config.data.clone(), source };

        // Acquire the files and sockets before any thread starts.
        let sampling = Arc::new(Sampling::open(&config.sampling, &config.data).map_err(StartError::Sampling)?);
        let tls = PortTls::load(config.tls.as_ref()).map_err(|error| StartError::Tls(error.to_string()))?;
        let folder_lock = recovery::lock(&config.data).map_err(data_error)?;
        let Sockets { sources, http, servers, left_out } =
            Sockets::bind(&config, &options, runtime).map_err(StartError::Bind)?;
        // `recovered` is the state that earlier runs left in the data folder, and `damage` counts the parts of the
        // journal that could not be read.
        let (recovered, damage) =
            recovery::open(&config, &options, &sink_names, store_name, clock::wall()).map_err(data_error)?;
        let queues = delivery::open_queues(&config, &mut sinks).map_err(data_error)?;

        // Build the pipeline, and the state around it.
        let workers = Workers::new(sources.len());
        let mut pipeline = Pipeline::new(config, workers.count, recovered, Arc::new(SystemClock::default()));
        pipeline.outbox.set_queues(queues);
        apply_options(&mut pipeline, &options);
        let has_copy_sink = sinks.iter().any(|sink| sink.role() == Role::Copy && sink.needs_copies());
        pipeline.ingest.has_copy_sink.store(has_copy_sink, Ordering::Relaxed);
        let pipeline = Arc::new(pipeline);
        // Install the checks and rules that input must pass before it is journaled.
        pipeline.ingest.admission.replace(&pipeline.config, &options.rules);
        let resources = Resources { sampling, tls, gateway, damage, left_out, folder_lock };
        let mut inner = Inner::new(&pipeline, resources, &sources, &workers, &options, runtime);

        // Start the threads, which is the last step that can fail. Then start the deliveries, and accept requests.
        if let Err(error) = inner.start_threads(sources, &options, runtime) {
            inner.abort_start();
            return Err(StartError::Thread(error));
        }
        inner.start_deliveries(sinks, runtime);
        inner.addresses.extend(http.iter().map(|(address, _)| ("http".to_owned(), address.to_string())));
        inner.addresses.extend(servers.iter().map(|bound| (bound.server.key.to_owned(), bound.address.to_string())));
        let listener = Listener { inner: Arc::new(inner) };
        listener.replace_tokens(pipeline.config.submit.clone(), options.gateway_tokens.clone());
        listener.serve_requests(http, servers, runtime);
        listener.set_scrape_jobs(options.scrape);
        Ok(listener)
    }
}

/// The one sink that is the store.
fn find_store(sinks: &[AnySink]) -> Result<&AnySink, StartError> {
    let mut stores = sinks.iter().filter(|sink| sink.role() == Role::Store);
    match (stores.next(), stores.next()) {
        (Some(store), None) => Ok(store),
        _ => Err(StartError::Store),
    }
}

/// Applies the options that change how rows are kept and synced.
fn apply_options(pipeline: &mut Pipeline, options: &Options) {
    pipeline.sealer.saves_memory = options.saves_memory;
    if options.drops_rows {
        pipeline.sealer.drop_rows();
    }
    pipeline.syncer.is_off.store(options.is_temporary, Ordering::Relaxed);
}

/// The sockets of all inputs, bound but not read yet.
struct Sockets {
    /// The sockets of protocols without a response, such as statsd.
    sources: Vec<intake::Source>,
    /// The HTTP ports, each with its bound address.
    http: Vec<(SocketAddr, TcpListener)>,
    /// The ports of the other protocols that answer requests.
    servers: Vec<BoundServer>,
    /// Warnings about the addresses that are not listened on.
    left_out: Vec<String>,
}

impl Sockets {
    fn bind(config: &Config, options: &Options, runtime: &Handle) -> std::io::Result<Sockets> {
        // The sockets for requests register with the current runtime.
        let _runtime = runtime.enter();
        let mut left_out = Vec::new();
        let sources = intake::bind_all(config, options, &mut left_out)?;
        let http = inputs::bind_http(&config.http)?;
        let servers = intake::server::bind_all(config, &mut left_out)?;
        left_out.extend(unused_sockets());
        for warning in &left_out {
            // The log shows the target, and these warnings concern the listener as a whole.
            tracing::warn!(target: "metlog_listener", "{warning}");
        }
        Ok(Sockets { sources, http, servers, left_out })
    }
}

/// The numbers of the pipeline's workers: first one for each socket, then those for requests, and last one for logs.
struct Workers {
    first_for_requests: usize,
    for_logs: usize,
    count: usize,
}

impl Workers {
    fn new(sockets: usize) -> Workers {
        let for_logs = sockets + intake::submit::WORKERS;
        Workers { first_for_requests: sockets, for_logs, count: for_logs + 1 }
    }
}

/// What start-up has opened or found before the pipeline exists, and hands over to the listener.
struct Resources {
    sampling: Arc<Sampling>,
    tls: PortTls,
    gateway: Option<Arc<Gateway>>,
    damage: Damage,
    left_out: Vec<String>,
    /// The lock that keeps other processes out of the data folder.
    folder_lock: File,
}

impl Inner {
    /// Assembles the listener's state, and starts the task that keeps the sampling strategies up to date.
    fn new(
        pipeline: &Arc<Pipeline>,
        resources: Resources,
        sources: &[intake::Source],
        workers: &Workers,
        options: &Options,
        runtime: &Handle,
    ) -> Inner {
        let Resources { sampling, tls, gateway, damage, left_out, folder_lock } = resources;
        let intake = Threads::default();
        // `Submit` journals the requests that arrive at the HTTP ports and the other servers.
        let submit = Submit::new(pipeline, workers.first_for_requests, intake.end_flag(), sampling.clone(), options);
        let active = pipeline.active.clone();
        let sampling_task = runtime.spawn(sampling.follow(move || active.subscribe()));
        let problems = Arc::<Problems>::default();
        let inputs = Inputs::new(options, workers.for_logs, pipeline.memory.label_cache.clone());
        // This may add to the ledger, so it comes before `ledger_at_start`.
        let losses = Arc::new(Losses::new(pipeline.clone(), inputs.series.clone()));
        Inner {
            sockets: Vec::new(),
            addresses: sources.iter().map(|source| (source.socket.key.to_owned(), source.address.clone())).collect(),
            sinks: SinkStates::default(),
            files: Arc::default(),
            scrapers: Scrapers::new(submit.clone(), inputs.series.clone(), problems.clone(), runtime),
            problems,
            damage,
            ledger_at_start: pipeline.ledger(),
            losses,
            barrier: Barrier::default(),
            submit,
            intake,
            datagrams: Threads::default(),
            clock: Threads::default(),
            // The sampling task is listed with the deliveries, so that a stop aborts it too.
            deliveries: Mutex::new(vec![sampling_task]),
            inputs,
            tls,
            gateway,
            reports: Mutex::default(),
            left_out,
            _lock: folder_lock,
            pipeline: pipeline.clone(),
        }
    }

    /// Starts the threads for periodic work, for the sockets and for logs.
    fn start_threads(
        &mut self,
        sources: Vec<intake::Source>,
        options: &Options,
        runtime: &Handle,
    ) -> std::io::Result<()> {
        self.start_clock()?;
        self.start_intake(sources)?;
        self.start_logs(options, runtime)
    }

    /// Ends the tasks and threads that a failed start has left running.
    fn abort_start(&self) {
        for delivery in self.deliveries.lock().iter() {
            delivery.abort();
        }
        for threads in self.threads() {
            threads.end();
        }
        self.wake_clock();
    }

    /// Starts one delivery task for each sink. A sink that forwards to gateways also starts the status reports.
    fn start_deliveries(&self, sinks: Vec<AnySink>, runtime: &Handle) {
        let pipeline = &self.pipeline;
        for sink in sinks {
            if let AnySink::Gateways(gateways) = &sink
                && let Some(reporter) = gateways.reporter()
            {
                *self.reports.lock() = Some(Reports::start(reporter, pipeline.clone(), self.losses.clone(), runtime));
            }
            let delivering =
                delivery::deliver(pipeline.outbox.clone(), pipeline.syncer.clone(), sink, self.sinks.clone());
            let task = runtime.spawn(delivering);
            self.deliveries.lock().push(task);
        }
    }

    /// Starts the four threads for periodic work:
    ///
    /// - `clock` closes statsd windows and seals the journal's segments when they are due.
    /// - `sync` syncs the journal to disk, on request or after the configured interval.
    /// - `windows` builds the rows of closed windows, and the start states of new segments.
    /// - `files` writes files in the background, so that a slow disk delays no window.
    fn start_clock(&self) -> std::io::Result<()> {
        let interval = self.pipeline.config.journal.sync_interval;
        self.repeat("clock", Urgency::Urgent, |pipeline| {
            pipeline.tick();
            std::thread::sleep(TICK);
            pipeline.rest();
        })?;
        self.repeat("sync", Urgency::Normal, move |pipeline| {
            pipeline.syncer.wait_for_request(interval);
            pipeline.syncer.sync();
        })?;
        self.repeat("windows", Urgency::Background, |pipeline| pipeline.background.make())?;
        let losses = self.losses.clone();
        self.repeat("files", Urgency::Normal, move |pipeline| {
            pipeline.background.write();
            losses.save_if_due();
        })
    }

    /// Starts a thread that calls `work` in a loop until the listener closes.
    fn repeat(&self, name: &str, urgency: Urgency, work: impl Fn(&Pipeline) + Send + 'static) -> std::io::Result<()> {
        let pipeline = self.pipeline.clone();
        let end = self.clock.end_flag();
        let thread = std::thread::Builder::new().name(name.into()).spawn(move || {
            urgency.apply();
            while !end.load(Ordering::Relaxed) {
                work(&pipeline);
            }
        })?;
        self.clock.add(thread);
        Ok(())
    }

    /// Starts a thread for each socket. A socket's position in `sources` is the number of its worker.
    fn start_intake(&mut self, sources: Vec<intake::Source>) -> std::io::Result<()> {
        for (worker, source) in sources.into_iter().enumerate() {
            // The threads of datagram sockets form a group of their own, because a stop ends them last.
            let threads = if source.receives_datagrams() { &self.datagrams } else { &self.intake };
            // Through `end`, a stop asks the thread to catch up with its socket, and later to exit.
            let end = self.barrier.add_reader(threads.end_flag());
            let thread = source.start(self.pipeline.ingest.clone(), worker, &mut self.sockets, end, &self.tls)?;
            threads.add(thread);
        }
        Ok(())
    }
}
