//! Looks up the addresses of scrape targets, a limited number at a time.
//!
//! A lookup blocks a thread and holds a descriptor until the name server answers, and a timeout cannot end it. With
//! that server away, thousands of targets would otherwise take all the threads on which requests are journaled.
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use std::net::ToSocketAddrs;
use tokio::sync::Semaphore;

/// One permit for each lookup that may be in progress.
static LOOKUPS: Semaphore = Semaphore::const_new(32);

/// The system's resolver, with that limit.
pub(super) struct Lookups;

impl Resolve for Lookups {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let permit = LOOKUPS.acquire().await?;
            let look_up = move || {
                let _permit = permit;
                (name.as_str(), 0).to_socket_addrs()
            };
            let addresses: Addrs = Box::new(tokio::task::spawn_blocking(look_up).await??);
            Ok(addresses)
        })
    }
}
