//! An index of nodes, their resource usage, and the number of tasks per service on each.
//!
//! Updates are incremental. The content is a function of the observed nodes and tasks.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use types::{Node, NodeId, ServiceId, Task};

use crate::account::Account;
use crate::images;
use crate::requirements::Load;

/// The position of a node in the index. Positions are dense, and are reused after a removal.
pub(crate) type Place = u32;

/// The service that tasks are counted under; tasks without one are counted together.
pub(crate) type ServiceKey = Option<ServiceId>;

/// The minimum capacity of the change log, which grows with the number of nodes.
const LOG_MIN: usize = 1_000;

/// A node and its usage.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Id.
    pub(crate) id: NodeId,
    /// The node; `None` while only tasks refer to it.
    pub(crate) node: Option<Arc<Node>>,
    /// The reservations of its tasks.
    pub(crate) account: Account,
    /// The images that it reports.
    images: Vec<String>,
    /// The offset of its latest entry in the change log.
    logged: u64,
    dirty: bool,
}

/// The positions of changed nodes, from which rankings update themselves.
#[derive(Debug)]
struct Log {
    /// The offset of the oldest retained entry.
    first: u64,
    places: VecDeque<Place>,
    /// The highest offset that any reader has reached. An unread position is not logged twice.
    read: u64,
}

/// All nodes and their usage.
#[derive(Debug, Default)]
pub(crate) struct NodeIndex {
    places: BTreeMap<NodeId, Place>,
    entries: Vec<Entry>,
    vacant: Vec<Place>,
    log: Log,
    services: BTreeMap<ServiceKey, BTreeMap<Place, u32>>,
    holders: BTreeMap<String, Arc<BTreeSet<Place>>>,
    dirty: Vec<Place>,
}

impl NodeIndex {
    /// Returns the position of a node.
    pub(crate) fn place(&self, id: NodeId) -> Option<Place> {
        self.places.get(&id).copied()
    }

    /// Returns the entry at a position.
    pub(crate) fn entry(&self, place: Place) -> &Entry {
        &self.entries[place as usize]
    }

    /// Iterates over all entries by position, including vacant ones.
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = (Place, &Entry)> {
        let entries = self.entries.iter().enumerate();
        entries.map(|(at, entry)| (place_at(at), entry))
    }

    /// Returns the positions that changed since `offset`, or `None` if the log was truncated.
    pub(crate) fn changed_since(&self, position: u64) -> Option<Vec<Place>> {
        let skip = position.checked_sub(self.log.first)?;
        let skip = usize::try_from(skip).ok()?;
        Some(self.log.places.iter().skip(skip).copied().collect())
    }

    /// Counts the positions that [`Self::changed_since`] would return.
    pub(crate) fn changes_since(&self, position: u64) -> Option<usize> {
        debug_assert!(position <= self.log.end(), "nobody has read ahead");
        let reaches = position >= self.log.first;
        reaches.then(|| usize::try_from(self.log.end() - position).unwrap_or(usize::MAX))
    }

    /// Marks the log as read, and returns the offset for the next read.
    pub(crate) fn read_changes(&mut self) -> u64 {
        self.log.read = self.log.end();
        self.log.read
    }

    /// Returns the nodes that report an image, if any.
    pub(crate) fn holders(&self, image: &str) -> Option<&Arc<BTreeSet<Place>>> {
        self.holders.get(image)
    }

    /// Returns the nonzero counts of a service's active tasks, by position.
    pub(crate) fn service(&self, service: ServiceKey) -> Option<&BTreeMap<Place, u32>> {
        self.services.get(&service)
    }

    /// Counts a service's active tasks on a node.
    pub(crate) fn service_tasks(&self, service: ServiceKey, place: Place) -> u32 {
        let places = self.services.get(&service);
        places.and_then(|p| p.get(&place)).copied().unwrap_or(0)
    }

    /// Adds or replaces a node.
    pub(crate) fn set_node(&mut self, node: &Arc<Node>) -> Place {
        let place = self.place_for(node.id);
        let entry = &mut self.entries[place as usize];
        let old = entry.node.replace(node.clone());
        let described = |n: &Arc<Node>| n.description.as_ref().map(Arc::as_ptr);
        if old.as_ref().and_then(described) != described(node) {
            self.set_images(place, images::held(node).map(str::to_owned).collect());
        }
        self.mark(place);
        place
    }

    /// Removes a node. Its usage remains until its tasks are gone too.
    pub(crate) fn remove_node(&mut self, id: NodeId) -> Option<Place> {
        let place = self.place(id)?;
        self.entries[place as usize].node = None;
        self.set_images(place, Vec::new());
        self.mark(place);
        self.release(place);
        Some(place)
    }

    /// Adds a task, if it occupies a node.
    pub(crate) fn add_task(&mut self, task: &Task) {
        if let Some(node) = occupied(task) {
            let place = self.place_for(node);
            self.charge(place, task.service_id, &Load::of(task));
        }
    }

    /// Removes a task, if it occupied a node.
    pub(crate) fn remove_task(&mut self, task: &Task) {
        debug_assert!(
            occupied(task).is_none_or(|node| self.place(node).is_some()),
            "a node keeps its place while a task occupies it"
        );
        if let Some(place) = occupied(task).and_then(|node| self.place(node)) {
            self.discharge(place, task.service_id, &Load::of(task));
            self.release(place);
        }
    }

    /// Adds a load to a node, and returns the number of the service's active tasks there.
    pub(crate) fn charge(&mut self, place: Place, service: ServiceKey, load: &Load) -> u32 {
        debug_assert!(!load.promised, "room to come is set aside instead");
        self.entries[place as usize].account.add(load);
        self.mark(place);
        if !load.active {
            return self.service_tasks(service, place);
        }
        let places = self.services.entry(service).or_default();
        let count = places.entry(place).or_default();
        *count += 1;
        *count
    }

    /// Reverts [`Self::charge`].
    pub(crate) fn discharge(&mut self, place: Place, service: ServiceKey, load: &Load) {
        self.entries[place as usize].account.remove(load);
        self.mark(place);
        if load.active {
            self.forget_one(service, place);
        }
    }

    /// Reserves capacity for a nominated task. The node is not marked dirty, so no task is retried.
    pub(crate) fn set_aside(&mut self, place: Place, load: &Load) {
        debug_assert!(load.promised, "tasks that are placed are charged instead");
        self.entries[place as usize].account.add(load);
        self.write_down(place);
    }

    /// Reverts [`Self::reserve`].
    pub(crate) fn take_back(&mut self, place: Place, load: &Load) {
        self.entries[place as usize].account.remove(load);
        self.write_down(place);
    }

    /// Marks a node dirty after a nomination was dropped, because pending tasks may now fit.
    pub(crate) fn reopen(&mut self, place: Place) {
        self.mark(place);
    }

    /// Returns the positions that changed since the last call.
    pub(crate) fn take_dirty(&mut self) -> Vec<Place> {
        let dirty = std::mem::take(&mut self.dirty);
        for place in &dirty {
            self.entries[*place as usize].dirty = false;
        }
        dirty
    }

    fn place_for(&mut self, id: NodeId) -> Place {
        if let Some(place) = self.place(id) {
            return place;
        }
        let entry = Entry {
            id,
            node: None,
            account: Account::default(),
            images: Vec::new(),
            logged: 0,
            dirty: false,
        };
        let place = match self.vacant.pop() {
            Some(place) => {
                // Keep `logged` and `dirty`: they describe the position, not the node.
                let left = &mut self.entries[place as usize];
                debug_assert!(
                    left.node.is_none() && left.account.held == 0,
                    "nothing is at a vacant place"
                );
                left.id = entry.id;
                left.account = entry.account;
                place
            }
            None => {
                self.entries.push(entry);
                place_at(self.entries.len() - 1)
            }
        };
        self.places.insert(id, place);
        debug_assert_eq!(
            self.places.len() + self.vacant.len(),
            self.entries.len(),
            "a place is taken or vacant"
        );
        place
    }

    /// Frees a position that has neither a node nor a task.
    fn release(&mut self, place: Place) {
        let entry = &self.entries[place as usize];
        if entry.node.is_none() && entry.account.held == 0 {
            self.places.remove(&entry.id);
            self.vacant.push(place);
        }
    }

    fn set_images(&mut self, place: Place, new: Vec<String>) {
        let old = std::mem::replace(&mut self.entries[place as usize].images, new);
        for image in old {
            let Some(places) = self.holders.get_mut(&image) else {
                continue;
            };
            Arc::make_mut(places).remove(&place);
            if places.is_empty() {
                self.holders.remove(&image);
            }
        }
        for image in &self.entries[place as usize].images {
            let places = self.holders.entry(image.clone()).or_default();
            Arc::make_mut(places).insert(place);
        }
    }

    fn forget_one(&mut self, service: ServiceKey, place: Place) {
        debug_assert!(
            self.service_tasks(service, place) > 0,
            "an active task is counted for its service"
        );
        let Some(places) = self.services.get_mut(&service) else {
            return;
        };
        if let Some(count) = places.get_mut(&place) {
            *count -= 1;
            if *count == 0 {
                places.remove(&place);
            }
        }
        if places.is_empty() {
            self.services.remove(&service);
        }
    }

    fn mark(&mut self, place: Place) {
        let entry = &mut self.entries[place as usize];
        if !entry.dirty {
            entry.dirty = true;
            self.dirty.push(place);
        }
        self.write_down(place);
    }

    /// Logs a position, so that rankings sort it again.
    fn write_down(&mut self, place: Place) {
        let entry = &mut self.entries[place as usize];
        if entry.logged >= self.log.read {
            return;
        }
        entry.logged = self.log.end();
        self.log.places.push_back(place);
        if self.log.places.len() > LOG_MIN.max(self.entries.len()) {
            // For a reader this far behind, a full scan is cheaper.
            let half = self.log.places.len() / 2;
            self.log.places.drain(..half);
            self.log.first += half as u64;
        }
    }
}

impl Log {
    fn end(&self) -> u64 {
        self.first + self.places.len() as u64
    }
}

impl Default for Log {
    fn default() -> Self {
        Self {
            first: 1,
            places: VecDeque::new(),
            // Nothing is logged until the first ranking reads the log.
            read: 0,
        }
    }
}

fn place_at(at: usize) -> Place {
    Place::try_from(at).expect("nodes are far fewer than 2^32")
}

/// Returns the node that a task occupies. Network attachments count for neither load nor affinity.
pub(crate) fn occupied(task: &Task) -> Option<NodeId> {
    task.node_id
        .filter(|_| task.is_active() && !task.is_attachment())
}
