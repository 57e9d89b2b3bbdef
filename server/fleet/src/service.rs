//! The receiving side of the [protocol](crate::protocol): authenticates peers, keeps their snapshots, and sends rows.
//!
//! It runs in a listener. A peer's query first opens a snapshot, which pins the rows that are unstored at that moment.
//! Each scan of the query then requests rows from that snapshot. Closing the snapshot's response releases the rows.
//!
//! A cold segment is decoded for each request.
use crate::config::Config;
use crate::member::{Member, blocking};
use crate::protocol::{CONTROL_BYTES_MAX, Call, MESSAGE_BYTES, Request, Summary};
use crate::token::{SIGNED, Token};
use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch};
use arrow::error::ArrowError;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_flight::{FlightData, Ticket};
use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::Response;
use axum::routing::post;
use futures::future::{BoxFuture, ready};
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use metlog_model::streams::{COPIES_BYTES_MAX, pieces, shared_bytes};
use metlog_model::table::Table;
use metlog_read::peers::{Portion, SENDERS, Selector};
use metlog_read::{ColdSegment, Decoder, HotRows, decode_cold};
use metlog_runtime::budget::{Budget, Use};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::{Arc, Weak};
use tokio::sync::Semaphore;
use tonic::Status;
use tonic::server::{Grpc, ServerStreamingService};
use tonic_prost::ProstCodec;

/// The most open snapshots. A limit is needed because each snapshot keeps rows in memory even after they are stored.
const SNAPSHOTS_MAX: usize = 256;
/// Batches are combined up to this many rows. There can be many small ones, because each snapshot makes the listener
/// finish the batch that it is filling.
const BATCH_ROWS_MIN: usize = 1_024;
/// The memory for decoding a segment, as a multiple of the file's size.
const DECODING_FACTOR: u64 = 3;

type Batches = BoxStream<'static, Result<RecordBatch, ArrowError>>;
type Messages = BoxStream<'static, Result<FlightData, Status>>;

/// Returns the route that serves a listener's peers, over HTTP/2. `is_protected` says that the listener's readers must
/// authenticate, in which case peers must too.
pub fn router(member: Arc<Member>, config: &Config, is_protected: bool, decoder: Decoder, budget: Budget) -> Router {
    let service = Service {
        member,
        token: config.token.clone(),
        is_open: !is_protected && config.listen.ip().to_canonical().is_loopback(),
        snapshots: Mutex::default(),
        decoder,
        decoding: Arc::new(Semaphore::new(1)),
        budget,
    };
    Router::new().route("/arrow.flight.protocol.FlightService/DoGet", post(do_get)).with_state(Arc::new(service))
}

struct Service {
    member: Arc<Member>,
    token: Option<Token>,
    /// Whether callers are served without authentication if there is no `token`, the secret shared with the peers.
    is_open: bool,
    /// The open snapshots by number. Each snapshot is owned by the response that opened it.
    snapshots: Mutex<HashMap<u64, Weak<HotRows>>>,
    decoder: Decoder,
    decoding: Arc<Semaphore>,
    budget: Budget,
}

async fn do_get(State(service): State<Arc<Service>>, request: axum::extract::Request) -> Response {
    if let Err(status) = service.authenticate(request.headers()) {
        return status.into_http::<tonic::body::Body>().map(Body::new);
    }
    let mut grpc = Grpc::new(ProstCodec::<FlightData, Ticket>::default()).max_decoding_message_size(CONTROL_BYTES_MAX);
    grpc.server_streaming(DoGet(service), request).await.map(Body::new)
}

struct DoGet(Arc<Service>);

impl ServerStreamingService<Ticket> for DoGet {
    type Response = FlightData;
    type ResponseStream = Messages;
    type Future = BoxFuture<'static, Result<tonic::Response<Messages>, Status>>;

    fn call(&mut self, ticket: tonic::Request<Ticket>) -> Self::Future {
        let signature = ticket.metadata().get("authorization").map(|given| given.as_encoded_bytes().to_vec());
        let signature = signature.filter(|given| given.starts_with(SIGNED.as_bytes()));
        let messages = Arc::clone(&self.0).respond(ticket.into_inner(), signature);
        Box::pin(async move { Ok(tonic::Response::new(messages.await?)) })
    }
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// The refusal message of a listener that is not set up to serve any peer. Callers recognise this exact text.
pub(crate) const CLOSED: &str = "it requires authentication, and has no fleet.token";

impl Service {
    /// Checks the `authorization` header. A signature covers the ticket (the request's body), which has not been read
    /// yet. So a signed call passes here, and is verified in `respond`.
    fn authenticate(&self, headers: &HeaderMap) -> Result<(), Status> {
        let problem = match (&self.token, headers.get(header::AUTHORIZATION)) {
            (Some(_), Some(given)) if given.as_bytes().starts_with(SIGNED.as_bytes()) => return Ok(()),
            (None, _) if self.is_open => return Ok(()),
            (Some(_), Some(_)) => "it accepts only calls that are signed with fleet.token",
            (Some(_), None) => "it requires fleet.token, which is used only for addresses in fleet.networks",
            (None, _) => CLOSED,
        };
        Err(Status::unauthenticated(problem))
    }

    async fn respond(self: Arc<Self>, ticket: Ticket, signature: Option<Vec<u8>>) -> Result<Messages, Status> {
        let request: Request = serde_json::from_slice(&ticket.ticket)
            .map_err(|error| Status::invalid_argument(format!("it does not understand the request: {error}")))?;
        if request.listener != self.member.name() || request.instance != self.member.instance {
            return Err(Status::not_found("another process has its address now"));
        }
        if let Some((token, signature)) = self.token.as_ref().zip(signature)
            && !token.is_signature(&signature, self.member.address, &ticket.ticket)
        {
            return Err(Status::unauthenticated("it has another fleet.token, or has announced another address"));
        }
        let permissions = request.permissions();
        let (rest, is_snapshot) = match request.call {
            Call::Rows { snapshot, selection, portion } => {
                return self.rows(snapshot, Selector::new(selection, permissions), portion);
            }
            Call::Tail(parameters) => {
                let lines = self.member.local.tail(parameters, permissions);
                let lines = lines.ok_or_else(|| Status::invalid_argument("it does not understand the filter"))?;
                (lines.map(|lines| Ok(FlightData::new().with_app_metadata(lines))).boxed(), false)
            }
            Call::Snapshot => (stream::pending().boxed(), true),
            Call::Status => (stream::empty().boxed(), false),
            Call::Wake => {
                self.member.wake.notify_one();
                (stream::empty().boxed(), false)
            }
        };
        let (rows, report) = self.member.observe().await.map_err(internal)?;
        // A listener renames itself when it finds that another one stores under the same name. Refuse if that has just
        // happened. The caller skips the newest stored objects under the name that it called, since the snapshot has
        // their rows too. With the old name, it would skip the other listener's objects instead of this one's.
        if *rows.listener != request.listener {
            return Err(Status::not_found("it has another name now"));
        }
        let has_rows = |table: &Table| !rows.cold.is_empty() || !rows.batches[*table].is_empty();
        let reader = (is_snapshot && Table::ALL.iter().any(has_rows)).then(|| self.member.readers.subscribe());
        let tables = Table::ALL.into_iter().filter(has_rows).map(|table| table.name()).chain([SENDERS]);
        let summary = Summary {
            snapshot: rand::random(),
            first_segment: rows.first_segment,
            tables: tables.map(str::to_owned).collect(),
            cold_segments: u32::try_from(rows.cold.len()).unwrap_or(u32::MAX),
            knows_portions: true,
            report,
        };
        let kept = is_snapshot.then(|| self.keep(summary.snapshot, rows)).transpose()?;
        let first = FlightData::new().with_app_metadata(serde_json::to_vec(&summary).map_err(internal)?);
        Ok(holding(stream::once(ready(Ok(first))).chain(rest), (kept, reader)).boxed())
    }

    /// Registers `rows` as the snapshot `number`, which stays open for as long as the returned value exists.
    fn keep(&self, number: u64, rows: HotRows) -> Result<Arc<HotRows>, Status> {
        let mut snapshots = self.snapshots.lock();
        let rows = Arc::new(rows);
        snapshots.retain(|_, rows| rows.strong_count() > 0);
        if snapshots.len() >= SNAPSHOTS_MAX {
            return Err(Status::resource_exhausted(format!("it is already serving {SNAPSHOTS_MAX} queries")));
        }
        snapshots.insert(number, Arc::downgrade(&rows));
        Ok(rows)
    }

    fn rows(self: Arc<Self>, snapshot: u64, selector: Selector, portion: Portion) -> Result<Messages, Status> {
        let rows = self.snapshots.lock().get(&snapshot).and_then(Weak::upgrade);
        let rows = rows.ok_or_else(|| Status::not_found("the connection to it was interrupted"))?;
        let selector = Arc::new(selector);
        let batches = match selector.table() {
            Some(table) => {
                let warm = select(Arc::clone(&selector), portion, rows.batches[table].clone());
                let cold = stream::iter(rows.cold.clone())
                    .then(move |segment| Arc::clone(&self).select_cold(segment, table, Arc::clone(&selector), portion));
                warm.chain(cold.try_flatten()).boxed()
            }
            None if selector.is_of_senders() => {
                stream::once(blocking(move || selector.apply(&self.member.local.senders()?))).boxed()
            }
            None => stream::empty().boxed(),
        };
        let batches = batches.try_filter(|batch| ready(batch.num_rows() > 0)).map_err(FlightError::from);
        let messages = FlightDataEncoderBuilder::new().with_max_flight_data_size(MESSAGE_BYTES).build(batches);
        Ok(messages.map_err(Status::from).boxed())
    }

    /// Decodes a segment that is only in the journal, and returns the selected rows. Only one segment is decoded at a
    /// time, within the memory budget.
    async fn select_cold(
        self: Arc<Self>,
        segment: Arc<dyn ColdSegment>,
        table: Table,
        selector: Arc<Selector>,
        portion: Portion,
    ) -> Result<Batches, ArrowError> {
        let turn = Arc::clone(&self.decoding).acquire_owned().await;
        blocking(move || {
            let _turn = turn;
            let room = self.budget.reserve(Use::Requests, segment.bytes()?.saturating_mul(DECODING_FACTOR));
            let room =
                room.ok_or_else(|| ArrowError::MemoryError("it has no memory to read its journal".to_owned()))?;
            let rows = select(selector, portion, decode_cold(&*segment, &self.decoder)?[table].clone());
            Ok(holding(rows, room).boxed())
        })
        .await
    }
}

/// A batch from which some or all selected rows are to be sent.
struct Chosen {
    batch: RecordBatch,
    /// A mask over the batch's selected rows that says which to send; `None` for all.
    rows: Option<BooleanArray>,
}

impl Chosen {
    fn select(&self, selector: &Selector) -> Result<RecordBatch, ArrowError> {
        let selected = selector.apply(&self.batch)?;
        match &self.rows {
            Some(rows) => filter_record_batch(&selected, rows),
            None => Ok(selected),
        }
    }
}

/// Returns the rows of these batches that `selector` selects. `portion` says whether to send all of them, only the
/// newest, or only the rest. The rows are computed as the stream is read.
fn select(selector: Arc<Selector>, portion: Portion, batches: Vec<RecordBatch>) -> Batches {
    // Fields that many rows share are held only once in a batch. Selecting gives each row its own copy, so the result
    // can be far larger than the batch. So first cut the batches into pieces whose copies are of bounded size.
    let batches = match batches.iter().map(pieces).collect::<Result<Vec<_>, _>>() {
        Ok(pieces) => pieces.concat(),
        Err(error) => return stream::once(ready(Err(error))).boxed(),
    };
    if portion == Portion::All {
        return select_chosen(selector, batches.into_iter().map(|batch| Chosen { batch, rows: None }).collect());
    }
    let choosing = blocking(move || {
        let times = batches.iter().map(|batch| selector.times(batch)).collect::<Result<Vec<_>, _>>()?;
        let chosen =
            batches.into_iter().zip(portion.choose(&times)).filter(|(_, rows)| rows.values().count_set_bits() > 0);
        Ok(select_chosen(selector, chosen.map(|(batch, rows)| Chosen { batch, rows: Some(rows) }).collect()))
    });
    stream::once(choosing).try_flatten().boxed()
}

/// Selects the rows of each batch, and combines the results of consecutive small batches into one.
fn select_chosen(selector: Arc<Selector>, batches: Vec<Chosen>) -> Batches {
    let mut groups = Vec::<Vec<Chosen>>::new();
    let mut rows = 0;
    let mut copied_bytes = 0;
    for chosen in batches {
        rows += chosen.batch.num_rows();
        copied_bytes += shared_bytes(&chosen.batch);
        match groups.last_mut() {
            Some(group) if rows <= BATCH_ROWS_MIN && copied_bytes <= COPIES_BYTES_MAX => group.push(chosen),
            _ => {
                rows = chosen.batch.num_rows();
                copied_bytes = shared_bytes(&chosen.batch);
                groups.push(vec![chosen]);
            }
        }
    }
    let selected = stream::iter(groups).then(move |group| {
        let selector = Arc::clone(&selector);
        blocking(move || {
            let parts = group.iter().map(|chosen| chosen.select(&selector)).collect::<Result<Vec<_>, _>>()?;
            concat_batches(parts[0].schema_ref(), &parts)
        })
    });
    selected.boxed()
}

/// Keeps `value` alive until the stream is dropped.
fn holding<S: Stream, T>(stream: S, value: T) -> impl Stream<Item = S::Item> {
    stream.inspect(move |_| {
        let _held = &value;
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use metlog_model::rows::MessageRows;
    use metlog_model::table::RowBuilder;
    use metlog_read::Permissions;
    use metlog_read::peers::Selection;

    #[tokio::test]
    async fn rows_that_share_much_text_are_sent_a_few_at_a_time() {
        let label = "x".repeat(100_000);
        let mut rows = MessageRows::default();
        let stream = rows.stream([("label", label.as_str())].into_iter());
        for _ in 0..100 {
            let mut row = rows.begin();
            row.share(stream);
            row.commit(1);
        }
        let selection = Selection { table: "messages".into(), columns: vec!["fields".into()], ..Selection::default() };
        let selector = Arc::new(Selector::new(selection, Permissions::everything()));
        let sent = select(selector, Portion::All, vec![rows.finish_compact().unwrap()]);
        let sizes: Vec<usize> = sent.map_ok(|batch| batch.num_rows()).try_collect().await.unwrap();
        assert_eq!(sizes, [25; 4]);
    }
}
