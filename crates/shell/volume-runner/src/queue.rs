//! The order in which the backups of a node use what they cannot share.

use tokio::sync::watch;
use types::OperationId;

/// What backups take turns at. A job asks for them in this order, so none waits for another in a
/// circle. A dump command runs with none but its repository, so it holds up no other volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resource {
    /// The repository at this address, which the restic of a canceled job may still be using.
    Repository(String),
    /// The disk space for the copies of one moment.
    Copy,
    /// The containers: a command cannot start in one that is paused.
    Pause,
    /// The memory and the bandwidth that restic needs.
    Upload,
}

/// A job's place in the queue.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) resource: Resource,
    /// The jobs of one group have their turn together.
    pub(crate) group: OperationId,
    /// The job, as it is named to those that wait for it.
    pub(crate) job: String,
}

/// Serves each resource first come, first served.
#[derive(Debug)]
pub(crate) struct Queue(watch::Sender<Vec<Entry>>);

/// A place in the queue, which is given up when this is dropped.
#[derive(Debug)]
pub(crate) struct Ticket<'a> {
    queue: &'a Queue,
    entry: Entry,
}

impl Queue {
    pub(crate) fn new() -> Self {
        Self(watch::Sender::new(Vec::new()))
    }

    /// Joins the queue at its end, or beside the rest of the entry's group.
    pub(crate) fn join(&self, entry: Entry) -> Ticket<'_> {
        let is_peer = |e: &Entry| e.resource == entry.resource && e.group == entry.group;
        self.0.send_modify(|entries| {
            let index = entries.iter().rposition(is_peer).map_or(entries.len(), |index| index + 1);
            entries.insert(index, entry.clone());
        });
        Ticket { queue: self, entry }
    }
}

impl Ticket<'_> {
    /// The job that has the resource, unless it is this ticket's turn.
    pub(crate) fn blocker(&self) -> Option<String> {
        self.blocker_in(&self.queue.0.borrow()).cloned()
    }

    /// Waits until it is this ticket's turn.
    pub(crate) async fn admitted(&self) {
        let mut changes = self.queue.0.subscribe();
        let admitted = changes.wait_for(|entries| self.blocker_in(entries).is_none());
        let _the_queue_outlives_it = admitted.await.is_ok();
    }

    fn blocker_in<'e>(&self, entries: &'e [Entry]) -> Option<&'e String> {
        let first = entries.iter().find(|e| e.resource == self.entry.resource)?;
        (first.group != self.entry.group).then_some(&first.job)
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        (self.queue.0).send_modify(|entries| entries.retain(|entry| *entry != self.entry));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn join<'a>(queue: &'a Queue, resource: Resource, group: u128, job: &str) -> Ticket<'a> {
        queue.join(Entry {
            resource,
            group: OperationId::from_u128(group).unwrap(),
            job: job.to_owned(),
        })
    }

    #[tokio::test]
    async fn jobs_take_turns_in_order_and_know_whom_they_wait_for() {
        let queue = Queue::new();
        let [a, b, c] = [(1, "a"), (2, "b"), (3, "c")]
            .map(|(group, job)| join(&queue, Resource::Upload, group, job));
        assert_eq!(join(&queue, Resource::Copy, 4, "d").blocker(), None);
        assert_eq!((a.blocker(), c.blocker()), (None, Some("a".to_owned())));
        drop(a);
        assert_eq!((b.blocker(), c.blocker()), (None, Some("b".to_owned())));
        tokio::join!(c.admitted(), async move { drop(b) });
    }

    #[test]
    fn a_group_keeps_its_turn_until_its_last_job_leaves() {
        let queue = Queue::new();
        let [first, other, second] = [(1, "a"), (2, "b"), (1, "c")]
            .map(|(group, job)| join(&queue, Resource::Copy, group, job));
        assert_eq!(second.blocker(), None);
        drop(first);
        assert_eq!(other.blocker().unwrap(), "c");
        drop(second);
        assert_eq!(other.blocker(), None);
    }
}
