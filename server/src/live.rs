//! Connects the web UI to this process's listener.
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use metlog_listener::config::Config;
use metlog_listener::{Listener, LiveEvent};
use metlog_model::status::SenderRow;
use metlog_web::{Live, LiveRows, Rejected, Rejection, Snapshot};
use std::sync::Arc;

/// Returns the interface through which the web UI reads a listener's state and live rows.
pub fn live_state(listener: &Listener, config: &Config) -> Arc<dyn Live> {
    let has_tls = |key: &String| config.tls.as_ref().is_some_and(|tls| !tls.plain.contains(key));
    let tls_keys = listener.addresses().into_iter().map(|(key, _)| key).filter(has_tls).collect();
    Arc::new(LiveListener { listener: listener.clone(), tls_keys, requires_signature: !config.keys.is_empty() })
}

struct LiveListener {
    listener: Listener,
    tls_keys: Vec<String>,
    requires_signature: bool,
}

impl Live for LiveListener {
    fn snapshot(&self) -> Snapshot {
        let health = self.listener.health();
        let rejection = |metlog_listener::Rejection { address, reason, run }| Rejection { address, reason, run };
        Snapshot {
            ok: health.ok,
            problems: health.problems,
            ledger: self.listener.dated_ledger(),
            sinks: self.listener.sinks(),
            journal: self.listener.journal(),
            addresses: self.listener.addresses(),
            tls_keys: self.tls_keys.clone(),
            requires_signature: self.requires_signature,
            kernel_drops: self.listener.kernel_drops(),
            series: self.listener.series(),
            rejections: self.listener.rejections().into_iter().map(rejection).collect(),
            has_unnumbered_senders: self.listener.has_unnumbered_senders(),
        }
    }

    fn sender_rows(&self) -> Vec<SenderRow> {
        self.listener.senders()
    }

    fn lack_of_room(&self) -> Option<String> {
        self.listener.lack_of_room()
    }

    fn log_problems(&self) -> Vec<String> {
        let status = self.listener.files();
        status.undated.iter().map(ToString::to_string).chain(status.problems).collect()
    }

    fn log_plans(&self) -> Vec<(String, Vec<String>)> {
        self.listener.files().plans.into_iter().map(|log| (log.path, log.plan)).collect()
    }

    fn rejected(&self) -> Vec<Rejected> {
        let rejected = |row: metlog_listener::Rejected| Rejected {
            received_at: row.received_at,
            reason: row.reason.to_owned(),
            source: row.source.map(|address| address.to_string()).unwrap_or_default(),
            text: row.text,
        };
        self.listener.rejected().into_iter().map(rejected).collect()
    }

    fn subscribe(&self) -> BoxStream<'static, LiveRows> {
        let next = |mut live: metlog_listener::Live| async move {
            let rows = match live.next().await? {
                LiveEvent::Rows(rows) => LiveRows::Rows(rows.table.name(), rows.batch),
                LiveEvent::Missed { batches, .. } => LiveRows::Missed(batches),
            };
            Some((rows, live))
        };
        stream::unfold(self.listener.subscribe(), next).boxed()
    }
}
