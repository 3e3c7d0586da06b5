//! The cluster, its machines and the clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster_state::{Action, Change, Commit, Diff, Resume, State, Step};
use drbd_model::{Bug, Dice, Fleet, TICK, Violation};
use leadership::{Pipeline, stages};
use test_cluster::{Leader, TestCluster, cluster_object, overlay_engine, ready_node};
use types::id::ReplicationGroupId;
use types::node::NodeDescription;
use types::replication::{GroupPhase, MemberStage, Replication, ReplicationGroup, SIZE_MIN};
use types::{Cluster, ClusterId, Entropy, NodeId, Timestamp};

use crate::faults::Faults;
use crate::hosts::Host;

pub(crate) type Marks = BTreeSet<&'static str>;

pub(crate) const TICKS_PER_SEC: u64 = 1_000 / TICK.as_millis() as u64;

/// A leader with all stages.
pub(crate) struct Stages {
    pipeline: Pipeline,
    /// The version after which a pass changed nothing, and its timer.
    idle: Option<(u64, Option<Timestamp>)>,
    changes: Vec<Diff<ReplicationGroup>>,
}

impl Stages {
    pub(crate) fn new(state: &State, now: Timestamp) -> Self {
        Self {
            pipeline: Pipeline::new(Arc::new(stages::create), state.clone(), now),
            idle: None,
            changes: Vec::new(),
        }
    }
}

impl Leader for Stages {
    const ROUNDS_MAX: usize = 1;

    fn round(cluster: &mut TestCluster<Self>) -> Option<Timestamp> {
        cluster.leader.pipeline.begin();
        while cluster.leader.pipeline.advance().is_some() {
            let (now, pipeline) = (cluster.now, &mut cluster.leader.pipeline);
            let plan = pipeline.plan(now, &mut cluster.entropy);
            cluster.apply(plan.steps);
        }
        cluster.leader.pipeline.timer()
    }

    fn observe(&mut self, _: &State, commit: &Arc<Commit>, after: &State, now: Timestamp) {
        let changes = Resume::Commits(vec![commit.clone()]);
        self.pipeline.catch_up(after.clone(), changes, now);
        for change in &commit.changes {
            if let Change::ReplicationGroup(diff) = change {
                self.changes.push(diff.clone());
            }
        }
    }
}

pub(crate) struct World {
    pub(crate) cluster: TestCluster<Stages>,
    pub(crate) fleet: Fleet,
    pub(crate) hosts: Vec<Host>,
    pub(crate) faults: Faults,
    pub(crate) dice: Dice,
    pub(crate) tick: u64,
    /// The tick until which there is no leader.
    pub(crate) leaderless_until: u64,
    pub(crate) marks: Marks,
    /// The replication groups that were deleted after their volumes had left them, in any epoch.
    pub(crate) emptied: BTreeSet<ReplicationGroupId>,
    /// The volume that the image declares inside the first mount, if it declares one.
    pub(crate) inner: Option<String>,
    /// What the operator writes to replicate a volume.
    pub(crate) replicated: Replication,
    is_shown: bool,
}

impl World {
    pub(crate) fn new(seed: u64, bug: Option<Bug>, is_shown: bool) -> Self {
        Self::with_image_volume(seed, bug, is_shown, None)
    }

    pub(crate) fn with_image_volume(
        seed: u64,
        bug: Option<Bug>,
        is_shown: bool,
        inner: Option<String>,
    ) -> Self {
        let mut dice = Dice::new(seed);
        let start = Timestamp::from_secs(1_767_225_600);
        let mut world = Self {
            cluster: TestCluster::new(dice.next_u64(), start, Stages::new),
            fleet: Fleet::new(dice.next_u64(), bug),
            hosts: Vec::new(),
            faults: Faults::new(&mut dice),
            dice,
            tick: 0,
            leaderless_until: 0,
            marks: Marks::new(),
            emptied: BTreeSet::new(),
            inner,
            replicated: Replication::Size(SIZE_MIN),
            is_shown,
        };
        let cluster = Cluster { ..cluster_object(ClusterId::random(&mut world.dice)) };
        world.commit(Action::Create(cluster.into()));
        for at in 0..3 + world.dice.below(2) {
            let description = NodeDescription {
                hostname: format!("n{at}"),
                engine: overlay_engine(),
                ..NodeDescription::default()
            };
            let node = ready_node(NodeId::random(&mut world.dice), description);
            world.fleet.add(node.id);
            world.hosts.push(Host::new(node.id));
            world.commit(Action::Create(node.into()));
        }
        world.create_service();
        world
    }

    pub(crate) fn state(&self) -> &State {
        &self.cluster.state
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.tick >= self.leaderless_until
    }

    pub(crate) fn commit(&mut self, action: Action) {
        let dropped = self.cluster.apply(vec![Step::unguarded(action)]);
        assert_eq!(dropped, 0, "the cluster state accepts the action");
    }

    pub(crate) fn name(&self, node: NodeId) -> String {
        self.state().node_name(node)
    }

    pub(crate) fn show(&self, text: impl FnOnce() -> String) {
        if self.is_shown {
            println!("{:>5} {}", self.tick, text());
        }
    }

    /// Advances everything by one tick.
    pub(crate) fn step(&mut self) -> Result<(), Violation> {
        self.tick += 1;
        self.cluster.now = self.cluster.now.plus(TICK);
        (0..self.hosts.len()).for_each(|at| self.run_host(at));
        let verdict = self.fleet.tick();
        if self.is_shown {
            for (node, text) in self.fleet.take_log() {
                self.show(|| format!("{} {text}", self.name(node)));
            }
        }
        for mark in self.fleet.take_marks() {
            self.mark(mark);
        }
        self.run_leader();
        for diff in std::mem::take(&mut self.cluster.leader.changes) {
            self.group_changed(&diff);
        }
        verdict
    }

    fn run_leader(&mut self) {
        let (version, now) = (self.state().version(), self.cluster.now);
        let is_idle = (self.cluster.leader.idle)
            .is_some_and(|(at, timer)| at == version && timer.is_none_or(|timer| timer > now));
        if self.has_leader() && !is_idle {
            self.cluster.leader.idle = Some((version, Stages::round(&mut self.cluster)));
        }
    }

    pub(crate) fn mark(&mut self, mark: &'static str) {
        self.show(|| format!("({mark})"));
        self.marks.insert(mark);
        self.provoke();
    }

    fn group_changed(&mut self, diff: &Diff<ReplicationGroup>) {
        self.show(|| match &diff.new {
            Some(new) => format!("MIRROR {}", self.describe(new)),
            None => "MIRROR is removed".to_owned(),
        });
        self.provoke();
        let (Some(old), Some(new)) = (&diff.old, &diff.new) else {
            if diff.new.as_ref().is_some_and(|new| new.epoch == 0) {
                self.mark("a replication group is adopted");
            }
            return;
        };
        if new.spec.volumes.is_empty() {
            self.emptied.insert(new.id);
        }
        let passes = |from, to| {
            old.spec.volumes.iter().any(|(name, member)| {
                (member.stage, new.spec.volumes.get(name).map(|m| m.stage)) == (from, Some(to))
            })
        };
        let is_canceled = passes(MemberStage::Importing, MemberStage::Removing)
            || passes(MemberStage::Exporting, MemberStage::Active);
        let is_exported = passes(MemberStage::Exporting, MemberStage::Exported);
        let differs = old.verified_at != new.verified_at && new.differing_bytes > 0;
        let (old, new) = (&old.spec, &new.spec);
        let has_moved = |from| old.primary != new.primary && old.phase == from;
        let is_replaced = old.primary == new.primary && old.standby != new.standby;
        let reached = [
            (is_canceled, "a conversion is canceled"),
            (is_exported, "a volume becomes local"),
            (differs, "a comparison finds differences"),
            (new.usable_size > old.usable_size, "a replication group grows"),
            (has_moved(GroupPhase::Fencing), "the standby takes over"),
            (has_moved(GroupPhase::Switching), "the roles are exchanged"),
            (is_replaced, "the standby is replaced"),
        ];
        let reached = reached.into_iter().filter(|(is_reached, _)| *is_reached);
        self.marks.extend(reached.map(|(_, mark)| mark));
    }

    pub(crate) fn describe(&self, group: &ReplicationGroup) -> String {
        let spec = &group.spec;
        let volumes = spec.volumes.iter().map(|(name, m)| (name, m.stage));
        format!(
            "{} {:?}({}, {}) term {} epoch {} size {}/{} {:?}",
            spec.index,
            spec.phase,
            self.name(spec.primary),
            spec.standby.map(|id| self.name(id)).unwrap_or_default(),
            spec.term % 10_000_000,
            group.epoch,
            spec.usable_size >> 20,
            spec.size >> 20,
            volumes.collect::<Vec<_>>(),
        )
    }
}
