//! Serves Flight SQL, Arrow's protocol for queries over gRPC. Its clients include the database drivers ADBC and JDBC.
//!
//! A client asks for a result in two calls. `get_flight_info_…` returns the schema and a *ticket*, and `do_get_…`
//! exchanges the ticket for the rows. A query's ticket contains a *handle*, which identifies the statement.
//!
//! No state is kept between calls: the handle of a query or prepared statement is the SQL text itself. A handle grants
//! no permissions. Each method takes the caller's [`Permissions`] from the request, where the authentication layer has
//! put them.
//!
//! Flight queries run in the same worker pool and with the same limits as all other queries. Dropping a result stream
//! cancels the query.
// Methods of the trait return `Status`, which is large.
#![allow(clippy::result_large_err)]
mod influxdb;
mod info;
mod lists;
mod running;
mod types;

use crate::partial::with_advice;
use arrow::array::RecordBatch;
use arrow::datatypes::{Schema, SchemaRef};
use arrow::ipc::writer::IpcWriteOptions;
use arrow_flight::encode::FlightDataEncoderBuilder;
use arrow_flight::error::FlightError;
use arrow_flight::flight_service_server::{FlightService, FlightServiceServer};
use arrow_flight::sql::server::{FlightSqlService, PeekableFlightDataStream};
use arrow_flight::sql::{
    ActionCancelQueryRequest, ActionCancelQueryResult, ActionClosePreparedStatementRequest,
    ActionCreatePreparedStatementRequest, ActionCreatePreparedStatementResult, Any, CommandGetCatalogs,
    CommandGetCrossReference, CommandGetDbSchemas, CommandGetExportedKeys, CommandGetImportedKeys,
    CommandGetPrimaryKeys, CommandGetSqlInfo, CommandGetTableTypes, CommandGetTables, CommandGetXdbcTypeInfo,
    CommandPreparedStatementQuery, CommandPreparedStatementUpdate, CommandStatementQuery, CommandStatementUpdate,
    ProstMessageExt, SqlInfo, TicketStatementQuery,
};
use arrow_flight::{
    Action, FlightDescriptor, FlightEndpoint, FlightInfo, HandshakeRequest, HandshakeResponse, IpcMessage, SchemaAsIpc,
    Ticket,
};
use bytes::Bytes;
use futures::stream::{self, BoxStream, Stream, StreamExt, TryStreamExt};
use metlog_engine::Pool;
use metlog_engine::Query;
use metlog_engine::Scanned;
use metlog_engine::output::is_partial_allowed;
use metlog_read::error::{Error, ErrorKind};
use metlog_read::permissions::Permissions;
use prost::Message;
use running::Running;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::watch;
use tonic::{Request, Response, Status, Streaming};

/// The largest message that a client may send. The limit leaves room for the longest query, plus the protocol's
/// messages that wrap it.
const MESSAGE_BYTES_MAX: usize = 4 * metlog_engine::SQL_BYTES_MAX;

/// Starts a session with these permissions and returns the bearer token for later calls.
pub type BeginSession = Arc<dyn Fn(&Permissions) -> String + Send + Sync>;

type InfoRequest = Request<FlightDescriptor>;
type GetInfo = Result<Response<FlightInfo>, Status>;
type DoGet<S> = Result<Response<<S as FlightService>::DoGetStream>, Status>;

/// The Flight SQL routes, to be served over HTTP/2. Requests must have [`Permissions`] in their extensions.
pub fn flight_router(pool: Arc<Pool>, begin_session: BeginSession) -> axum::Router {
    let service = FlightServiceServer::new(Flight { pool, begin_session, running: Arc::default() })
        .max_decoding_message_size(MESSAGE_BYTES_MAX);
    tonic::service::Routes::new(service).prepare().into_axum_router()
}

struct Flight {
    pool: Arc<Pool>,
    begin_session: BeginSession,
    running: Arc<Running>,
}

/// Returns the permissions that the authentication layer attached to the request.
fn permissions<T>(request: &Request<T>) -> Result<Permissions, Status> {
    let permissions = request.extensions().get::<Permissions>().cloned();
    permissions.ok_or_else(|| Status::unauthenticated("authentication is required"))
}

fn status(error: &Error) -> Status {
    let message = error.to_string();
    match error.kind {
        ErrorKind::Sql | ErrorKind::Request => Status::invalid_argument(message),
        ErrorKind::ReadOnly | ErrorKind::Forbidden => Status::permission_denied(message),
        ErrorKind::Limit => Status::resource_exhausted(message),
        ErrorKind::Timeout => Status::deadline_exceeded(message),
        ErrorKind::Storage => Status::unavailable(message),
        ErrorKind::Internal => Status::internal(message),
    }
}

fn broken(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// Decodes a statement handle, which is the statement's SQL text.
fn sql_of(handle: &[u8]) -> Result<&str, Status> {
    std::str::from_utf8(handle).map_err(|_| Status::invalid_argument("the handle was not issued by this server"))
}

/// Builds the `FlightInfo` that gives a client a result's schema and the ticket for fetching the rows.
fn leads(schema: &Schema, ticket: Ticket, descriptor: FlightDescriptor) -> GetInfo {
    // An endpoint without a location means this server, at whatever address the client already uses.
    let endpoint = FlightEndpoint::new().with_ticket(ticket);
    let info = FlightInfo::new().try_with_schema(schema).map_err(broken)?;
    Ok(Response::new(info.with_endpoint(endpoint).with_descriptor(descriptor)))
}

/// Builds the `FlightInfo` for a command that asks for metadata, such as the list of tables. The ticket is the command
/// itself.
fn repeats(command: impl ProstMessageExt, schema: &Schema, request: InfoRequest) -> GetInfo {
    permissions(&request)?;
    leads(schema, Ticket::new(command.as_any().encode_to_vec()), request.into_inner())
}

/// Responds with a single batch.
fn whole(batch: RecordBatch) -> DoGet<Flight> {
    all(batch.schema(), vec![batch])
}

/// Responds with batches that are already in memory.
fn all(schema: SchemaRef, batches: Vec<RecordBatch>) -> DoGet<Flight> {
    let batches = stream::iter(batches).map(Ok);
    let data = FlightDataEncoderBuilder::new().with_schema(schema).build(batches).map_err(Status::from);
    Ok(Response::new(Box::pin(data)))
}

/// Responds with a schema and no rows.
fn none(schema: SchemaRef) -> DoGet<Flight> {
    whole(RecordBatch::new_empty(schema))
}

impl Flight {
    /// Returns a query's schema. The query is planned, but not run.
    async fn schema(&self, sql: &str, permissions: &Permissions) -> Result<SchemaRef, Status> {
        let planned = self.pool.query(Query::schema_of(sql, permissions)).await;
        // Ignore the warning that rows may be missing because stored data is unreadable. The schema is complete even
        // then.
        planned.map(|planned| planned.report(|_| ()).schema).map_err(|error| status(&error))
    }

    /// Returns a query's schema as this caller will get it. Clients of the database InfluxDB get simpler column types:
    /// see [`influxdb`].
    async fn schema_for<T: Sync>(&self, sql: &str, request: &Request<T>) -> Result<SchemaRef, Status> {
        let permissions = permissions(request)?;
        match influxdb::is_client(request) {
            true => Ok(self.for_influxdb(Query::schema_of(sql, &permissions)).await?.0),
            false => self.schema(sql, &permissions).await,
        }
    }

    /// Runs a query with the caller's permissions.
    async fn run(&self, handle: &[u8], request: Request<Ticket>) -> DoGet<Flight> {
        let permissions = permissions(&request)?;
        if influxdb::is_client(&request) {
            let (schema, batches) = self.for_influxdb(Query::batches(sql_of(handle)?, &permissions)).await?;
            return all(schema, batches);
        }
        let mut query = Query::streamed(sql_of(handle)?, &permissions);
        let is_strict = !is_partial_allowed();
        query.is_strict = is_strict;
        // Only a header can say what is missing, so the first rows wait for it, as they do over HTTP.
        query.is_live = is_strict;
        let advise =
            |error| if is_strict { with_advice(error, "send the header `metlog-partial: true`") } else { error };
        let (guard, cancelled) = self.running.begin(handle, &permissions);
        let streamed = self.pool.query_stream(query, watch::Sender::<Scanned>::default());
        let streamed = tokio::select! {
            streamed = streamed => streamed.map_err(|error| status(&advise(error)))?,
            () = cancelled.notified() => return Err(Status::cancelled("the query was cancelled")),
        };
        let (metadata, streamed, extensions) = super::partial::grpc_response(streamed).into_parts();
        let schema = Arc::clone(&streamed.schema);
        let rows: BoxStream<'static, Result<RecordBatch, FlightError>> =
            stream::unfold(Some((streamed, guard, cancelled)), |state| async {
                let (mut streamed, guard, cancelled) = state?;
                let next = tokio::select! {
                    next = streamed.next() => next.map_err(|error| status(&error)),
                    () = cancelled.notified() => Err(Status::cancelled("the query was cancelled")),
                };
                match next {
                    Ok(None) => None,
                    Ok(Some(batch)) => Some((Ok(batch), Some((streamed, guard, cancelled)))),
                    Err(status) => Some((Err(FlightError::Tonic(Box::new(status))), None)),
                }
            })
            .boxed();
        let data = FlightDataEncoderBuilder::new().with_schema(schema).build(rows).map_err(Status::from);
        Ok(Response::from_parts(metadata, Box::pin(data) as <Flight as FlightService>::DoGetStream, extensions))
    }
}

fn schema_bytes(schema: &Schema) -> Result<Bytes, Status> {
    let IpcMessage(bytes) = SchemaAsIpc::new(schema, &IpcWriteOptions::default()).try_into().map_err(broken)?;
    Ok(bytes)
}

fn reads_only<T>() -> Result<T, Status> {
    Err(Status::permission_denied("only queries can be run: SELECT, EXPLAIN, DESCRIBE and SHOW"))
}

#[tonic::async_trait]
impl FlightSqlService for Flight {
    type FlightService = Flight;

    /// Issues a session token for the caller's later calls. The caller has already been authenticated, by name and
    /// password or by token.
    async fn do_handshake(
        &self,
        request: Request<Streaming<HandshakeRequest>>,
    ) -> Result<Response<Pin<Box<dyn Stream<Item = Result<HandshakeResponse, Status>> + Send>>>, Status> {
        let token = (self.begin_session)(&permissions(&request)?);
        let answer = HandshakeResponse { protocol_version: 0, payload: Bytes::from(token.clone()) };
        let mut response: Response<Pin<Box<dyn Stream<Item = _> + Send>>> =
            Response::new(Box::pin(stream::iter([Ok(answer)])));
        let bearer = format!("Bearer {token}").parse().map_err(broken)?;
        response.metadata_mut().insert("authorization", bearer);
        Ok(response)
    }

    async fn get_flight_info_statement(&self, query: CommandStatementQuery, request: InfoRequest) -> GetInfo {
        let schema = self.schema_for(&query.query, &request).await?;
        let ticket = TicketStatementQuery { statement_handle: query.query.into() };
        leads(&schema, Ticket::new(ticket.as_any().encode_to_vec()), request.into_inner())
    }

    async fn do_get_statement(&self, ticket: TicketStatementQuery, request: Request<Ticket>) -> DoGet<Self> {
        self.run(&ticket.statement_handle, request).await
    }

    async fn do_action_create_prepared_statement(
        &self,
        query: ActionCreatePreparedStatementRequest,
        request: Request<Action>,
    ) -> Result<ActionCreatePreparedStatementResult, Status> {
        let schema = self.schema_for(&query.query, &request).await?;
        Ok(ActionCreatePreparedStatementResult {
            prepared_statement_handle: query.query.into(),
            dataset_schema: schema_bytes(&schema)?,
            parameter_schema: schema_bytes(&Schema::empty())?,
        })
    }

    async fn do_action_close_prepared_statement(
        &self,
        _: ActionClosePreparedStatementRequest,
        request: Request<Action>,
    ) -> Result<(), Status> {
        permissions(&request).map(drop)
    }

    async fn get_flight_info_prepared_statement(
        &self,
        query: CommandPreparedStatementQuery,
        request: InfoRequest,
    ) -> GetInfo {
        let schema = self.schema_for(sql_of(&query.prepared_statement_handle)?, &request).await?;
        leads(&schema, Ticket::new(query.as_any().encode_to_vec()), request.into_inner())
    }

    async fn do_get_prepared_statement(
        &self,
        query: CommandPreparedStatementQuery,
        request: Request<Ticket>,
    ) -> DoGet<Self> {
        self.run(&query.prepared_statement_handle, request).await
    }

    async fn do_put_statement_update(
        &self,
        _: CommandStatementUpdate,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<i64, Status> {
        permissions(&request)?;
        reads_only()
    }

    async fn do_put_prepared_statement_update(
        &self,
        _: CommandPreparedStatementUpdate,
        request: Request<PeekableFlightDataStream>,
    ) -> Result<i64, Status> {
        permissions(&request)?;
        reads_only()
    }

    async fn do_action_cancel_query(
        &self,
        query: ActionCancelQueryRequest,
        request: Request<Action>,
    ) -> Result<ActionCancelQueryResult, Status> {
        let permissions = permissions(&request)?;
        let unreadable = |_| Status::invalid_argument("invalid cancel request");
        let info = FlightInfo::decode(query.info).map_err(unreadable)?;
        Ok(ActionCancelQueryResult { result: self.running.cancel(&info, &permissions) })
    }

    async fn do_action_fallback(
        &self,
        request: Request<Action>,
    ) -> Result<Response<<Self as FlightService>::DoActionStream>, Status> {
        let permissions = permissions(&request)?;
        self.running.act(&request.into_inner(), &permissions)
    }

    async fn get_flight_info_catalogs(&self, query: CommandGetCatalogs, request: InfoRequest) -> GetInfo {
        repeats(query, &query.into_builder().schema(), request)
    }

    async fn do_get_catalogs(&self, query: CommandGetCatalogs, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        let mut builder = query.into_builder();
        builder.append(metlog_engine::CATALOG);
        whole(builder.build().map_err(Status::from)?)
    }

    async fn get_flight_info_schemas(&self, query: CommandGetDbSchemas, request: InfoRequest) -> GetInfo {
        repeats(query.clone(), &query.into_builder().schema(), request)
    }

    async fn do_get_schemas(&self, query: CommandGetDbSchemas, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        whole(lists::schemas(query)?)
    }

    async fn get_flight_info_tables(&self, query: CommandGetTables, request: InfoRequest) -> GetInfo {
        repeats(query.clone(), &query.into_builder().schema(), request)
    }

    async fn do_get_tables(&self, query: CommandGetTables, request: Request<Ticket>) -> DoGet<Self> {
        whole(self.tables(query, &permissions(&request)?).await?)
    }

    async fn get_flight_info_table_types(&self, query: CommandGetTableTypes, request: InfoRequest) -> GetInfo {
        repeats(query, &query.into_builder().schema(), request)
    }

    async fn do_get_table_types(&self, query: CommandGetTableTypes, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        let mut builder = query.into_builder();
        lists::TABLE_TYPES.iter().for_each(|kind| builder.append(kind));
        whole(builder.build().map_err(Status::from)?)
    }

    async fn get_flight_info_sql_info(&self, query: CommandGetSqlInfo, request: InfoRequest) -> GetInfo {
        let schema = query.clone().into_builder(info::data(&self.pool)?).schema();
        repeats(query, &schema, request)
    }

    async fn do_get_sql_info(&self, query: CommandGetSqlInfo, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        whole(query.into_builder(info::data(&self.pool)?).build().map_err(Status::from)?)
    }

    async fn get_flight_info_xdbc_type_info(&self, query: CommandGetXdbcTypeInfo, request: InfoRequest) -> GetInfo {
        repeats(query, &query.into_builder(types::data()?).schema(), request)
    }

    async fn do_get_xdbc_type_info(&self, query: CommandGetXdbcTypeInfo, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        whole(query.into_builder(types::data()?).build().map_err(Status::from)?)
    }

    async fn get_flight_info_primary_keys(&self, query: CommandGetPrimaryKeys, request: InfoRequest) -> GetInfo {
        repeats(query, &lists::primary_keys(), request)
    }

    async fn do_get_primary_keys(&self, _: CommandGetPrimaryKeys, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        none(lists::primary_keys())
    }

    async fn get_flight_info_exported_keys(&self, query: CommandGetExportedKeys, request: InfoRequest) -> GetInfo {
        repeats(query, &lists::foreign_keys(), request)
    }

    async fn do_get_exported_keys(&self, _: CommandGetExportedKeys, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        none(lists::foreign_keys())
    }

    async fn get_flight_info_imported_keys(&self, query: CommandGetImportedKeys, request: InfoRequest) -> GetInfo {
        repeats(query, &lists::foreign_keys(), request)
    }

    async fn do_get_imported_keys(&self, _: CommandGetImportedKeys, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        none(lists::foreign_keys())
    }

    async fn get_flight_info_cross_reference(&self, query: CommandGetCrossReference, request: InfoRequest) -> GetInfo {
        repeats(query, &lists::foreign_keys(), request)
    }

    async fn do_get_cross_reference(&self, _: CommandGetCrossReference, request: Request<Ticket>) -> DoGet<Self> {
        permissions(&request)?;
        none(lists::foreign_keys())
    }

    async fn do_get_fallback(&self, request: Request<Ticket>, message: Any) -> DoGet<Self> {
        permissions(&request)?;
        Err(Status::unimplemented(format!("unsupported ticket type {}", message.type_url)))
    }

    async fn register_sql_info(&self, _: i32, _: &SqlInfo) {}
}
