//! Watches the engine's event stream, and wakes the calls that wait for containers.
//!
//! An event only triggers an inspection, so lost, late and repeated events are harmless. After a
//! restart of the engine, all waiters are woken. The only fact that comes from events alone is that
//! a container was stopped.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use backoff::Backoff;
use bollard::models::EventMessage;
use bollard::query_parameters::EventsOptionsBuilder;
use executor::{LABEL_TASK, LABEL_TASK_ID};
use futures_util::StreamExt;
use types::{TaskId, Timestamp};

use crate::engine::{Engine, root_cause};
use crate::tasks::TaskTable;

/// The delays before the stream is reopened. An engine restart is noticed within two seconds.
const REOPEN_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// How far back a new stream starts, to include the events between an inspection and its opening.
/// The engine keeps the last 256 events.
const OVERLAP: Duration = Duration::from_secs(2);

/// Watches the engine's events until it is dropped.
pub(crate) async fn follow(engine: Engine, tasks: Arc<TaskTable>) {
    let mut empty_streams = 0u32;
    loop {
        empty_streams = match follow_once(&engine, &tasks).await {
            0 => empty_streams.saturating_add(1),
            _ => 0,
        };
        tokio::time::sleep(REOPEN_BACKOFF.delay(empty_streams)).await;
    }
}

/// Reads one stream to its end, and returns the number of events.
async fn follow_once(engine: &Engine, tasks: &TaskTable) -> u64 {
    // The stream breaks when the engine stops, and it may restart as a different version.
    if let Err(error) = engine.reconnect().await {
        tracing::debug!(%error, "the engine's events cannot be followed");
        tasks.mark_all_unwatched();
        return 0;
    }

    let mut events = Box::pin(engine.docker().events(Some(
        EventsOptionsBuilder::default().since(&since_parameter()).filters(&filters()).build(),
    )));
    tasks.notify_all();
    // The container of a terminated task may have been restarted while no stream was open.
    tasks.revived.notify_one();

    let mut count = 0;
    while let Some(event) = events.next().await {
        match event {
            Ok(event) => {
                count += 1;
                notify(tasks, &event);
            }
            Err(error) => {
                tracing::debug!(error = root_cause(&error), "the engine's event stream broke");
                break;
            }
        }
    }

    // Whatever broke the stream may also have stopped containers.
    tasks.mark_all_unwatched();
    tasks.notify_all();
    tasks.events_ended.notify_one();
    count
}

/// Returns the `since` parameter for a new event stream.
pub(crate) fn since_parameter() -> String {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    now.saturating_sub(OVERLAP).as_secs().to_string()
}

fn filters() -> HashMap<String, Vec<String>> {
    HashMap::from([
        ("type".to_owned(), vec!["container".to_owned()]),
        ("label".to_owned(), vec![LABEL_TASK.to_owned()]),
    ])
}

fn notify(tasks: &TaskTable, event: &EventMessage) {
    let attributes = event.actor.as_ref().and_then(|actor| actor.attributes.as_ref());
    let label = attributes.and_then(|attributes| attributes.get(LABEL_TASK_ID));
    let task = label.and_then(|text| text.parse::<TaskId>().ok());
    let Some(entry) = task.and_then(|task| tasks.get(task)) else {
        return;
    };

    let action = event.action.as_deref().unwrap_or_default();
    if action.starts_with("exec_") {
        // Health checks run as `exec`, and would cause two inspections each.
        return;
    }

    match action {
        "kill" => entry.observed().is_signalled = true,
        "stop" => {
            let nanos = event.time_nano.and_then(|nanos| u64::try_from(nanos).ok());
            entry.observed().stopped_at = nanos.map(Timestamp);
        }
        _ => {}
    }

    // A container is *revived* if it is started after its task has terminated, for example with
    // `docker start`. `tasks.revived` wakes `kill_revived`, which kills such containers.
    //
    // The order prevents a lost wakeup. This code notifies the entry and then reads
    // `is_terminated`, while `mark_terminated` sets that flag and then looks for a notification. If
    // they race, at least one of them sees the other's write and wakes `kill_revived`.
    entry.notify();
    if action == "start" && entry.observed().is_terminated {
        tasks.revived.notify_one();
    }
}
