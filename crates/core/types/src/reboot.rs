//! Rolling reboots: what nodes report, and the queue that reboots them one at a time.
//!
//! A [`Run`] is one pass over some nodes. The node at the head of its queue has the [`Turn`], which
//! goes through the [`Step`]s. See `design/reboots.md`.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Availability, Node, NodeId, Refusal, ServiceId, Timestamp};

/// What a node reports about its machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Report {
    /// The kernel's boot ID. It is empty unless the node runs with `--allow reboot`.
    pub boot_id: String,
    /// Whether the distribution asks for a reboot.
    pub is_required: bool,
    /// Whether a package manager holds its lock.
    pub is_installing: bool,
    /// Whether unattended-upgrades reboots the machine without asking the cluster.
    pub has_automatic_reboot: bool,
    /// Why the ordered reboot has failed, or empty.
    pub error: String,
    /// The release of the kernel that would boot, if replicated volumes would stop working with it.
    pub kernel_without_drbd: String,
}

impl Report {
    /// Returns why the machine must not boot its newest kernel.
    pub fn kernel_refusal(&self) -> Option<Refusal> {
        let kernel = &self.kernel_without_drbd;
        (!kernel.is_empty()).then(|| {
            Refusal::new(
                format!("its next kernel {kernel} lacks DRBD 8.4, which replicated volumes need"),
                "install that kernel's module, or remove drbd-dkms or that kernel",
            )
        })
    }

    /// Returns whether the machine is known to have booted since it had this boot ID.
    pub fn follows_boot(&self, boot_id: &str) -> bool {
        !boot_id.is_empty() && !self.boot_id.is_empty() && self.boot_id != boot_id
    }
}

/// The part of a node's record that concerns reboots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeReboot {
    /// The node's latest report.
    pub report: Report,
    /// Since when a reboot has been required; zero if none is.
    pub required_since: Timestamp,
    /// Whether the last reboot has failed to clear that requirement.
    pub is_still_required: bool,
    /// The step of the node's turn, while that keeps new tasks away.
    pub maintenance: Option<Step>,
}

impl Node {
    /// Returns the availability that applies to tasks: the operator's, restricted by a reboot.
    pub fn effective_availability(&self) -> Availability {
        match (self.spec.availability, self.reboot.maintenance) {
            (chosen, None) => chosen,
            (Availability::Drain, _) => Availability::Drain,
            (_, Some(step)) if step >= Step::Stop => Availability::Drain,
            (_, Some(_)) => Availability::Pause,
        }
    }

    /// Returns whether a reboot keeps new tasks and visitors away from the node.
    pub fn is_in_maintenance(&self) -> bool {
        self.reboot.maintenance.is_some()
    }
}

/// The cluster's reboot window and queue.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reboots {
    /// When nodes that require a reboot get one without a command.
    pub window: Option<Window>,
    /// The current run, or the last one.
    pub run: Option<Run>,
}

/// A recurring period for reboots.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Window {
    /// The days, times and zone, such as `sun 03:00-05:00 Europe/Berlin`.
    pub schedule: String,
    /// See [`Options::allows_downtime`].
    pub allows_downtime: bool,
    /// The end of the last period that has had its run.
    pub used_until: Timestamp,
}

/// What the operator has asked of a run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Options {
    /// Leaves out the nodes that require no reboot.
    pub only_if_needed: bool,
    /// Also takes nodes whose services can run nowhere else.
    pub allows_downtime: bool,
    /// Also takes managers that will come back locked.
    pub allows_locked: bool,
    /// Stops a member of a set even while another member is away.
    pub ignores_members: bool,
}

/// One pass over some nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Run {
    /// When it began. Clients identify the run by this.
    pub started_at: Timestamp,
    /// What the operator has asked for.
    pub options: Options,
    /// The end of the window that started it; zero if a command did.
    pub window_ends_at: Timestamp,
    /// Until when the client that upgrades the packages counts as present; zero without one.
    pub patch_lease: Timestamp,
    /// [`crate::Cluster::recoveries`] at the start. A restored state must not resume the run.
    pub recoveries: u64,
    /// The nodes whose turn is over, in order.
    pub finished: Vec<Finished>,
    /// The current turn.
    pub turn: Option<Turn>,
    /// The nodes whose turn is still to come, in order.
    pub queue: Vec<NodeId>,
    /// How many tasks each service lacked at the start. The run does not wait for those.
    pub missing_at_start: BTreeMap<ServiceId, u64>,
    /// The services that had tasks on the rebooted nodes, until they have been rebalanced.
    pub affected: BTreeSet<ServiceId>,
}

impl Run {
    /// Returns whether a node has its turn or waits for it.
    pub fn is_active(&self) -> bool {
        self.turn.is_some() || !self.queue.is_empty()
    }

    /// Ends the turn of a node that needs nothing more.
    pub fn finish_turn(&mut self) {
        self.skip_turn("");
    }

    /// Ends the turn early.
    pub fn skip_turn(&mut self, reason: &str) {
        self.finished.extend(self.turn.take().map(|turn| Finished {
            node: turn.node,
            skipped: reason.to_owned(),
            is_rebooted: turn.step == Step::Return && !turn.boot_id.is_empty(),
        }));
    }

    /// Skips all nodes whose turn is still to come.
    pub fn skip_queue(&mut self, reason: &str) {
        let skip = |node| Finished { node, skipped: reason.to_owned(), is_rebooted: false };
        self.finished.extend(self.queue.drain(..).map(skip));
    }
}

/// A node whose turn is over.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Finished {
    /// The node.
    pub node: NodeId,
    /// Why it was skipped, with a hint. It is empty if the node needs nothing more.
    pub skipped: String,
    /// Whether the machine was rebooted.
    pub is_rebooted: bool,
}

/// The progress of the one node that may be out of service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Turn {
    /// The node.
    pub node: NodeId,
    /// The current step.
    pub step: Step,
    /// When that step began.
    pub since: Timestamp,
    /// The boot that the node was ordered to end; empty before the order.
    pub boot_id: String,
    /// What keeps the step from ending, as a clause for users.
    pub obstacle: String,
    /// Whether the step has failed. Nothing continues until an operator cancels the run.
    pub is_stalled: bool,
}

impl Turn {
    /// Creates a turn at its first step.
    pub fn new(node: NodeId, now: Timestamp) -> Self {
        Self {
            node,
            step: Step::Wait,
            since: now,
            boot_id: String::new(),
            obstacle: String::new(),
            is_stalled: false,
        }
    }

    /// Begins a step.
    pub fn enter(&mut self, step: Step, now: Timestamp) {
        self.step = step;
        self.since = now;
        self.obstacle.clear();
    }

    /// Records that the current step has failed.
    pub fn stall(&mut self, cause: &str) {
        self.is_stalled = true;
        cause.clone_into(&mut self.obstacle);
    }

    /// Returns whether the node is out of service as planned, and is expected back.
    pub fn is_under_way(&self) -> bool {
        self.step != Step::Wait && !self.is_stalled
    }
}

/// The steps of a turn, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Step {
    /// Waits until the rest of the cluster can carry the load.
    Wait,
    /// Moves leadership, addresses and the primaries of replicated volumes.
    HandOver,
    /// Replaces the tasks that can move without a gap.
    Evacuate,
    /// Stops all other tasks.
    Stop,
    /// Waits while a client upgrades the packages.
    Patch,
    /// Waits for the node to report another boot ID.
    Reboot,
    /// Waits until the node's tasks and volumes are healthy again.
    Return,
}

impl Step {
    /// All steps, in order.
    pub const ALL: [Self; 7] = [
        Self::Wait,
        Self::HandOver,
        Self::Evacuate,
        Self::Stop,
        Self::Patch,
        Self::Reboot,
        Self::Return,
    ];

    /// Returns the name that users see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Wait => "waiting",
            Self::HandOver => "handing over",
            Self::Evacuate => "moving tasks",
            Self::Stop => "stopping tasks",
            Self::Patch => "upgrading packages",
            Self::Reboot => "rebooting",
            Self::Return => "returning",
        }
    }
}
