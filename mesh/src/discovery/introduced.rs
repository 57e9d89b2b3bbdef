//! Finds the names of nodes that discovery knows only by address, by asking each node over TCP.
//!
//! Otherwise a node found through DNS would have two names in the results: `web-1` for the probes that it sends, and
//! `10.0.0.7:5570`, without zone or rack, for the probes that it receives. The two directions between a pair of nodes
//! could then not be compared.
//!
//! [`Introduced`] wraps another discovery, and rewrites each of its views.
use super::{Discovery, Identity, Running, host_and_port};
use crate::node::{Node, View};
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

/// The request for a node's name. The response is an [`Introduction`] as JSON, after which the node closes the
/// connection.
pub(crate) const WHO: [u8; 4] = *b"MLI1";
const RESPONSE_BYTES_MAX: u64 = 8_192;
/// The longest name, zone or rack that fits in the messages in which probe results are reported.
const NAME_BYTES_MAX: usize = 255;
/// The timeout of a request, and the pause before a retry, since the node may still be starting.
const RETRY: Duration = Duration::from_secs(1);
/// How long a new node is left out of the views while its name is awaited. After that, the node is probed with its
/// address as its name.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long an answer is trusted before the node is asked again, since another node may have taken over the address.
const RENEWED: Duration = Duration::from_secs(300);
const CONCURRENT_REQUESTS: usize = 128;
/// Asking delays a view of the mesh by at most this long, however many nodes do not answer.
const ASKING_MAX: Duration = Duration::from_secs(3);

/// A node's answer to [`WHO`].
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Introduction {
    name: String,
    zone: String,
    rack: String,
    /// A random number, by which an agent recognises itself behind any of its addresses.
    instance: u64,
}

impl Introduction {
    /// Creates this agent's introduction, with a new random `instance`.
    pub(crate) fn of(own: &Identity) -> Introduction {
        Introduction {
            name: own.name.clone(),
            zone: own.zone.clone(),
            rack: own.rack.clone(),
            instance: rand::random(),
        }
    }

    /// Encodes the introduction as the response to [`WHO`].
    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }

    async fn ask(address: SocketAddr) -> Option<Introduction> {
        let mut stream = TcpStream::connect(address).await.ok()?;
        let mut bytes = Vec::new();
        stream.write_all(&WHO).await.ok()?;
        stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut bytes).await.ok()?;
        let answer: Introduction = serde_json::from_slice(&bytes).ok()?;
        let fits = [&answer.name, &answer.zone, &answer.rack].iter().all(|text| text.len() <= NAME_BYTES_MAX);
        (fits && !answer.name.is_empty()).then_some(answer)
    }
}

/// An address whose node is asked for its name. `due` is the time of the next request.
struct Contact {
    first_seen: Instant,
    due: Instant,
    /// The last answer. It is kept while the node is unreachable, so that the outage is reported under the node's name.
    answer: Option<Introduction>,
}

impl Contact {
    fn is_awaited(&self) -> bool {
        self.answer.is_none() && self.first_seen.elapsed() < PATIENCE
    }
}

/// The views of another discovery, with names, zones and racks in place of addresses.
pub(crate) struct Introduced {
    inner: Running,
    own: Introduction,
    contacts: HashMap<SocketAddr, Contact>,
    /// The last view of `inner`, while some of its nodes are withheld because their answers are still awaited.
    incomplete: Option<View>,
}

impl Introduced {
    /// Starts `inner`. Needs a Tokio runtime.
    pub(crate) fn new(inner: Box<dyn Discovery>, own: Introduction) -> Introduced {
        Introduced { inner: Running::start(inner), own, contacts: HashMap::new(), incomplete: None }
    }

    /// Whether a node is known only by its address, and can be asked for its name.
    fn is_anonymous(&self, node: &Node) -> bool {
        node.name.contains(':')
            && host_and_port(&node.name).is_ok()
            && node.name != self.own.name
            && !node.is_grpc_only()
    }

    /// Asks the view's nameless nodes whose next request is due, the most overdue first, and records their answers.
    async fn ask(&mut self, view: &View) {
        let anonymous: Vec<&Node> = view.nodes.iter().filter(|node| self.is_anonymous(node)).collect();
        let addresses: HashSet<SocketAddr> = anonymous.iter().map(|node| node.address).collect();
        self.contacts.retain(|address, _| addresses.contains(address));
        let now = Instant::now();
        let mut due = Vec::new();
        for node in anonymous {
            let contact =
                self.contacts.entry(node.address).or_insert(Contact { first_seen: now, due: now, answer: None });
            if !node.is_probed() {
                // Ask again as soon as the address is back, because another node may have it by then.
                contact.due = now;
            } else if contact.due <= now {
                due.push((contact.due, node.address));
            }
        }
        due.sort_unstable();
        let ask =
            |(_, address)| async move { (address, timeout(RETRY, Introduction::ask(address)).await.ok().flatten()) };
        let mut answers = futures::stream::iter(due).map(ask).buffer_unordered(CONCURRENT_REQUESTS);
        while let Ok(Some((address, answer))) = tokio::time::timeout_at(now + ASKING_MAX, answers.next()).await {
            let Some(contact) = self.contacts.get_mut(&address) else { continue };
            contact.due = now + if answer.is_some() { RENEWED } else { RETRY };
            contact.answer = answer.or(contact.answer.take());
        }
    }

    /// Gives the nodes of a view the names, zones and racks that they have answered with. Leaves out this agent's other
    /// addresses, and the nodes whose answers are still awaited.
    fn named(&self, mut view: View) -> View {
        // If several nodes claim one name, the first in this order gets it. Nodes that discovery already knows by name
        // come before those that had to be asked. Within both groups, a node that is present comes before one that has
        // left or was lost.
        view.nodes.sort_by_cached_key(|node| (self.is_anonymous(node), !node.is_probed()));
        let mut nodes = BTreeMap::new();
        for mut node in view.nodes {
            match self.contacts.get(&node.address).filter(|_| self.is_anonymous(&node)) {
                Some(contact) if contact.is_awaited() => continue,
                Some(Contact { answer: Some(answer), .. }) => {
                    // If another node already has the name, a present node keeps its address as its name. A node that
                    // is gone is left out, because it is probably the same node at an earlier address.
                    let is_taken = nodes.contains_key(&answer.name);
                    if answer.instance == self.own.instance || (is_taken && !node.is_probed()) {
                        continue;
                    }
                    node.zone = answer.zone.clone();
                    node.rack = answer.rack.clone();
                    if !is_taken {
                        node.name.clone_from(&answer.name);
                    }
                }
                _ => {}
            }
            nodes.insert(node.name.clone(), node);
        }
        View { nodes: nodes.into_values().collect(), ..view }
    }
}

#[async_trait::async_trait]
impl Discovery for Introduced {
    async fn next(&mut self) -> View {
        let view = match self.incomplete.clone() {
            Some(last) => timeout(RETRY, self.inner.next()).await.unwrap_or(last),
            None => self.inner.next().await,
        };
        self.ask(&view).await;
        self.incomplete = self.contacts.values().any(Contact::is_awaited).then(|| view.clone());
        if self.contacts.is_empty() { view } else { self.named(view) }
    }

    async fn leave(&mut self) {
        self.inner.leave().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::discovery::listed::Listed;

    fn identity(name: &str) -> Identity {
        let address = ([127, 0, 0, 1], 1).into();
        Identity { name: name.into(), address, zone: "z".into(), rack: "r".into(), labels: BTreeMap::new() }
    }

    async fn answering(bytes: Vec<u8>) -> String {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        tokio::spawn(crate::respond::tcp::respond(listener, bytes.into()));
        address
    }

    /// The list has a normal peer, this agent under another address, a peer with this agent's name, and a peer that
    /// answers junk.
    #[tokio::test]
    async fn peers_get_their_names_or_keep_their_addresses() {
        let own = Introduction::of(&identity("a"));
        let of = |name| Introduction::of(&identity(name)).to_bytes();
        let answers = [of("b"), own.to_bytes(), of("a"), vec![b'['; 100_000]];
        let peers = futures::future::join_all(answers.map(answering)).await;
        let mut discovery = Introduced::new(Box::new(Listed::new(&identity("a"), &peers).unwrap()), own);
        let mut view = discovery.next().await;
        while view.node(&peers[3]).is_none() {
            view = discovery.next().await;
        }
        let found: HashSet<_> = view.nodes.iter().map(|node| (node.name.as_str(), node.rack.as_str())).collect();
        assert_eq!(found, HashSet::from([("a", "r"), ("b", "r"), (peers[2].as_str(), "r"), (peers[3].as_str(), "")]));
    }
}
