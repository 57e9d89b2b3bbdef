//! Connects the web UI to this process's listener.
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use metlog_listener::{Listener, LiveEvent};
use metlog_schemas::status::SenderRow;
use metlog_web::{Live, LiveRows, Rejected, Sender, Snapshot, Status};
use std::sync::Arc;

/// A listener's state and live rows, for the web UI.
pub fn live_state(listener: &Listener) -> Arc<dyn Live> {
    Arc::new(LiveListener(listener.clone()))
}

struct LiveListener(Listener);

impl Live for LiveListener {
    fn status(&self) -> Status {
        self.snapshot().into()
    }

    fn snapshot(&self) -> Snapshot {
        let health = self.0.health();
        Snapshot {
            ok: health.ok,
            problems: health.problems,
            ledger: self.0.ledger(),
            sinks: self.0.sinks(),
            journal: self.0.journal(),
            addresses: self.0.addresses(),
            kernel_drops: self.0.kernel_drops(),
            series: self.0.series(),
        }
    }

    fn senders(&self) -> Vec<Sender> {
        self.sender_rows().into_iter().map(Into::into).collect()
    }

    fn sender_rows(&self) -> Vec<SenderRow> {
        self.0.senders()
    }

    fn rejected(&self) -> Vec<Rejected> {
        let rejected = |row: metlog_listener::Rejected| Rejected {
            received_at: row.received_at,
            reason: row.reason.to_owned(),
            source: row.source.map(|address| address.to_string()).unwrap_or_default(),
            text: row.text,
        };
        self.0.rejected().into_iter().map(rejected).collect()
    }

    fn subscribe(&self) -> BoxStream<'static, LiveRows> {
        let next = |mut live: metlog_listener::Live| async move {
            let rows = match live.next().await? {
                LiveEvent::Rows(rows) => LiveRows::Rows(rows.table.name(), rows.batch),
                LiveEvent::Missed { batches, .. } => LiveRows::Missed(batches),
            };
            Some((rows, live))
        };
        stream::unfold(self.0.subscribe(), next).boxed()
    }
}
