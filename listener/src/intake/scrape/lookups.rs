//! Looks up the addresses of scrape targets, a limited number at a time.
//!
//! A lookup blocks a thread and holds a descriptor until the name server answers, and a timeout cannot end it. With
//! that server away, thousands of targets would otherwise take all the threads on which requests are journaled.
//! While the limit is reached, a name keeps its last addresses, so that its target need not wait behind the others.
use parking_lot::Mutex;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use tokio::sync::Semaphore;

/// One permit for each lookup that may be in progress.
static PERMITS: Semaphore = Semaphore::const_new(32);

/// The system's resolver, with the last addresses of each name. Clones share those.
#[derive(Debug, Clone, Default)]
pub(super) struct Lookups(Arc<Mutex<HashMap<String, Vec<SocketAddr>>>>);

impl Lookups {
    async fn addresses(self, name: String, permits: &'static Semaphore) -> io::Result<Vec<SocketAddr>> {
        if permits.available_permits() == 0
            && let Some(last) = self.0.lock().get(&name)
        {
            return Ok(last.clone());
        }

        let permit = permits.acquire().await.map_err(io::Error::other)?;
        let look_up = move || {
            let _permit = permit;
            let addresses = Vec::from_iter((name.as_str(), 0).to_socket_addrs()?);
            self.0.lock().insert(name, addresses.clone());
            Ok(addresses)
        };
        tokio::task::spawn_blocking(look_up).await?
    }
}

impl Resolve for Lookups {
    fn resolve(&self, name: Name) -> Resolving {
        let addresses = self.clone().addresses(name.as_str().to_owned(), &PERMITS);
        Box::pin(async move { Ok(Box::new(addresses.await?.into_iter()) as Addrs) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    #[tokio::test]
    async fn only_a_new_name_waits_for_lookups_that_hang() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let lookups = Lookups::default();
        let addresses = |name: &str| lookups.clone().addresses(name.to_owned(), &ONE);
        let known = addresses("127.0.0.1").await.unwrap();

        let _hanging = ONE.acquire().await.unwrap();
        assert_eq!(addresses("127.0.0.1").now_or_never().unwrap().unwrap(), known);
        assert!(addresses("127.0.0.2").now_or_never().is_none());
    }
}
