//! Posts the documents again that the server once refused, and that were set aside. Each document keeps its original
//! UUID, and is sent with the current configuration.
use super::config::Config;
use super::post::{PostOutcome, Poster};
use crate::set_aside::{Redelivery, to_redeliver};
use crate::{Next, SinkError};
use serde::Deserialize;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use uuid::Uuid;

/// The fields of a message that can appear in a document's URL.
#[derive(Deserialize)]
struct Route {
    logger: String,
    r#type: String,
}

/// A set-aside document that was read from disk and is ready to send.
struct Request {
    url: String,
    /// The URL with a nil UUID, which is the same for all documents that go to one endpoint.
    route: String,
    body: Vec<u8>,
    messages: u64,
}

pub(super) async fn redeliver(config: &Config, poster: &Poster, listener: &str) -> Result<Vec<Redelivery>, SinkError> {
    let directory = config.set_aside.clone();
    let mut outcomes = Vec::new();
    // After one failure, the other documents for the same endpoint are skipped, so that a dead server does not cost a
    // timeout for each document.
    let mut unavailable = HashMap::new();
    for file in crate::in_background(move || to_redeliver(&directory)).await? {
        let result = post(config, poster, listener, file.clone(), &mut unavailable).await;
        outcomes.push(crate::in_background(move || Ok(Redelivery::finish(file, result))).await?);
    }
    Ok(outcomes)
}

async fn post(
    config: &Config,
    poster: &Poster,
    listener: &str,
    file: PathBuf,
    unavailable: &mut HashMap<String, SinkError>,
) -> Result<u64, SinkError> {
    let config = config.clone();
    let packer = poster.clone();
    let listener = listener.to_owned();
    let request = crate::in_background(move || read(&config, &packer, &listener, &file)).await?;
    if let Some(error) = unavailable.get(&request.route) {
        return Err(error.clone());
    }
    match poster.post(&request.url, request.body.into()).await {
        Ok(PostOutcome::Taken) => Ok(request.messages),
        Ok(PostOutcome::TooLarge) => Err(SinkError::set_aside(format!("{}: 413: it is too large", request.url))),
        Ok(PostOutcome::Refused(reason)) => Err(SinkError::set_aside(reason)),
        Err(error) => {
            let message = format!("not sent, because another document failed: {error}");
            unavailable.insert(request.route, SinkError { next: Next::Retry(None), message });
            Err(error)
        }
    }
}

fn read(config: &Config, poster: &Poster, listener: &str, file: &Path) -> Result<Request, SinkError> {
    let uuid = file.file_stem().and_then(|stem| Uuid::parse_str(stem.to_str()?).ok());
    let uuid = uuid.ok_or_else(|| SinkError::set_aside("its name is not a UUID"))?;
    let body = std::fs::read(file).map_err(SinkError::retry)?;
    let messages: Vec<Route> = serde_json::from_slice(&body)
        .map_err(|error| SinkError::set_aside(format!("it is not an array of messages: {error}")))?;
    let url = |uuid, message: &Route| config.url.fill(uuid, &message.logger, &message.r#type, listener);
    let first = messages.first().ok_or_else(|| SinkError::set_aside("it has no messages"))?;
    let route = url(Uuid::nil(), first);
    if messages.iter().any(|message| url(Uuid::nil(), message) != route) {
        return Err(SinkError::set_aside("its messages belong to different URLs under the current `url`"));
    }
    let body = poster.pack(body).map_err(SinkError::retry)?;
    Ok(Request { url: url(uuid, first), route, body, messages: messages.len() as u64 })
}
