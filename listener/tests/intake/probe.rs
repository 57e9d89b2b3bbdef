//! Tests the probe of each sink at start-up. A failed probe is reported as a problem of health, and no probe holds up
//! the intake or the other sinks.
use super::*;

/// How a sink's probe behaves.
enum Probe {
    Succeeds,
    Fails(SinkError),
    NeverEnds,
}

/// A copy sink that accepts every write, and whose probe behaves as given.
struct Checked {
    store: Store,
    probe: Probe,
}

impl Sink for Checked {
    fn name(&self) -> &'static str {
        "checked"
    }
    fn role(&self) -> Role {
        Role::Copy
    }
    fn write<'a>(&'a mut self, batch: &'a Batch) -> BoxFuture<'a, Result<Receipt, SinkError>> {
        self.store.write(batch)
    }
    fn probe(&mut self) -> BoxFuture<'_, Result<(), SinkError>> {
        match &self.probe {
            Probe::Succeeds => Box::pin(std::future::ready(Ok(()))),
            Probe::Fails(error) => Box::pin(std::future::ready(Err(error.clone()))),
            Probe::NeverEnds => Box::pin(std::future::pending()),
        }
    }
}

/// Sends messages to a listener with a store and a `Checked` sink. Asserts that health lists exactly these problems,
/// that the store gets the messages, and that the `Checked` sink gets the messages too if its probe ends.
async fn check(probe: Probe, problems: &[&str]) {
    let probe_ends = !matches!(probe, Probe::NeverEnds);
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let copies = Store::default();
    let checked = Checked { store: copies.clone(), probe };
    let sinks: Vec<AnySink> = vec![AnySink::other(store.clone()), AnySink::other(checked)];
    let listener = Listener::start(
        config(&folder.path().join("data")),
        Default::default(),
        sinks,
        &tokio::runtime::Handle::current(),
    )
    .unwrap();
    until("health lists the expected problems", || listener.health().problems == problems).await;
    send(&address(&listener, "metlog"), (0..50).map(json));
    until("the messages are stored", || listener.ledger().stored == 50).await;
    if probe_ends {
        until("the messages are copied", || copies.payloads().len() == 50).await;
    }
    let health = listener.health();
    assert!(health.ok && health.problems == problems, "{health:?}");
    // An ordinary stop would wait for the sink whose probe never ends.
    let held = if probe_ends { stop(&listener).await } else { stop_at_once(&listener).await };
    assert_eq!(held, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_probe_is_reported_and_the_sink_still_gets_its_batches() {
    check(Probe::Succeeds, &[]).await;
    let error = SinkError::retry("objects cannot be listed: 403");
    let problem = "checked: start-up check failed: objects cannot be listed: 403";
    // A store that cannot be listed may still be writable.
    check(Probe::Fails(error), &[problem]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_probe_that_never_ends_does_not_hold_up_the_store() {
    check(Probe::NeverEnds, &[]).await;
}
