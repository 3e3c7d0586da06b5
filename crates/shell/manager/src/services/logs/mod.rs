//! The log broker, which relays task logs from nodes to subscribers.
//!
//! A subscription is pushed to the nodes that run matching tasks, and each node opens a stream to
//! publish. Queues are bounded, so a slow reader applies backpressure. An unreachable node causes a
//! warning, and only its lines are missing. A removed node is disconnected.

mod api;
mod subscription;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use leadership::logs::{Selector, Source, StreamEnd};
use raft_store::ReplicatedStore;
use raft_store::entropy::random_id;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tonic::Status;
use types::NodeId;
use wire::api as pb;

/// The number of batches per queue. With two queues and batches of up to 1 MiB, a stalled reader
/// holds at most 8 MiB.
const LINES_QUEUE: usize = 4;

/// The number of queued subscriptions per node. A connected node takes them at once.
const LISTENER_QUEUE: usize = 256;

/// An event of a subscription.
#[derive(Debug)]
enum Event {
    /// A node sent lines.
    Lines(Source, Vec<pb::LogMessage>),
    /// A node opened a stream.
    Began(Source),
    /// A node's stream ended.
    Ended(Source, StreamEnd),
    /// A node connected to the broker.
    Listening(NodeId),
}

struct Subscription {
    message: pb::SubscriptionMessage,
    events: mpsc::Sender<Event>,
    /// Cancelled when another manager leads.
    cancel: CancellationToken,
}

type Listener = mpsc::Sender<Result<pb::SubscriptionMessage, Status>>;

#[derive(Default)]
struct BrokerState {
    subscriptions: BTreeMap<String, Arc<Subscription>>,
    listeners: BTreeMap<NodeId, Listener>,
    /// Cancels a node's publishing streams when the node is removed.
    publishing: BTreeMap<NodeId, CancellationToken>,
    /// The number of publishing streams so far, for their IDs.
    streams: u64,
    /// Cancelled when the leadership ends.
    cancel: CancellationToken,
}

impl BrokerState {
    /// Disconnects a node.
    fn forget(&mut self, node: NodeId) {
        self.listeners.remove(&node);
        if let Some(token) = self.publishing.remove(&node) {
            token.cancel();
        }
    }
}

/// The log broker of a leader.
#[derive(Clone)]
pub struct LogBroker {
    store: Arc<ReplicatedStore>,
    inner: Arc<Mutex<BrokerState>>,
}

impl LogBroker {
    /// Creates a broker without subscriptions.
    pub fn new(store: Arc<ReplicatedStore>) -> Self {
        Self { store, inner: Arc::default() }
    }

    /// Ends all subscriptions and listeners after a leader change.
    pub fn reset(&self) {
        let ended = std::mem::take(&mut *self.inner());
        ended.cancel.cancel();
        for token in ended.publishing.values() {
            token.cancel();
        }
    }

    /// Disconnects nodes that were removed from the cluster.
    pub(crate) fn forget_removed(&self) {
        let mut inner = self.inner();
        // Read the state under the lock, so that it is recent enough to contain every admitted
        // node.
        let state = self.store.state();
        let known = inner.listeners.keys().chain(inner.publishing.keys());
        let gone: Vec<_> = known.copied().filter(|id| !state.nodes().contains(*id)).collect();
        for node in gone {
            inner.forget(node);
        }
    }

    /// Registers a node, and returns a token that is cancelled when the node loses access.
    ///
    /// Membership is checked after the registration, so that a concurrent removal is not missed.
    fn admit(&self, node: NodeId) -> Result<CancellationToken, Status> {
        let token = self.inner().publishing.entry(node).or_default().clone();
        if self.store.state().nodes().contains(node) {
            return Ok(token);
        }

        self.inner().forget(node);
        let text = format!("node {node} was removed from the cluster");
        Err(rpc::Refusal::Removed.mark(Status::permission_denied(text)))
    }

    fn inner(&self) -> MutexGuard<'_, BrokerState> {
        self.inner.lock().unwrap_or_else(|poisoned| poisoned.into_inner())
    }

    /// Allocates an ID for a new publishing stream.
    fn source(&self, node: NodeId) -> Source {
        let mut inner = self.inner();
        inner.streams += 1;
        let stream = inner.streams;
        Source { node, stream }
    }

    fn find(&self, id: &str) -> Option<Arc<Subscription>> {
        self.inner().subscriptions.get(id).cloned()
    }

    fn register(
        &self,
        selector: pb::LogSelector,
        options: pb::LogSubscriptionOptions,
        events: mpsc::Sender<Event>,
    ) -> Arc<Subscription> {
        let mut inner = self.inner();
        let id = random_id();
        let message = pb::SubscriptionMessage {
            id: id.clone(),
            selector: Some(selector),
            options: Some(options),
            close: false,
        };

        let cancel = inner.cancel.clone();
        let subscription = Arc::new(Subscription { message, events, cancel });
        inner.subscriptions.insert(id, subscription.clone());
        subscription
    }

    /// Forgets a subscription and tells the nodes to stop.
    fn unregister(&self, id: &str) {
        let mut inner = self.inner();
        if let Some(subscription) = inner.subscriptions.remove(id) {
            let close = pb::SubscriptionMessage { close: true, ..subscription.message.clone() };
            for listener in inner.listeners.values() {
                // A node that misses this stops when the broker rejects its next message.
                let _full_or_gone = listener.try_send(Ok(close.clone()));
            }
        }
    }

    /// Hands a subscription to a node. Returns whether the node is listening.
    fn push(&self, node: NodeId, message: &pb::SubscriptionMessage) -> bool {
        let inner = self.inner();
        let listener = inner.listeners.get(&node);
        listener.is_some_and(|listener| listener.try_send(Ok(message.clone())).is_ok())
    }

    /// Returns whether a node is connected to the broker.
    fn is_listening(&self, node: NodeId) -> bool {
        let inner = self.inner();
        let listener = inner.listeners.get(&node);
        listener.is_some_and(|listener| !listener.is_closed())
    }

    fn listen(
        &self,
        node: NodeId,
    ) -> Result<mpsc::Receiver<Result<pb::SubscriptionMessage, Status>>, Status> {
        // Register first, so that a later removal finds the node.
        self.admit(node)?;

        let (sender, receiver) = mpsc::channel(LISTENER_QUEUE);
        let mut inner = self.inner();
        inner.listeners.insert(node, sender);
        for subscription in inner.subscriptions.values() {
            deliver(&subscription.events, Event::Listening(node));
        }
        Ok(receiver)
    }
}

/// Delivers an event even if the queue is full. If it were dropped, a reconnected node would not be
/// subscribed again, or a finished node would be awaited.
fn deliver(events: &mpsc::Sender<Event>, event: Event) {
    let Err(mpsc::error::TrySendError::Full(event)) = events.try_send(event) else {
        return;
    };

    // Without a runtime, the manager is shutting down.
    if let Ok(runtime) = tokio::runtime::Handle::try_current() {
        let events = events.clone();
        runtime.spawn(async move {
            let _reader_gone = events.send(event).await;
        });
    }
}

/// Parses a selector, and ignores invalid IDs.
pub(crate) fn parse_selector(named: &pb::LogSelector) -> Selector {
    fn ids<T: std::str::FromStr>(texts: &[String]) -> Vec<T> {
        texts.iter().filter_map(|text| text.parse().ok()).collect()
    }

    Selector {
        services: ids(&named.service_ids),
        tasks: ids(&named.task_ids),
        nodes: ids(&named.node_ids),
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use cluster_state::{Action, State, Transaction};
    use types::NodeRole;
    use types::node::{Availability, Certificate};

    use super::*;
    use control::ca::certificate::new_node;
    use raft_store::{Leadership, Log, Proposal, ProposeFailure};

    struct NoLog;

    impl Log for NoLog {
        fn propose(&self, _: Leadership, _: Bytes) -> Proposal {
            Box::pin(std::future::ready(Err(ProposeFailure::Unknown)))
        }
    }

    /// A broker of a cluster with one node.
    fn broker(node: NodeId) -> LogBroker {
        let certificate = Certificate::default();
        let node = new_node(node, NodeRole::Worker, Availability::Active, certificate, 0);
        let mut state = State::default();
        let create = Transaction {
            digest: None,
            version: 1,
            at: types::Timestamp::ZERO,
            actions: vec![Action::Create(node.into())],
        };
        state.apply(&create).unwrap();
        LogBroker::new(ReplicatedStore::new(state, Box::new(NoLog), |_| Bytes::new()))
    }

    #[tokio::test]
    async fn delivers_a_reconnect_event_despite_a_full_queue() {
        let node = NodeId::from_u128(1).unwrap();
        let broker = broker(node);
        let (events, mut queue) = mpsc::channel(1);
        let selector = pb::LogSelector::default();
        broker.register(selector, pb::LogSubscriptionOptions::default(), events.clone());
        let waiting = Event::Lines(broker.source(node), Vec::new());
        events.send(waiting).await.unwrap();
        let _listening = broker.listen(node).unwrap();
        assert!(matches!(queue.recv().await, Some(Event::Lines(..))));
        let next = tokio::time::timeout(std::time::Duration::from_secs(5), queue.recv());
        assert!(matches!(next.await, Ok(Some(Event::Listening(n))) if n == node));
    }

    fn line(node: NodeId, number: u64) -> pb::LogMessage {
        pb::LogMessage {
            context: Some(pb::LogContext {
                node_id: node.to_string(),
                ..pb::LogContext::default()
            }),
            timestamp: wire::convert::timestamp(types::Timestamp::from_secs(number)),
            data: number.to_string().into(),
            ..pb::LogMessage::default()
        }
    }

    #[tokio::test]
    async fn deduplicates_two_streams_of_one_node() {
        let node = NodeId::from_u128(1).unwrap();
        let broker = broker(node);
        let (events, queue) = mpsc::channel(16);
        let (reader, mut read) = mpsc::channel(16);
        let options =
            pb::LogSubscriptionOptions { follow: true, ..pb::LogSubscriptionOptions::default() };
        let subscription = broker.register(pb::LogSelector::default(), options, events.clone());
        let (first, second) = (broker.source(node), broker.source(node));
        let lines = |source, numbers: std::ops::RangeInclusive<u64>| {
            Event::Lines(source, numbers.map(|n| line(node, n)).collect())
        };
        for event in [
            Event::Began(first),
            lines(first, 1..=3),
            Event::Began(second),
            lines(second, 1..=3),
            lines(first, 4..=5),
            lines(second, 4..=4),
            Event::Ended(first, StreamEnd::Complete),
            lines(second, 5..=6),
        ] {
            events.send(event).await.unwrap();
        }
        tokio::spawn(subscription::run(broker, subscription, queue, reader));
        let mut shown = String::new();
        while shown.len() < 6 {
            let batch = read.recv().await.unwrap().unwrap();
            let texts = batch.messages.iter();
            texts.for_each(|m| shown.push_str(&String::from_utf8_lossy(&m.data)));
        }
        assert_eq!(shown, "123456");
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_an_idle_node_while_it_is_connected() {
        let node = NodeId::from_u128(1).unwrap();
        let broker = broker(node);
        let listening = broker.listen(node).unwrap();
        let (events, queue) = mpsc::channel(16);
        let (reader, mut read) = mpsc::channel(16);
        let selector =
            pb::LogSelector { node_ids: vec![node.to_string()], ..pb::LogSelector::default() };
        let subscription = broker.register(selector, pb::LogSubscriptionOptions::default(), events);
        tokio::spawn(subscription::run(broker, subscription, queue, reader));
        let hour = std::time::Duration::from_secs(3_600);
        let received = tokio::time::timeout(hour, read.recv()).await;
        assert!(received.is_err(), "{received:?}");
        drop(listening);
        let received = tokio::time::timeout(hour, read.recv()).await.unwrap();
        let status = received.unwrap().unwrap_err();
        assert!(status.message().contains("did not answer"), "{status}");
    }
}
