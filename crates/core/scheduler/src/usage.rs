//! Resource accounting: the CPU, memory, generic resources and host ports in use on one node.

use std::collections::BTreeMap;

use run_options::{GPU_KIND, Gpus};
use types::capacity::Capacity;
use types::{GenericResource, Node};

use crate::priority::Priority;
use crate::requirements::{HostPort, Load, Requirements};

/// The capacity of one node, and the total reservations of its tasks.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeUsage {
    /// What the tasks may take together.
    pub(crate) capacity: Capacity,
    /// Tasks that occupy the node.
    pub(crate) held: u32,
    /// Tasks that occupy the node and have not been asked to stop.
    pub(crate) active: u32,
    /// Reserved CPU, in billionths of a core.
    pub(crate) nano_cpus: i64,
    /// Reserved memory, in bytes.
    pub(crate) memory_bytes: i64,
    /// The reservations of tasks that are stopping.
    stopping: Share,
    /// The reservations of preemptible tasks, in ascending order of priority.
    preemptible: Vec<PriorityShare>,
    /// The reserved amount of each kind of counted resource.
    discrete: BTreeMap<String, i64>,
    /// The number of tasks that hold each named unit, by kind and name.
    named: BTreeMap<(String, String), u32>,
    /// The number of tasks that hold each port.
    ports: BTreeMap<HostPort, u32>,
}

/// The reservations of a subset of a node's tasks.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Share {
    /// Tasks.
    pub(crate) tasks: u32,
    /// CPU, in billionths of a core.
    pub(crate) nano_cpus: i64,
    /// Memory, in bytes.
    pub(crate) memory_bytes: i64,
}

/// The reservations of the preemptible tasks of one priority.
#[derive(Debug, Clone, PartialEq)]
struct PriorityShare {
    priority: Priority,
    share: Share,
}

impl NodeUsage {
    /// Returns the usage of a node without tasks.
    pub(crate) fn empty(capacity: Capacity) -> Self {
        Self { capacity, ..Self::default() }
    }

    /// Adds the load of a task.
    pub(crate) fn add(&mut self, load: &Load) {
        debug_assert!(!(load.nominated && load.active), "what is only set aside does not run");
        self.held += 1;
        self.active += u32::from(load.active);
        if let Some(share) = self.share(load) {
            share.tasks += 1;
            share.nano_cpus += load.nano_cpus;
            share.memory_bytes += load.memory_bytes;
        }

        self.nano_cpus += load.nano_cpus;
        self.memory_bytes += load.memory_bytes;
        for resource in &load.generic {
            match resource {
                GenericResource::Discrete { kind, value } => {
                    *self.discrete.entry(kind.clone()).or_default() += value;
                }
                GenericResource::Named { kind, value } => {
                    let unit = (kind.clone(), value.clone());
                    *self.named.entry(unit).or_default() += 1;
                }
            }
        }
        for port in &load.ports {
            *self.ports.entry(*port).or_default() += 1;
        }
    }

    /// Removes a load that was added earlier.
    pub(crate) fn remove(&mut self, load: &Load) {
        assert!(self.held > 0, "only a task that was counted in is counted out");
        self.held -= 1;
        self.active -= u32::from(load.active);
        if let Some(share) = self.share(load) {
            share.tasks -= 1;
            share.nano_cpus -= load.nano_cpus;
            share.memory_bytes -= load.memory_bytes;
        }
        self.preemptible.retain(|entry| entry.share.tasks > 0);

        self.nano_cpus -= load.nano_cpus;
        self.memory_bytes -= load.memory_bytes;
        for resource in &load.generic {
            match resource {
                GenericResource::Discrete { kind, value } => {
                    let rest = self.discrete.get(kind).map_or(0, |used| used - value);
                    if rest == 0 {
                        self.discrete.remove(kind);
                    } else {
                        self.discrete.insert(kind.clone(), rest);
                    }
                }
                GenericResource::Named { kind, value } => {
                    decrement(&mut self.named, &(kind.clone(), value.clone()));
                }
            }
        }
        for port in &load.ports {
            decrement(&mut self.ports, port);
        }

        debug_assert!(
            self.active + self.stopping.tasks <= self.held,
            "a task is active or leaving, not both"
        );
        debug_assert!(
            self.held > 0 || *self == Self::empty(self.capacity),
            "a node without tasks has nothing taken"
        );
    }

    /// Returns the stopping or preemptible share that a load belongs to, if any.
    fn share(&mut self, load: &Load) -> Option<&mut Share> {
        if load.nominated {
            return None;
        }
        if !load.active {
            return Some(&mut self.stopping);
        }

        let priority = load.preemptible?;
        let index = match self.preemptible.binary_search_by_key(&priority, |entry| entry.priority) {
            Ok(index) => index,
            Err(index) => {
                self.preemptible.insert(index, PriorityShare { priority, share: Share::default() });
                index
            }
        };
        Some(&mut self.preemptible[index].share)
    }

    /// Returns the reservations of tasks that are stopping.
    pub(crate) fn stopping(&self) -> Share {
        self.stopping
    }

    /// Returns the reservations of tasks that are stopping or that `priority` can preempt.
    pub(crate) fn reclaimable_by(&self, priority: Priority) -> Share {
        debug_assert!(
            self.preemptible.is_sorted_by(|a, b| a.priority < b.priority),
            "one share for each priority, the lowest first"
        );

        let lower = self.preemptible.iter().take_while(|entry| entry.priority < priority);
        lower.map(|entry| entry.share).fold(self.stopping, |sum, share| Share {
            tasks: sum.tasks + share.tasks,
            nano_cpus: sum.nano_cpus + share.nano_cpus,
            memory_bytes: sum.memory_bytes + share.memory_bytes,
        })
    }

    /// Returns classic Swarm's binpack score: percent of CPU plus percent of memory, including the
    /// new task. A resource that the task does not reserve counts as 100.
    pub(crate) fn weight(&self, requirements: &Requirements) -> u32 {
        let capacity = self.capacity;
        let score = |needed: i64, used: i64, total: i64| -> u32 {
            if needed <= 0 || total <= 0 {
                return 100;
            }
            let percent = (i128::from(used) + i128::from(needed)) * 100 / i128::from(total);
            u32::try_from(percent.clamp(0, 100)).unwrap_or(100)
        };

        score(requirements.nano_cpus, self.nano_cpus, capacity.nano_cpus)
            + score(requirements.memory_bytes, self.memory_bytes, capacity.memory_bytes)
    }

    /// Whether the node's limit on tasks allows another one.
    pub(crate) fn has_free_slot(&self) -> bool {
        self.capacity.slots.is_none_or(|slots| self.held < slots)
    }

    /// Whether a port of the node is taken.
    pub(crate) fn uses(&self, port: &HostPort) -> bool {
        self.ports.contains_key(port)
    }

    /// Returns the first resource that is insufficient for the task.
    pub(crate) fn shortage<'a>(
        &self,
        requirements: &'a Requirements,
        node: &Node,
    ) -> Option<Shortage<'a>> {
        if requirements.nano_cpus <= 0
            && requirements.memory_bytes <= 0
            && !requirements.takes_units()
        {
            return None;
        }

        let capacity = self.capacity;
        let shortage = |resource, wanted, free| Shortage { resource, wanted, free };

        let cpus_free = capacity.nano_cpus - self.nano_cpus;
        if requirements.nano_cpus > 0 && requirements.nano_cpus > cpus_free {
            return Some(shortage("cpu", requirements.nano_cpus, cpus_free));
        }
        let memory_free = capacity.memory_bytes - self.memory_bytes;
        if requirements.memory_bytes > 0 && requirements.memory_bytes > memory_free {
            return Some(shortage("memory", requirements.memory_bytes, memory_free));
        }

        let description = node.description.as_deref();
        let generic = description.map_or(&[][..], |description| &description.resources.generic);
        if let Some(gpus) = requirements.gpus() {
            let wanted = gpus.wanted(generic);
            let free = self.free_gpus(gpus, generic).count();
            if free < wanted {
                let units = |count| i64::try_from(count).unwrap_or(i64::MAX);
                return Some(shortage(GPU_KIND, units(wanted), units(free)));
            }
        }
        requirements.generic.iter().find_map(|(kind, wanted)| {
            let free = self.generic_free(kind, generic);
            (free < *wanted).then(|| shortage(kind, *wanted, free))
        })
    }

    /// Picks the generic resources for a task: named units in the node's order, or else a count.
    /// The caller must have checked [`NodeUsage::shortage`].
    pub(crate) fn claim(&self, requirements: &Requirements, node: &Node) -> Vec<GenericResource> {
        if !requirements.takes_units() {
            return Vec::new();
        }
        let Some(description) = &node.description else {
            return Vec::new();
        };

        let capacity = &description.resources.generic;
        let mut claimed = Vec::new();
        if let Some(gpus) = requirements.gpus() {
            claimed.extend(self.free_gpus(gpus, capacity).take(gpus.wanted(capacity)).cloned());
        }
        for (kind, wanted) in &requirements.generic {
            if capacity.iter().any(|resource| is_named(resource, kind)) {
                let count = usize::try_from(*wanted).unwrap_or(usize::MAX);
                // As in SwarmKit, reservations of one kind share their named units.
                let shared = claimed.iter().filter(|resource| is_named(resource, kind)).count();
                let units = self.free_units(kind, capacity).take(count).skip(shared);
                claimed.extend(units.cloned());
            } else {
                claimed.push(GenericResource::Discrete { kind: kind.clone(), value: *wanted });
            }
        }
        claimed
    }

    fn generic_free(&self, kind: &str, capacity: &[GenericResource]) -> i64 {
        if capacity.iter().any(|resource| is_named(resource, kind)) {
            return i64::try_from(self.free_units(kind, capacity).count()).unwrap_or(i64::MAX);
        }

        let total: i64 = capacity
            .iter()
            .map(|resource| match resource {
                GenericResource::Discrete { kind: offered_kind, value } if offered_kind == kind => {
                    *value
                }
                _ => 0,
            })
            .sum();
        total - self.discrete.get(kind).copied().unwrap_or(0)
    }

    fn free_gpus<'a>(
        &'a self,
        gpus: &'a Gpus,
        capacity: &'a [GenericResource],
    ) -> impl Iterator<Item = &'a GenericResource> {
        self.free_units(GPU_KIND, capacity).filter(|gpu| gpus.includes(gpu))
    }

    fn free_units<'a>(
        &'a self,
        kind: &'a str,
        capacity: &'a [GenericResource],
    ) -> impl Iterator<Item = &'a GenericResource> {
        capacity.iter().filter(move |resource| match resource {
            GenericResource::Named { kind: offered_kind, value } if offered_kind == kind => {
                !self.named.contains_key(&(offered_kind.clone(), value.clone()))
            }
            _ => false,
        })
    }
}

/// An insufficient resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Shortage<'a> {
    /// `cpu`, `memory` or the kind of a generic resource.
    pub(crate) resource: &'a str,
    /// The requested amount.
    pub(crate) wanted: i64,
    /// The free amount, which is negative if the node is overcommitted.
    pub(crate) free: i64,
}

fn is_named(resource: &GenericResource, of_kind: &str) -> bool {
    matches!(resource, GenericResource::Named { kind, .. } if kind == of_kind)
}

fn decrement<K: Ord + Clone>(counts: &mut BTreeMap<K, u32>, key: &K) {
    debug_assert!(counts.contains_key(key), "only what was taken is given back");
    if let Some(count) = counts.get_mut(key) {
        *count -= 1;
        if *count == 0 {
            counts.remove(key);
        }
    }
}
