//! Starts the HTTP, gRPC and log inputs, and changes their settings while the listener runs.
use crate::config::submit::{SubmitConfig, SubmitToken};
use crate::config::{Config, Options};
use crate::intake::bagheera::Repeats;
use crate::intake::remote_write::ActiveSeries;
use crate::intake::server::BoundServer;
use crate::pipeline::CacheAccount;
use crate::problems::{Level, Subject};
use crate::{Inner, Listener, files, gateway, intake, journald, kubernetes};
use axum::Router;
use axum::extract::Request;
use metlog_net::{Limits, Tls, inherited, serve};
use parking_lot::Mutex;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::AbortHandle;
use tower::ServiceExt;

/// The subject under which a failure to start the thread for log files is reported.
const THREAD_OF_FILES: Subject = (Level::Failure, "thread of files");

/// The state of the inputs that survives a change of their settings.
pub(crate) struct Inputs {
    /// The routes of `listener.http`. Each request uses the current routes, even on a connection that is already open.
    routes: Arc<Mutex<Router>>,
    /// The active series of Prometheus's remote write and scraping.
    pub series: Arc<ActiveSeries>,
    /// The recent documents of `/submit`, by which a retry is recognised.
    repeats: Repeats,
    /// The pipeline's worker for log files and systemd's journal.
    logs_worker: usize,
    /// The slot through which the thread for log files gets new settings; `None` until that thread has started.
    next_files: Mutex<Option<files::Next>>,
    /// The tasks that accept connections on sockets inherited from systemd. Those sockets outlive this process.
    accepting: Mutex<Vec<AbortHandle>>,
}

impl Inputs {
    /// `label_cache` limits and reports the memory in which remote write caches the labels of series.
    pub(crate) fn new(options: &Options, logs_worker: usize, label_cache: Arc<CacheAccount>) -> Inputs {
        Inputs {
            routes: Arc::default(),
            series: Arc::new(ActiveSeries::new(options.remote_write_series_max, label_cache)),
            repeats: Repeats::default(),
            logs_worker,
            next_files: Mutex::default(),
            accepting: Mutex::default(),
        }
    }

    /// Stops accepting on inherited sockets, so that new connections wait for the next process. This process would
    /// refuse their requests.
    pub(crate) fn stop_accepting(&self) {
        for task in self.accepting.lock().drain(..) {
            task.abort();
        }
    }

    /// Spawns the task that serves an address.
    fn accept(&self, address: SocketAddr, serving: impl Future<Output = ()> + Send + 'static) {
        let task = tokio::spawn(serving);
        if inherited::outlives_process(address) {
            self.accepting.lock().push(task.abort_handle());
        }
    }
}

/// Binds the addresses of the HTTP intake. Call this within a Tokio runtime.
pub(crate) fn bind_http(addresses: &[SocketAddr]) -> io::Result<Vec<(SocketAddr, TcpListener)>> {
    let bind = |address: &SocketAddr| {
        let named = |error: io::Error| io::Error::new(error.kind(), format!("HTTP {address}: {error}"));
        let listener = metlog_net::listen_tcp(*address).and_then(TcpListener::from_std).map_err(named)?;
        Ok((listener.local_addr()?, listener))
    };
    addresses.iter().map(bind).collect()
}

impl Listener {
    /// Replaces who may post over HTTP, and the hosts that may use this listener as a gateway. Takes effect with the
    /// next request.
    pub fn replace_tokens(&self, submit: SubmitConfig, gateway_tokens: Vec<SubmitToken>) {
        let Inner { inputs, gateway, pipeline, .. } = &*self.inner;
        if submit.is_on() && pipeline.config.http.is_empty() {
            tracing::warn!("/submit is not served: `http` in [listener] has no address");
        }
        let routes = intake::http::router(
            self.submit().for_input("http"),
            submit.into(),
            inputs.series.clone(),
            inputs.repeats.clone(),
        );
        if let Some(gateway) = gateway {
            gateway.replace_tokens(gateway_tokens);
        }
        let gateway_routes = match gateway {
            Some(gateway) if gateway.is_on() => gateway::router(Arc::clone(gateway)),
            _ => Router::new(),
        };
        *inputs.routes.lock() = routes.merge(gateway_routes);
    }

    /// Replaces the signing keys, the privacy rules, the rules and the constant fields at once, for all later input.
    pub fn replace_rules(&self, config: &Config, options: &Options) {
        self.inner.pipeline.ingest.admission.replace(config, &options.rules);
        self.inner.pipeline.sealer.follow_hash_rules(config);
        if let Some(gateway) = &self.inner.gateway {
            gateway.replace_rules(&config.privacy);
        }
    }

    /// Follows the log files of `options` from the next scan on. A file that was followed before keeps its position.
    pub fn replace_files(&self, options: &Options) {
        let failure = self.inner.follow_files(options, None).err();
        let failure = failure.map(|error| format!("listener.files: cannot start a thread: {error}"));
        self.inner.problems.set(THREAD_OF_FILES, failure);
    }

    /// The TLS certificate of the listener's TCP addresses, if one is configured.
    pub fn tls(&self) -> Option<Tls> {
        self.inner.tls.shared()
    }

    /// Starts accepting connections at the addresses of `listener.http`, and at those of the protocols' servers.
    pub(crate) fn serve_requests(
        &self,
        http: Vec<(SocketAddr, TcpListener)>,
        servers: Vec<BoundServer>,
        runtime: &Handle,
    ) {
        let _runtime = runtime.enter();
        let Inner { inputs, pipeline, tls, .. } = &*self.inner;
        let budget = &pipeline.config.budget;
        let limits = Limits::default();
        let current = Arc::clone(&inputs.routes);
        // This router has no routes of its own. It passes every request to the current routes, which a reload replaces.
        let router = Router::new().fallback(move |request: Request| current.lock().clone().oneshot(request));
        for (address, socket) in http {
            inputs.accept(
                address,
                serve(socket, router.clone(), "listener.http", limits, budget.clone(), tls.for_input("http")),
            );
        }
        for BoundServer { server, listener, address } in servers {
            let submit = self.submit().for_input(server.key);
            inputs.accept(address, server.serve(listener, submit, limits, budget.clone(), tls.for_input(server.key)));
        }
    }
}

impl Inner {
    /// Starts following log files and systemd's journal, and watching the pods of Kubernetes if that is configured.
    pub(crate) fn start_logs(&self, options: &Options, runtime: &Handle) -> io::Result<()> {
        let mut pods = None;
        if let Some(config) = &options.kubernetes
            && !options.files.is_empty()
        {
            let watched = Arc::new(kubernetes::Pods::open(&self.pipeline.config.data, self.problems.clone()));
            // The watch is kept with the tasks that deliver to the sinks, so that it ends with them.
            self.deliveries.lock().push(runtime.spawn(kubernetes::watch(config.clone(), watched.clone())));
            pods = Some(watched);
        }
        self.follow_files(options, pods)?;
        if let Some(config) = options.journald.clone() {
            let pipeline = self.pipeline.clone();
            let end = self.intake.end_flag();
            let problems = self.problems.clone();
            self.intake.add(journald::start(config, pipeline, self.inputs.logs_worker, end, problems)?);
        }
        Ok(())
    }

    /// Passes new settings to the thread that follows files, or starts the thread if these are the first files. `pods`
    /// is used only when the thread starts.
    fn follow_files(&self, options: &Options, pods: Option<Arc<kubernetes::Pods>>) -> io::Result<()> {
        let mut started = self.inputs.next_files.lock();
        if let Some(next) = &*started {
            *next.lock() = Some(options.clone());
        } else if !options.files.is_empty() {
            let next = Arc::new(Mutex::new(Some(options.clone())));
            let pipeline = self.pipeline.clone();
            let worker = self.inputs.logs_worker;
            let end = self.intake.end_flag();
            let thread = files::Files::start(next.clone(), pods, pipeline, worker, end, self.files.clone())?;
            self.intake.add(thread);
            *started = Some(next);
        }
        Ok(())
    }
}
