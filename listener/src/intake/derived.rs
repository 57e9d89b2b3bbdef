//! Journals samples that this process has computed from stored rows: the results of recording rules.
use super::failure::Failure;
use super::submit::{Room, Submit};
use crate::pipeline::Trust;
use futures::future::BoxFuture;
use metlog_formats::prometheus::{CODE, OwnSample, encode};

/// The most samples in one journal record, so that a large result also fits a small memory budget.
const SAMPLES_MAX: usize = 1_000;
/// A record is in memory as the request, a copy in the journal's buffer, and rows.
const COPIES: usize = 3;

impl crate::Listener {
    /// Returns a function that journals samples, and ends once they are on disk. After an error, some may be stored.
    ///
    /// The limit on active series does not apply, so that results never take the room of a sender's series.
    pub fn derived_samples(&self) -> impl Fn(Vec<OwnSample>) -> BoxFuture<'static, Result<(), String>> + use<> {
        let submit = self.inner.submit.clone();
        move |samples| {
            let submit = submit.clone();
            let store = async move {
                for request in samples.chunks(SAMPLES_MAX).map(encode) {
                    let room = submit.begin(COPIES * request.len())?;
                    let append = move |submit: &Submit, _: &mut Room| {
                        submit.append_items(CODE, std::iter::once(request.as_slice()), None, Trust::Derived)
                    };
                    submit.run_until_synced(room, append).await?;
                }
                Ok(())
            };
            Box::pin(async move { store.await.map_err(|failure: Failure| failure.to_string()) })
        }
    }
}
