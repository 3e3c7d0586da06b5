//! Publishes task logs to the managers' log broker.
//!
//! The broker sends a *subscription* for each client that wants logs from this node. Each
//! subscription gets one [`Reader`] for every matching task, and one stream back to the broker:
//!
//! ```text
//! Reader ─┐
//! Reader ─┴─> queue of records ─> batches ─> PublishLogs
//! ```
//!
//! The queue is bounded, so a slow client slows down its own readers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use executor::{ExecError, Executor, LogChunk, LogOptions, Output};
use rpc::api::log_broker_client::LogBrokerClient;
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::Channel;
use types::{NodeId, Task, TaskId, TaskState, Timestamp};
use wire::api;
use wire::convert::timestamp;

use crate::event_loop::Message;
use crate::limits::{LOG_BATCH_MAX, LOG_QUEUE_MAX, LOG_RETRY_DELAY, SUBSCRIPTIONS_MAX};
use crate::reopen::keep_open;
use crate::stream_pool::StreamPool;

/// Serves the log subscriptions of one session.
#[derive(Clone)]
pub(crate) struct LogPublisher {
    pub(crate) node: NodeId,
    pub(crate) executor: Arc<dyn Executor>,
    pub(crate) event_loop: mpsc::Sender<Message>,
    pub(crate) tasks_changed: watch::Receiver<()>,
    /// The session's connection, which receives the subscriptions.
    pub(crate) session: Channel,
    /// The connections for the log records.
    pub(crate) streams: Arc<StreamPool>,
}

impl LogPublisher {
    /// Listens for subscriptions. Never ends.
    pub(crate) async fn run(self) {
        keep_open("log subscriptions", || self.listen()).await;
    }

    async fn listen(&self) -> Result<(), tonic::Status> {
        let mut client = LogBrokerClient::new(self.session.clone());
        let request = api::ListenSubscriptionsRequest {};
        let mut stream = client.listen_subscriptions(request).await?.into_inner();

        // Dropping the set ends all publishing of this stream.
        let mut publishers = JoinSet::new();
        let mut subscriptions: BTreeMap<String, CancellationToken> = BTreeMap::new();
        let permits = Arc::new(Semaphore::new(SUBSCRIPTIONS_MAX));

        // Keep reading while no permit is free, because a close message frees one.
        loop {
            let message = tokio::select! {
                message = stream.message() => match message? {
                    Some(message) => message,
                    None => return Ok(()),
                },
                Some(Ok(served)) = publishers.join_next() => {
                    // On an error, listen again: the manager then resends the unserved
                    // subscriptions.
                    served?;
                    continue;
                }
            };

            if message.close {
                if let Some(closed) = subscriptions.remove(&message.id) {
                    closed.cancel();
                }
                continue;
            }

            subscriptions.retain(|_, closed| !closed.is_cancelled());
            let closed = CancellationToken::new();
            subscriptions.insert(message.id.clone(), closed.clone());
            publishers.spawn(self.clone().serve(message, closed, permits.clone()));
        }
    }

    /// Waits for a permit, and publishes until the subscription is closed. Fails if the manager is
    /// unreachable, but not if it rejects the logs.
    async fn serve(
        self,
        subscription: api::SubscriptionMessage,
        closed: CancellationToken,
        permits: Arc<Semaphore>,
    ) -> Result<(), tonic::Status> {
        let id = subscription.id.clone();
        let publish = async {
            let _permit = permits.acquire().await;
            self.publish(subscription).await
        };
        let result = tokio::select! {
            () = closed.cancelled() => return Ok(()),
            result = publish => result,
        };
        closed.cancel();

        match result {
            Err(status) if is_transport_error(&status) => Err(status),
            Err(status) => {
                let reason = status.message();
                tracing::debug!(subscription = id, reason, "published logs were refused");
                Ok(())
            }
            Ok(()) => Ok(()),
        }
    }

    /// Sends the records of one subscription, followed by a close message.
    async fn publish(&self, subscription: api::SubscriptionMessage) -> Result<(), tonic::Status> {
        let (records, queue) = mpsc::channel(LOG_QUEUE_MAX);
        let id = subscription.id.clone();
        let message = move |messages, close| api::PublishLogsMessage {
            subscription_id: id.clone(),
            messages,
            close,
        };

        // Finding the first line may be slow, so acknowledge the subscription with an empty
        // message.
        let opening = message(Vec::new(), false);
        let closing = message(Vec::new(), true);
        let batches = ReceiverStream::new(batched(queue)).map(move |lines| message(lines, false));
        let stream = tokio_stream::once(opening).chain(batches).chain(tokio_stream::once(closing));

        let mut client = LogBrokerClient::new(self.streams.channel().await?);
        let (sent, ()) = tokio::join!(
            client.publish_logs(stream),
            self.read_matching_tasks(subscription, records)
        );
        sent.map(drop)
    }

    /// Reads the logs of all matching tasks. With `follow`, this includes tasks that are assigned
    /// later.
    async fn read_matching_tasks(
        &self,
        subscription: api::SubscriptionMessage,
        records: mpsc::Sender<api::LogMessage>,
    ) {
        let selector = subscription.selector.unwrap_or_default();
        let options = log_options(&subscription.options.unwrap_or_default());
        let mut changes = self.tasks_changed.clone();
        let mut seen = BTreeSet::new();
        let mut readers = JoinSet::new();

        loop {
            changes.mark_unchanged();
            for (task, _) in list_tasks(&self.event_loop).await {
                if selects_task(&selector, &task, self.node) && seen.insert(task.id) {
                    let reader = Reader {
                        executor: self.executor.clone(),
                        node: self.node,
                        event_loop: self.event_loop.clone(),
                        task,
                        options: options.clone(),
                        records: records.clone(),
                        has_sent: false,
                    };
                    readers.spawn(reader.run());
                }
            }

            if !options.follow {
                while readers.join_next().await.is_some() {}
                return;
            }

            tokio::select! {
                () = records.closed() => return,
                changed = changes.changed() => {
                    if changed.is_err() {
                        return;
                    }
                }
            }
            while readers.try_join_next().is_some() {}
        }
    }
}

/// Returns the tasks of this node with their states.
async fn list_tasks(event_loop: &mpsc::Sender<Message>) -> Vec<(Arc<Task>, TaskState)> {
    let (answer, tasks) = oneshot::channel();
    // If the event loop has exited, the agent is stopping and there is nothing to read.
    let _gone = event_loop.send(Message::Tasks(answer)).await;
    tasks.await.unwrap_or_default()
}

/// Whether a call failed in transport. A status that the manager sent has no source.
fn is_transport_error(status: &tonic::Status) -> bool {
    status.code() == Code::Unavailable || std::error::Error::source(status).is_some()
}

/// Reads the logs of one task.
struct Reader {
    executor: Arc<dyn Executor>,
    node: NodeId,
    event_loop: mpsc::Sender<Message>,
    task: Arc<Task>,
    /// Selects the records that have not been sent yet.
    options: LogOptions,
    records: mpsc::Sender<api::LogMessage>,
    has_sent: bool,
}

impl Reader {
    /// Reads to the end. With `follow`, resumes at the same position after an engine outage.
    async fn run(mut self) {
        while let Err(error) = self.read().await {
            if !self.options.follow || self.is_final(&error).await {
                return self.give_up(&error).await;
            }
            tokio::select! {
                () = sleep(LOG_RETRY_DELAY) => {}
                () = self.records.closed() => return,
            }
        }
    }

    /// Reads until the end or an error, and advances `options` past each record.
    async fn read(&mut self) -> Result<(), ExecError> {
        let options = self.options.clone();
        let mut stream = self.executor.logs(self.task.id, options).await?;
        while let Some(chunk) = stream.next().await {
            let chunk = chunk?;
            let next = chunk.timestamp.plus(Duration::from_nanos(1));
            self.options.since = self.options.since.max(next);
            self.options.tail = None;
            self.has_sent = true;

            if self.records.send(self.to_log_message(chunk)).await.is_err() {
                return Ok(());
            }
        }
        Ok(())
    }

    /// Whether no more logs can be read after this error.
    async fn is_final(&self, error: &ExecError) -> bool {
        if !matches!(error, ExecError::NotFound(_)) {
            return !error.is_temporary();
        }

        // The task is not prepared yet, or has been removed.
        let tasks = list_tasks(&self.event_loop).await;
        let listed = tasks.iter().find(|(task, _)| task.id == self.task.id);
        listed.is_none_or(|(_, state)| state.is_terminal())
    }

    /// Ends a log that breaks off with a line that says so. A reader that has sent nothing stays
    /// silent, because any line would keep the managers from answering with the kept ones.
    async fn give_up(&self, error: &ExecError) {
        log_read_error(self.task.id, error);

        if self.has_sent && self.options.stderr {
            let notice = LogChunk {
                timestamp: self.options.since,
                output: Output::Stderr,
                data: format!("[swarmd] later lines may be missing: {error}\n").into(),
            };
            let _client_is_gone = self.records.send(self.to_log_message(notice)).await;
        }
    }

    fn to_log_message(&self, chunk: LogChunk) -> api::LogMessage {
        let stream = match chunk.output {
            Output::Stdout => api::LogStream::Stdout,
            Output::Stderr => api::LogStream::Stderr,
        };
        let service = self.task.service_id;
        api::LogMessage {
            context: Some(api::LogContext {
                service_id: service.map_or_else(String::new, |id| id.to_string()),
                node_id: self.node.to_string(),
                task_id: self.task.id.to_string(),
            }),
            timestamp: timestamp(chunk.timestamp),
            stream: stream.into(),
            data: chunk.data,
            attrs: Vec::new(),
        }
    }
}

fn log_read_error(task: TaskId, error: &ExecError) {
    let error = error as &dyn std::error::Error;
    tracing::info!(%task, error, "the output of a task cannot be read");
}

/// Batches the queued items, without waiting for more.
fn batched<T: Send + 'static>(mut queue: mpsc::Receiver<T>) -> mpsc::Receiver<Vec<T>> {
    let (batches, ready) = mpsc::channel(1);
    tokio::spawn(async move {
        loop {
            let mut batch = Vec::new();
            if queue.recv_many(&mut batch, LOG_BATCH_MAX).await == 0 {
                return;
            }
            if batches.send(batch).await.is_err() {
                return;
            }
        }
    });
    ready
}

/// Whether a selector matches a task by its ID, service or node.
fn selects_task(selector: &api::LogSelector, task: &Task, node: NodeId) -> bool {
    let service = task.service_id.map(|id| id.to_string());
    selector.task_ids.contains(&task.id.to_string())
        || service.is_some_and(|id| selector.service_ids.contains(&id))
        || selector.node_ids.contains(&node.to_string())
}

fn log_options(requested: &api::LogSubscriptionOptions) -> LogOptions {
    let wants = |stream: api::LogStream| {
        requested.streams.is_empty() || requested.streams.contains(&i32::from(stream))
    };

    // Both `-1 - n` and a positive `n` request the last `n` records.
    let tail = match requested.tail {
        0 => None,
        n if n < 0 => Some(n.unsigned_abs() - 1),
        n => Some(n.unsigned_abs()),
    };
    let since = requested
        .since
        .map_or(Timestamp::ZERO, |time| Timestamp::from_parts(time.seconds, time.nanos));

    LogOptions {
        follow: requested.follow,
        tail,
        since,
        stdout: wants(api::LogStream::Stdout),
        stderr: wants(api::LogStream::Stderr),
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};
    use std::sync::atomic::{AtomicBool, Ordering};

    use executor::{BoxFuture, Exit, FoundTask, LogStream, Started, TaskRun};
    use types::node::NodeDescription;

    use super::*;

    /// An executor that only serves `lines` log lines. The first read fails after one line. With no
    /// lines, the task does not exist.
    struct LogStub {
        lines: u64,
        broke_off: AtomicBool,
    }

    impl LogStub {
        fn play(&self, task: TaskId, since: Timestamp) -> Result<LogStream, ExecError> {
            if self.lines == 0 {
                return Err(ExecError::NotFound(task));
            }
            let (sender, stream) = LogStream::channel();
            for number in since.0.max(1)..=self.lines {
                let chunk = LogChunk {
                    timestamp: Timestamp(number),
                    output: Output::Stdout,
                    data: number.to_string().into(),
                };
                sender.try_send(Ok(chunk)).unwrap();
                if !self.broke_off.swap(true, Ordering::Relaxed) {
                    let error = ExecError::retry("the engine restarts");
                    sender.try_send(Err(error)).unwrap();
                    break;
                }
            }
            Ok(stream)
        }
    }

    impl Executor for LogStub {
        executor::without_engine!();

        fn name(&self) -> &'static str {
            "tape"
        }

        fn is_local(&self) -> bool {
            false
        }

        fn describe(&self) -> BoxFuture<'_, Result<NodeDescription, ExecError>> {
            Box::pin(pending())
        }

        fn adopt(&self, _: NodeId) -> BoxFuture<'_, Result<Vec<FoundTask>, ExecError>> {
            Box::pin(pending())
        }

        fn prepare<'a>(&'a self, _: &'a TaskRun) -> BoxFuture<'a, Result<(), ExecError>> {
            Box::pin(pending())
        }

        fn start<'a>(&'a self, _: &'a TaskRun) -> BoxFuture<'a, Result<Started, ExecError>> {
            Box::pin(pending())
        }

        fn wait(&self, _: TaskId) -> BoxFuture<'_, Result<Exit, ExecError>> {
            Box::pin(pending())
        }

        fn stop(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
            Box::pin(pending())
        }

        fn stop_within(
            &self,
            task: TaskId,
            _: Option<std::time::Duration>,
        ) -> BoxFuture<'_, Result<(), ExecError>> {
            self.stop(task)
        }

        fn kill(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
            Box::pin(pending())
        }

        fn remove(&self, _: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
            Box::pin(pending())
        }

        fn remove_keeping_data(&self, task: TaskId) -> BoxFuture<'_, Result<(), ExecError>> {
            self.remove(task)
        }

        fn task_containers(
            &self,
        ) -> BoxFuture<'_, Result<Vec<executor::TaskContainer>, ExecError>> {
            Box::pin(std::future::ready(Ok(Vec::new())))
        }

        fn command(
            &self,
            _: TaskId,
            _: executor::ExecCommand,
        ) -> BoxFuture<'_, Result<executor::RunningCommand, ExecError>> {
            Box::pin(pending())
        }

        fn logs(
            &self,
            task: TaskId,
            options: LogOptions,
        ) -> BoxFuture<'_, Result<LogStream, ExecError>> {
            Box::pin(ready(self.play(task, options.since)))
        }
    }

    /// Returns a reader that follows a task with this many lines and this state.
    fn follower(lines: u64, state: TaskState) -> (Reader, mpsc::Receiver<api::LogMessage>) {
        let task = Arc::new(executor::testing::task("web", |_| {}));
        let (records, written) = mpsc::channel(LOG_QUEUE_MAX);
        let (event_loop, mut requested) = mpsc::channel(1);
        let reader = Reader {
            executor: Arc::new(LogStub { lines, broke_off: AtomicBool::new(false) }),
            node: executor::testing::node_id(),
            event_loop,
            task: task.clone(),
            options: LogOptions { follow: true, ..LogOptions::default() },
            records,
            has_sent: false,
        };
        tokio::spawn(async move {
            while let Some(Message::Tasks(answer)) = requested.recv().await {
                let _gone = answer.send(vec![(task.clone(), state)]);
            }
        });
        (reader, written)
    }

    /// Returns what a reader with these options sends of a running task with this many lines.
    async fn lines_read(lines: u64, options: LogOptions) -> Vec<String> {
        let (reader, mut written) = follower(lines, TaskState::Running);
        Reader { options, ..reader }.run().await;

        let mut lines = Vec::new();
        while let Some(record) = written.recv().await {
            lines.push(format!("{:?} {}", record.stream(), String::from_utf8_lossy(&record.data)));
        }
        lines
    }

    #[tokio::test(start_paused = true)]
    async fn resumes_followed_logs_after_an_error() {
        let lines = lines_read(3, LogOptions { follow: true, ..LogOptions::default() }).await;
        assert_eq!(lines, ["Stdout 1", "Stdout 2", "Stdout 3"]);
    }

    #[tokio::test]
    async fn a_log_that_breaks_off_ends_with_the_reason() {
        let notice = "Stderr [swarmd] later lines may be missing: the engine restarts\n";
        assert_eq!(lines_read(3, LogOptions::default()).await, ["Stdout 1", notice]);
    }

    #[tokio::test]
    async fn a_client_that_wants_only_standard_output_gets_no_reason() {
        let lines = lines_read(3, LogOptions { stderr: false, ..LogOptions::default() }).await;
        assert_eq!(lines, ["Stdout 1"]);
    }

    #[tokio::test]
    async fn a_log_of_which_nothing_can_be_read_is_left_to_the_keepers() {
        assert_eq!(lines_read(0, LogOptions::default()).await, [""; 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn waits_for_logs_only_until_the_task_is_terminal() {
        for (state, may_write) in [(TaskState::Preparing, true), (TaskState::Rejected, false)] {
            let (reader, _written) = follower(0, state);
            let read = tokio::time::timeout(Duration::from_secs(60), reader.run()).await;
            assert_eq!(read.is_err(), may_write, "{state}");
        }
    }

    #[test]
    fn a_tail_below_zero_counts_from_minus_one() {
        let tail =
            |tail| log_options(&api::LogSubscriptionOptions { tail, ..Default::default() }).tail;
        assert_eq!(tail(0), None);
        assert_eq!(tail(-1), Some(0));
        assert_eq!(tail(-11), Some(10));
        assert_eq!(tail(10), Some(10));
    }

    #[test]
    fn a_subscription_matches_by_task_service_or_node() {
        let task = executor::testing::task("web", |_| {});
        let node = executor::testing::node_id();
        let mut selector = api::LogSelector::default();
        assert!(!selects_task(&selector, &task, node));
        selector.service_ids = vec![task.service_id.unwrap().to_string()];
        assert!(selects_task(&selector, &task, node));
        selector.service_ids.clear();
        selector.node_ids = vec![node.to_string()];
        assert!(selects_task(&selector, &task, node));
    }
}
