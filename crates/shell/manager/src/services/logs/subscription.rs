//! Relays the lines of one subscription from its nodes to its reader. [`Relay`] has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster_state::State;
use leadership::logs::Relay;
use raft_store::Cursor;
use tokio::sync::mpsc;
use tokio::time::Instant;
use tonic::Status;
use types::NodeId;
use wire::{LogCursor, api as pb};

use super::{Event, LogBroker, Subscription, parse_selector};

type Reader = mpsc::Sender<Result<pb::SubscribeLogsMessage, Status>>;

struct Forwarder {
    broker: LogBroker,
    subscription: Arc<Subscription>,
    events: mpsc::Receiver<Event>,
    reader: Reader,
    follow: bool,
    relay: Relay,
    began: Instant,
    /// In follow mode, the position in each node's logs, from which a reconnected node resumes.
    seen: BTreeMap<NodeId, LogCursor>,
}

/// Runs until all nodes have finished or, in follow mode, until the reader disconnects.
pub(super) async fn run(
    broker: LogBroker,
    subscription: Arc<Subscription>,
    events: mpsc::Receiver<Event>,
    reader: Reader,
) {
    let (state, mut cursor) = broker.store.subscribe();
    let message = &subscription.message;
    let follow = message.options.as_ref().is_some_and(|options| options.follow);
    let selector = message.selector.as_ref().map(parse_selector).unwrap_or_default();
    let mut forwarder = Forwarder {
        relay: Relay::new(&state, selector, follow),
        began: Instant::now(),
        seen: BTreeMap::new(),
        broker,
        subscription,
        events,
        reader,
        follow,
    };
    forwarder.subscribe_nodes(&state);
    drop(state);

    while !forwarder.relay.is_over() && forwarder.step(&mut cursor).await {}
    forwarder.broker.unregister(&forwarder.subscription.message.id);

    // The warning is sent as the stream's final status.
    if let Some(warning) = forwarder.relay.warning() {
        let end = rpc::Refusal::IncompleteLogs.mark(Status::unavailable(warning));
        let _gone = forwarder.reader.send(Err(end)).await;
    }
}

impl Forwarder {
    /// Waits for one event and handles it. Returns whether the subscription continues.
    async fn step(&mut self, cursor: &mut Cursor) -> bool {
        let due = self.relay.due().map(|due| self.began + due);
        let deadline = async {
            match due {
                Some(instant) => tokio::time::sleep_until(instant).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            () = self.reader.closed() => return false,
            () = self.subscription.cancel.cancelled() => {
                self.handle_leader_change().await;
                return false;
            }
            event = self.events.recv() => match event {
                Some(event) => return self.handle_event(event).await,
                None => return false,
            },
            state = cursor.next_where(Relay::is_affected_by), if self.follow => match state {
                Some(state) => self.subscribe_nodes(&state),
                None => return false,
            },
            () = deadline => {
                let state = self.broker.store.state();
                let now = self.began.elapsed();
                self.relay.expire_unresponsive(&state, now, |node| self.broker.is_listening(node));
            }
        }
        true
    }

    async fn handle_leader_change(&mut self) {
        self.relay.deposed();
        if self.follow {
            let end = Status::aborted("another manager leads now; ask it for the rest");
            let _gone = self.reader.send(Err(end)).await;
        }
    }

    /// Handles an event from a node. Returns whether the reader is still connected.
    async fn handle_event(&mut self, event: Event) -> bool {
        let must_resubscribe = match event {
            Event::Lines(source, _) if self.relay.is_superseded(source) => false,
            Event::Lines(source, messages) => return self.forward(source.node, messages).await,
            Event::Began(source) => {
                self.relay.stream_started(source);
                // Skip the lines that the new stream repeats.
                if let Some(seen) = self.seen.get_mut(&source.node) {
                    seen.interrupted();
                }
                false
            }
            Event::Ended(source, end) => {
                self.relay.stream_ended(&self.broker.store.state(), source, end)
            }
            Event::Listening(node) => self.relay.node_connected(node),
        };

        if must_resubscribe {
            self.subscribe_nodes(&self.broker.store.state());
        }
        true
    }

    /// Sends lines to the reader, except the duplicates from a reconnected node.
    async fn forward(&mut self, node: NodeId, mut messages: Vec<pb::LogMessage>) -> bool {
        if self.follow {
            let began = raft_store::clock::now();
            let seen = self.seen.entry(node).or_insert(LogCursor::new(began, true));
            messages.retain(|message| seen.is_new(message));
        }
        if messages.is_empty() {
            return true;
        }

        let message = pb::SubscribeLogsMessage { messages };
        self.reader.send(Ok(message)).await.is_ok()
    }

    /// Sends the subscription to the nodes that need it now.
    fn subscribe_nodes(&mut self, state: &State) {
        self.relay.subscribe_nodes(state, self.began.elapsed(), |node| {
            let message = subscription_for(&self.subscription.message, self.seen.get_mut(&node));
            self.broker.push(node, &message)
        });
    }
}

/// Returns the subscription for a node, resuming after the lines that it has already sent.
fn subscription_for(
    original: &pb::SubscriptionMessage,
    seen: Option<&mut LogCursor>,
) -> pb::SubscriptionMessage {
    let mut message = original.clone();
    let seen = seen.filter(|seen| seen.count() > 0);
    if let (Some(seen), Some(options)) = (seen, message.options.as_mut()) {
        seen.interrupted();
        options.tail = 0;
        options.since = wire::convert::timestamp(seen.resume_from());
    }
    message
}
