//! Tests that datagrams lost on the way from a client are stored as the metric `metlog_lost_datagrams`.
use super::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_stop_stores_the_losses_of_the_last_window() {
    let folder = tempfile::tempdir().unwrap();
    let store = Store::default();
    let mut config = config(&folder.path().join("data"));
    // The window is long, so that it is still open when the listener stops.
    config.statsd_windows.flush_interval = Duration::from_secs(3);
    let listener = start(config, &store);
    let sender = 1;
    send(&address(&listener, "metlog"), [0, 4].map(|sequence| wire(sender, sequence, "p", None)));
    until("the gap is seen", || listener.ledger().lost == 3).await;
    assert_eq!(stop(&listener).await, 0);
    assert_eq!(store.count_of("metlog_lost_datagrams"), 3.0);
}
