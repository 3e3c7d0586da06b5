//! Starts the containers of previews so that no packet precedes their outbound filter.
//!
//! [`dataplane::outbound`] has the rules. The node's hold applies to every container that starts
//! while it lasts, so a preview starts alone, and only while no other task is starting.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use dataplane::outbound::{self, ClosedAddresses};
use executor::{ExecError, TaskRun};
use tokio::sync::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::time::{sleep, timeout};
use types::copies::PARENT_LABEL;

use super::{KILL_TIMEOUT, Lifecycle};
use crate::inspect::Phase;

/// How long other tasks wait for the start of a preview. They then start under its hold.
const WAIT_FOR_PREVIEW_MAX: Duration = Duration::from_secs(5);

/// How long a preview waits for its turn before its start is retried, and how often it looks.
const WAIT_FOR_TURN_MAX: Duration = Duration::from_secs(30);
const TURN_POLL_PERIOD: Duration = Duration::from_millis(20);

/// The interval at which the filters follow the addresses of the nodes.
const REFRESH_PERIOD: Duration = Duration::from_secs(2);

/// The filters on this node, and the turns of starting tasks.
#[derive(Debug, Default)]
pub(super) struct Outbound {
    /// Other tasks share this lock while they start.
    starting: RwLock<()>,
    filters: Mutex<Filters>,
}

#[derive(Debug, Default)]
pub(super) struct Filters {
    /// What the filter of each running container closes, by the container's ID.
    applied: HashMap<String, ClosedAddresses>,
    /// Whether the node is known to have no hold. An earlier daemon may have left one.
    is_released: bool,
}

/// The right to start a container.
pub(super) enum Turn<'a> {
    Shared { _starting: Option<RwLockReadGuard<'a, ()>> },
    Alone { filters: MutexGuard<'a, Filters>, _starting: RwLockWriteGuard<'a, ()> },
}

impl Lifecycle {
    /// Waits until a task may start. For a preview, it also installs the hold.
    pub(super) async fn take_turn(&self, run: &TaskRun) -> Result<Turn<'_>, ExecError> {
        let Outbound { starting, filters } = &self.outbound;
        if !crate::sealed::is_copy_with_way_out(run) {
            let shared = timeout(WAIT_FOR_PREVIEW_MAX, starting.read()).await;
            return Ok(Turn::Shared { _starting: shared.ok() });
        }

        // A writer that queued for the lock would hold up the tasks that come after it.
        let wait = async {
            let filters = filters.lock().await;
            loop {
                match starting.try_write() {
                    Ok(alone) => return (filters, alone),
                    Err(_) => sleep(TURN_POLL_PERIOD).await,
                }
            }
        };
        let Ok((mut filters, alone)) = timeout(WAIT_FOR_TURN_MAX, wait).await else {
            return Err(ExecError::retry("waiting for other tasks of the node to start"));
        };

        // A new hold would exempt the containers that the last one still covers.
        if !filters.is_released {
            self.filter_copies(&mut filters).await?;
        }

        let closed = self.networks.closed_addresses()?;
        filters.is_released = false;
        outbound::hold_new_ports(&closed).await.map_err(|why| {
            ExecError::rejected(format!(
                "cannot keep the preview from the node's ports, which needs nftables for bridges: \
                 {why}"
            ))
        })?;
        Ok(Turn::Alone { filters, _starting: alone })
    }

    /// Replaces the hold with the filter, whether or not the start has succeeded. After a failure,
    /// the hold stays until [`Self::refresh_filters`] succeeds.
    pub(super) async fn end_turn(&self, turn: Turn<'_>) {
        if let Turn::Alone { mut filters, _starting } = turn
            && let Err(error) = self.filter_copies(&mut filters).await
        {
            tracing::warn!(%error, "cannot filter the traffic of a preview; retrying");
        }
    }

    /// Gives each running copy a current filter, and then ends the hold.
    async fn filter_copies(&self, filters: &mut Filters) -> Result<(), ExecError> {
        let closed = self.networks.closed_addresses()?;
        let containers = self.list(PARENT_LABEL.to_owned()).await?;
        let running: Vec<_> = containers
            .into_iter()
            .filter(|row| !matches!(Phase::listed(row), Phase::Created | Phase::Ended { .. }))
            .filter_map(|row| row.id)
            .collect();

        filters.applied.retain(|id, applied| running.contains(id) && *applied == closed);
        for id in running {
            if let Entry::Vacant(unfiltered) = filters.applied.entry(id) {
                self.filter_or_kill(unfiltered.key(), &closed).await?;
                unfiltered.insert(closed.clone());
            }
        }

        if !filters.is_released {
            let released = outbound::release_new_ports().await;
            released.map_err(|why| ExecError::retry(why.to_string()))?;
            filters.is_released = true;
        }
        Ok(())
    }

    /// Fails if the container may still run without the filter.
    async fn filter_or_kill(&self, id: &str, closed: &ClosedAddresses) -> Result<(), ExecError> {
        let inspect = self.inspect(id).await?;
        let pid = inspect.and_then(|inspect| i32::try_from(inspect.state?.pid?).ok());
        let Err(error) = outbound::filter(pid.unwrap_or_default(), closed).await else {
            return Ok(());
        };

        tracing::warn!(container = id, %error, "killing a preview that cannot be filtered");
        let _killed_or_late = timeout(KILL_TIMEOUT, self.send_kill(id)).await;
        Err(ExecError::retry(error.to_string()))
    }

    /// Keeps the filters current, also those that an earlier daemon has installed. Never returns.
    pub(crate) async fn refresh_filters(self: Arc<Self>) {
        if self.networks.subscribe().is_none() {
            return std::future::pending().await;
        }

        loop {
            let mut filters = self.outbound.filters.lock().await;
            let has_copies = !filters.applied.is_empty()
                || self.tasks.copies().iter().any(|entry| !entry.observed().is_terminated);
            if (has_copies || !filters.is_released)
                && let Err(error) = Box::pin(self.filter_copies(&mut filters)).await
            {
                tracing::debug!(%error, "cannot refresh the filters of previews");
            }

            drop(filters);
            sleep(REFRESH_PERIOD).await;
        }
    }
}
