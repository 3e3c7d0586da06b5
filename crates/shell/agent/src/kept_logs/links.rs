//! Finds the log keepers, and keeps a connection to each one that answers.
//!
//! A call that fails withdraws its link for all tasks at once, so a dead or slow keeper costs one
//! timeout. [`Discovery`] publishes a new link when the keeper answers again.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use log_store::{Batch, Cursor};
use prost::Message;
use rpc::v1::log_keeper_client::LogKeeperClient;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Response, Status};
use types::{NodeId, TaskId};
use wire::swarm::v1::{self as pb, append_logs_request::Source};

use crate::connect::{Connect, connect_with_timeout};
use crate::{Config, Peer};

const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// How often the list of keepers is fetched.
const PERIOD: Duration = Duration::from_secs(10);

/// The period while a keeper lacks a link.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// The keepers that answer; `None` while they are looked for, at first and after the last has
/// failed.
pub(super) type Links = Option<Vec<Arc<Link>>>;

/// A connection to a keeper.
pub(super) struct Link {
    /// The ID of the keeper's node.
    pub(super) keeper: String,
    /// For how long it keeps lines.
    pub(super) age: Duration,
    channel: Channel,
    publisher: watch::Sender<Links>,
}

async fn with_timeout<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Status> {
    let response = timeout(CALL_TIMEOUT, call).await;
    Ok(response.map_err(|_| Status::unavailable("no answer in time"))??.into_inner())
}

/// Whether the keeper works, but does not accept this request.
pub(super) fn is_refusal(status: &Status) -> bool {
    matches!(
        status.code(),
        Code::Aborted
            | Code::NotFound
            | Code::InvalidArgument
            | Code::PermissionDenied
            | Code::OutOfRange
    )
}

impl Link {
    /// Returns how far the keeper has a task's log, or `None` if it must not be kept.
    pub(super) async fn cursor(&self, task: TaskId) -> Result<Option<Cursor>, Status> {
        let mut client = LogKeeperClient::new(self.channel.clone());
        let call = client.get_cursor(pb::GetLogCursorRequest { task_id: task.to_string() });
        let response =
            with_timeout(Box::pin(call)).await.inspect_err(|status| self.check(status))?;
        let cursor =
            Cursor::decode(response.cursor).map_err(|error| Status::internal(error.to_string()))?;
        Ok((!response.is_excluded).then_some(cursor))
    }

    pub(super) async fn append(&self, source: Source, batch: &Batch) -> Result<(), Status> {
        let mut client = LogKeeperClient::new(self.channel.clone());
        let call = client.append(pb::AppendLogsRequest {
            source: Some(source),
            batch: batch.encode_to_vec().into(),
        });
        with_timeout(Box::pin(call)).await.map(drop).inspect_err(|status| self.check(status))
    }

    /// Withdraws this link if an error concerns all calls.
    fn check(&self, status: &Status) {
        tracing::debug!(keeper = self.keeper, reason = status.message(), "cannot send logs");
        if !is_refusal(status) {
            self.publisher.send_if_modified(|links| {
                let is_self = |link: &mut Arc<Self>| std::ptr::eq(&**link, self);
                let removed = links.as_mut().and_then(|links| links.extract_if(.., is_self).next());
                links.take_if(|links| links.is_empty() && removed.is_some());
                removed.is_some()
            });
        }
    }
}

fn withdraw(publisher: &watch::Sender<Links>, is_lost: impl Fn(&Link) -> bool) {
    publisher.send_if_modified(|links| {
        let before = links.as_ref().map(Vec::len);
        let links = links.get_or_insert_default();
        links.retain(|link| !is_lost(link));
        before != Some(links.len())
    });
}

/// Maintains the links.
pub(super) struct Discovery {
    local_node: NodeId,
    connect: Arc<dyn Connect>,
    session: watch::Receiver<Option<Channel>>,
    /// The managers to ask if the agent starts while there is no quorum.
    managers: Vec<Peer>,
    publisher: watch::Sender<Links>,
}

/// Each link refers to the publisher, which would keep its connection open forever.
impl Drop for Discovery {
    fn drop(&mut self) {
        withdraw(&self.publisher, |_| true);
    }
}

impl Discovery {
    pub(super) fn new(
        config: &Config,
        session: watch::Receiver<Option<Channel>>,
        publisher: watch::Sender<Links>,
    ) -> Self {
        Self {
            local_node: config.node,
            connect: config.connect.clone(),
            session,
            managers: config.managers.clone(),
            publisher,
        }
    }

    pub(super) async fn run(mut self) {
        let _either_way = timeout(PERIOD, self.session.changed()).await;
        let mut known: Option<pb::LogRetention> = None;
        let mut links = self.publisher.subscribe();
        loop {
            let mut pause = PERIOD;
            if let Some(Ok(retention)) = self.ask(known.is_none()).await {
                known = Some(retention);
            }

            if let Some(pb::LogRetention { keepers, age_secs, .. }) = &known {
                let age = Duration::from_secs(*age_secs);
                let linked = join_all(keepers.iter().map(|keeper| self.link(keeper, age))).await;
                withdraw(&self.publisher, |link| {
                    link.age != age || keepers.iter().all(|keeper| keeper.node_id != link.keeper)
                });
                if linked.contains(&None) || (*age_secs > 0 && keepers.is_empty()) {
                    pause = RETRY_PERIOD;
                }
            } else if self.session.borrow().is_some() {
                withdraw(&self.publisher, |_| true);
            }

            links.mark_unchanged();
            tokio::select! {
                () = sleep(pause) => {}
                Ok(()) = self.session.changed() => {}
                Ok(()) = links.changed() => sleep(RETRY_PERIOD).await,
            }
        }
    }

    /// Fetches the list of keepers. It cannot change without a quorum, so only the first one is
    /// fetched without a session.
    async fn ask(&mut self, is_first: bool) -> Option<Result<pb::LogRetention, Status>> {
        let mut channel = self.session.borrow_and_update().clone();
        if channel.is_none() && is_first {
            channel = self.connect.local();
            if channel.is_none() {
                let manager = self.managers.first()?.clone();
                self.managers.rotate_left(1);
                channel = connect_with_timeout(&*self.connect, &manager).await.ok();
            }
        }

        let mut client = LogKeeperClient::new(channel?);
        Some(with_timeout(Box::pin(client.list_keepers(pb::ListLogKeepersRequest {}))).await)
    }

    /// Makes sure that a keeper has a link. Returns `None` if it takes no lines.
    async fn link(&self, keeper: &pb::LogKeeperInfo, age: Duration) -> Option<()> {
        let is_wanted = |link: &Arc<Link>| link.keeper == keeper.node_id && link.age == age;
        if self.publisher.borrow().iter().flatten().any(is_wanted) {
            return Some(());
        }

        let peer = Peer { node: keeper.node_id.parse().ok(), addr: keeper.addr.clone() };
        let channel = if peer.node == Some(self.local_node) {
            self.connect.local()?
        } else {
            connect_with_timeout(&*self.connect, &peer).await.ok()?
        };
        let mut client = LogKeeperClient::new(channel.clone());
        let status = with_timeout(Box::pin(client.get_status(pb::GetLogKeeperStatusRequest {})))
            .await
            .ok()?;
        if !status.error.is_empty() {
            return None;
        }

        let link = Link {
            keeper: keeper.node_id.clone(),
            age,
            channel,
            publisher: self.publisher.clone(),
        };
        self.publisher.send_modify(|links| links.get_or_insert_default().push(Arc::new(link)));
        Some(())
    }
}
