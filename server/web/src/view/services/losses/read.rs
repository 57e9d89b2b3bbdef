//! Reads the running listeners' counters for a service's senders.
use crate::query::ViewError;
use crate::view::services::service::Service;
use metlog_model::sql::string;
use serde::Deserialize;

/// The number of a service's senders, and their datagrams since each sender started.
#[derive(Default, Deserialize)]
pub(super) struct Datagrams {
    pub(super) senders: u64,
    pub(super) received: u64,
    pub(super) lost: u64,
}

pub(super) async fn datagrams(service: &Service) -> Result<Datagrams, ViewError> {
    let request = &service.request;
    let sql = format!(
        "select count(*) as senders, sum(datagrams) as received, sum(lost) as lost from senders where logger = {}",
        string(&service.name)
    );
    match request.query(&sql).await {
        // The table `senders` comes from running listeners. On a server without a listener, take a lasting error to
        // mean that no senders are known.
        Err(error) if request.site.live.is_none() && !error.is_temporary => Ok(Datagrams::default()),
        rows => Ok(rows?.parse::<Datagrams>()?.pop().unwrap_or_default()),
    }
}
