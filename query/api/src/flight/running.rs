//! Tracks running Flight SQL queries, so that whoever started one can cancel it.
//!
//! A cancel request carries the `FlightInfo` that the client got for the query. That contains the ticket, and so the
//! query's handle, which is its SQL text.
use super::{Flight, broken};
use arrow_flight::flight_service_server::FlightService;
use arrow_flight::sql::{Any, Command};
use arrow_flight::{Action, CancelFlightInfoRequest, CancelFlightInfoResult, CancelStatus, FlightInfo};
use bytes::Bytes;
use futures::stream;
use metlog_read::permissions::Permissions;
use parking_lot::Mutex;
use prost::Message;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::Notify;
use tonic::{Response, Status};

/// The running queries, each under a unique number, since the same SQL may run several times at once.
#[derive(Default)]
pub(super) struct Running {
    queries: Mutex<HashMap<u64, One>>,
    next: std::sync::atomic::AtomicU64,
}

/// One running query.
struct One {
    handle: Bytes,
    permissions: Permissions,
    cancelled: Arc<Notify>,
}

/// Keeps a query registered until dropped.
pub(super) struct Guard {
    running: Arc<Running>,
    number: u64,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.running.queries.lock().remove(&self.number);
    }
}

impl Running {
    /// Registers a query until the guard is dropped. The returned `Notify` fires if the query is cancelled.
    pub(super) fn begin(self: &Arc<Running>, handle: &[u8], permissions: &Permissions) -> (Guard, Arc<Notify>) {
        let number = self.next.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        let cancelled = Arc::<Notify>::default();
        let one = One {
            handle: Bytes::copy_from_slice(handle),
            permissions: permissions.clone(),
            cancelled: Arc::clone(&cancelled),
        };
        self.queries.lock().insert(number, one);
        (Guard { running: Arc::clone(self), number }, cancelled)
    }

    /// Cancels the runs of the query in `info` that were started with the same permissions, and returns their number.
    fn cancel_all(&self, info: &FlightInfo, permissions: &Permissions) -> usize {
        let tickets = info.endpoint.iter().filter_map(|endpoint| endpoint.ticket.as_ref());
        let handles: Vec<Bytes> = tickets.filter_map(|ticket| handle_of(&ticket.ticket)).collect();
        let queries = self.queries.lock();
        let meant = queries.values().filter(|one| one.permissions == *permissions && handles.contains(&one.handle));
        meant.map(|one| one.cancelled.notify_one()).count()
    }

    /// Handles a Flight SQL cancel request.
    pub(super) fn cancel(&self, info: &FlightInfo, permissions: &Permissions) -> i32 {
        // The protocol's `CANCELLED` and `NOT_CANCELLABLE`.
        if self.cancel_all(info, permissions) > 0 { 1 } else { 3 }
    }

    /// Handles the actions of the core Flight protocol, of which only `CancelFlightInfo` is supported.
    ///
    /// # Errors
    /// If the action is unknown.
    pub(super) fn act(
        &self,
        action: &Action,
        permissions: &Permissions,
    ) -> Result<Response<<Flight as FlightService>::DoActionStream>, Status> {
        if action.r#type != "CancelFlightInfo" {
            return Err(Status::unimplemented(format!("unknown action `{}`", action.r#type)));
        }
        let request = CancelFlightInfoRequest::decode(action.body.clone()).map_err(broken)?;
        let info = request.info.unwrap_or_default();
        let is_cancelled = self.cancel_all(&info, permissions) > 0;
        let status = if is_cancelled { CancelStatus::Cancelled } else { CancelStatus::NotCancellable };
        let body = CancelFlightInfoResult::new(status).encode_to_vec().into();
        Ok(Response::new(Box::pin(stream::iter([Ok(arrow_flight::Result { body })]))))
    }
}

/// Extracts the statement handle from a ticket. Returns `None` unless the ticket is for a query.
fn handle_of(ticket: &[u8]) -> Option<Bytes> {
    match Command::try_from(Any::decode(ticket).ok()?).ok()? {
        Command::TicketStatementQuery(query) => Some(query.statement_handle),
        Command::CommandPreparedStatementQuery(query) => Some(query.prepared_statement_handle),
        _ => None,
    }
}
