//! The HTTP sink: posts messages to a server, as Mozilla's Bagheera expects them. The sink ignores statsd metrics.
//!
//! A batch's messages are split into documents. Each document is posted to a URL that contains the document's UUID. For
//! example, with the default of 100 messages per document:
//!
//! ```text
//! a batch of 250 messages  ->  POST /submit/<UUID 1>    messages 1 to 100
//!                              POST /submit/<UUID 2>    messages 101 to 200
//!                              POST /submit/<UUID 3>    messages 201 to 250
//! ```
//!
//! The server's response decides what happens to each document.
//!
//! | response | action |
//! |---|---|
//! | 2xx | the document is delivered |
//! | 413 | the document is split in half and both halves are sent; a single message is set aside |
//! | 400, 409, 410, 414, 422, 451 | the document is set aside, together with the server's response |
//! | any other, or none | the write fails and is retried, no sooner than `Retry-After` asks |
//!
//! A write returns `Ok` once every document is delivered or set aside. The sink remembers which documents of the
//! current batch are done, so a retry sends only the others. A document's UUID is derived from its content, so the
//! server can recognise a document that arrives twice.
//!
//! The start-up check (`probe`) is an OPTIONS request, with the same headers and token as a post.
pub mod config;
mod documents;
mod post;
mod redeliver;
#[cfg(test)]
mod tests;

pub use config::{Config, UrlTemplate};
pub use post::header;
pub(crate) use post::{HeaderError, secret_header};

use crate::set_aside::{Redelivery, set_aside};
use crate::{Batch, Receipt, Sink, SinkError};
use documents::{Columns, Document, body, documents, uuid};
use futures::future::{BoxFuture, join_all};
use metlog_model::table::Table;
use metlog_store::secret::redact;
use post::{EncodedDocument, PostOutcome, Poster};
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use uuid::Uuid;

/// The sink that posts messages to an HTTP server, as JSON documents.
#[derive(Debug)]
pub struct Http {
    config: Config,
    poster: Poster,
    progress: Progress,
}

/// The outcomes so far of the current batch's documents, by UUID. A retry of the batch skips these documents. `batch`
/// identifies the batch by its listener and segment.
#[derive(Debug, Default)]
struct Progress {
    batch: Option<(Arc<str>, u64)>,
    outcomes: HashMap<Uuid, Outcome>,
}

/// What became of a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// The server accepted the document.
    Written,
    /// The server refused the document permanently, and the document is saved in the local folder.
    SetAside,
    /// The document must be sent as two halves.
    TooLarge,
}

impl Http {
    /// Creates the sink.
    ///
    /// # Errors
    /// A message for the operator, if a header or the token cannot be sent or TLS setup fails.
    pub fn new(config: Config) -> Result<Http, String> {
        let poster = Poster::new(&config).map_err(|error| error.to_string())?;
        Ok(Http { poster, config, progress: Progress::default() })
    }

    /// Delivers a batch's documents in rounds. The up to `in_flight` documents of a round are posted at the same time.
    async fn write_all(&mut self, batch: &Batch) -> Result<Receipt, SinkError> {
        let id = Some((batch.listener.clone(), batch.segment));
        if self.progress.batch != id {
            self.progress = Progress { batch: id, outcomes: HashMap::new() };
        }
        let columns: Option<Vec<Columns>> = batch.rows[Table::Messages].iter().map(Columns::from_rows).collect();
        let columns: Arc<[Columns]> = columns.ok_or_else(|| SinkError::set_aside("a column is missing"))?.into();
        let mut waiting = VecDeque::from(documents(batch, &columns, &self.config));
        let mut receipt = Receipt::default();
        while !waiting.is_empty() {
            let next: Vec<Document> = waiting.drain(..waiting.len().min(self.config.in_flight.max(1))).collect();
            let encoded_documents = self.encode(batch, &columns, next).await?;
            let outcomes = join_all(encoded_documents.iter().map(|encoded| self.deliver(encoded))).await;
            // Remember all successes of the round before any error is returned, so that a retry skips them.
            for (encoded, outcome) in encoded_documents.iter().zip(&outcomes) {
                if let Ok(outcome) = outcome {
                    self.progress.outcomes.insert(encoded.uuid, *outcome);
                }
            }
            // Iterate in reverse, so that the halves of split documents end up at the front of the queue in order.
            for (encoded, outcome) in encoded_documents.into_iter().zip(outcomes).rev() {
                match outcome? {
                    Outcome::Written => receipt.written += encoded.document.rows.len() as u64,
                    Outcome::SetAside => receipt.set_aside += encoded.document.rows.len() as u64,
                    Outcome::TooLarge => {
                        if let Some([first, second]) = encoded.document.halves() {
                            waiting.push_front(second);
                            waiting.push_front(first);
                        }
                    }
                }
            }
        }
        self.progress = Progress::default();
        Ok(receipt)
    }

    /// Encodes documents and computes their UUIDs and URLs, on a blocking thread.
    async fn encode(
        &self,
        batch: &Batch,
        columns: &Arc<[Columns]>,
        documents: Vec<Document>,
    ) -> Result<Vec<EncodedDocument>, SinkError> {
        let batch = batch.clone();
        let columns = columns.clone();
        let poster = self.poster.clone();
        let template = self.config.url.clone();
        let encode_all = move || -> std::io::Result<Vec<EncodedDocument>> {
            let mut encoded = Vec::new();
            for document in documents {
                let body = body(&document, &columns)?;
                let uuid = uuid(&batch, &document, &body);
                let url = template.fill(uuid, &document.logger, &document.r#type, &batch.listener);
                let packed = poster.pack(body.clone())?.into();
                encoded.push(EncodedDocument { uuid, url, document, body: body.into(), packed });
            }
            Ok(encoded)
        };
        tokio::task::spawn_blocking(encode_all).await.map_err(SinkError::retry)?.map_err(SinkError::set_aside)
    }

    /// Posts a document, and sets it aside if the server refuses it permanently. Posts nothing if an earlier attempt
    /// has the document's outcome, or if the document exceeds `batch_bytes` and can be split.
    async fn deliver(&self, encoded: &EncodedDocument) -> Result<Outcome, SinkError> {
        if let Some(outcome) = self.progress.outcomes.get(&encoded.uuid) {
            return Ok(*outcome);
        }
        let can_be_halved = encoded.document.rows.len() > 1;
        if can_be_halved && encoded.body.len() > self.config.batch_bytes {
            return Ok(Outcome::TooLarge);
        }
        let reason = match self.poster.post(&encoded.url, encoded.packed.clone()).await? {
            PostOutcome::Taken => return Ok(Outcome::Written),
            PostOutcome::TooLarge if can_be_halved => return Ok(Outcome::TooLarge),
            PostOutcome::TooLarge => format!("{}: 413: a single message is too large", redact(&encoded.url)),
            PostOutcome::Refused(reason) => reason,
        };
        tracing::warn!(uuid = %encoded.uuid, reason, "http: a document was permanently refused and is set aside");
        let folder = self.config.set_aside.clone();
        let uuid = encoded.uuid;
        let body = encoded.body.clone();
        let write = move || set_aside(&folder, &uuid.to_string(), "json", &body, &reason);
        let written = tokio::task::spawn_blocking(write).await.map_err(SinkError::retry)?;
        written.map_err(|error| SinkError::retry(format!("{}: {error}", self.config.set_aside.display())))?;
        Ok(Outcome::SetAside)
    }
}

impl Sink for Http {
    fn takes_compact_rows(&self) -> bool {
        true
    }

    fn name(&self) -> &'static str {
        "http"
    }

    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        Box::pin(self.write_all(batch))
    }

    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        // The probe has no document, so the URL's UUID, logger, type and listener are placeholders.
        let url = self.config.url.fill(Uuid::nil(), "", "", "");
        let poster = &self.poster;
        Box::pin(async move { poster.probe(&url).await })
    }

    fn redeliver<'a>(&'a mut self, listener: &'a str) -> BoxFuture<'a, Result<Vec<Redelivery>, SinkError>> {
        Box::pin(redeliver::redeliver(&self.config, &self.poster, listener))
    }
}
