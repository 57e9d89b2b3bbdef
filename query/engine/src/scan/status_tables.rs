//! Provides the status tables `listeners`, `senders` and `gone_hosts`.
//!
//! Peers are contacted only when one of the tables is scanned, not when a table's columns are looked up.
use crate::error::HotError;
use crate::scan::forward::forward_scan;
use crate::scan::peers::{Peers, Portion, SENDERS, Selection};
use crate::scan::snapshot::Sources;
use arrow::array::{ArrayRef, RecordBatch, StringArray, TimestampMicrosecondArray};
use arrow::datatypes::SchemaRef;
use datafusion::catalog::{MemTable, Session, TableProvider};
use datafusion::error::Result;
use datafusion::logical_expr::{Expr, TableType};
use datafusion::physical_plan::ExecutionPlan;
use futures::TryStreamExt;
use metlog_model::fleet::FleetStatus;
use metlog_model::table::timestamp_type;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// The name of the table that lists a warehouse's listeners.
pub(crate) const LISTENERS: &str = "listeners";

/// The name of the table of the host names that no listener has any more: `hostname`, and `gone_at`, at which its
/// gauges end. Every reader may query it, and lists of tables do not show it.
pub(crate) const GONE_HOSTS: &str = "gone_hosts";

/// One of the three tables.
pub(crate) struct StatusTable {
    /// The rows that are known without contacting a peer. Also provides the schema.
    own: RecordBatch,
    kind: Kind,
    sources: Arc<Sources>,
}

enum Kind {
    Senders,
    GoneHosts,
    Listeners(Arc<dyn Peers>),
}

impl StatusTable {
    /// Creates the table of this listener's senders, given as `own`, and the peers' senders.
    pub(crate) fn senders(own: RecordBatch, sources: Arc<Sources>) -> StatusTable {
        StatusTable { own, kind: Kind::Senders, sources }
    }

    pub(crate) fn listeners(peers: Arc<dyn Peers>, sources: Arc<Sources>) -> Result<StatusTable> {
        Ok(StatusTable { own: FleetStatus::default().batch()?, kind: Kind::Listeners(peers), sources })
    }

    pub(crate) fn gone_hosts(sources: Arc<Sources>) -> Result<StatusTable> {
        Ok(StatusTable { own: gone_hosts_batch(&BTreeMap::new())?, kind: Kind::GoneHosts, sources })
    }

    async fn rows(&self) -> Result<Vec<RecordBatch>> {
        match &self.kind {
            Kind::Listeners(peers) => {
                let status = peers.status().await.map_err(HotError)?;
                self.sources.gaps().miss_listeners([], status.error.clone())?;
                Ok(vec![status.batch()?])
            }
            Kind::GoneHosts => {
                let peers = self.sources.peers().await?;
                peers.into_iter().map(|peers| gone_hosts_batch(&peers.coverage.gone_hosts)).collect()
            }
            Kind::Senders => {
                let selection = Selection { table: SENDERS.to_owned(), ..Selection::default() };
                let mut batches: Vec<RecordBatch> = match self.sources.peers().await? {
                    Some(peers) => peers.read(selection, Portion::All, self.schema()).try_collect().await?,
                    None => Vec::new(),
                };
                batches.push(self.own.clone());
                batches.into_iter().map(|batch| Ok(self.sources.permissions().filter_senders(&batch)?)).collect()
            }
        }
    }
}

fn gone_hosts_batch(hosts: &BTreeMap<String, i64>) -> Result<RecordBatch> {
    let names: ArrayRef = Arc::new(StringArray::from_iter_values(hosts.keys()));
    let times = TimestampMicrosecondArray::from_iter_values(hosts.values().copied()).with_data_type(timestamp_type());
    Ok(RecordBatch::try_from_iter([("hostname", names), ("gone_at", Arc::new(times))])?)
}

impl fmt::Debug for StatusTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("StatusTable")
    }
}

impl TableProvider for StatusTable {
    fn schema(&self) -> SchemaRef {
        self.own.schema()
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    forward_scan!(StatusTable::plan_scan);
}

impl StatusTable {
    async fn plan_scan(
        &self,
        state: &dyn Session,
        projection: Option<&Vec<usize>>,
        filters: &[Expr],
        limit: Option<usize>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        MemTable::try_new(self.schema(), vec![self.rows().await?])?.scan(state, projection, filters, limit).await
    }
}
