//! Resource accounting: the CPU, memory, generic resources and host ports in use on one node.

use std::collections::BTreeMap;

use run_options::{GPU_KIND, Gpus};
use types::{GenericResource, Node, Resources};

use crate::requirements::{HostPort, Load, Requirements};

/// The total reservations of the tasks on one node.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct NodeUsage {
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
    preemptible: Vec<(u8, Share)>,
    discrete: BTreeMap<String, i64>,
    named: BTreeMap<(String, String), u32>,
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

impl NodeUsage {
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
        self.preemptible.retain(|(_, share)| share.tasks > 0);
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
            self.held > 0 || *self == Self::default(),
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
        let at = self.preemptible.binary_search_by_key(&priority, |(p, _)| *p);
        let at = at.unwrap_or_else(|before| {
            self.preemptible.insert(before, (priority, Share::default()));
            before
        });
        Some(&mut self.preemptible[at].1)
    }

    /// Returns the reservations of tasks that are stopping.
    pub(crate) fn stopping(&self) -> Share {
        self.stopping
    }

    /// Returns the reservations of tasks that are stopping or that `priority` can preempt.
    pub(crate) fn below(&self, priority: u8) -> Share {
        debug_assert!(
            self.preemptible.is_sorted_by(|a, b| a.0 < b.0),
            "one share for each priority, the lowest first"
        );
        let lower = self.preemptible.iter().take_while(|(p, _)| *p < priority);
        lower.fold(self.stopping, |sum, (_, share)| Share {
            tasks: sum.tasks + share.tasks,
            nano_cpus: sum.nano_cpus + share.nano_cpus,
            memory_bytes: sum.memory_bytes + share.memory_bytes,
        })
    }

    /// Returns classic Swarm's binpack score: percent of CPU plus percent of memory, including the
    /// new task. A resource that the task does not reserve counts as 100.
    pub(crate) fn weight(&self, reqs: &Requirements, node: &Node) -> u32 {
        let nothing = Resources::default();
        let has = node.description.as_ref().map_or(&nothing, |d| &d.resources);
        let score = |reqs: i64, used: i64, has: i64| -> u32 {
            if reqs <= 0 || has <= 0 {
                return 100;
            }
            let percent = (i128::from(used) + i128::from(reqs)) * 100 / i128::from(has);
            u32::try_from(percent.clamp(0, 100)).unwrap_or(100)
        };
        score(reqs.nano_cpus, self.nano_cpus, has.nano_cpus)
            + score(reqs.memory_bytes, self.memory_bytes, has.memory_bytes)
    }

    /// Whether a port of the node is taken.
    pub(crate) fn uses(&self, port: &HostPort) -> bool {
        self.ports.contains_key(port)
    }

    /// Returns the first resource that is insufficient for the task.
    pub(crate) fn shortage<'a>(&self, reqs: &'a Requirements, node: &Node) -> Option<Shortage<'a>> {
        if reqs.nano_cpus <= 0 && reqs.memory_bytes <= 0 && !reqs.takes_units() {
            return None;
        }
        let nothing = Resources::default();
        let has = node.description.as_ref().map_or(&nothing, |d| &d.resources);
        let lack = |resource, wanted, free| Shortage { resource, wanted, free };
        let cpus_free = has.nano_cpus - self.nano_cpus;
        if reqs.nano_cpus > 0 && reqs.nano_cpus > cpus_free {
            return Some(lack("cpu", reqs.nano_cpus, cpus_free));
        }
        let memory_free = has.memory_bytes - self.memory_bytes;
        if reqs.memory_bytes > 0 && reqs.memory_bytes > memory_free {
            return Some(lack("memory", reqs.memory_bytes, memory_free));
        }
        if let Some(gpus) = reqs.gpus() {
            let wanted = gpus.wanted(&has.generic);
            let free = self.free_gpus(gpus, &has.generic).count();
            if free < wanted {
                let units = |count| i64::try_from(count).unwrap_or(i64::MAX);
                return Some(lack(GPU_KIND, units(wanted), units(free)));
            }
        }
        reqs.generic.iter().find_map(|(kind, wanted)| {
            let free = self.generic_free(kind, &has.generic);
            (free < *wanted).then(|| lack(kind, *wanted, free))
        })
    }

    /// Picks the generic resources for a task: named units in the node's order, or else a count.
    /// The caller must have checked [`NodeUsage::shortage`].
    pub(crate) fn claim(&self, reqs: &Requirements, node: &Node) -> Vec<GenericResource> {
        if !reqs.takes_units() {
            return Vec::new();
        }
        let Some(described) = &node.description else {
            return Vec::new();
        };
        let has = &described.resources.generic;
        let mut claimed = Vec::new();
        if let Some(gpus) = reqs.gpus() {
            claimed.extend(self.free_gpus(gpus, has).take(gpus.wanted(has)).cloned());
        }
        for (kind, wanted) in &reqs.generic {
            if has.iter().any(|r| is_named(r, kind)) {
                let count = usize::try_from(*wanted).unwrap_or(usize::MAX);
                // As in SwarmKit, reservations of one kind share their named units.
                let shared = claimed.iter().filter(|r| is_named(r, kind)).count();
                let units = self.free_units(kind, has).take(count).skip(shared);
                claimed.extend(units.cloned());
            } else {
                claimed.push(GenericResource::Discrete { kind: kind.clone(), value: *wanted });
            }
        }
        claimed
    }

    fn generic_free(&self, kind: &str, has: &[GenericResource]) -> i64 {
        if has.iter().any(|r| is_named(r, kind)) {
            return i64::try_from(self.free_units(kind, has).count()).unwrap_or(i64::MAX);
        }
        let total: i64 = has
            .iter()
            .map(|r| match r {
                GenericResource::Discrete { kind: k, value } if k == kind => *value,
                _ => 0,
            })
            .sum();
        total - self.discrete.get(kind).copied().unwrap_or(0)
    }

    fn free_gpus<'a>(
        &'a self,
        gpus: &'a Gpus,
        has: &'a [GenericResource],
    ) -> impl Iterator<Item = &'a GenericResource> {
        self.free_units(GPU_KIND, has).filter(|gpu| gpus.includes(gpu))
    }

    fn free_units<'a>(
        &'a self,
        kind: &'a str,
        has: &'a [GenericResource],
    ) -> impl Iterator<Item = &'a GenericResource> {
        has.iter().filter(move |r| match r {
            GenericResource::Named { kind: k, value } if k == kind => {
                !self.named.contains_key(&(k.clone(), value.clone()))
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
