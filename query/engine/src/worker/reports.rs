//! Carries the definitions of reports from the server to a worker, which asks for each as it plans a query.
//!
//! The server applies the permissions that it knows for the query. A reply is the bytes of a CSV file, if the table is
//! one, and then a line of JSON. The worker parses the file, so that this uses its limited memory and not the server's.
use super::frame::FrameKind;
use super::messages::Failed;
use super::remote::Channel;
use crate::engine::reports::{ReportRows, ReportSource, ReportTable};
use crate::error::{Error, ErrorKind};
use crate::permissions::Permissions;
use crate::plan::reports::ReportCall;
use futures::FutureExt;
use futures::future::BoxFuture;
use std::io;

type Answer = Result<ReportTable, Failed>;
type Names = Result<Vec<String>, Failed>;

/// Returns the server's reply to a worker's request.
pub(super) async fn reply(
    source: Option<&dyn ReportSource>,
    (call, now): (ReportCall, i64),
    reader: &Permissions,
) -> io::Result<Vec<u8>> {
    let mut table = match source {
        Some(source) => source.define(call, now, reader).await,
        None => Err(Error::new(ErrorKind::Sql, format!("no report `{}`: this server has none", call.name))),
    };
    let mut payload = match &mut table {
        Ok(ReportTable { rows: ReportRows::Csv(bytes), .. }) => std::mem::take(bytes),
        _ => Vec::new(),
    };
    let answer: Answer = table.map_err(|error| Failed::new(error, true));
    let line = [&b"\n"[..], &serde_json::to_vec(&answer)?].concat();
    payload.reserve_exact(line.len());
    payload.extend(line);
    Ok(payload)
}

/// Returns the server's reply to a worker's request for the names of the tables.
pub(super) async fn names_reply(source: Option<&dyn ReportSource>, reader: &Permissions) -> io::Result<Vec<u8>> {
    let names: Names = match source {
        Some(source) => source.names(reader).await.map_err(|error| Failed::new(error, true)),
        None => Ok(Vec::new()),
    };
    Ok(serde_json::to_vec(&names)?)
}

fn failed(error: &dyn std::fmt::Display) -> Error {
    Error::new(ErrorKind::Storage, format!("reports: {error}"))
}

impl ReportSource for Channel {
    fn define<'a>(
        &'a self,
        call: ReportCall,
        now: i64,
        _: &'a Permissions,
    ) -> BoxFuture<'a, Result<ReportTable, Error>> {
        async move {
            let mut payload = self.request(FrameKind::Report, &(call, now)).await.map_err(|error| failed(&error))?;
            let line = payload.split_off(memchr::memrchr(b'\n', &payload).unwrap_or_default());
            let answer: Answer = serde_json::from_slice(&line).map_err(|error| failed(&error))?;

            let mut table = answer.map_err(Failed::error)?;
            if let ReportRows::Csv(bytes) = &mut table.rows {
                *bytes = payload;
            }
            Ok(table)
        }
        .boxed()
    }

    fn names<'a>(&'a self, _: &'a Permissions) -> BoxFuture<'a, Result<Vec<String>, Error>> {
        async move {
            let payload = self.request(FrameKind::ReportNames, &()).await.map_err(|error| failed(&error))?;
            let names: Names = serde_json::from_slice(&payload).map_err(|error| failed(&error))?;
            names.map_err(Failed::error)
        }
        .boxed()
    }
}
