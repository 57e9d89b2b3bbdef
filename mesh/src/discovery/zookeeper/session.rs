//! One session with ZooKeeper, which holds the registry of the mesh's nodes. The session registers this node, lists the
//! others, and waits for changes. After any error, the caller opens a new session.
use super::Config;
use super::record::Record;
use std::time::Duration;
use tokio::time::timeout;
use zookeeper_client::{Acls, Client, CreateMode, Error, OneshotWatcher};

/// At most this many registrations are read. A limit is needed because anyone can write to the registry.
const CHILDREN_MAX: usize = 50_000;

pub(super) struct Session {
    client: Client,
    folder: String,
    /// The full path of this node's registration.
    registration: String,
    /// Fires once when a registration is added or removed. Each listing by [`Session::records`] sets a new watcher.
    watcher: Option<OneshotWatcher>,
}

impl Session {
    pub(super) async fn open(config: &Config, record: &Record) -> Result<Session, Error> {
        let connector = Client::connector().with_session_timeout(config.session_timeout);
        let connecting = connector.connect(&config.servers);
        let client = timeout(config.connect_timeout, connecting).await.map_err(|_| Error::Timeout)??;
        let folder = format!("/{}/{}", config.root.trim_matches('/'), config.path.trim_matches('/'));
        let data = serde_json::to_vec(record).map_err(|_| Error::BadArguments(&"a record that is no JSON"))?;
        let registering = register(&client, &folder, record, &data);
        let registration = timeout(config.connect_timeout, registering).await.map_err(|_| Error::Timeout)??;
        Ok(Session { client, folder, registration, watcher: None })
    }

    /// Waits up to `longest` for a node to join or leave. Returns at once if [`Session::records`] has not set a watcher
    /// since the last wait.
    pub(super) async fn changed(&mut self, longest: Duration) {
        if let Some(watcher) = self.watcher.take() {
            // A timeout or cancellation drops the watcher. That is harmless, because the next listing sets a new one.
            _ = timeout(longest, watcher.changed()).await;
        }
    }

    /// Returns all readable registrations. Fails if this node's own registration is missing, so that the caller
    /// registers again.
    pub(super) async fn records(&mut self) -> Result<Vec<(String, Record)>, Error> {
        let (children, _, watcher) = self.client.get_and_watch_children(&self.folder).await?;
        self.watcher = Some(watcher);
        let own = self.registration.rsplit('/').next().unwrap_or_default();
        if !children.iter().any(|child| child == own) {
            return Err(Error::NoNode);
        }
        let mut records = Vec::with_capacity(children.len().min(CHILDREN_MAX));
        for child in children.into_iter().take(CHILDREN_MAX) {
            match self.client.get_data(&format!("{}/{child}", self.folder)).await {
                Ok((data, _)) => match Record::read(&data) {
                    Some(record) => records.push((child, record)),
                    None => tracing::warn!(%child, "a registration whose data is not that of an agent"),
                },
                // The registration was removed between the listing and this request.
                Err(Error::NoNode) => (),
                Err(error) => return Err(error),
            }
        }
        Ok(records)
    }

    /// Removes the registration, so that others need not wait for the session to expire.
    pub(super) async fn close(self) {
        if let Err(error) = self.client.delete(&self.registration, None).await {
            tracing::debug!(%error, "the registration ends with the session");
        }
    }
}

/// Creates this node's registration, and its parent `folder` if needed, and returns the registration's path.
///
/// The agents of the [older heartbeat service](crate) share the registry, so the name has the same format as theirs.
/// They get it from `CreateProtectedEphemeralSequential` in the Go client library go-zookeeper.
async fn register(client: &Client, folder: &str, record: &Record, data: &[u8]) -> Result<String, Error> {
    let open = Acls::anyone_all();
    client.mkdir(folder, &CreateMode::Persistent.with_acls(open)).await?;
    let prefix = format!("{folder}/_c_{:032x}-{}:{}", rand::random::<u128>(), record.address, record.port);
    let options = CreateMode::EphemeralSequential.with_acls(open);
    let (_, sequence) = client.create(&prefix, data, &options).await?;
    Ok(format!("{prefix}{sequence}"))
}
